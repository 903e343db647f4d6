"""The deterministic simulator: the real cores on a virtual clock, network and disks.

The same seed and lab produce the same history on any machine, regardless of PYTHONHASHSEED.
"""
