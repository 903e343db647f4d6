"""Choose the node for a single group. These are pure functions of the leader's view of the cluster.

`obstacle` decides whether a node can take a group, for all callers: moves, drains, failback, balancing and failover.
Each choice lists its candidates and describes the rule that selected the owner. Anti-affinity narrows the candidates;
the owner is then chosen by the preferred owners list, the fewest groups or the next node id.

Sources (docs/explanation/divergence.md lists the differences):

- Preferred owners and node id order: Microsoft Learn, "Failover behavior on clusters of three or more nodes".
- The fewest groups: Microsoft's Failover Clustering blog, "Understanding Hyper-V Virtual Machine (VM) Failover
  Policies".
- The same site first: that blog's "Site-aware Failover Clusters in Windows Server 2016". Racks and chassis are our
  addition. That article also ranks the site of a VM's storage above the group's preferred site.
- Anti-affinity: Microsoft Learn, "Cluster affinity".
- Preemption: "MinimumNeverPreemptPriority" in the Failover Cluster API reference. The choice of groups to preempt is
  our assumption.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from enum import Enum
from typing import Final, TypeAlias

import msgspec

from model.cluster import hardware
from model.cluster.definition import NodeDefinition, Role
from model.cluster.policy import AffinityRule, FaultDomain, Priority, RuleKind
from model.cluster.properties import Properties
from model.cluster.vocabulary import NO_NODE, LunId, MoveKind, NodeId
from model.formats.counts import count
from model.values import Value, replace
from node.core.database.records import Group
from node.core.interface.commands import Preempt

NEVER_PREEMPTED = Priority.HIGH  # MinimumNeverPreemptPriority, 3000


@dataclass(frozen=True, slots=True)
class Preemption:
    """A node that will have enough memory, and the groups to preempt there (none if enough are already leaving)."""

    node: NodeId
    preempted: tuple[Preempt, ...]


def make_room(
    group: Group, full: Collection[NodeId], groups: Iterable[Group], nodes: Candidates, leaving: Collection[str]
) -> Preemption | None:
    """Choose the groups to preempt so that `group` fits on one of the `full` nodes. Return None if it cannot.

    As few groups as possible are preempted, lowest priority first, and never one of high priority. `leaving` names the
    groups that are already being preempted; their memory counts as free.
    """
    need = group.definition.vm.memory_mb
    running: dict[NodeId, list[Group]] = {node: [] for node in full}
    for other in groups:
        if other.owner in running and other.runs:
            running[other.owner].append(other)
    best: tuple[NodeId, list[Group]] | None = None
    for node, here in running.items():
        room = nodes.room[node] + sum(g.definition.vm.memory_mb for g in here if g.preempted or g.name in leaving)
        victims: list[Group] = []
        for other in sorted((g for g in here if may_preempt(group.definition, g.definition)), key=_least_important):
            if room >= need:
                break
            if not other.leaves and other.name not in leaving:
                victims.append(other)
                room += other.definition.vm.memory_mb
        if room >= need and (best is None or len(victims) < len(best[1])):
            best = node, victims
    if best is None:
        return None
    cause = f"{group.name} has a higher priority and needs {need} MB"
    return Preemption(best[0], tuple(Preempt(victim.name, victim.fencing_token, cause) for victim in best[1]))


def may_preempt(group: Role, other: Role) -> bool:
    """Return True if the priorities allow `group` to take the memory of `other`. Both need a role."""
    return group.clustered and other.clustered and other.policy.priority < min(group.policy.priority, NEVER_PREEMPTED)


def _least_important(group: Group) -> tuple[int, int, str]:
    return group.definition.policy.priority, -group.definition.vm.memory_mb, group.name


class PlacementCause(Enum):
    """Why a group needs a new owner."""

    NODE_FAILURE = "the owner went down"
    RESOURCE_FAILURE = "the group failed on its owner"
    MOVE = "a planned move"
    START = "the cluster formed"


class Bond(Value):
    """A rule as it applies to one group, which must or must not share a node or fault domain with `others`.

    A `soft` bond is ignored if it cannot be satisfied.
    """

    name: str
    together: bool
    level: FaultDomain | None
    soft: bool
    others: tuple[str, ...]


Bonds: TypeAlias = Mapping[str, tuple[Bond, ...]]


_KEEP_MEMORY: Final = (MoveKind.LIVE, MoveKind.QUICK)


class Candidates(Value):
    """The leader's view of the nodes for placement. It includes placements that are planned but not yet committed."""

    groups: Mapping[NodeId, int]
    """The number of groups on each node that is up, is not paused or leaving, and can reach the array."""
    where: Mapping[str, NodeId]
    """The node of each group that is running or about to run."""
    bonds: Bonds
    places: Mapping[NodeId, tuple[str, ...]]
    """The site, rack and chassis of each node that is in a fault domain."""
    room: Mapping[NodeId, int]
    """The free memory in MB of each node that has a configured memory size."""
    unavailable: Mapping[NodeId, str] = msgspec.field(default_factory=dict)
    """The state of each node that is not in `groups`, such as "is paused"."""
    unlinked: Mapping[NodeId, Collection[str]] = msgspec.field(default_factory=dict)
    """The VM networks that have no link on a node. Empty in profiles without protected networks."""
    names: Mapping[NodeId, str] = msgspec.field(default_factory=dict)
    hosts: Mapping[NodeId, NodeDefinition] = msgspec.field(default_factory=dict)
    """The current definition of each node."""
    booted_on: Mapping[str, NodeId] = msgspec.field(default_factory=dict)
    """The node on which each running VM booted. Empty if all hosts have the same processor."""
    failed_on: Mapping[str, Collection[NodeId]] = msgspec.field(default_factory=dict)
    """The nodes on which each VM has just failed to start because of a missing device."""
    staying: Collection[str] = ()
    """The VMs that are not migrated now, because that has just failed."""
    properties: Properties = msgspec.field(default_factory=Properties)
    volume_sites: Mapping[LunId, str] = msgspec.field(default_factory=dict)
    """The site that the VMs on a volume follow, for each volume that has one."""
    without_array: Mapping[NodeId, int] = msgspec.field(default_factory=dict)
    """The number of groups on each node that is missing from `groups` only because it cannot reach the array."""

    def takers(self, *, needs_array: bool) -> Mapping[NodeId, int]:
        """Return the nodes that are available to a group, each with its number of groups."""
        return self.groups if needs_array or not self.without_array else {**self.groups, **self.without_array}

    def available_to(self, group: Role) -> Mapping[NodeId, int]:
        """Return `takers` for a group. One without a disk needs no array."""
        return self.takers(needs_array=group.has_disk) if self.without_array else self.groups

    def site_of(self, node: NodeId) -> str:
        """Return a node's site, or ""."""
        return next(iter(self.places.get(node, ())), "")

    def storage_site(self, group: Role) -> str:
        """Return the site of the volume that has a VM's first disk, or ""."""
        return self.volume_sites.get(group.disk.lun, "")

    def home_site(self, group: Role) -> str:
        """Return the site in which a group should run, or ""."""
        return self.storage_site(group) or group.policy.site

    def leaves_site(self, site: str, source: NodeId, target: NodeId) -> bool:
        """Return True if a move takes a group out of `site`, which may be ""."""
        return bool(site) and self.site_of(source) == site != self.site_of(target)

    def for_move(self, kind: MoveKind) -> Candidates:
        """Return the candidates for one kind of move. A VM that is shut down can boot on any processor."""
        return self if kind in _KEEP_MEMORY else replace(self, booted_on={})

    def for_moves(self, kinds: Mapping[str, MoveKind]) -> Candidates:
        """Return the nodes as `for_move` does, for groups that each move in their own way."""
        kept = {name: node for name, node in self.booted_on.items() if kinds[name] in _KEEP_MEMORY}
        return replace(self, booted_on=kept)

    def name(self, node: NodeId) -> str:
        """Return a node's name for messages."""
        return self.names.get(node, f"node {node}")

    @staticmethod
    def plain(groups: Mapping[NodeId, int]) -> Candidates:
        """Return candidates with the given group counts and no constraints."""
        return Candidates(groups, {}, {}, {}, {})


class Choice(Value):
    """The chosen owner, the candidates, and a description of the deciding rule."""

    owner: NodeId
    candidates: tuple[NodeId, ...]
    rule: str


def bonds_of(groups: Iterable[Role], rules: Iterable[AffinityRule], enforced: bool) -> Bonds:
    """Return each group's bonds from affinity rules and AntiAffinityClassNames (hard only if `enforced` is set)."""
    found: dict[str, list[Bond]] = {}
    classes: dict[str, list[str]] = {}
    for group in groups:
        for name in group.policy.anti_affinity_class_names:
            classes.setdefault(name, []).append(group.name)
    for name, members in sorted(classes.items()):
        _bind(found, f"anti-affinity class {name!r}", RuleKind.DIFFERENT_NODE, not enforced, members, None)
    for rule in rules:
        _bind(found, bond_name(rule), rule.kind, rule.soft, rule.groups, rule.level)
    return {name: tuple(bonds) for name, bonds in found.items()}


def bond_name(rule: AffinityRule) -> str:
    """Return the name of the bonds that an affinity rule makes."""
    return f"affinity rule {rule.name!r}"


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
    """Return the name of a hard rule that forbids `group` on `node`, or ""."""
    for bond in nodes.bonds.get(group, ()):
        if not bond.soft and node not in _fitting(bond, (node,), nodes):
            return bond.name
    return ""


def blocked(group: Role, current: NodeId, nodes: Candidates, leave: bool) -> str:
    """Return the name of a hard rule if rules forbid every node that could otherwise take the group, or ""."""
    able = eligible(group, current, nodes, leave, (*SHARED_LIMITS, *TO_START))
    rules = [conflict(group.name, node, nodes) for node in able]
    return rules[0] if rules and all(rules) else ""


def _fitting(bond: Bond, able: tuple[NodeId, ...], nodes: Candidates) -> tuple[NodeId, ...]:
    """Return the nodes in `able` that satisfy a bond. All do if none of the bond's other groups is running."""
    taken = {place_of(node, bond, nodes) for node in (nodes.where[o] for o in bond.others if o in nodes.where)}
    return tuple(node for node in able if (place_of(node, bond, nodes) in taken) is bond.together) if taken else able


def place_of(node: NodeId, bond: Bond, nodes: Candidates) -> tuple[str, ...] | NodeId:
    """Return a node's location for a bond: its fault domain, or the node itself if it has none."""
    return node if bond.level is None else bond.level.of(nodes.places.get(node, ())) or node


def _narrowed(group: str, able: tuple[NodeId, ...], nodes: Candidates) -> tuple[tuple[NodeId, ...], str]:
    """Return the nodes that satisfy a group's bonds (possibly none), and a clause naming the bonds that mattered."""
    clauses = ""
    for bond in sorted(nodes.bonds.get(group, ()), key=lambda bond: bond.soft):
        fitting = _fitting(bond, able, nodes)
        if fitting == able or (not fitting and bond.soft):
            continue
        able = fitting
        clauses += f", subject to {bond.name}"
    return able, clauses


def _untried(group: str, able: tuple[NodeId, ...], nodes: Candidates) -> tuple[tuple[NodeId, ...], str]:
    """Apply `_narrowed`, but return to a node on which the VM has just failed to start only if no other is left."""
    if tried := nodes.failed_on.get(group):
        found = _narrowed(group, tuple(node for node in able if node not in tried), nodes)
        if found[0]:
            return found
    return _narrowed(group, able, nodes)


class Obstacle(Enum):
    """Why a node cannot take a group."""

    UNAVAILABLE = "the node is down, paused, quarantined, stopping, evicted or has no path to the array"
    NOT_POSSIBLE_OWNER = "the node is not a possible owner"
    DEVICE = "the node lacks the VM's virtual switch or ISO file, or has too few logical processors"
    PROCESSOR = "the node lacks processor features that the running VM uses"
    NETWORK = "the VM's protected network has no link on the node"
    MEMORY = "the node has too little free memory"
    RULE = "an enforced affinity or anti-affinity rule forbids the node"


OUT_OF_MEMORY: Final = "0x8007000E"
"""E_OUTOFMEMORY, as Hyper-V reports it in event 21502."""
MAX_NODES_NAMED: Final = 4
SHARED_LIMITS: Final = (Obstacle.MEMORY, Obstacle.RULE)
"""Obstacles that depend on where other groups run, and so can be removed by moving those groups."""
TO_BOOT: Final = (Obstacle.NETWORK, Obstacle.PROCESSOR)
"""Obstacles that do not prevent a VM from booting."""
TO_START: Final = (Obstacle.DEVICE, *TO_BOOT)
"""Obstacles to ignore when placing a group that is down. Only the start finds a missing device."""
RUNTIME_NEEDS: Final = (*TO_START, *SHARED_LIMITS)
"""Obstacles that do not apply to a group that stays offline."""


def obstacle(group: Role, node: NodeId, nodes: Candidates, ignore: tuple[Obstacle, ...] = ()) -> Obstacle | None:
    """Return the first reason why `node` cannot take `group`, or None if it can.

    `ignore` may name any of RUNTIME_NEEDS. A node that is unavailable or is not a possible owner never takes a group.
    """
    if node not in nodes.available_to(group):
        return Obstacle.UNAVAILABLE
    if not group.may_run_on(node):
        return Obstacle.NOT_POSSIBLE_OWNER
    if Obstacle.DEVICE not in ignore and hardware.has_host_needs(group) and _device_problem(group, node, nodes):
        return Obstacle.DEVICE
    if group.name in nodes.booted_on and Obstacle.PROCESSOR not in ignore and _processor_problem(group, node, nodes):
        return Obstacle.PROCESSOR
    if lacks_network(group, node, nodes) and Obstacle.NETWORK not in ignore:
        return Obstacle.NETWORK
    if not has_memory(group.vm.memory_mb, node, nodes.room) and Obstacle.MEMORY not in ignore:
        return Obstacle.MEMORY
    if Obstacle.RULE not in ignore and conflict(group.name, node, nodes):
        return Obstacle.RULE
    return None


def _device_problem(group: Role, node: NodeId, nodes: Candidates) -> str:
    return hardware.start_problem(group, nodes.hosts[node]) if node in nodes.hosts else ""


def _processor_problem(group: Role, node: NodeId, nodes: Candidates) -> str:
    return hardware.migration_problem(group, nodes.hosts[nodes.booted_on[group.name]], nodes.hosts[node])


def has_memory(need_mb: int, node: NodeId, room: Mapping[NodeId, int]) -> bool:
    """Return True if `node` has `need_mb` MB free, or if its memory is not tracked."""
    return not need_mb or room.get(node, need_mb) >= need_mb


def lacks_network(group: Role, node: NodeId, nodes: Candidates) -> bool:
    """Return True if the protected network of a VM has no link on `node`."""
    protected = group.policy.protected_network and group.vm.adapter_connected
    return protected and group.vm.network in nodes.unlinked.get(node, ())


def describe_unavailable(node: NodeId, nodes: Candidates) -> str:
    """Return why a node cannot take any groups, such as "HyperV-2 is paused"."""
    return f"{nodes.name(node)} {nodes.unavailable.get(node, 'is not available')}"


def describe_obstacle(found: Obstacle, group: Role, node: NodeId, nodes: Candidates) -> str:
    """Return the result of `obstacle` as a clause for operators."""
    match found:
        case Obstacle.UNAVAILABLE:
            return describe_unavailable(node, nodes)
        case Obstacle.NOT_POSSIBLE_OWNER:
            return f"{nodes.name(node)} is not among the possible owners of {group.name}"
        case Obstacle.DEVICE:
            return _device_problem(group, node, nodes)
        case Obstacle.PROCESSOR:
            return _processor_problem(group, node, nodes)
        case Obstacle.NETWORK:
            return f"network {group.vm.network!r} has no link on {nodes.name(node)}"
        case Obstacle.MEMORY:
            free = f"{nodes.name(node)} has {max(0, nodes.room[node])} MB of free memory"
            return f"{free} but {group.name} needs {group.vm.memory_mb} MB ({OUT_OF_MEMORY})"
        case Obstacle.RULE:
            return f"{conflict(group.name, node, nodes)} forbids {group.name} on {nodes.name(node)}"


def describe_obstacles(
    group: Role, nodes: Candidates, skip: NodeId = NO_NODE, ignore: tuple[Obstacle, ...] = ()
) -> str:
    """Describe why each node except `skip` cannot take `group`. Name up to MAX_NODES_NAMED, available nodes first."""
    order = [node for node in (*sorted(nodes.groups), *sorted(nodes.unavailable)) if node != skip]
    found = [(node, reason) for node in order if (reason := obstacle(group, node, nodes, ignore)) is not None]
    clauses = [describe_obstacle(reason, group, node, nodes) for node, reason in found[:MAX_NODES_NAMED]]
    more = len(found) - len(clauses)
    return ", ".join(clauses) + (f", and {count(more, 'more node')} cannot take it" if more else "")


def eligible(
    group: Role,
    current: NodeId,
    nodes: Candidates,
    leave: bool,
    ignore: tuple[Obstacle, ...] = RUNTIME_NEEDS,
) -> tuple[NodeId, ...]:
    """Return the nodes that have no obstacle except those in `ignore`. `leave` excludes the `current` owner."""
    others = (node for node in sorted(nodes.available_to(group)) if not (leave and node == current))
    return tuple(node for node in others if obstacle(group, node, nodes, ignore) is None)


def choose(group: Role, current: NodeId, why: PlacementCause, nodes: Candidates, leave: bool) -> Choice | None:
    """Choose a group's next owner, or return None if no node can take it. `leave` excludes the `current` owner."""
    # `_narrowed` applies the rules, because it also reports which of them affected the choice.
    ignore = (Obstacle.RULE,) if why is PlacementCause.MOVE else (Obstacle.RULE, Obstacle.DEVICE, Obstacle.PROCESSOR)
    able, clauses = _untried(group.name, eligible(group, current, nodes, leave, ignore), nodes)
    if (
        not able and why is not PlacementCause.MOVE and nodes.unlinked
    ):  # running a VM without its network is better than leaving it down
        unlinked = eligible(group, current, nodes, leave, (Obstacle.RULE, *TO_START))
        able, clauses = _untried(group.name, unlinked, nodes)
    if not able:
        return None
    if why is PlacementCause.START and current in able:
        return Choice(current, able, f"its owner, {nodes.name(current)}, is available{clauses}")
    if group.preferred:
        return _by_list(group, current, why, able, clauses, nodes)
    able, site = _in_home_site(group, able, nodes)
    able, domain = _nearest(current, able, nodes)
    clauses += site + domain
    if why is PlacementCause.RESOURCE_FAILURE:
        owner = next((node for node in able if node > current), able[0])
        return Choice(owner, able, f"the next node in id order after {nodes.name(current)}{clauses}")
    counts = nodes.available_to(group)
    owner = min(able, key=lambda node: (counts[node], node))
    return Choice(owner, able, f"fewest groups ({counts[owner]}), then lowest id{clauses}")


def choose_offline(group: Role, current: NodeId, nodes: Candidates) -> NodeId | None:
    """Return the best other owner for a group that stays offline, or None. Nodes that could start it come first."""
    choice = choose(group, current, PlacementCause.MOVE, nodes, leave=True)
    return choice.owner if choice else next(iter(eligible(group, current, nodes, leave=True)), None)


def _in_home_site(group: Role, able: tuple[NodeId, ...], nodes: Candidates) -> tuple[tuple[NodeId, ...], str]:
    """Narrow `able` to a group's home site if that has a candidate, with a clause naming it."""
    site = nodes.home_site(group)
    inside = tuple(node for node in able if nodes.site_of(node) == site) if site else ()
    if inside in ((), able):
        return able, ""
    return inside, f", within {"its volume's" if nodes.storage_site(group) else 'its preferred'} site {site!r}"


def broken_soft_rules(group: str, node: NodeId, nodes: Candidates) -> int:
    """Return the number of soft rules that a group breaks on `node`."""
    return sum(node not in _fitting(bond, (node,), nodes) for bond in nodes.bonds.get(group, ()) if bond.soft)


def _nearest(current: NodeId, able: tuple[NodeId, ...], nodes: Candidates) -> tuple[tuple[NodeId, ...], str]:
    """Narrow `able` to the current owner's smallest fault domain that has a candidate, with a clause naming it."""
    for level in reversed(FaultDomain):
        domain = level.of(nodes.places.get(current, ()))
        inside = tuple(node for node in able if domain and level.of(nodes.places.get(node, ())) == domain)
        if inside:
            return inside, f", within {level.value} {domain[-1]!r}" if inside != able else ""
    return able, ""


def ranked(group: Role, current: NodeId, why: PlacementCause, nodes: Candidates, leave: bool) -> tuple[NodeId, ...]:
    """Return the nodes that may take a group, ranked by soft rules and preferences. Ignore hard rules and memory."""
    ignore = SHARED_LIMITS if why is PlacementCause.MOVE else (*SHARED_LIMITS, *TO_START)
    able = eligible(group, current, nodes, leave, ignore)
    order = _listed(group, able)
    counts, home = nodes.available_to(group), nodes.places.get(current, ())
    site = nodes.home_site(group)

    def rank(node: NodeId) -> tuple[int, ...]:
        broken = broken_soft_rules(group.name, node, nodes)
        if why is PlacementCause.START and node == current:
            return broken, -1
        if group.preferred:
            at = order.index(node)
            wraps = (
                why not in (PlacementCause.MOVE, PlacementCause.START)
                and current in order
                and at <= order.index(current)
            )
            return broken, wraps, at
        there = nodes.places.get(node, ())
        shared = sum(bool(level.of(home)) and level.of(home) == level.of(there) for level in FaultDomain)
        away = bool(site) and nodes.site_of(node) != site
        if why is PlacementCause.RESOURCE_FAILURE:
            return broken, away, -shared, node <= current, node
        return broken, away, -shared, counts[node], node

    tried = nodes.failed_on.get(group.name, ())
    return tuple(sorted(able, key=lambda node: (node in tried, lacks_network(group, node, nodes), rank(node))))


def _listed(group: Role, able: tuple[NodeId, ...]) -> tuple[NodeId, ...]:
    """Return the preferred owners in order, followed by the other nodes by id."""
    return (*group.preferred, *(node for node in able if node not in group.preferred))


def _by_list(
    group: Role,
    current: NodeId,
    why: PlacementCause,
    able: tuple[NodeId, ...],
    clauses: str,
    nodes: Candidates,
) -> Choice:
    """Choose the first available preferred owner. After a failure, search cyclically from the current owner."""
    order = _listed(group, able)
    if why in (PlacementCause.MOVE, PlacementCause.START) or current not in order:
        owner = next(node for node in order if node in able)
        return Choice(owner, able, f"first available node in the preferred owners list{clauses}")
    at = order.index(current)
    owner = next(node for node in (*order[at + 1 :], *order[: at + 1]) if node in able)
    return Choice(owner, able, f"next in the preferred owners list after {nodes.name(current)}{clauses}")
