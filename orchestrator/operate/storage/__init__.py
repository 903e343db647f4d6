"""The steps around the operations on LUNs, volumes, disks and checkpoints."""
