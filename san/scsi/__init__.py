"""SCSI encoding: translates CDBs, parameter data and sense data to and from the commands of `san/core`."""
