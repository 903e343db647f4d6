"""Hides a LUN from the nodes, as a wrong mask on the array does."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from model.cluster.definition import initiator_name
from model.errors import Exit, Failure

if TYPE_CHECKING:
    from orchestrator.observe.observer import Observer

MASK_TIMEOUT_S: Final = 5.0


async def mask_lun(observer: Observer, lun: int, *, masked: bool) -> None:
    """Hide a LUN from every node, or present it again. Raises Failure REFUSED if the array does not confirm it."""
    from hvcluster.v1 import san_pb2
    from runtime.rpc import channels  # imports gRPC, which would slow down `hvc --help`

    admin = observer.san_stub(await observer.san_address())
    for node in observer.driver.definition.nodes:
        request = san_pb2.LunMaskRequest(lun=lun, initiator=initiator_name(node.name))
        result = await channels.unary(admin.MaskLun if masked else admin.UnmaskLun, request, MASK_TIMEOUT_S)
        if result.reply is None or not result.reply.ok:
            reason = result.detail if result.reply is None else result.reply.text
            raise Failure(Exit.REFUSED, f"cannot change the mask of LUN {lun}: {reason}", "see `hvc status`")
