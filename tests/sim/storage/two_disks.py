"""A simulated VM with a second virtual disk."""

from model import operations as op
from tests.sim.storage.disk_operator import Operator

DATA = "C:/ClusterStorage/Volume2/data.vhdx"
ATTACH = op.AddDevice("D1", "HardDrive", {"ControllerType": "SCSI", "Path": DATA})


def with_two_disks(*, real: bool = True) -> Operator:
    """Return a lab in which D1 has its first disk on Volume1, and overwrites a second one on Volume2."""
    lab = Operator(volumes=2, real=real)
    lab.perform(op.AddVhd(DATA, "3 MiB", dynamic=True), ATTACH)
    return lab
