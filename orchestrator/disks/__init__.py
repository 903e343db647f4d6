"""The disks of a running lab: import, export and checkpoints."""
