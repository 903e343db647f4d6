"""Tries operations on a copy of the leader's database, like a server-side dry run in Kubernetes.

The ordinary handlers decide, so a rehearsal refuses what the cluster would refuse now. No node acts on the copy.
Instead, whatever an operation starts is assumed to succeed at once, so that the next operation can build on it.
"""

from collections.abc import Sequence
from functools import partial

from model.cluster.vocabulary import NO_NODE, OWN_LUN_ANCHOR, DrainStatus, GroupState, NodeId
from model.errors import Exit, Failure
from model.operations import Operation
from model.status.configuration import ClusterConfiguration, GroupActivity
from model.storage.layers import LayerTree
from model.storage.location import OrderState
from model.storage.orders import DiskOrder, FoundDisk
from model.values import replace
from node.core.database.database import Database, Group
from node.core.database.records import PowerState
from node.core.interface.catalog_commands import ReportCatalog
from node.core.interface.commands import EndDrain
from node.core.interface.disk_commands import ReportDisks
from node.core.interface.requests import Outcome
from node.core.placement.placement import Candidates, PlacementCause, blocked, choose, describe_obstacles

from .decision import Cluster, ProbeWitness, succeeded
from .dispatch import decision_on, outcome_of


class Rehearsal:
    """A copy of the cluster as the leader saw it when the rehearsal began."""

    def __init__(self, cluster: Cluster) -> None:
        members = frozenset(node for node, member in cluster.database.members.items() if not member.outside)
        self._cluster = replace(_copy(cluster), candidates_in=partial(_with_new_members, cluster, members))
        self._first_voters = {node for node, member in cluster.database.members.items() if member.has_vote}
        _record_catalogs(self._cluster.database)

    def perform(self, operations: Sequence[Operation]) -> Outcome:
        """Apply all operations to the copy, or none of them. Return the first refusal, if there is one."""
        cluster = _copy(self._cluster)
        voters = (member.id for member in cluster.database.members.values() if member.has_vote and member.up)
        cluster = replace(cluster, votes=cluster.votes.assuming(set(voters) - self._first_voters))
        try:
            for operation in operations:
                outcome = _perform(operation, cluster)
                if not outcome.ok:
                    return outcome
        except Failure as error:
            return outcome_of(error)
        self._cluster = cluster
        return succeeded("")

    def configuration(self) -> ClusterConfiguration:
        """Return the configuration after the operations so far."""
        database = self._cluster.database
        definition = self._cluster.definition
        nodes = []
        for node in definition.nodes:
            member = database.members[node.id]
            if not member.retiring:
                nodes.append(replace(node, weight=member.weight, outside=member.outside))
        definition = replace(
            definition,
            nodes=tuple(nodes),
            rules=database.rules,
            properties=self._cluster.properties,
            disks=database.layout.disks,
        )
        conditions = {name: _condition(database, group) for name, group in database.groups.items()}
        return ClusterConfiguration(definition, conditions, database.has_witness, database.disk_only)


def _with_new_members(cluster: Cluster, members: frozenset[NodeId], database: Database) -> Candidates:
    """Return the leader's candidates, with the hosts that have joined only in the rehearsal."""
    nodes = cluster.candidates_in(database)
    groups, unavailable = dict(nodes.groups), dict(nodes.unavailable)
    for member in database.members.values():
        if member.id not in members and not member.outside and not member.paused:
            groups[member.id] = sum(group.runs for group in database.owned_by(member.id))
            unavailable.pop(member.id, None)
    return replace(nodes, groups=groups, unavailable=unavailable)


def _condition(database: Database, group: Group) -> GroupActivity:
    return GroupActivity(
        owner=group.owner,
        is_wanted=group.desired,
        runs=group.runs or group.arrives,
        is_saved=group.power.saved,
        has_served=group.served,
        checkpoints=len(database.virtual.checkpoints(group.name).checkpoints),
    )


def _copy(cluster: Cluster) -> Cluster:
    return replace(cluster, database=Database(cluster.database.image()))


def _perform(operation: Operation, cluster: Cluster) -> Outcome:
    """Decide an operation, and apply it to the cluster's database. Raises Failure if it is refused."""
    database = cluster.database
    decision = decision_on(operation, cluster)
    if isinstance(decision, ProbeWitness):  # its LUN or server may not exist yet
        decision = decision_on(operation, replace(cluster, probed={decision.witness: ""}))
    assert not isinstance(decision, ProbeWitness), "an operation probes one witness"
    if isinstance(decision.result, Outcome) and not decision.result.ok:
        return decision.result
    groups = dict(database.groups)
    members = dict(database.members)
    orders = database.virtual.open_orders()
    for command in decision.commands:
        database.apply(command)
    for name, group in list(database.groups.items()):
        if group is not groups.get(name):
            _settle(cluster, group, groups.get(name))
    for member in list(database.members.values()):
        before = members.get(member.id, member)
        if before.outside and not member.outside:
            database.members[member.id] = replace(member, up=True)
        elif member.outside and not before.outside:
            database.members[member.id] = replace(member, up=False)
        elif member.drain is DrainStatus.IN_PROGRESS and member != before:
            _drain(cluster, member.id)
    for name, order in database.virtual.open_orders().items():
        if order != orders.get(name):
            _complete(database, name, order)
    _record_catalogs(database)
    return succeeded("")


def _settle(cluster: Cluster, group: Group, before: Group | None) -> None:
    """Stop, move or start a group as an operation has asked. Raises Failure if no node can take it."""
    database = cluster.database
    if group.runs and not group.desired:
        stopped = group.taken_offline("operator", "it was stopped", waiting=False)
        database.put(replace(stopped, power=PowerState()))
    elif group.runs and group.moving_to != NO_NODE:
        database.put(replace(group, owner=group.moving_to, moving_to=NO_NODE))
    elif group.desired and not group.runs and (before is None or not before.desired):
        owner = _new_owner(cluster, group, PlacementCause.START)
        database.put(replace(group, owner=owner, state=GroupState.ONLINE, waiting=False))


def _drain(cluster: Cluster, node: NodeId) -> None:
    """Move the clustered groups off a node. Raises Failure if no other node can take one that runs."""
    database = cluster.database
    others = [other for other in cluster.candidates().groups if other != node]
    for group in database.owned_by(node):
        if not group.definition.clustered:
            continue
        owner = _new_owner(cluster, group, PlacementCause.MOVE) if group.runs else min(others, default=node)
        database.put(replace(group, owner=owner))
    database.apply(EndDrain(node, DrainStatus.COMPLETED, "its groups have moved"))


def _new_owner(cluster: Cluster, group: Group, cause: PlacementCause) -> NodeId:
    nodes = cluster.candidates()
    leave = cause is PlacementCause.MOVE
    choice = choose(group.definition, group.owner, cause, nodes, leave)
    if choice is None:
        reason = describe_obstacles(group.definition, nodes, skip=group.owner if leave else NO_NODE)
        if rule := blocked(group.definition, group.owner, nodes, leave):
            reason = f"{rule} forbids it"
        text = f"no node could run {group.name}: {reason or 'there is no other node'}"
        raise Failure(Exit.REFUSED, text, code="no-candidate")
    return choice.owner


def _complete(database: Database, name: str, order: DiskOrder) -> None:
    """Report what the owner would report after an order for disks."""
    user = database.virtual.user(name)
    generations = {disk.id: database.virtual.tree(disk).generation for disk in user.definition.disks}
    moved = []
    for part in order.parts:
        if (target := part.target) is not None:
            anchor = OWN_LUN_ANCHOR if target.extent is None else target.extent.first
            tree = LayerTree.new(part.disk, target.lun, anchor, part.blocks - 1, shared=target.extent is not None)
            moved.append(FoundDisk(replace(tree, generation=generations[part.disk] + 1)))
    database.apply(ReportDisks(name, user.fencing_token, tuple(moved), order.id, OrderState.COMPLETED))


def _record_catalogs(database: Database) -> None:
    for state in list(database.catalogs.states.values()):
        if state.mounted and not state.problem:
            database.apply(ReportCatalog(state.lun, state.mount, state.revision))
