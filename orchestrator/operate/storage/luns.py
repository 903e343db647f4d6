"""Survey, create, grow and delete the LUNs that a running cluster needs for a new disk, volume or witness."""

import contextlib
from collections.abc import AsyncIterator

from hvcluster.v1 import san_pb2
from model.cluster.definition import initiator_name
from model.cluster.vocabulary import LunId
from model.errors import Exit, Failure
from model.operations.preparation import PreparedOperation, not_presented
from model.status.lun_survey import LunSurvey
from orchestrator.observe.observer import Observer
from orchestrator.observe.snapshot import LOCAL_DISKS, Snapshot
from runtime.rpc import channels

from .lun_blocks import ArrayLun
from .vm_disk import TIMEOUT_S, session


def sizes(snapshot: Snapshot) -> dict[int, int]:
    """Return the blocks of each LUN on the array. Raises Failure UNREACHABLE if the array did not reply."""
    if snapshot.luns is None:
        raise Failure(Exit.UNREACHABLE, "the array is not responding", "start it with `hvc start san`")
    return {row.lun: row.blocks for row in snapshot.luns}


async def create(observer: Observer, blocks: int, lun: LunId | None = None, *, local: bool = False) -> LunId:
    """Create a LUN, present it to every node, and return its number, which the array chooses by default.

    A LUN that the nodes already have is left as it is if its size is `blocks`. With `local`, a new LUN is marked as
    one of `Snapshot.local_luns`. Raises Failure.
    """
    admin = observer.san_stub(await observer.san_address())
    initiators = [initiator_name(node.name) for node in observer.driver.definition.nodes]
    if local:
        initiators.append(LOCAL_DISKS)
    request = san_pb2.LunCreateRequest(lun=lun, blocks=blocks, initiators=initiators)
    result = await channels.unary(admin.CreateLun, request, TIMEOUT_S)
    if result.reply is None or not result.reply.ok:
        reason = result.detail if result.reply is None else result.reply.text
        what = "a LUN" if lun is None else f"LUN {lun}"
        raise Failure(Exit.REFUSED, f"cannot create {what}: {reason}", "see `hvc get lun`")
    return LunId(result.reply.lun)


async def grow(observer: Observer, lun: LunId, blocks: int) -> None:
    """Grow a LUN to `blocks`, unless it is larger already. Raises Failure."""
    admin = observer.san_stub(await observer.san_address())
    result = await channels.unary(admin.ResizeLun, san_pb2.LunSizeRequest(lun=lun, blocks=blocks), TIMEOUT_S)
    if result.reply is None or result.reply.code not in ("", "SHRINK"):
        reason = result.detail if result.reply is None else result.reply.text
        raise Failure(Exit.REFUSED, f"cannot grow LUN {lun}: {reason}", "see `hvc get lun`")


async def ensure(observer: Observer, snapshot: Snapshot, lun: LunId | None, blocks: int) -> LunId:
    """Return `lun`, after creating it with `blocks` if it is missing or None. Raises Failure if other hosts own it.

    The array is asked even for an existing LUN, so that the operator who has just created it cannot delete it again.
    """
    existing = sizes(snapshot)
    if lun is not None:
        require_presented(snapshot, lun)
        blocks = existing.get(lun, blocks)
    return await create(observer, blocks, lun)


def require_presented(snapshot: Snapshot, lun: LunId) -> None:
    """Raise Failure REFUSED if a LUN exists, and belongs to other hosts."""
    row = snapshot.lun(lun)
    if row is not None and {initiator_name(node.name) for node in snapshot.definition.nodes}.isdisjoint(row.initiators):
        raise not_presented(lun)


async def survey(observer: Observer, snapshot: Snapshot, lun: LunId) -> LunSurvey:
    """Return what an existing LUN holds. Raises Failure if it cannot be read, or belongs to other hosts."""
    require_presented(snapshot, lun)
    async with session(observer, lun) as path:
        return await ArrayLun(path, lun).survey(sizes(snapshot)[lun])


@contextlib.asynccontextmanager
async def undone_if_refused(observer: Observer, prepared: PreparedOperation) -> AsyncIterator[None]:
    """Call `undo` if the cluster definitely refuses the request that the block sends.

    The code "failed" is no refusal: the LUN has a new VM, which did not start.
    """
    try:
        yield
    except Failure as error:
        if error.status is not Exit.TIMEOUT and error.code not in ("", "failed"):
            await undo(observer, prepared)
        raise


async def undo(observer: Observer, prepared: PreparedOperation) -> None:
    """Delete the LUN of a refused operation if it is new. A local LUN stays, to be used again."""
    if prepared.lun is not None and not prepared.is_local:
        await delete_new(observer, prepared.lun)


async def delete_new(observer: Observer, lun: LunId) -> None:
    """Delete a LUN that this command has created, unless another operator has asked for it."""
    admin = observer.san_stub(await observer.san_address())
    await channels.unary(admin.DeleteLun, san_pb2.LunDeleteRequest(lun=lun, undo=True), TIMEOUT_S)
