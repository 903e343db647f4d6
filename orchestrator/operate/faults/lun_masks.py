"""Presents LUNs to initiators, or hides one from the nodes, as a wrong mask on the array does."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from model.cluster.definition import initiator_name
from model.errors import Exit, Failure
from orchestrator.operate.done import OperationResult, nothing_changed

if TYPE_CHECKING:
    from orchestrator.observe.observer import Observer

MASK_TIMEOUT_S: Final = 5.0


async def mask_lun(observer: Observer, lun: int, *, masked: bool) -> OperationResult:
    """Hide a LUN from every node, or present it again. Raises Failure REFUSED if the array does not confirm it."""
    initiators = [initiator_name(node.name) for node in observer.driver.definition.nodes]
    before = [row for row in (await observer.poll_all()).luns or () if row.lun == lun]
    await _change_mask(observer, lun, initiators, masked=masked)
    text = f"LUN {lun} is {'hidden from' if masked else 'presented to'} every node"
    wanted = set() if masked else set(initiators)
    was_so = any(set(initiators).intersection(row.initiators) == wanted for row in before)
    return nothing_changed(text) if was_so else OperationResult(text)


async def present(observer: Observer, lun: int, initiators: Sequence[str]) -> None:
    """Present a LUN to further initiators. Raises Failure as `mask_lun` does."""
    await _change_mask(observer, lun, initiators, masked=False)


async def present_all(observer: Observer, host: str) -> None:
    """Present to a new host every LUN that another host has. Raises Failure as `mask_lun` does."""
    snapshot = await observer.poll_all()
    if snapshot.luns is None:
        raise Failure(Exit.UNREACHABLE, "the array is not responding", "start it with `hvc start san`")
    others = {initiator_name(node.name) for node in snapshot.definition.nodes}
    for row in snapshot.luns:
        if not others.isdisjoint(row.initiators):
            await present(observer, row.lun, [initiator_name(host)])


async def _change_mask(observer: Observer, lun: int, initiators: Sequence[str], *, masked: bool) -> None:
    from hvcluster.v1 import san_pb2
    from runtime.rpc import channels  # imports gRPC, which would slow down `hvc --help`

    def refusal(reason: str = "the array is not responding") -> Failure:
        return Failure(Exit.REFUSED, f"cannot change the mask of LUN {lun}: {reason}", "see `hvc status`")

    address = (await observer.driver.addresses()).san
    if address is None:
        raise refusal()
    admin = observer.san_stub(address)
    for initiator in initiators:
        request = san_pb2.LunMaskRequest(lun=lun, initiator=initiator)
        result = await channels.unary(admin.MaskLun if masked else admin.UnmaskLun, request, MASK_TIMEOUT_S)
        if result.reply is None:
            raise refusal()
        if not result.reply.ok:
            raise refusal(result.reply.text)
