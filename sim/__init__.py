"""The deterministic simulator: runs the real I/O-free state machines (cores) on a virtual clock, network and disks.

The same seed and lab produce the same history on any machine, regardless of PYTHONHASHSEED.
"""
