"""A data disk's file, and the operation that attaches it."""

from model import operations as op

DATA = r"C:\ClusterStorage\Volume2\data.vhdx"
ATTACH = op.AddDevice("D1", "HardDrive", {"Path": DATA, "ControllerType": "SCSI"})
