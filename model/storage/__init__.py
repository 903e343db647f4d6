"""Storage formats and commands: SCSI, the VM journal, VHD footers and the witness file."""
