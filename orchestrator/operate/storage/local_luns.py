"""The LUNs that keep the data of the disks on hosts' drives and shares (decision 0067).

Each has one disk at a time, and is never offered as cluster storage. They are numbered from the top, so that they do
not change which number `new` gets. An empty one is used again and not deleted, because its reservation keeps out the
earlier users.
"""

import contextlib
from collections.abc import Collection
from typing import TypeAlias

from model import operations as op
from model.cluster.vocabulary import MAX_LUNS, LunId
from model.errors import Exit, Failure
from model.status.lun_survey import LunKind
from orchestrator.observe.observer import Observer
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate.requests import send

from . import luns

VacatingOperation: TypeAlias = (
    op.RemoveVm | op.RemoveGroup | op.RemoveVhd | op.RemoveDisk | op.RemoveVolume | op.GrowVhd | op.MoveVhd
)
"""The operations after which a local LUN may be empty, so that `withdraw` must follow."""


def unused(snapshot: Snapshot) -> list[LunId]:
    """Return the local LUNs on which the cluster knows no disk, largest first."""
    sizes = snapshot.local_luns()
    found = [lun for lun in sizes if not op.uses_lun(snapshot.definition, lun)]
    return sorted(found, key=lambda lun: (sizes[lun], lun), reverse=True)


async def provide(
    observer: Observer, snapshot: Snapshot, blocks: int, *, exact: bool, taken: Collection[LunId]
) -> LunId:
    """Return an empty local LUN that is not `taken`, of at least `blocks` or of `exact`ly that size. Raises Failure."""
    sizes = luns.sizes(snapshot)
    for lun in unused(snapshot):
        if lun in taken or (exact and sizes[lun] > blocks):
            continue
        if (await luns.survey(observer, snapshot, lun)).kind in (LunKind.BLANK, LunKind.VACATED):
            await luns.grow(observer, lun, blocks)
            return lun
    for lun in map(LunId, range(MAX_LUNS - 1, 0, -1)):
        if lun in sizes or lun in taken:
            continue
        try:
            return await luns.create(observer, blocks, lun, local=True)
        except Failure:
            if lun not in luns.sizes(await observer.poll()):  # otherwise, another operator has just created it
                raise
    text = "the array has no LUN left for a disk on a host's drive or a share"
    raise Failure(Exit.REFUSED, text, "remove a VM with such a disk, or move one to a shared volume", code="no-space")


def is_taken(error: Failure, lun: LunId) -> bool:
    """Return True if the leader has refused an operation because another disk has the LUN."""
    return error.code == "in-use" and error.subject == f"LUN {lun}"


async def withdraw(observer: Observer) -> None:
    """Poll the lab, and take local LUNs out of Available Storage, where the cluster puts any LUN that a disk leaves."""
    snapshot = await observer.poll_all()
    offered = [lun for lun in snapshot.definition.available_disks if lun in snapshot.local_luns()]
    for lun in offered:
        with contextlib.suppress(Failure):  # it has a disk again, or the next removal of a disk withdraws it
            await send(observer, op.RemoveDisk(f"LUN {lun}"))
    if offered:
        await observer.poll_all()
