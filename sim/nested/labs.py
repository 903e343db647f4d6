"""Describes nested labs (`NestedPlan`), and generates random ones and their faults from a seed.

Guest nodes and their VMs are named G1, G2 and so on. The guest cluster's groups are named S1, S2 and so on.
"""

import random
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from model import operations as op
from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import US_PER_S, NodeId
from model.scenario.actions import Action, Submit
from model.scenario.faults import CutLinks, FreezeProcess, PartitionNodes
from model.scenario.targets import OWNER_OF
from model.values import replace
from sim.faults.labs import Plan, random_plan
from sim.faults.schedule import ScheduledAction, draw

MAX_HOSTS: Final = 4
MAX_GUEST_NODES: Final = 4
MAX_OTHER_VMS: Final = 3
"""Maximum number of VMs that are not guest nodes."""
GUESTS_CLASS: Final = "guest cluster"
ENFORCED_ANTI_AFFINITY: Final = "cluster_enforced_anti_affinity"

_OF_VOTES: Final = (op.SetNode, op.RemoveNode, op.AddNode, op.SetCluster)
"""The operations that are drawn at random. Others could keep a guest node, and so its cluster, down for good."""
_NOT_IN_VMS: Final = frozenset({"wipe", "set-quorum", "kill-witness"})
"""What does not apply to guest nodes.

Their store is on the host cluster's array, they have no witness server, and the spare witness LUNs belong to the hosts.
"""
_MOVES: Final[tuple[op.MoveType, ...]] = ("live", "live", "quick")


@dataclass(frozen=True, slots=True)
class NestedPlan:
    """A host cluster and a guest cluster. The first `guests.nodes` VMs in the host cluster are the guest nodes.

    Attributes:
        apart: Anti-affinity keeps the guest nodes on different hosts where possible.
        pinned: Each guest node stays on its host, like a VM that is not clustered.
        one_array: Both clusters use the same array, so array faults affect both.
    """

    hosts: Plan
    nested: Plan
    apart: bool = True
    pinned: bool = False
    one_array: bool = True

    def host_definition(self) -> ClusterDefinition:
        renamed = _renamed(self.hosts.definition(), self._vms())
        count = self.nested.nodes
        groups = list(renamed.groups)
        for at in range(count):
            group = groups[at]
            if self.apart:
                group = replace(group, policy=replace(group.policy, anti_affinity_class_names=(GUESTS_CLASS,)))
            if self.pinned:
                home = NodeId(1 + at % self.hosts.nodes)
                group = replace(group, possible=(home,), preferred=(), owner=home)
            groups[at] = group
        return replace(renamed, name="hosts", id="hosts", groups=tuple(groups))

    def nested_definition(self) -> ClusterDefinition:
        return replace(_renamed(self.nested.definition(), self._nodes()), name="guests", id="guests")

    @property
    def has_host_per_node(self) -> bool:
        """True if each guest node can have its own host."""
        return self.hosts.nodes >= self.nested.nodes and not self.pinned

    def _vms(self) -> dict[str, str]:
        return {f"D{n}": f"G{n}" for n in range(1, self.nested.nodes + 1)}

    def _nodes(self) -> dict[str, str]:
        nodes = {f"HyperV-{n}": f"G{n}" for n in range(1, self.nested.nodes + 1)}
        return nodes | {f"D{n}": f"S{n}" for n in range(1, self.nested.vms + 1)}

    def schedule(self, seed: int) -> tuple[tuple[ScheduledAction, ...], tuple[ScheduledAction, ...]]:
        """Generate the faults of a seed, for the hosts and for the guests."""
        drawn = (*draw(self.hosts, seed), *self._on_guest_nodes(seed))
        hosts = tuple(
            _renamed_fault(scheduled, self._vms())
            for scheduled in sorted(drawn, key=lambda scheduled: scheduled.at_us)
            if self._spares_nested(scheduled.action)
        )
        drawn = draw(self.nested, seed + 1_000_003)
        nested = (
            _renamed_fault(scheduled, self._nodes())
            for scheduled in drawn
            if scheduled.action.category not in _NOT_IN_VMS
        )
        return hosts, tuple(nested)

    def _spares_nested(self, action: Action) -> bool:
        """Return False if an operation would leave a guest node without a host, or discard its store.

        Raft's guarantees do not hold if saved state is discarded.
        """
        match action:
            case Submit(op.RemoveVm(vm) | op.RenameVm(vm) | op.RestoreCheckpoint(vm)):
                return vm not in self._vms()
            case Submit(op.SetNode() as change):
                return not (change.memory_mb or change.processors)
            case Submit(op.SetCluster(settings)):
                return self.has_host_per_node or ENFORCED_ANTI_AFFINITY not in settings
            case _:
                return True

    def _on_guest_nodes(self, seed: int) -> Iterator[ScheduledAction]:
        """Yield guest node moves, and host freezes and partitions that last long enough to cause a failover."""
        chance = random.Random(f"{seed}/old lives")
        end = int(self.hosts.minutes * 60 * US_PER_S)
        for _ in range(chance.randrange(5) if self.hosts.nodes > 1 and not self.pinned else 0):
            at, lasts = chance.randrange(end), chance.randrange(10, 60) * US_PER_S
            target = f"{OWNER_OF}D{1 + chance.randrange(self.nested.nodes)}"
            if chance.random() < 0.7:
                yield ScheduledAction(at, FreezeProcess(target), lasts)
                if chance.random() < 0.4:  # the host cannot reach the array right after it thaws
                    yield ScheduledAction(
                        at + 1, CutLinks(target, ("array",)), lasts + chance.randrange(1, 40) * US_PER_S
                    )
            else:
                yield ScheduledAction(at, PartitionNodes(side=(target,)), lasts)
        for _ in range(chance.randrange(6) if self.hosts.nodes > 1 and not self.pinned else 0):
            vm, how = f"D{1 + chance.randrange(self.nested.nodes)}", chance.choice(_MOVES)
            yield ScheduledAction(chance.randrange(end), Submit(op.Move(vm, type=how)))

    def describe(self) -> str:
        """Describe the lab in one line."""
        parts = ["apart"] * self.apart + ["without failover"] * self.pinned + ["one array"] * self.one_array
        return f"hosts: {self.hosts.describe()}; guests: {self.nested.describe()}; {', '.join(parts)}"


def _renamed(definition: ClusterDefinition, names: Mapping[str, str]) -> ClusterDefinition:
    def of(all_names: tuple[str, ...]) -> tuple[str, ...]:
        return tuple(sorted(names.get(name, name) for name in all_names))

    return replace(
        definition,
        nodes=tuple(replace(node, name=names.get(node.name, node.name)) for node in definition.nodes),
        groups=tuple(replace(group, name=names.get(group.name, group.name)) for group in definition.groups),
        rules=tuple(replace(rule, groups=of(rule.groups)) for rule in definition.rules),
        sets=tuple(replace(group_set, groups=of(group_set.groups)) for group_set in definition.sets),
    )


def _renamed_fault(scheduled: ScheduledAction, names: Mapping[str, str]) -> ScheduledAction:
    """Translate the node and VM names in a fault or operation."""
    action, names = scheduled.action, {**names, **{OWNER_OF + old: OWNER_OF + new for old, new in names.items()}}
    if isinstance(action, Submit):
        action = replace(action.renamed(names, *op.Ref), via=names.get(action.via, action.via))
    else:
        action = action.renamed(names)
    return replace(scheduled, action=action)


def random_nested(seed: int, minutes: float) -> NestedPlan:
    """Generate a random nested lab: one or more hosts, two or more guest nodes, and any profile and witness."""
    chance = random.Random(f"{seed}/nested")
    wanted = Plan(minutes=minutes, operations=_OF_VOTES if random.Random(f"{seed}/votes").random() < 0.4 else ())
    nodes = 2 + min(chance.randrange(MAX_GUEST_NODES - 1), chance.randrange(MAX_GUEST_NODES - 1))
    vms = nodes + chance.randrange(MAX_OTHER_VMS + 1)
    hosts = replace(
        random_plan(seed, wanted),
        nodes=1 + chance.randrange(MAX_HOSTS),
        vms=vms, roles=0, volumes=0, on_volumes=0, policies=0, requests_every_s=10.0,
        hardware=0,  # a guest node that no host can start would leave its cluster down for good
        real_vms=0,  # a guest node runs in a VM without an image
    )  # fmt: skip
    nested = replace(
        random_plan(seed + 1_000_003, wanted),
        nodes=nodes, vms=1 + chance.randrange(3), roles=0, volumes=0, on_volumes=0, policies=0, requests_every_s=2.0,
        layout_changes=False,  # a guest cluster's roles and disks come from the lab file
    )  # fmt: skip
    if not hosts.paths:
        hosts = replace(hosts, paths=1)
    if not nested.paths:
        nested = replace(nested, paths=1)
    apart, pinned, one_array = chance.random() < 0.7, chance.random() < 0.25, chance.random() < 0.5
    plan = NestedPlan(hosts, nested, apart, pinned, one_array)
    return replace(plan, hosts=_fitting(hosts, plan.has_host_per_node), nested=_fitting(nested, has_host_per_node=True))


def _fitting(plan: Plan, has_host_per_node: bool) -> Plan:
    """Remove properties that refer to a missing node, or that enforce anti-affinity when there are too few hosts."""
    kept = (
        (name, value)
        for name, value in plan.properties
        if (name != "lower_quorum_priority_node_id" or int(value) <= plan.nodes)
        and (name != ENFORCED_ANTI_AFFINITY or has_host_per_node)
    )
    return replace(plan, properties=tuple(kept))
