"""Cluster-Aware Updating: drain, restart and resume one node at a time.

The first step that fails ends the update. Nothing is rolled back, and the error lists the remaining nodes.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Final

from model.cluster.definition import NodeDefinition
from model.cluster.vocabulary import NodeId
from orchestrator.driver.driver import member
from orchestrator.driver.state import Life, Role
from orchestrator.errors import Exit, Failure
from orchestrator.observe.json_views import members
from orchestrator.observe.observer import Observer
from orchestrator.observe.snapshot import Snapshot

from . import faults
from .done import Done, Progress, no_progress
from .nodes import resume
from .requests import drain

REJOIN_S: Final = 120.0
"""A node joins within seconds; a slow laptop with many VMs may take longer."""


def order(snapshot: Snapshot) -> list[NodeDefinition]:
    """The members in the order in which they are updated: those with the fewest VMs first, the leader last.

    A leader that is drained hands leadership over, so the last one does that once for all.
    """
    best = snapshot.best
    vms = {node.id: 0 for node in snapshot.definition.nodes}
    for group in best.groups if best is not None else ():
        if group.state == "ONLINE":
            vms[NodeId(group.owner)] = vms.get(NodeId(group.owner), 0) + 1
    leader = 0 if best is None else best.leader
    return sorted(members(snapshot), key=lambda node: (node.id == leader, vms[node.id], node.id))


async def planned(observer: Observer, names: Sequence[str] = ()) -> list[NodeDefinition]:
    """The nodes in the order in which they are to be updated: that of `names`, if any. Raises Failure."""
    nodes = order(await observer.snapshot())
    if not names:
        return nodes
    known = {node.id: node for node in nodes}
    wanted: list[NodeDefinition] = []
    for name in names:
        found = await member(observer.driver, name, Role.NODE)
        if found.node not in known:
            text = f"{found.name} is not in the cluster"
            raise Failure(Exit.REFUSED, text, f"add it with `hvc add node {found.name}`")
        wanted.append(known[found.node])
    return wanted


async def update(
    observer: Observer,
    nodes: Annotated[Sequence[str], "In this order; all, if none is named."] = (),
    progress: Progress = no_progress,
) -> Done:
    """Go round the nodes: drain one, restart it as a patch would, resume it and give it its VMs back; then the next.

    Those with the fewest VMs are first and the leader is last, unless nodes are named. Stops at the first step that is
    refused or not done in time (raises Failure).
    """
    wanted = await planned(observer, nodes)
    for at, node in enumerate(wanted):
        left, remedy = wanted[at:], f"see `hvc status`; then `hvc resume {node.name}`"
        try:
            await _drain_and_restart(observer, node, progress)
            left, remedy = wanted[at + 1 :], ""
            await resume(observer, node.name, "immediate")
            progress(f"{node.name}: resumed")
            await observer.until_healthy(REJOIN_S)
        except Failure as error:
            text = f"{error.text}; not updated: {', '.join(each.name for each in left)}" if left else error.text
            raise Failure(error.status, text, remedy or error.remedy) from None
    return Done(f"{len(wanted)} nodes updated")


async def _drain_and_restart(observer: Observer, node: NodeDefinition, progress: Progress) -> None:
    driver = observer.driver
    snapshot = await observer.snapshot()
    missing = snapshot.unhealthy()
    if missing:
        raise Failure(Exit.REFUSED, f"the cluster is not healthy: {'; '.join(missing[:3])}")
    before = snapshot.replies[node.id].incarnation
    await drain(observer, node.id)
    progress(f"{node.name}: drained")
    await faults.leave(observer, node.name)
    if (await member(driver, node.name)).life is Life.DEAD:  # the hosts of a guest node may have been faster
        await driver.start(node.name)

    def back(snapshot: Snapshot) -> bool:
        answer, best = snapshot.replies.get(node.id), snapshot.best
        row = next((row for row in best.nodes if row.id == node.id), None) if best is not None else None
        newer = answer is not None and answer.incarnation > before and answer.service == "UP"
        return newer and row is not None and row.state == "PAUSED"

    await observer.until(back, f"{node.name} back in the cluster", REJOIN_S)
    progress(f"{node.name}: restarted")
