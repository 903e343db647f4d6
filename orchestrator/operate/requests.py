"""Asks the cluster for a change, and waits for it as long as somebody wants to.

A refusal is always heard, however short the wait: nobody is told that something is under way before a look at the
cluster shows it. What is under way goes on, whether anybody waits or not.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Collection, Coroutine
from typing import Any, Final

from hvcluster.v1 import node_pb2
from model.cluster.vocabulary import NO_NODE, NodeId
from orchestrator.errors import Exit, Failure
from orchestrator.observe.observer import POLL_S, REQUEST_S, Observer
from orchestrator.observe.snapshot import Snapshot

Seen = Callable[[Snapshot], bool]
AT_ONCE: Final = 0.0
"""A wait that ends as soon as the change is under way."""


async def answered(
    observer: Observer, asking: Coroutine[Any, Any, node_pb2.OperatorReply], wait_s: float | None, under_way: Seen
) -> str | None:
    """What the cluster says when the change is done; None: `wait_s` is over, and a look shows it `under_way`.

    `wait_s`: None for as long as the request itself lasts. Raises Failure: the cluster refuses, or does not answer.
    """
    task = asyncio.create_task(asking, name="request")
    began = asyncio.get_running_loop().time()
    try:
        while not task.done():
            await asyncio.wait((task,), timeout=None if wait_s is None else POLL_S)
            late = wait_s is not None and asyncio.get_running_loop().time() - began >= wait_s
            if late and not task.done() and under_way(await observer.snapshot()) and not task.done():
                return None
        return task.result().text
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


async def drain(
    observer: Observer, node: NodeId, *, force: bool = False, target: NodeId = NO_NODE, wait_s: float | None = None
) -> bool:
    """Pause a node and have all that it runs moved away. Returns whether that is done.

    `force`: what nobody else can take is turned off. `target`: who is to get what it can take. `wait_s`: None for as
    long as it lasts, which no request would. Raises Failure: refused, or what is left can go nowhere.
    """
    wanted = node_pb2.SetNodePausedRequest(node=node, paused=True, drain=True, force=force, target=target)
    asking = observer.request_with_retry(node_pb2.OperatorRequest(set_node_paused=wanted))
    name = observer.driver.definition.node_name(node)
    loop = asyncio.get_running_loop()
    end = math.inf if wait_s is None else loop.time() + wait_s
    before, since = _row(await observer.snapshot(), node).drains, 0

    def under_way(snapshot: Snapshot) -> bool:
        nonlocal since
        since = 0 if snapshot.best is None else snapshot.best.commit
        row = _row(snapshot, node)
        return row.drain == "IN_PROGRESS" and row.drains > before

    if await answered(observer, asking, AT_ONCE, under_way) is not None:
        return True

    heard = loop.time()

    def over(snapshot: Snapshot) -> bool:
        nonlocal heard
        if snapshot.quorum:
            heard = loop.time()
        elif loop.time() - heard > REQUEST_S:
            text = f"the cluster has no quorum any more, and {name} is not drained"
            raise Failure(Exit.UNREACHABLE, text, "see `hvc status`")
        newest = snapshot.quorum and snapshot.best is not None and snapshot.best.commit >= since
        return (newest and _row(snapshot, node).drain != "IN_PROGRESS") or loop.time() >= end

    snapshot = await observer.until(over, "the drain", math.inf)
    match _row(snapshot, node).drain:
        case "IN_PROGRESS":
            return False
        case "COMPLETED":
            return True
        case "FAILED":
            rows = snapshot.best.groups if snapshot.best is not None else ()
            left = ", ".join(row.name for row in rows if row.owner == node and row.state != "OFFLINE")
            text = f"no other node could take {left}; {name} stays paused"
            remedy = "`hvc log` says why; make room or resume another node, or drain it with force"
            raise Failure(Exit.REFUSED, text, remedy)
        case _:
            raise Failure(Exit.REFUSED, f"{name} was resumed while it was drained", "see `hvc log`")


async def failback(observer: Observer, node: NodeId, drained: Collection[str], wait_s: float | None) -> Snapshot | None:
    """Wait until no group is on its way to a resumed node. Return the cluster's state then, or None after `wait_s`.

    `drained`: the groups that a drain moved off the node. Raises Failure if the cluster loses quorum.
    """
    loop = asyncio.get_running_loop()
    end = math.inf if wait_s is None else loop.time() + wait_s
    had_quorum = loop.time()

    def busy(row: node_pb2.GroupRow) -> bool:
        changing = bool(row.moving_to) or (row.state == "PENDING" and not row.problem)
        return changing and (row.name in drained or node in (row.owner, row.moving_to))

    def settled(snapshot: Snapshot) -> bool:
        # Only the leader's view counts, and only without uncommitted entries: one of them may begin a move.
        best = snapshot.best
        if best is None or not best.quorum or best.leader != best.node or best.commit != best.last_index:
            return False
        return not any(map(busy, best.groups))

    def over(snapshot: Snapshot) -> bool:
        nonlocal had_quorum
        if snapshot.quorum:
            had_quorum = loop.time()
        elif loop.time() - had_quorum > REQUEST_S:
            raise Failure(Exit.UNREACHABLE, "the cluster lost quorum during the failback", "see `hvc status`")
        return settled(snapshot) or loop.time() >= end

    snapshot = await observer.until(over, "the failback", math.inf)
    return snapshot if settled(snapshot) else None


def _row(snapshot: Snapshot, node: NodeId) -> node_pb2.NodeRow:
    """What the cluster says of a node; an empty row where nobody says anything."""
    rows = snapshot.best.nodes if snapshot.best is not None else ()
    return next((row for row in rows if row.id == node), node_pb2.NodeRow())


def group_under_way(before: Snapshot, name: str, *, online: bool) -> Seen:
    """Whether the cluster is about to bring a group online, or take it offline, since that look."""
    was = before.group(name)

    def seen(snapshot: Snapshot) -> bool:
        row = snapshot.group(name)
        if row is None or row.desired_online != online:
            return False
        return was is None or was.desired_online != online or (row.state, row.generation) != (was.state, was.generation)

    return seen


def resource_under_way(before: Snapshot, name: str) -> Seen:
    """Whether a resource of a role has left the state that it was in at that look."""
    was = _resource(before, name)
    return lambda snapshot: _resource(snapshot, name) not in ("", was)


def _resource(snapshot: Snapshot, name: str) -> str:
    groups = snapshot.best.groups if snapshot.best is not None else ()
    return next((each.state for row in groups for each in row.resources if each.name == name), "")
