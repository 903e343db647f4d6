"""Operators' requests about nodes: pause, drain, resume, evict, add, and let a quarantined node in.

The leader decides whether such a change may begin. How a drain goes on is decided in `leader/groups.py`, what
quarantine means in `resiliency`. Votes follow an eviction as they follow any other request, and an evicted node
goes down once its vote is gone (`planner`).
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
from node.core.placement.arrangement import moves, rules_that_keep
from node.core.placement.placement import MAX_NODES_NAMED, RUNTIME_NEEDS, Candidates, describe_unavailable, obstacle

from .cluster import QuorumRequests
from .decision import Decision, Outcome, refused


def evict(now: Instant, me: NodeId, database: Database, request: EvictNode, votes: QuorumRequests) -> Decision:
    """A node is to belong to the cluster no more."""
    node = request.node
    member = database.members.get(node)
    if member is None:
        return refused("unknown-node", f"there is no node {node}")
    last = f"node {node} is the last one that is up; destroy the cluster instead (`hvc down`)"
    if not database.has_other_member(node):
        return refused("quorum", last)
    if member.has_vote and (why := votes.refusal_without(now, node)) is not None:
        return refused("quorum", why)
    running = ", ".join(group.name for group in database.owned_by(node) if group.runs)
    if running and not request.force:
        return refused("refused", f"node {node} has {running}; drain it first, or force it: they are turned off then")

    def watch(database: Database) -> Outcome | None:
        member = database.members.get(node)
        if member is not None and not member.outside and not database.has_other_member(node):
            return Outcome(False, "quorum", last)  # the others were evicted, or went down, before it came to this one
        if member is None or not member.outside or (member.up and node != me):
            return None  # who leads hands over, and has to answer before that
        return Outcome(True, "ok", f"node {node} does not belong to the cluster any more")

    return Decision(None, (EvictMember(node),), watch)


def add(database: Database, request: AddNode) -> Decision:
    """A node is to belong to the cluster."""
    node = request.node
    if node not in database.members:
        return refused("unknown-node", f"there is no node {node}")

    def watch(database: Database) -> Outcome | None:
        member = database.members.get(node)
        if member is None or member.outside:
            return None
        return Outcome(True, "ok", f"node {node} belongs to the cluster")

    return Decision(None, (AddMember(node),), watch)


def clear_quarantine(database: Database, request: ClearQuarantine) -> Decision:
    """A node is to be let in again."""
    member = database.members.get(request.node)
    if member is None:
        return refused("unknown-node", f"there is no node {request.node}")
    if not member.quarantined:
        return Decision(Outcome(True, "ok", f"node {request.node} is not quarantined"))

    def watch(database: Database) -> Outcome | None:
        member = database.members.get(request.node)
        if member is None or member.quarantined:
            return None
        return Outcome(True, "ok", f"node {request.node} is quarantined no longer")

    return Decision(None, (ReleaseNode(request.node, "an operator cleared its quarantine"),), watch)


def pause(
    database: Database, candidates: Callable[..., Candidates], request: SetNodePaused, made: Properties
) -> Decision:
    """A node is to take no groups any more, and perhaps to lose those it has; or to take them again.

    `candidates` returns the nodes as they will be after the commands that are passed to it.
    """
    member = database.members.get(request.node)
    if member is None:
        return Decision(Outcome(False, "unknown-node", f"there is no node {request.node}"))
    if request.paused and request.drain:
        return _drain(request, database, candidates, made)
    back = [g for g in database.groups.values() if g.home == request.node and not request.paused]
    commands: list[Command] = [PauseNode(request.node, request.paused, failback=request.failback)]
    if request.failback is Failback.IMMEDIATE:
        nodes, cause = candidates(*commands), f"failback: node {request.node} is resumed"
        returning = _moves_to(request.node, back, cause, database, nodes)
        commands += [_as_one([replace(move, kind=MoveKind.LIVE) for move in begun]) for begun in returning]
        commands += _offline_moves_to(request.node, back, cause, NO_NODE, nodes)

    def watch(database: Database) -> Outcome | None:
        member = database.members.get(request.node)
        if member is None or member.paused != request.paused:
            return None
        return Outcome(True, "ok", f"node {request.node} is {'paused' if request.paused else 'resumed'}")

    return Decision(None, tuple(commands), watch)


def _drain(
    request: SetNodePaused, database: Database, candidates: Callable[[], Candidates], made: Properties
) -> Decision:
    node, before, nodes = request.node, database.members[request.node].drains, candidates()
    if request.target == node:
        return Decision(Outcome(False, "refused", f"node {node} is to be drained, and cannot be the target as well"))
    if request.target != NO_NODE and request.target not in nodes.groups:
        return refused("no-candidate", describe_unavailable(request.target, nodes))
    runs = [group.name for group in database.owned_by(node) if group.runs]
    if runs and not request.force and all(other == node for other in nodes.groups):
        others = [describe_unavailable(other, nodes) for other in nodes.unavailable if other != node]
        why = f": {', '.join(others[:MAX_NODES_NAMED])}" if others else ""
        text = f"no other node is able to take {', '.join(runs)}{why}; resume or start one, or drain with force"
        return Decision(Outcome(False, "no-candidate", text))

    def watch(database: Database) -> Outcome | None:
        member = database.members[node]
        left = ", ".join(group.name for group in database.owned_by(node) if group.runs)
        match member.drain:
            case DrainStatus.COMPLETED if not left:
                return Outcome(True, "ok", f"node {node} is paused and drained")
            case DrainStatus.FAILED if member.drains > before:
                rules = rules_that_keep(node, candidates(), database.groups)
                why, remedy = (f", for {rules}", "; change that, or drain with force") if rules else ("", "")
                text = f"no other node could take {left}{why}; node {node} stays paused{remedy}"
                return Outcome(False, "drain-failed", text)
            case _:
                return None

    begin = PauseNode(node, True, drain=True, force=request.force)
    return Decision(None, (begin, *_towards(request, database, nodes, with_changes(made, database.changes))), watch)


def _towards(
    request: SetNodePaused, database: Database, nodes: Candidates, properties: Properties
) -> Iterator[Command]:
    """Moves to the node that a drain is to fill: of each group that it can take together with all that rules keep with
    it.

    The drain finds a place for the others.
    """
    node, target = request.node, request.target
    if target == NO_NODE:
        return
    cause, owned = f"node {node} is being drained to node {target}", database.owned_by(node)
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
    """Yield, for each online group that `target` can still take, its move and those of the groups that go along."""
    where, room = dict(nodes.where), dict(nodes.room)
    only = replace(nodes, groups={n: count for n, count in nodes.groups.items() if n == target}, where=where, room=room)
    gone: set[str] = set()
    for group in groups:
        if group.name in gone or group.state is not GroupState.ONLINE or group.leaves:
            continue
        found = moves(group, BeginMove(group.name, group.generation, NO_NODE, cause), only, database.groups)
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
            yield MoveOffline(group.name, group.generation, target, cause, home)


def _as_one(begun: list[BeginMove]) -> Command:
    return begun[0] if len(begun) == 1 else MoveTogether(tuple(begun))
