"""Requests that concern nodes: pause, drain, resume, evict, add and clear quarantine.

The leader decides whether a change may begin. `leader.groups` then runs a drain, and `leader.resiliency` handles
quarantine. An evicted node loses its vote in the usual way, after which `leader.planner` marks it as down.

Sources: Microsoft Learn, Suspend-ClusterNode, Resume-ClusterNode, Remove-ClusterNode and Start-ClusterNode;
"NodeDrainStatus" in the Failover Cluster API reference.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace

from model.cluster.properties import Properties, with_changes
from model.cluster.vocabulary import NO_NODE, DrainStatus, Failback, GroupState, Instant, MoveKind, NodeId
from node.core.database.database import Database, Group
from node.core.interface.commands import (
    AddMember,
    BeginMove,
    Command,
    EvictMember,
    MoveOffline,
    MoveTogether,
    PauseNode,
    ReleaseNode,
)
from node.core.interface.operator_requests import AddNode, ClearQuarantine, EvictNode, SetNodePaused
from node.core.migration.offline import leaving_by
from node.core.placement.arrangement import rules_that_keep
from node.core.placement.joint_moves import moves
from node.core.placement.placement import MAX_NODES_NAMED, RUNTIME_NEEDS, Candidates, describe_unavailable, obstacle

from .cluster import QuorumRequests
from .decision import Decision, RequestOutcome, refuse_unmonitored, refused, succeeded


def evict(now: Instant, me: NodeId, database: Database, request: EvictNode, votes: QuorumRequests) -> Decision:
    """Evict a node, unless the cluster would lose quorum or the node has running groups and `force` is not set."""
    node = request.node
    member = database.members.get(node)
    if member is None:
        return refused("unknown-node", f"there is no node {node}")
    last = f"{member.name} is the last node that is up; destroy the cluster instead (`hvc down`)"
    if not database.has_other_member(node):
        return refused("quorum", last)
    if (why := votes.refusal_to_evict(now, member)) is not None:
        return refused("quorum", why)
    running = ", ".join(group.name for group in database.owned_by(node) if group.runs)
    if running and not request.force:
        return refused(
            "refused", f"{member.name} is running {running}; drain it first, or force the eviction to turn them off"
        )

    def watch(database: Database) -> RequestOutcome | None:
        member = database.members.get(node)
        if member is not None and not member.outside and not database.has_other_member(node):
            return RequestOutcome(False, "quorum", last)  # the other nodes were evicted or failed first
        if member is None or not member.outside or (member.up and node != me):
            return None  # an evicted leader replies earlier, before it hands over
        return succeeded(f"{member.name} is no longer in the cluster")

    return Decision(None, (EvictMember(node),), watch)


def add(database: Database, request: AddNode) -> Decision:
    """Add a node to the cluster."""
    node = request.node
    if node not in database.members:
        return refused("unknown-node", f"there is no node {node}")

    def watch(database: Database) -> RequestOutcome | None:
        member = database.members.get(node)
        if member is None or member.outside:
            return None
        return succeeded(f"{member.name} is a member of the cluster")

    return Decision(None, (AddMember(node),), watch)


def clear_quarantine(database: Database, request: ClearQuarantine) -> Decision:
    """Release a node from quarantine."""
    member = database.members.get(request.node)
    if member is None:
        return refused("unknown-node", f"there is no node {request.node}")
    if not member.quarantined:
        return Decision(succeeded(f"{member.name} is not quarantined"))

    def watch(database: Database) -> RequestOutcome | None:
        member = database.members.get(request.node)
        if member is None or member.quarantined:
            return None
        return succeeded(f"{member.name} is no longer quarantined")

    return Decision(None, (ReleaseNode(request.node, "an operator cleared the quarantine"),), watch)


def pause(
    database: Database, candidates: Callable[..., Candidates], request: SetNodePaused, made: Properties
) -> Decision:
    """Pause, drain or resume a node.

    `candidates(*commands)` returns the state of the nodes as it will be after those commands are applied.
    """
    member = database.members.get(request.node)
    if member is None:
        return refused("unknown-node", f"there is no node {request.node}")
    if request.paused and request.drain:
        return _drain(request, database, candidates, made)
    back = [g for g in database.groups.values() if g.home == request.node and not request.paused]
    commands: list[Command] = [PauseNode(request.node, request.paused, failback=request.failback)]
    if request.failback is Failback.IMMEDIATE:
        nodes, cause = candidates(*commands), f"failback: {member.name} was resumed"
        returning = _moves_to(request.node, back, cause, database, nodes)
        commands += [_as_one([replace(move, kind=MoveKind.LIVE) for move in begun]) for begun in returning]
        commands += _offline_moves_to(request.node, back, cause, NO_NODE, nodes)

    def watch(database: Database) -> RequestOutcome | None:
        member = database.members.get(request.node)
        if member is None or member.paused != request.paused:
            return None
        return succeeded(f"{member.name} is {'paused' if request.paused else 'resumed'}")

    return Decision(None, tuple(commands), watch)


def _drain(
    request: SetNodePaused, database: Database, candidates: Callable[[], Candidates], made: Properties
) -> Decision:
    node, before, nodes = request.node, database.members[request.node].drains, candidates()
    if request.target == node:
        return refused("refused", f"{nodes.name(node)} cannot be the target of its own drain")
    if request.target != NO_NODE and request.target not in nodes.groups:
        return refused("no-candidate", describe_unavailable(request.target, nodes))
    for group in database.owned_by(node):
        if (unmonitored := refuse_unmonitored(database, group)) is not None:
            return unmonitored
    runs = [group.name for group in database.owned_by(node) if group.runs]
    if runs and not request.force and all(other == node for other in nodes.groups):
        others = [describe_unavailable(other, nodes) for other in nodes.unavailable if other != node]
        why = f": {', '.join(others[:MAX_NODES_NAMED])}" if others else ""
        text = f"no other node can take {', '.join(runs)}{why}; resume or start a node, or force the drain"
        return refused("no-candidate", text)

    def watch(database: Database) -> RequestOutcome | None:
        member = database.members[node]
        left = ", ".join(group.name for group in database.owned_by(node) if group.runs)
        match member.drain:
            case DrainStatus.COMPLETED if not left:
                return succeeded(f"{member.name} is paused and drained")
            case DrainStatus.FAILED if member.drains > before:
                rules = rules_that_keep(node, candidates(), database.groups)
                why, remedy = (f": {rules}", "; fix the cause, or force the drain") if rules else ("", "")
                text = f"no other node could take {left}{why}; {member.name} stays paused{remedy}"
                return RequestOutcome(False, "drain-failed", text)
            case _:
                return None

    begin = PauseNode(node, True, drain=True, force=request.force)
    return Decision(None, (begin, *_towards(request, database, nodes, with_changes(made, database.changes))), watch)


def _towards(
    request: SetNodePaused, database: Database, nodes: Candidates, properties: Properties
) -> Iterator[Command]:
    """Yield the moves to a drain's target node, for each group that fits there along with its linked groups.

    The leader's plan places the remaining groups.
    """
    node, target = request.node, request.target
    if target == NO_NODE:
        return
    cause, owned = f"{nodes.name(node)} is being drained to {nodes.name(target)}", database.owned_by(node)
    for begun in _moves_to(target, owned, cause, database, nodes):
        mates = [database.groups[move.group] for move in begun]
        yield _as_one(
            [
                replace(
                    move,
                    home=node if mate.owner == node else NO_NODE,
                    kind=leaving_by(mate.definition.policy, properties),
                )
                for move, mate in zip(begun, mates, strict=True)
            ]
        )
    yield from _offline_moves_to(target, owned, cause, node, nodes)


def _moves_to(
    target: NodeId, groups: Iterable[Group], cause: str, database: Database, nodes: Candidates
) -> Iterator[list[BeginMove]]:
    """Yield the move of each online group that `target` can still take, with the moves of its linked groups."""
    where, room = dict(nodes.where), dict(nodes.room)
    only = replace(nodes, groups={n: count for n, count in nodes.groups.items() if n == target}, where=where, room=room)
    gone: set[str] = set()
    for group in groups:
        if group.name in gone or group.state is not GroupState.ONLINE or group.leaves:
            continue
        found = moves(group, BeginMove(group.name, group.fencing_token, NO_NODE, cause), only, database.groups)
        begun = [move for move in found if move.group not in gone]
        for move in begun:
            gone.add(move.group)
            where[move.group] = target
            if target in room:
                room[target] -= database.groups[move.group].definition.memory_mb
        if begun:
            yield begun


def _offline_moves_to(
    target: NodeId, groups: Iterable[Group], cause: str, home: NodeId, nodes: Candidates
) -> Iterator[MoveOffline]:
    for group in groups:
        if not group.runs and not group.arrives and obstacle(group.definition, target, nodes, RUNTIME_NEEDS) is None:
            yield MoveOffline(group.name, group.fencing_token, target, cause, home)


def _as_one(begun: list[BeginMove]) -> Command:
    return begun[0] if len(begun) == 1 else MoveTogether(tuple(begun))
