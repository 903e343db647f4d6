"""Take a VM offline or bring it online, and wait for the result.

These functions watch the VM's state as well as the reply, because no reply arrives for a VM that fails to start.
"""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Callable

from hvcluster.v1 import node_pb2
from model.errors import Exit, Failure
from orchestrator.observe.observer import REQUEST_S, Observer
from orchestrator.observe.snapshot import Snapshot

Condition = Callable[[node_pb2.GroupRow], bool]


async def state(observer: Observer, vm: str) -> node_pb2.GroupRow:
    """Return a VM's row from the cluster status. Raises Failure if no node responds."""
    row = (await observer.snapshot()).group(vm)
    if row is None:
        raise Failure(Exit.UNREACHABLE, "no node is responding", "see `hvc status`")
    return row


async def take_offline(observer: Observer, vm: str) -> None:
    """Take a VM offline and wait until it has stopped. Raises Failure if the request is refused or times out."""
    await _set_online(observer, vm, False, is_off)


async def bring_online(observer: Observer, vm: str) -> str:
    """Bring a VM online, wait until it runs, and return the cluster's reply. Raises Failure if it fails to start."""
    before = (await state(observer, vm)).fencing_token

    def finished(row: node_pb2.GroupRow) -> bool:
        return row.state == "ONLINE" or (row.state == "FAILED" and row.fencing_token > before)

    row, text = await _set_online(observer, vm, True, finished)
    if row.state != "ONLINE":
        raise Failure(Exit.REFUSED, f"{vm} failed to come online: {row.reason}", f"see `hvc why {shlex.quote(vm)}`")
    return text or f"{vm} is online"


async def _set_online(observer: Observer, vm: str, online: bool, condition: Condition) -> tuple[node_pb2.GroupRow, str]:
    """Set a VM's desired state and wait until `condition` is true. Return the VM's row and the reply text."""
    pending = asyncio.create_task(_request(observer, vm, online), name="wanted")
    last = node_pb2.GroupRow()
    text = ""

    def reached(snapshot: Snapshot) -> bool:
        nonlocal last, text
        last = snapshot.group(vm) or last
        if pending.done():
            text = pending.result()
        return snapshot.quorum and condition(last) and (pending.done() or last.state == "FAILED")

    try:
        await observer.until(reached, f"{vm} to {'come online' if online else 'go offline'}", REQUEST_S)
    finally:
        pending.cancel()
        await asyncio.gather(pending, return_exceptions=True)
    return last, text


async def _request(observer: Observer, vm: str, online: bool) -> str:
    """Send the online or offline request until the cluster records it. Return the reply text, or "" on timeout.

    Each request restarts a failed VM, so a request that was recorded must not be repeated.
    """
    request = node_pb2.SetGroupOnlineRequest(group=vm, online=online)
    while True:
        try:
            return (await observer.request_with_retry(node_pb2.OperatorRequest(set_group_online=request))).text
        except Failure as error:
            if error.status is not Exit.TIMEOUT:
                raise
        if (await state(observer, vm)).desired_online == online:
            return ""  # a long boot continues after the request has timed out


def is_off(row: node_pb2.GroupRow) -> bool:
    """Return True if a VM is offline or failed, and the cluster will not try to start it."""
    return row.state in ("OFFLINE", "FAILED") and not row.desired_online
