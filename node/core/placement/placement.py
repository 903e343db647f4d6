"""Chooses the node that gets a group, and names the rule: pure functions of what the leader knows.

`obstacle` decides whether a node can take a group, for every caller: moves, drains, failback, balancing and failover.

Every choice comes with its candidates and the rule that chose, in words. Source: the placement rules that
docs/divergence.md cites (preferred owners, fewest groups, next by id; anti-affinity narrows before they choose).

`make_room` says which groups give up their places when one of higher priority finds no room: as few as possible, the
least important first, and none of high priority ever.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from enum import Enum
from typing import Final, TypeAlias

from model.cluster.definition import GroupDefinition
from model.cluster.policy import AffinityRule, FaultDomain, Priority, RuleKind
from model.cluster.vocabulary import NO_NODE, NodeId
from model.values import value
from node.core.database.records import Group
from node.core.interface.commands import Preempt

NEVER_PREEMPTED = Priority.HIGH  # MinimumNeverPreemptPriority, 3000


@dataclass(frozen=True, slots=True)
class Room:
    """Where there will be room, and who has to go for it (nobody, if enough are going already)."""

    node: NodeId
    preempted: tuple[Preempt, ...]


def make_room(
    group: Group, full: Collection[NodeId], groups: Iterable[Group], nodes: Candidates, leaving: Collection[str]
) -> Room | None:
    """The groups that leave one of the `full` nodes for `group`; None when all of them would not be enough.

    `leaving`: groups that give up their places already; where they make room enough, nobody else has to.
    """
    mine, need = group.definition.policy.priority, group.definition.memory_mb
    running = [other for other in groups if other.runs and other.owner in full]
    best: tuple[NodeId, list[Group]] | None = None
    for node in full:
        room = nodes.room[node]
        victims: list[Group] = []
        here = [other for other in running if other.owner == node]
        room += sum(g.definition.memory_mb for g in here if g.preempted or g.name in leaving)
        for other in sorted(here, key=_least_important):
            if room >= need:
                break
            priority = other.definition.policy.priority
            if priority < mine and priority < NEVER_PREEMPTED and not other.leaves and other.name not in leaving:
                victims.append(other)
                room += other.definition.memory_mb
        if room >= need and (best is None or len(victims) < len(best[1])):
            best = node, victims
    if best is None:
        return None
    cause = f"{group.name} has a higher priority and needs {need} MB"
    return Room(best[0], tuple(Preempt(victim.name, victim.generation, cause) for victim in best[1]))


def _least_important(group: Group) -> tuple[int, int, str]:
    return group.definition.policy.priority, -group.definition.memory_mb, group.name


class Why(Enum):
    """What makes a group look for an owner."""

    NODE_FAILURE = "its node went down"
    RESOURCE_FAILURE = "it failed on its node"
    MOVE = "an operator moves it"
    START = "the cluster formed"


@value
class Bond:
    """What a rule asks of one group: to share a node, or a domain, with others, or not to. A soft one gives way."""

    name: str
    together: bool
    level: FaultDomain | None
    soft: bool
    others: tuple[str, ...]


Bonds: TypeAlias = Mapping[str, tuple[Bond, ...]]


@value
class Candidates:
    """Nodes that could take a group now, with the number of groups each has (planned ones included)."""

    groups: Mapping[NodeId, int]
    """Only nodes that are up, not paused, not leaving and see the array."""
    where: Mapping[str, NodeId]
    """The nodes of groups that run or are about to."""
    bonds: Bonds
    places: Mapping[NodeId, tuple[str, ...]]
    """Site, rack and chassis of nodes that have one of them."""
    room: Mapping[NodeId, int]
    """Memory in MB that is left on nodes of which it is counted (planned groups included)."""
    unavailable: Mapping[NodeId, str] = field(default_factory=dict)
    """The state of each node that is not in `groups`, such as "is paused"."""
    unlinked: Mapping[NodeId, Collection[str]] = field(default_factory=dict)
    """The VM networks that have no link on a node. Empty in profiles without protected networks."""

    @staticmethod
    def plain(groups: Mapping[NodeId, int]) -> Candidates:
        """Nodes with so many groups, of which nothing else is asked."""
        return Candidates(groups, {}, {}, {}, {})


@value
class Choice:
    """The owner chosen, among whom, and by which rule."""

    owner: NodeId
    candidates: tuple[NodeId, ...]
    rule: str


def bonds_of(groups: Iterable[GroupDefinition], rules: Iterable[AffinityRule], enforced: bool) -> Bonds:
    """Rules and AntiAffinityClassNames as each group sees them. `enforced`: class names do not give way."""
    found: dict[str, list[Bond]] = {}
    classes: dict[str, list[str]] = {}
    for group in groups:
        for name in group.policy.anti_affinity_class_names:
            classes.setdefault(name, []).append(group.name)
    for name, members in sorted(classes.items()):
        _bind(found, f"anti-affinity class {name!r}", RuleKind.DIFFERENT_NODE, not enforced, members, None)
    for rule in rules:
        _bind(found, f"affinity rule {rule.name!r}", rule.kind, rule.soft, rule.groups, rule.level)
    return {name: tuple(bonds) for name, bonds in found.items()}


def _bind(
    found: dict[str, list[Bond]],
    name: str,
    kind: RuleKind,
    soft: bool,
    members: Collection[str],
    level: FaultDomain | None,
) -> None:
    for member in members:
        others = tuple(other for other in members if other != member)
        if others:
            found.setdefault(member, []).append(
                Bond(name, kind.together, level if kind.by_domain else None, soft, others)
            )


def conflict(group: str, node: NodeId, nodes: Candidates) -> str:
    """The rule that forbids a node to a group, "" when none does."""
    for bond in nodes.bonds.get(group, ()):
        if not bond.soft and node not in _fitting(bond, (node,), nodes):
            return bond.name
    return ""


def blocked(group: GroupDefinition, current: NodeId, nodes: Candidates, leave: bool) -> str:
    """A hard rule that leaves a group without any of the nodes that could take it, "" when that is not so."""
    rules = [conflict(group.name, node, nodes) for node in eligible(group, current, nodes, leave)]
    return rules[0] if rules and all(rules) else ""


def _fitting(bond: Bond, able: tuple[NodeId, ...], nodes: Candidates) -> tuple[NodeId, ...]:
    """The nodes on which a bond is kept; all of them while none of the other groups runs. A node outside every fault
    domain counts as one of its own.
    """
    taken = {place_of(node, bond, nodes) for node in (nodes.where[o] for o in bond.others if o in nodes.where)}
    return tuple(node for node in able if (place_of(node, bond, nodes) in taken) is bond.together) if taken else able


def place_of(node: NodeId, bond: Bond, nodes: Candidates) -> tuple[str, ...] | NodeId:
    """What a bond compares: the node itself, or its fault domain."""
    return node if bond.level is None else bond.level.of(nodes.places.get(node, ())) or node


def _narrowed(group: str, able: tuple[NodeId, ...], nodes: Candidates) -> tuple[tuple[NodeId, ...], str]:
    """The nodes that keep the bonds of a group, and which of them made a difference. A hard one may leave none."""
    words = ""
    for bond in sorted(nodes.bonds.get(group, ()), key=lambda bond: bond.soft):
        fitting = _fitting(bond, able, nodes)
        if fitting == able or (not fitting and bond.soft):
            continue
        able = fitting
        words += f", after {bond.name}"
    return able, words


class Obstacle(Enum):
    """Why a node cannot take a group."""

    UNAVAILABLE = "the node is down, paused, quarantined, stopping, evicted or has no path to the array"
    NOT_POSSIBLE_OWNER = "the node is not a possible owner"
    NETWORK = "the VM's protected network has no link on the node"
    MEMORY = "the node has too little free memory"
    RULE = "an enforced affinity or anti-affinity rule forbids the node"


OUT_OF_MEMORY: Final = "0x8007000E"
"""E_OUTOFMEMORY, as Hyper-V reports it in event 21502."""
MAX_NODES_NAMED: Final = 4
SHARED_LIMITS: Final = (Obstacle.MEMORY, Obstacle.RULE)
"""Obstacles that depend on where other groups run, and so can be removed by moving those groups."""
RUNTIME_NEEDS: Final = (Obstacle.NETWORK, *SHARED_LIMITS)
"""Obstacles that do not apply to a group that stays offline."""


def obstacle(
    group: GroupDefinition, node: NodeId, nodes: Candidates, ignore: tuple[Obstacle, ...] = ()
) -> Obstacle | None:
    """Return the first reason why `node` cannot take `group`, or None if it can.

    `ignore` may name any of RUNTIME_NEEDS. An unavailable node or one that is not a possible owner never takes a group.
    """
    if node not in nodes.groups:
        return Obstacle.UNAVAILABLE
    if not group.may_run_on(node):
        return Obstacle.NOT_POSSIBLE_OWNER
    if lacks_network(group, node, nodes) and Obstacle.NETWORK not in ignore:
        return Obstacle.NETWORK
    if not has_memory(group.memory_mb, node, nodes.room) and Obstacle.MEMORY not in ignore:
        return Obstacle.MEMORY
    if Obstacle.RULE not in ignore and conflict(group.name, node, nodes):
        return Obstacle.RULE
    return None


def has_memory(need_mb: int, node: NodeId, room: Mapping[NodeId, int]) -> bool:
    """Return True if `node` has `need_mb` free. A node whose memory is not counted always has."""
    return not need_mb or room.get(node, need_mb) >= need_mb


def lacks_network(group: GroupDefinition, node: NodeId, nodes: Candidates) -> bool:
    """Return True if the protected network of a VM has no link on `node`."""
    return node in nodes.unlinked and group.policy.protected_network and group.network in nodes.unlinked[node]


def describe_unavailable(node: NodeId, nodes: Candidates) -> str:
    """Return why a node takes no groups at all, such as "node 2 is paused"."""
    return f"node {node} {nodes.unavailable.get(node, 'is not available')}"


def describe_obstacle(found: Obstacle, group: GroupDefinition, node: NodeId, nodes: Candidates) -> str:
    """Return the result of `obstacle` as a clause for operators."""
    match found:
        case Obstacle.UNAVAILABLE:
            return describe_unavailable(node, nodes)
        case Obstacle.NOT_POSSIBLE_OWNER:
            return f"node {node} is not among the possible owners of {group.name}"
        case Obstacle.NETWORK:
            return f"network {group.network!r} has no link on node {node}"
        case Obstacle.MEMORY:
            free = f"node {node} has {max(0, nodes.room[node])} MB of free memory"
            return f"{free} and {group.name} needs {group.memory_mb} MB ({OUT_OF_MEMORY})"
        case Obstacle.RULE:
            return f"{conflict(group.name, node, nodes)} forbids {group.name} on node {node}"


def describe_obstacles(
    group: GroupDefinition, nodes: Candidates, skip: NodeId = NO_NODE, ignore: tuple[Obstacle, ...] = ()
) -> str:
    """Return what keeps `group` from each node except `skip`: available nodes first, MAX_NODES_NAMED at most."""
    order = [node for node in (*sorted(nodes.groups), *sorted(nodes.unavailable)) if node != skip]
    found = [(node, each) for node in order if (each := obstacle(group, node, nodes, ignore)) is not None]
    clauses = [describe_obstacle(each, group, node, nodes) for node, each in found[:MAX_NODES_NAMED]]
    more = len(found) - len(clauses)
    return ", ".join(clauses) + (f", and {more} more nodes cannot take it" if more else "")


def eligible(
    group: GroupDefinition,
    current: NodeId,
    nodes: Candidates,
    leave: bool,
    ignore: tuple[Obstacle, ...] = RUNTIME_NEEDS,
) -> tuple[NodeId, ...]:
    """Return the nodes that have no obstacle except those in `ignore`. `leave` excludes the `current` owner."""
    others = (node for node in sorted(nodes.groups) if not (leave and node == current))
    return tuple(node for node in others if obstacle(group, node, nodes, ignore) is None)


def choose(group: GroupDefinition, current: NodeId, why: Why, nodes: Candidates, leave: bool) -> Choice | None:
    """The next owner, or None when no node may take the group. `leave`: the current owner is not to be chosen."""
    # `_narrowed` applies the rules, because it also reports which of them affected the choice.
    able, words = _narrowed(group.name, eligible(group, current, nodes, leave, (Obstacle.RULE,)), nodes)
    if not able and why is not Why.MOVE and nodes.unlinked:  # a VM without its network is better than a VM that is down
        unlinked = eligible(group, current, nodes, leave, (Obstacle.RULE, Obstacle.NETWORK))
        able, words = _narrowed(group.name, unlinked, nodes)
    if not able:
        return None
    if why is Why.START and current in able:
        return Choice(current, able, f"its last owner is up{words}")
    if group.preferred:
        return _by_list(group, current, why, able, words)
    able, near = _nearest(current, able, nodes)
    words += near
    if why is Why.RESOURCE_FAILURE:
        owner = next((node for node in able if node > current), able[0])
        return Choice(owner, able, f"next node by id after node {current}{words}")
    owner = min(able, key=lambda node: (nodes.groups[node], node))
    return Choice(owner, able, f"fewest groups ({nodes.groups[owner]}), lowest id among equals{words}")


def choose_offline(group: GroupDefinition, current: NodeId, nodes: Candidates) -> NodeId | None:
    """Return the best other owner for a group that stays offline, or None. Nodes that could start it come first."""
    choice = choose(group, current, Why.MOVE, nodes, leave=True)
    return choice.owner if choice else next(iter(eligible(group, current, nodes, leave=True)), None)


def _nearest(current: NodeId, able: tuple[NodeId, ...], nodes: Candidates) -> tuple[tuple[NodeId, ...], str]:
    """The nodes in the narrowest fault domain of the current owner that has any, and in which; all where none has."""
    for level in reversed(FaultDomain):
        domain = level.of(nodes.places.get(current, ()))
        near = tuple(node for node in able if domain and level.of(nodes.places.get(node, ())) == domain)
        if near:
            return near, f", within {level.value} {domain[-1]!r}" if near != able else ""
    return able, ""


def ranked(group: GroupDefinition, current: NodeId, why: Why, nodes: Candidates, leave: bool) -> tuple[NodeId, ...]:
    """All nodes that may take a group, best first. Soft rules and preferences order them; hard rules and memory are not
    looked at.
    """
    able = eligible(group, current, nodes, leave, SHARED_LIMITS if why is Why.MOVE else RUNTIME_NEEDS)
    order = _listed(group, able)
    counts, home = nodes.groups, nodes.places.get(current, ())
    soft = [bond for bond in nodes.bonds.get(group.name, ()) if bond.soft]

    def far(node: NodeId) -> tuple[int, int, int, int]:
        broken = sum(node not in _fitting(bond, (node,), nodes) for bond in soft)
        if why is Why.START and node == current:
            return broken, -1, 0, 0
        if group.preferred:
            at = order.index(node)
            goes_on = why not in (Why.MOVE, Why.START) and current in order and at <= order.index(current)
            return broken, goes_on, at, 0
        there = nodes.places.get(node, ())
        shared = sum(bool(level.of(home)) and level.of(home) == level.of(there) for level in FaultDomain)
        if why is Why.RESOURCE_FAILURE:
            return broken, -shared, node <= current, node
        return broken, -shared, counts[node], node

    return tuple(sorted(able, key=lambda node: (lacks_network(group, node, nodes), far(node))))


def _listed(group: GroupDefinition, able: tuple[NodeId, ...]) -> tuple[NodeId, ...]:
    """Preferred owners in order, then the others by id."""
    return (*group.preferred, *(node for node in able if node not in group.preferred))


def _by_list(group: GroupDefinition, current: NodeId, why: Why, able: tuple[NodeId, ...], words: str) -> Choice:
    """The first able node of the preferred owners list; after a failure, the next one after the current owner, and
    round.
    """
    order = _listed(group, able)
    if why in (Why.MOVE, Why.START) or current not in order:
        owner = next(node for node in order if node in able)
        return Choice(owner, able, f"first of the preferred owners list that is able{words}")
    at = order.index(current)
    owner = next(node for node in (*order[at + 1 :], *order[: at + 1]) if node in able)
    return Choice(owner, able, f"next in the preferred owners list after node {current}{words}")
