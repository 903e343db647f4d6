"""Guided failure demos on real processes, used by `hvc demo` and by the console's lessons."""
