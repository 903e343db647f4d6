"""Pauses, resumes and updates nodes, gives them votes, adds and evicts them, and clears what was evicted.

The cluster decides; done here is only what has to be done to the machine as well. All functions raise Failure.
"""

from __future__ import annotations

from typing import Annotated, Literal

from hvcluster.v1 import node_pb2
from model.cluster.vocabulary import NO_NODE
from orchestrator.driver.driver import How, member
from orchestrator.driver.state import Life, Role
from orchestrator.errors import Exit, Failure
from orchestrator.observe.observer import Observer

from . import requests
from .done import Done, Node, Wait
from .guest_lab import GuestLab


async def pause(
    observer: Observer,
    name: Node,
    drain: Annotated[bool, "Move away the VMs it has."] = False,
    force: Annotated[bool, "With `drain`: turn off what no other node can take."] = False,
    to: Annotated[str | None, "With `drain`: who gets whatever it can take."] = None,
    wait_s: Wait = None,
) -> Done:
    """Let a node take no VM until it is resumed. It keeps its vote, and the VMs it has unless it is drained."""
    driver = observer.driver
    found = await member(driver, name, Role.NODE)
    if not drain:
        if force or to is not None:
            raise Failure(Exit.USAGE, f"--{'force' if force else 'to'} is for a drain", "add --drain")
        request = node_pb2.SetNodePausedRequest(node=found.node, paused=True)
        await observer.request_with_retry(node_pb2.OperatorRequest(set_node_paused=request))
        return Done(f"{found.name} is paused")
    target = NO_NODE if to is None else (await member(driver, to, Role.NODE)).node
    if await requests.drain(observer, found.node, force=force, target=target, wait_s=wait_s):
        return Done(f"{found.name} is drained and paused")
    return Done(f"{found.name} is paused and being drained: leave it on until `hvc status` says that it is drained")


async def resume(
    observer: Observer,
    name: Node,
    failback: Annotated[
        Literal["none", "immediate", "policy"],
        "What a drain moved away: stays, returns at once, or as its policy says.",
    ] = "none",
    wait_s: Wait = None,
) -> Done:
    """Let a paused node take VMs again, and wait for the failback, if there is one.

    Fails if an immediate failback leaves a VM on another node; the node is resumed all the same.
    """
    found = await member(observer.driver, name, Role.NODE)
    word = {"none": "NO_FAILBACK"}.get(failback, failback.upper())
    request = node_pb2.SetNodePausedRequest(node=found.node, paused=False, failback=word)
    before = (await observer.snapshot()).best
    rows = before.groups if before is not None else ()
    drained = [row.name for row in rows if row.drained_from == found.node and row.desired_online]
    await observer.request_with_retry(node_pb2.OperatorRequest(set_node_paused=request))
    resumed = f"{found.name} is resumed"
    if failback == "none":
        return Done(resumed)
    snapshot = await requests.failback(observer, found.node, drained, wait_s)
    if snapshot is None:
        return Done(f"{resumed}; the failback is not complete yet", "follow it", "hvc status")
    states = {name: snapshot.group(name) or node_pb2.GroupRow(name=name) for name in drained}
    back = [name for name, row in states.items() if row.owner == found.node and row.state.endswith("ONLINE")]
    away = [row for name, row in states.items() if name not in back]
    parts = [resumed, *([f"failed back: {', '.join(back)}"] if back else [])]
    parts += [f"{row.name} is {row.state.lower()} on {snapshot.node_name(row.owner)}" for row in away]
    if away and failback == "immediate":
        first = away[0].name
        remedy = f"see `hvc why {first}`; then `hvc move {first} --to {found.name}`"
        raise Failure(Exit.FAILED, f"the failback is incomplete: {'; '.join(parts)}", remedy)
    return Done("; ".join(parts))


async def set_node(observer: Observer, name: Node, weight: Literal[0, 1]) -> Done:
    """Give a node a vote (NodeWeight 1) or take it away (0); it stays a member and keeps its VMs."""
    found = await member(observer.driver, name, Role.NODE)
    vote = node_pb2.SetNodeWeightRequest(node=found.node, weight=weight)
    return Done((await observer.request_with_retry(node_pb2.OperatorRequest(set_node_weight=vote))).text)


async def add(observer: Observer, name: Node) -> Done:
    """Let a node into the cluster that was evicted or never in it, and start its process if it is dead."""
    driver = observer.driver
    found = await member(driver, name, Role.NODE)
    request = node_pb2.OperatorRequest(add_node=node_pb2.AddNodeRequest(node=found.node))
    text = (await observer.request(request)).text
    if found.life is Life.DEAD:
        await driver.start(found.name, How.NORMAL)
        text += f"; {found.name} started"
    return Done(text)


async def evict(
    observer: Observer,
    name: Node,
    force: Annotated[bool, "Although it has VMs: they are turned off, and start on the others."] = False,
) -> Done:
    """Take a node out of the cluster, whether it is up or not: it has no vote, and does not join until it is added.

    Refused where quorum would be lost, and while it has VMs: drain it first.
    """
    found = await member(observer.driver, name, Role.NODE)
    request = node_pb2.OperatorRequest(evict_node=node_pb2.EvictNodeRequest(node=found.node, force=force))
    text = (await observer.request(request)).text
    return Done(f"{text}; `hvc add node {found.name}` lets it in again")


async def clear(
    observer: Observer,
    name: Node,
    force: Annotated[bool, "Although nobody can say whether it was evicted."] = False,
) -> Done:
    """Remove the cluster's configuration from a node that was evicted; it waits with an empty disk to be added."""
    driver = observer.driver
    found = await member(driver, name, Role.NODE)
    if isinstance(driver, GuestLab):
        await driver.wipe(found.name)  # always refused, and here before the node is killed for it
    snapshot = await observer.snapshot()
    best = snapshot.best
    knows = best is not None and best.quorum
    if knows and found.node not in snapshot.outside():
        raise Failure(Exit.REFUSED, f"{found.name} belongs to the cluster", f"evict it: `hvc remove node {found.name}`")
    if not knows and not force:
        text = f"nobody with quorum can say whether {found.name} was evicted"
        raise Failure(Exit.REFUSED, text, "ask again when the cluster has quorum, or use --force")
    if found.life is not Life.DEAD:
        await driver.kill(found.name)
    await driver.wipe(found.name)
    await driver.start(found.name, How.REJOIN_EMPTY)
    return Done(f"{found.name} has no cluster configuration any more; `hvc add node {found.name}` lets it in again")
