"""Takes a VM offline and brings it back, and finds its virtual disk for work on it in the meantime.

Asks as `hvc offline` and `hvc online` do. What is seen counts, not only the answer to the request: for a VM that has
failed, no answer comes.

The disk is read and written over a session of its own, which sees the LUN only for as long as that takes. A VM that may
still write is refused.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from hvcluster.v1 import node_pb2
from orchestrator.errors import Exit, Failure
from orchestrator.observe.observer import REQUEST_S, Observer
from orchestrator.observe.snapshot import Snapshot

Seen = Callable[[node_pb2.GroupRow], bool]


async def state(observer: Observer, vm: str) -> node_pb2.GroupRow:
    """What the cluster says of a VM. Raises Failure: no node answers."""
    row = (await observer.snapshot()).group(vm)
    if row is None:
        raise Failure(Exit.UNREACHABLE, "no node answers", "see `hvc status`")
    return row


async def take_offline(observer: Observer, vm: str) -> None:
    """Take a VM offline, and return when nothing of it runs. Raises Failure."""
    await _set_online(observer, vm, False, is_off)


async def bring_online(observer: Observer, vm: str) -> str:
    """Bring a VM online, and return what the cluster says of it when it serves. Raises Failure: it fails instead."""
    before = (await state(observer, vm)).generation

    def over(row: node_pb2.GroupRow) -> bool:
        return row.state == "ONLINE" or (row.state == "FAILED" and row.generation > before)

    row, said = await _set_online(observer, vm, True, over)
    if row.state != "ONLINE":
        raise Failure(Exit.REFUSED, f"{vm} does not come online: {row.reason}", f"see `hvc why {vm}`")
    return said or f"{vm} is online"


async def _set_online(observer: Observer, vm: str, online: bool, seen: Seen) -> tuple[node_pb2.GroupRow, str]:
    """Ask until the cluster has answered and what it says of the VM is as wanted; returns that and the answer.

    Raises Failure.
    """
    asking = asyncio.create_task(_ask(observer, vm, online), name="wanted")
    last = node_pb2.GroupRow()
    said = ""

    def reached(snapshot: Snapshot) -> bool:
        nonlocal last, said
        last = snapshot.group(vm) or last
        if asking.done():
            said = asking.result()
        return snapshot.quorum and seen(last) and (asking.done() or last.state == "FAILED")

    try:
        await observer.until(reached, f"{vm} {'online' if online else 'offline'}", REQUEST_S)
    finally:
        asking.cancel()
        await asyncio.gather(asking, return_exceptions=True)
    return last, said


async def _ask(observer: Observer, vm: str, online: bool) -> str:
    """Ask, and again when the question was lost; returns the answer, "" for none in time.

    A VM that has failed is tried again each time that it is asked for: so it is not, once the cluster knows.
    """
    wanted = node_pb2.SetGroupOnlineRequest(group=vm, online=online)
    while True:
        try:
            return (await observer.request_with_retry(node_pb2.OperatorRequest(set_group_online=wanted))).text
        except Failure as error:
            if error.status is not Exit.TIMEOUT:
                raise
        if (await state(observer, vm)).desired_online == online:
            return ""  # a long boot outlasts the cluster's patience, and goes on


def is_off(row: node_pb2.GroupRow) -> bool:
    """Whether a VM does not run and is not to run. One that has failed is off as well: nobody tries it again."""
    return row.state in ("OFFLINE", "FAILED") and not row.desired_online
