"""Decides the operations on nodes: pause, drain, resume, evict, add and clear quarantine.

The leader decides whether a change may begin. `leader.groups` then runs a drain, and `leader.resiliency` handles
quarantine. An evicted node loses its vote in the usual way, after which `leader.planner` marks it as down.

Sources: Microsoft Learn, Suspend-ClusterNode, Resume-ClusterNode, Remove-ClusterNode and Start-ClusterNode;
"NodeDrainStatus" in the Failover Cluster API reference.
"""

import shlex
from collections.abc import Iterable, Iterator
from typing import Final

from model import operations as op
from model.cluster.move_types import failing_back_by, leaving_by
from model.cluster.vocabulary import NO_NODE, DrainStatus, Failback, GroupState, NodeId
from model.operations.nodes import left_paused
from model.storage.volume_resource import stall_remedy
from model.values import replace
from node.core.database.database import Database, Group
from node.core.database.records import Member
from node.core.interface.commands import (
    AddMember,
    BeginMove,
    EvictMember,
    MoveOffline,
    MoveTogether,
    PauseNode,
    ReleaseNode,
    SetMigrationsHung,
    SingleCommand,
)
from node.core.interface.requests import DrainEnds, NodeLeaves, Outcome
from node.core.placement.arrangement import why_groups_stay
from node.core.placement.coordinators import describe_no_successor, describe_stall, used_elsewhere
from node.core.placement.joint_moves import moves
from node.core.placement.placement import MAX_NODES_NAMED, RUNTIME_NEEDS, Candidates, describe_unavailable, obstacle

from .decision import (
    Cluster,
    Decision,
    begun,
    decide,
    done,
    ensured,
    failed,
    refuse_unmonitored,
    refused,
    result_of,
    succeeded,
    unchanged,
)
from .moves import reboot_notice

_FAILBACK: Final = {"none": Failback.NO_FAILBACK, "immediate": Failback.IMMEDIATE, "policy": Failback.POLICY}


def _running_on(database: Database, node: NodeId, *, clustered: bool = True) -> str:
    groups = (group for group in database.owned_by(node) if group.definition.clustered is clustered)
    return ", ".join(group.name for group in groups if group.runs)


@decide.register
def _evict(operation: op.RemoveNode, cluster: Cluster) -> Decision:
    database, member = cluster.database, cluster.member(operation.name)
    if not database.has_other_member(member.id):
        return refused("quorum", f"{member.name} is the last node that is up; run `hvc remove cluster` instead")
    if (why := cluster.votes.refusal_to_evict(cluster.now, database, member)) is not None:
        return refused("quorum", why)
    if (running := _running_on(database, member.id)) and not operation.force:
        text = f"{member.name} is running {running}; drain it first, or force the eviction to turn them off"
        return refused("refused", text)
    pinned = ", ".join(group.name for group in database.owned_by(member.id) if not group.definition.clustered)
    if pinned and not operation.force:
        text = f"{member.name} has VMs that are not clustered, which cannot run after the eviction: {pinned}"
        return refused("refused", f"{text}; move or remove them first, or force the eviction")
    if member.id == cluster.leader:  # it must reply before it hands over
        return ensured(f"{member.name} is no longer in the cluster", EvictMember(member.id), holds=member.outside)
    if member.outside and not member.up:
        return unchanged(f"{member.name} is no longer in the cluster")
    return Decision(NodeLeaves(member.id), (EvictMember(member.id),))


@result_of.register
def _eviction_result(wait: NodeLeaves, cluster: Cluster) -> Outcome | None:
    member = cluster.database.members.get(wait.node)
    if member is None:
        return succeeded(f"{cluster.out.name(wait.node)} is no longer in the cluster")
    if not member.outside:
        return failed(f"{member.name} was added again before it had left")
    is_gone = not member.up or member.id == cluster.leader
    return succeeded(f"{member.name} is no longer in the cluster") if is_gone else None


@decide.register
def _add(operation: op.AddNode, cluster: Cluster) -> Decision:
    member = cluster.member(operation.name)
    return ensured(f"{member.name} is a member of the cluster", AddMember(member.id), holds=not member.outside)


@decide.register
def _clear_quarantine(operation: op.ClearQuarantine, cluster: Cluster) -> Decision:
    member = cluster.member(operation.name)
    if not member.quarantined:
        return done(f"{member.name} is not quarantined")
    return done(f"{member.name} is no longer quarantined", ReleaseNode(member.id, "an operator cleared the quarantine"))


@decide.register
def _hang_migrations(operation: op.HangMigrations, cluster: Cluster) -> Decision:
    member = cluster.member(operation.name)
    if operation.hang and not member.up:
        return refused("node-down", f"{member.name} is down", f"start it with `hvc start {member.name}`")
    text = f"the live migrations from {member.name} {'hang' if operation.hang else 'do not hang'}"
    return ensured(text, SetMigrationsHung(member.id, operation.hang), holds=member.migrations_hang == operation.hang)


@decide.register
def _resume(operation: op.Resume, cluster: Cluster) -> Decision:
    database, member = cluster.database, cluster.member(operation.name)
    if not member.paused:
        return done(f"{member.name} was not paused")
    commands: list[SingleCommand] = [PauseNode(member.id, False, failback=_FAILBACK[operation.failback])]
    if operation.failback == "immediate":
        back = [group for group in database.groups.values() if group.home == member.id]
        nodes, cause = cluster.candidates(*commands), f"failback: {member.name} was resumed"
        properties = cluster.properties
        kinds = {vm.name: failing_back_by(vm.policy, properties) for vm in database.definitions}
        for linked in _moves_to(member.id, back, cause, database, nodes.for_moves(kinds)):
            returning = [replace(move, kind=kinds[move.group]) for move in linked]
            commands.append(_together(returning))
        commands += _offline_moves_to(member.id, back, cause, NO_NODE, nodes)
    return done(f"{member.name} is resumed", *commands)


@decide.register
def _pause(operation: op.Pause, cluster: Cluster) -> Decision:
    member, target, nodes = cluster.member(operation.name), cluster.node_id(operation.to), cluster.candidates()
    node = member.id
    if not operation.drain:
        return ensured(f"{member.name} is paused", PauseNode(node, True), holds=member.paused)
    if member.drain is DrainStatus.IN_PROGRESS:
        remedy = f"wait for it, cancel a migration with `hvc move VM --cancel`, or run `hvc resume {member.name}`"
        return refused("draining", f"{member.name} is already being drained", remedy)
    if target == node:
        return refused("refused", f"{member.name} cannot be the target of its own drain")
    if target != NO_NODE and target not in nodes.groups:
        return refused("no-candidate", describe_unavailable(target, nodes))
    for group in cluster.database.owned_by(node):
        if (unmonitored := refuse_unmonitored(cluster, group)) is not None:
            return unmonitored
    running = _running_on(cluster.database, node)
    needs_array = any(group.runs and group.definition.has_disk for group in cluster.database.owned_by(node))
    takers = nodes.takers(needs_array=needs_array)
    if running and not operation.force and all(other == node for other in takers):
        others = [describe_unavailable(other, nodes) for other in nodes.unavailable if other != node]
        why = f": {', '.join(others[:MAX_NODES_NAMED])}" if others else ""
        remedy = f"resume or start a node, or turn them off with `hvc drain {cluster.name_of(node)} --force`"
        return refused("no-candidate", f"no other node can take {running}{why}", remedy)
    first_moves = () if target == NO_NODE else _drain_to(cluster, node, target, nodes)
    return begun(cluster, DrainEnds(node), PauseNode(node, True, drain=True, force=operation.force), *first_moves)


@result_of.register
def _drain_result(wait: DrainEnds, cluster: Cluster) -> Outcome | None:
    if wait.node not in cluster.database.members:
        return failed(f"{cluster.out.name(wait.node)} was removed before the drain completed")
    member, left = cluster.database.members[wait.node], _running_on(cluster.database, wait.node)
    match member.drain:
        case DrainStatus.COMPLETED if not left:
            moved = (group for group in cluster.database.groups.values() if group.home == member.id and group.runs)
            kept = _running_on(cluster.database, wait.node, clustered=False)
            notices = "".join(map(reboot_notice, moved)) + (
                kept and f"; not clustered, and still running there: {kept}"
            )
            return succeeded(f"{member.name} is drained and paused{notices}")
        case DrainStatus.FAILED if member.failed_arrival:
            stuck = f"; {left} could not move" if left else ""
            text = f"{member.failed_arrival}{stuck}; {left_paused(member.name)}"
            return failed(text, "arrival-failed", remedy="see `hvc log`, repair the cause, and drain again")
        case DrainStatus.FAILED if stalled := cluster.database.stalled_volumes(member.id):
            text = f"{describe_stall(member.name, stalled)}; {left_paused(member.name)}"
            return failed(text, "drain-failed", remedy=stall_remedy(stalled[0].name, member.name))
        case DrainStatus.FAILED if not left and (needed := used_elsewhere(cluster.database, member.id)):
            text = f"{describe_no_successor(needed)}; {left_paused(member.name)}"
            return failed(text, "drain-failed", remedy="restore the other nodes' paths, and drain again")
        case DrainStatus.FAILED:
            why = why_groups_stay(member.id, cluster.candidates(), cluster.database.groups)
            text = f"{left} could not move{why and f': {why}'}; {left_paused(member.name)}"
            return failed(text, "drain-failed", remedy=_drain_remedy(member, cluster.database))
        case DrainStatus.NOT_INITIATED:
            return failed(f"{member.name} was {'evicted' if member.outside else 'resumed'} before the drain completed")
        case _:
            return None


def _drain_remedy(member: Member, database: Database) -> str:
    remedies = ["fix the cause (see `hvc log`), and drain again"]
    if stayed := [group.name for group in database.owned_by(member.id) if group.stayed]:
        remedies.append(f"save and move a VM with `hvc move {shlex.quote(stayed[0])} --type quick`")
    remedies.append(f"or turn off what is left with `hvc drain {member.name} --force`")
    return "; ".join(remedies)


def _drain_to(cluster: Cluster, node: NodeId, target: NodeId, nodes: Candidates) -> Iterator[SingleCommand]:
    """Yield the moves to a drain's target node, for each group that fits there along with its linked groups.

    The leader's plan places the remaining groups.
    """
    database, properties = cluster.database, cluster.properties
    cause, owned = f"{nodes.name(node)} is being drained to {nodes.name(target)}", database.owned_by(node)
    kinds = {vm.name: leaving_by(vm.policy, properties) for vm in database.definitions}
    for linked in _moves_to(target, owned, cause, database, nodes.for_moves(kinds)):
        mates = [database.groups[move.group] for move in linked]
        yield _together(
            [
                replace(
                    move,
                    home=node if mate.owner == node else NO_NODE,
                    kind=kinds[mate.name],
                )
                for move, mate in zip(linked, mates, strict=True)
            ]
        )
    yield from _offline_moves_to(target, owned, cause, node, nodes)


def _moves_to(
    target: NodeId, groups: Iterable[Group], cause: str, database: Database, nodes: Candidates
) -> Iterator[list[BeginMove]]:
    """Yield the move of each online group that `target` can still take, with the moves of its linked groups."""
    where, room = dict(nodes.where), dict(nodes.room)
    counts = {n: count for n, count in nodes.groups.items() if n == target}
    only = replace(nodes, groups=counts, without_array={}, where=where, room=room)
    gone: set[str] = set()
    for group in groups:
        if group.name in gone or group.state is not GroupState.ONLINE or group.leaves:
            continue
        if database.disks.volumes_problem(group.definition):
            continue
        found = moves(group, BeginMove(group.name, group.fencing_token, NO_NODE, cause), only, database.groups)
        linked = [move for move in found if move.group not in gone]
        for move in linked:
            gone.add(move.group)
            where[move.group] = target
            if target in room:
                room[target] -= database.groups[move.group].definition.vm.memory_mb
        if linked:
            yield linked


def _offline_moves_to(
    target: NodeId, groups: Iterable[Group], cause: str, home: NodeId, nodes: Candidates
) -> Iterator[MoveOffline]:
    for group in groups:
        if group.runs or group.arrives or group.owner == target:
            continue
        if obstacle(group.definition, target, nodes, RUNTIME_NEEDS) is None:
            yield MoveOffline(group.name, group.fencing_token, target, cause, home)


def _together(linked: list[BeginMove]) -> SingleCommand:
    return linked[0] if len(linked) == 1 else MoveTogether(tuple(linked))
