"""Send an operator request and wait for it to complete, with an optional time limit.

A wait never ends before the request is either refused or visible in a snapshot, so even the shortest wait reports a
refusal. The operation continues in the cluster after the wait ends.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Collection, Coroutine
from typing import Any, Final

from hvcluster.v1 import node_pb2
from model.cluster.vocabulary import NO_NODE, NodeId
from model.errors import Exit, Failure
from orchestrator.observe.observer import POLL_S, REQUEST_S, Observer
from orchestrator.observe.snapshot import Snapshot

Condition = Callable[[Snapshot], bool]
UNTIL_STARTED: Final = 0.0
"""A `wait_s` that returns as soon as the operation has started."""


async def wait_for_reply(
    observer: Observer,
    pending: Coroutine[Any, Any, node_pb2.OperatorReply],
    wait_s: float | None,
    has_started: Condition,
) -> str | None:
    """Return the text of the reply, or None if `wait_s` has elapsed and `has_started` is true for a snapshot.

    If `wait_s` is None, always wait for the reply. Raises Failure if the request is refused or times out.
    """
    task = asyncio.create_task(pending, name="request")
    began = asyncio.get_running_loop().time()
    try:
        while not task.done():
            await asyncio.wait((task,), timeout=None if wait_s is None else POLL_S)
            late = wait_s is not None and asyncio.get_running_loop().time() - began >= wait_s
            if late and not task.done() and has_started(await observer.snapshot()) and not task.done():
                return None
        return task.result().text
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


async def drain(
    observer: Observer, node: NodeId, *, force: bool = False, target: NodeId = NO_NODE, wait_s: float | None = None
) -> bool:
    """Pause a node and move its groups away. Return True if the drain completed within `wait_s` (None for no limit).

    `force` turns off groups that no other node can take. `target` is the preferred destination. A drain can outlast the
    request's timeout, so its progress is polled. Raises Failure if the drain is refused, fails or is interrupted.
    """
    request = node_pb2.SetNodePausedRequest(node=node, paused=True, drain=True, force=force, target=target)
    pending = observer.request_with_retry(node_pb2.OperatorRequest(set_node_paused=request))
    name = observer.driver.definition.node_name(node)
    loop = asyncio.get_running_loop()
    end = math.inf if wait_s is None else loop.time() + wait_s
    before, since = _row(await observer.snapshot(), node).drains, 0

    def has_started(snapshot: Snapshot) -> bool:
        nonlocal since
        since = 0 if snapshot.best is None else snapshot.best.commit
        row = _row(snapshot, node)
        return row.drain == "IN_PROGRESS" and row.drains > before

    if await wait_for_reply(observer, pending, UNTIL_STARTED, has_started) is not None:
        return True

    had_quorum = loop.time()

    def finished(snapshot: Snapshot) -> bool:
        nonlocal had_quorum
        if snapshot.quorum:
            had_quorum = loop.time()
        elif loop.time() - had_quorum > REQUEST_S:
            text = f"the cluster lost quorum before {name} was drained"
            raise Failure(Exit.UNREACHABLE, text, "see `hvc status`")
        newest = snapshot.quorum and snapshot.best is not None and snapshot.best.commit >= since
        return (newest and _row(snapshot, node).drain != "IN_PROGRESS") or loop.time() >= end

    snapshot = await observer.until(finished, "the drain", math.inf)
    match _row(snapshot, node).drain:
        case "IN_PROGRESS":
            return False
        case "COMPLETED":
            return True
        case "FAILED":
            rows = snapshot.best.groups if snapshot.best is not None else ()
            left = ", ".join(row.name for row in rows if row.owner == node and row.state != "OFFLINE")
            text = f"no other node could take {left}; {name} stays paused"
            remedy = "see `hvc log` for the reason; then free up capacity, resume another node, or force the drain"
            raise Failure(Exit.REFUSED, text, remedy)
        case _:
            raise Failure(Exit.REFUSED, f"{name} was resumed before the drain completed", "see `hvc log`")


async def failback(observer: Observer, node: NodeId, drained: Collection[str], wait_s: float | None) -> Snapshot | None:
    """Wait until no group is moving to a resumed node. Return that snapshot, or None after `wait_s`.

    `drained` lists the groups that a drain moved off the node. Raises Failure if the cluster loses quorum.
    """
    loop = asyncio.get_running_loop()
    end = math.inf if wait_s is None else loop.time() + wait_s
    had_quorum = loop.time()

    def busy(row: node_pb2.GroupRow) -> bool:
        changing = bool(row.moving_to) or (row.state == "PENDING" and not row.problem)
        return changing and (row.name in drained or node in (row.owner, row.moving_to))

    def settled(snapshot: Snapshot) -> bool:
        # Trust only the leader's view, and only if its log has no uncommitted entries, since one might start a move.
        best = snapshot.best
        if best is None or not best.quorum or best.leader != best.node or best.commit != best.last_index:
            return False
        return not any(map(busy, best.groups))

    def finished(snapshot: Snapshot) -> bool:
        nonlocal had_quorum
        if snapshot.quorum:
            had_quorum = loop.time()
        elif loop.time() - had_quorum > REQUEST_S:
            raise Failure(Exit.UNREACHABLE, "the cluster lost quorum during the failback", "see `hvc status`")
        return settled(snapshot) or loop.time() >= end

    snapshot = await observer.until(finished, "the failback", math.inf)
    return snapshot if settled(snapshot) else None


def _row(snapshot: Snapshot, node: NodeId) -> node_pb2.NodeRow:
    """Return a node's row, or an empty row if no node replied."""
    rows = snapshot.best.nodes if snapshot.best is not None else ()
    return next((row for row in rows if row.id == node), node_pb2.NodeRow())


def group_change_started(before: Snapshot, name: str, *, online: bool) -> Condition:
    """Return a condition that is true once the cluster has started to bring a group online or take it offline."""
    was = before.group(name)

    def has_started(snapshot: Snapshot) -> bool:
        row = snapshot.group(name)
        if row is None or row.desired_online != online:
            return False
        return (
            was is None
            or was.desired_online != online
            or (row.state, row.fencing_token) != (was.state, was.fencing_token)
        )

    return has_started


def resource_change_started(before: Snapshot, name: str) -> Condition:
    """Return a condition that is true once a resource has left the state that it had in `before`."""
    was = _resource(before, name)
    return lambda snapshot: _resource(snapshot, name) not in ("", was)


def _resource(snapshot: Snapshot, name: str) -> str:
    groups = snapshot.best.groups if snapshot.best is not None else ()
    return next((each.state for row in groups for each in row.resources if each.name == name), "")
