"""Read the state of one VM."""

from __future__ import annotations

from hvcluster.v1 import node_pb2
from model.errors import Exit, Failure
from orchestrator.observe.observer import Observer


async def state(observer: Observer, vm: str) -> node_pb2.GroupRow:
    """Return a VM's row from the cluster status. Raises Failure if no node responds."""
    row = (await observer.snapshot()).group(vm)
    if row is None:
        raise Failure(Exit.UNREACHABLE, "no node is responding", "see `hvc status`")
    return row


def is_off(row: node_pb2.GroupRow) -> bool:
    """Return True if a VM is offline or failed, and the cluster will not try to start it."""
    return row.state in ("OFFLINE", "FAILED") and not row.desired_online
