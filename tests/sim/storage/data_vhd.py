"""A data disk's file, and the operation that attaches it."""

from __future__ import annotations

from model import operations as op

DATA = r"C:\ClusterStorage\Volume2\data.vhdx"
ATTACH = op.AddDevice("D1", "HardDrive", {"Path": DATA, "ControllerType": "SCSI"})
