"""Cluster-Aware Updating: drain one node at a time, restart its cluster service, and resume it.

The first step that fails ends the update. Nothing is rolled back, and the error lists the remaining nodes.
"""

from collections.abc import Sequence
from typing import Annotated, Final

from model import operations as op
from model.cluster.definition import NodeDefinition
from model.cluster.vocabulary import GroupState, NodeState, ServiceState
from model.errors import Exit, Failure
from model.formats.counts import count
from model.operations.cluster import require_cluster
from orchestrator.driver.driver import member
from orchestrator.driver.state import ProcessRole, ProcessState
from orchestrator.observe.documents.json_views import members
from orchestrator.observe.observer import Observer
from orchestrator.observe.obstacles import to_join
from orchestrator.observe.readiness import boot_allowance_s
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate.done import OperationResult, Progress, no_progress
from orchestrator.operate.faults import injection
from orchestrator.operate.operations import perform

REJOIN_S: Final = 120.0
"""How long to wait for a node to rejoin. It normally takes seconds, but can take longer on a slow machine."""


def order(snapshot: Snapshot) -> list[NodeDefinition]:
    """Return the members in update order: nodes with the fewest VMs first, and the leader last.

    Draining the leader transfers leadership, so updating the leader last means that leadership moves only once.
    """
    best = snapshot.best
    vms = {node.id: 0 for node in snapshot.definition.nodes}
    for group in best.groups if best is not None else ():
        if group.state is GroupState.ONLINE:
            vms[group.owner] = vms.get(group.owner, 0) + 1
    leader = 0 if best is None else best.leader
    return sorted(members(snapshot), key=lambda node: (node.id == leader, vms[node.id], node.id))


async def planned(observer: Observer, names: Sequence[str] = ()) -> list[NodeDefinition]:
    """Return the named nodes in the given order, or all members in update order. Raises Failure for a non-member."""
    snapshot = await observer.poll()
    require_cluster(snapshot.definition)
    nodes = order(snapshot)
    if not names:
        return nodes
    known = {node.id: node for node in nodes}
    selected: list[NodeDefinition] = []
    for name in names:
        found = await member(observer.driver, name, ProcessRole.NODE)
        if found.node not in known:
            text = f"{found.name} is not in the cluster"
            raise Failure(Exit.REFUSED, text, f"add it with `hvc add node {found.name}`")
        selected.append(known[found.node])
    return selected


async def update(
    observer: Observer,
    nodes: Annotated[Sequence[str], "The nodes to update, in order. Default: all members."] = (),
    progress: Progress = no_progress,
) -> OperationResult:
    """Run a rolling update: drain each node in turn, restart its cluster service, and resume it with failback.

    No host restarts. By default, nodes with the fewest VMs go first and the leader goes last. The update stops at
    the first step that fails or times out.

    Raises:
        NOT_FOUND: The lab has no such node.
        REFUSED: A node is not a member, the lab is not healthy, or a drain failed.
        FAILED: A VM did not fail back.
        TIMEOUT: A node did not stop or rejoin in time. The message lists the nodes that were not updated.
    """
    selected = await planned(observer, nodes)
    for at, node in enumerate(selected):
        left, remedy = selected[at:], "fix the problems that `hvc status` reports, then run the update again"
        try:
            snapshot = await observer.snapshot(retry=True)
            if problems := snapshot.unhealthy():
                raise Failure(Exit.REFUSED, f"the cluster is not healthy: {'; '.join(problems[:3])}")
            remedy = f"see `hvc status`; then `hvc resume {node.name}`"
            await _drain_and_restart(observer, node, snapshot.replies[node.id].incarnation, progress)
            left, remedy = selected[at + 1 :], ""
            await perform(observer, op.Resume(node.name, "immediate"))
            progress(f"{node.name}: resumed")
            await observer.until_healthy(REJOIN_S + await boot_allowance_s(observer.driver))
        except Failure as error:
            text = f"{error.text}; not updated: {', '.join(group.name for group in left)}" if left else error.text
            raise error.reworded(text, remedy or error.remedy) from None
    return OperationResult(f"{count(len(selected), 'node')} updated")


async def _drain_and_restart(observer: Observer, node: NodeDefinition, incarnation: int, progress: Progress) -> None:
    driver = observer.driver
    await perform(observer, op.Pause(node.name, drain=True))
    progress(f"{node.name}: drained")
    await injection.leave(observer, node.name)
    if (
        await member(driver, node.name)
    ).state is ProcessState.DEAD:  # the host cluster may already have restarted a guest node
        await driver.start(node.name)

    def rejoined(snapshot: Snapshot) -> bool:
        reply, best = snapshot.replies.get(node.id), snapshot.best
        row = next((row for row in best.nodes if row.id == node.id), None) if best is not None else None
        newer = reply is not None and reply.incarnation > incarnation and reply.service is ServiceState.UP
        return newer and row is not None and row.state is NodeState.PAUSED

    await observer.until(rejoined, f"{node.name} to rejoin the cluster", REJOIN_S, obstacles=to_join(node.name))
    progress(f"{node.name}: cluster service restarted")
