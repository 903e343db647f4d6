"""Access to the array: gRPC and iSCSI paths, redirected I/O, and disks exported to local programs."""
