"""The simulator runs the cluster that a lab file describes."""

import tracemalloc

from model import operations as op
from model.cluster.vocabulary import US_PER_S, LunId
from model.lab.lab_file import parse
from model.scenario.actions import Submit
from model.scenario.faults import KillProcess
from sim.scenario.cluster import simulated_lab

LARGE = """
cluster = { name = "VOL", timing = "lab" }
node = [{ name = "A" }, { name = "B" }]
lun = [{ id = 1, size = "1 TiB" }, { id = 2, size = "2040 GiB" }, { id = 3, size = "500 GiB" }]
witness = { lun = 1 }
volume = [{ name = "CSV1", lun = 2 }]
vm = [{ name = "SQL", volume = "CSV1", size = "100 GiB", owner = "A" }, { name = "Files", lun = 3, owner = "A" }]
"""


def test_large_disks_keep_their_size_and_use_no_memory() -> None:
    """Terabytes of LUNs go through a checkpoint, a restore and a failover in a few megabytes."""
    tracemalloc.start()
    try:
        lab = simulated_lab(parse(LARGE))
        lab.start()
        for action in (
            Submit(op.TakeCheckpoint("SQL")),
            Submit(op.RestoreCheckpoint("SQL")),
            KillProcess("A"),
        ):
            lab.run_until(lab.now + 4 * US_PER_S)
            assert lab.problems() == []
            lab.inject(action)
        lab.run_until(lab.now + 6 * US_PER_S)
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert lab.observe().running == {"SQL": ("B",), "Files": ("B",)}
    assert lab.hosts.world.array.media[LunId(2)].blocks == 2040 << 21
    assert peak < 32 << 20
