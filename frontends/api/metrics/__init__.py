"""A cluster as Prometheus reads it: the series of windows_exporter and our own. Tells what is watched; asks no node."""
