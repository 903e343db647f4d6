"""Disk images as files: their formats, and building bootable ones. Nothing here needs a running lab."""
