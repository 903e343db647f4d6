"""Disk fencing with SCSI persistent reservations, for dedicated LUNs and Cluster Shared Volumes."""
