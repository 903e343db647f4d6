"""VM disks as files: VHD import and export, and checkpoints."""
