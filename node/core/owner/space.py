"""Pause this node's VMs while one of their volumes is full (decision 0035).

As in Hyper-V, free space is polled: a VM's disks are measured at each health check, so the VM can write a little
more than fits. The resource of a paused VM stays Online, so the cluster neither restarts it nor fails it over.
"""

from collections.abc import Iterable

from model.cluster.vocabulary import BLOCK_BYTES
from model.formats.wording import describe_size
from model.history.facts import FactKind, FactValue
from model.storage.space import DISK_FULL, remedy
from node.core.database.database import Database
from node.core.interface.effects import SuspendVm
from node.core.interface.outbox import Outbox

from .group_run import Phase, Run


def follow_free_space(database: Database, runs: Iterable[Run], out: Outbox) -> None:
    """Warn about, pause or resume each running VM according to the free space on its volume."""
    short = database.storage.short_of_space()
    for run in runs:
        if run.phase is not Phase.RUNNING or not (short or run.warned):
            continue
        about: dict[str, FactValue] = {"group": run.group, "fencing_token": run.fencing_token}
        low = [short[lun] for lun in run.volume_luns if lun in short]
        volume, space = min(low, key=lambda found: found[1].free) if low else ("", None)
        if space is not None and not run.warned:
            text = f"{volume} has {describe_size(space.free * BLOCK_BYTES)} free; {remedy(volume, space)}"
            out.fact(FactKind.VM_LOW_ON_SPACE, text, **about, volume=volume)
        run.warned = space is not None
        if run.out_of_space == (space is not None and space.full):
            continue
        run.out_of_space = not run.out_of_space
        out.add(SuspendVm(run.group, run.fencing_token, run.halted))
        if space is not None and run.out_of_space:
            run.full_volume = volume
            text = f"{volume} is full: {DISK_FULL}; a failover does not help; {remedy(volume, space)}"
            out.fact(FactKind.VM_OUT_OF_SPACE, text, **about, volume=volume)
        else:
            out.fact(FactKind.VM_RESUMED, "its volume has free space again", **about, volume=run.full_volume)
