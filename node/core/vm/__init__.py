"""The machine inside a VM: its journal, its health and its handling of disk failures. It is not cluster-aware."""
