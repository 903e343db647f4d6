"""Describes nested labs (`NestedPlan`), and draws them and what goes wrong at both of their levels from a seed.

Values only. Hosts have the names that they have in every lab. Guest nodes, and the VMs in which they run, are called
G1, G2 and so on; the groups of the guest cluster S1, S2 and so on.
"""

from __future__ import annotations

import random
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Final

from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import US_PER_S, NodeId
from model.scenario.faults import OWNER_OF, Fault, FaultKind
from sim.faults.labs import Plan, random_plan
from sim.faults.schedule import ScheduledFault, draw

MOST_HOSTS: Final = 4
MOST_GUESTS: Final = 4
MOST_ELSE: Final = 3
"""VMs that are no guest nodes."""
GUESTS_CLASS: Final = "guest cluster"
AT_ANY_PRICE: Final = "cluster_enforced_anti_affinity"

_NOT_IN_VMS: Final = frozenset({FaultKind.WIPE})
"""Faults that no guest node has: its disk is that of its VM, and only the host cluster's array could lose it."""


@dataclass(frozen=True, slots=True)
class NestedPlan:
    """A host cluster and a guest cluster. Of `hosts.vms` the first `guests.nodes` are guest nodes.

    `apart`: anti-affinity keeps them on different hosts, where that is possible. `pinned`: each stays on its host, as
    VMs do that no cluster fails over. `one_array`: what befalls the hosts' array befalls the guests' LUNs.
    """

    hosts: Plan
    guests: Plan
    apart: bool = True
    pinned: bool = False
    one_array: bool = True

    def host_definition(self) -> ClusterDefinition:
        """The host cluster, with the guest nodes among its VMs."""
        made = _renamed(self.hosts.definition(), self._vms())
        count = self.guests.nodes
        groups = list(made.groups)
        for at in range(count):
            group = groups[at]
            if self.apart:
                group = replace(group, policy=replace(group.policy, anti_affinity_class_names=(GUESTS_CLASS,)))
            if self.pinned:
                home = NodeId(1 + at % self.hosts.nodes)
                group = replace(group, possible=(home,), preferred=(), owner=home)
            groups[at] = group
        return replace(made, name="hosts", id="hosts", groups=tuple(groups))

    def guest_definition(self) -> ClusterDefinition:
        """The guest cluster."""
        return replace(_renamed(self.guests.definition(), self._nodes()), name="guests", id="guests")

    @property
    def roomy(self) -> bool:
        """Whether every guest node can have a host of its own."""
        return self.hosts.nodes >= self.guests.nodes and not self.pinned

    def _vms(self) -> dict[str, str]:
        return {f"D{n}": f"G{n}" for n in range(1, self.guests.nodes + 1)}

    def _nodes(self) -> dict[str, str]:
        nodes = {f"HyperV-{n}": f"G{n}" for n in range(1, self.guests.nodes + 1)}
        return nodes | {f"D{n}": f"S{n}" for n in range(1, self.guests.vms + 1)}

    def schedule(self, seed: int) -> tuple[tuple[ScheduledFault, ...], tuple[ScheduledFault, ...]]:
        """Every fault of one seed, of the hosts and of the guests."""
        drawn = (*draw(self.hosts, seed), *self._on_guest_nodes(seed))
        hosts = tuple(
            _told(scheduled, self._vms())
            for scheduled in sorted(drawn, key=lambda scheduled: scheduled.at_us)
            if self.roomy or scheduled.fault.target != AT_ANY_PRICE
        )
        drawn = draw(self.guests, seed + 1_000_003)
        guests = (_told(scheduled, self._nodes()) for scheduled in drawn if scheduled.fault.kind not in _NOT_IN_VMS)
        return hosts, tuple(guests)

    def _on_guest_nodes(self, seed: int) -> Iterator[ScheduledFault]:
        """Hosts that stand still, or lose sight of the others, until their guest nodes have been taken over; moves."""
        chance = random.Random(f"{seed}/old lives")
        end = int(self.hosts.minutes * 60 * US_PER_S)
        for _ in range(chance.randrange(5) if self.hosts.nodes > 1 and not self.pinned else 0):
            at, lasts = chance.randrange(end), chance.randrange(10, 60) * US_PER_S
            whom = f"{OWNER_OF}D{1 + chance.randrange(self.guests.nodes)}"
            if chance.random() < 0.7:
                yield ScheduledFault(at, Fault(FaultKind.FREEZE, whom), lasts)
                if chance.random() < 0.4:  # when it wakes, it does not reach the array at once
                    yield ScheduledFault(
                        at + 1, Fault(FaultKind.CUT_ARRAY, whom), lasts + chance.randrange(1, 40) * US_PER_S
                    )
            else:
                yield ScheduledFault(at, Fault(FaultKind.PARTITION, side=(whom,)), lasts)
        for _ in range(chance.randrange(6) if self.hosts.nodes > 1 and not self.pinned else 0):
            vm, how = f"D{1 + chance.randrange(self.guests.nodes)}", ("", "", "quick")[chance.randrange(3)]
            yield ScheduledFault(chance.randrange(end), Fault(FaultKind.MOVE, vm, type=how))

    def sentence(self) -> str:
        """The lab in a line."""
        words = ["apart"] * self.apart + ["without failover"] * self.pinned + ["one array"] * self.one_array
        return f"hosts: {self.hosts.sentence()}; guests: {self.guests.sentence()}; {', '.join(words)}"


def _renamed(definition: ClusterDefinition, names: Mapping[str, str]) -> ClusterDefinition:
    def of(all_names: tuple[str, ...]) -> tuple[str, ...]:
        return tuple(sorted(names.get(name, name) for name in all_names))

    return replace(
        definition,
        nodes=tuple(replace(node, name=names.get(node.name, node.name)) for node in definition.nodes),
        groups=tuple(replace(group, name=names.get(group.name, group.name)) for group in definition.groups),
        rules=tuple(replace(rule, groups=of(rule.groups)) for rule in definition.rules),
        sets=tuple(replace(each, groups=of(each.groups)) for each in definition.sets),
    )


def _told(scheduled: ScheduledFault, names: Mapping[str, str]) -> ScheduledFault:
    """The same fault with the names of this lab."""
    fault = scheduled.fault
    target = fault.target
    if target.startswith(OWNER_OF):
        vm = target.removeprefix(OWNER_OF)
        target = OWNER_OF + names.get(vm, vm)
    side = tuple(names.get(name, name) for name in fault.side)
    told: Fault = replace(fault, target=names.get(target, target), side=side, via=names.get(fault.via, fault.via))
    return replace(scheduled, fault=told)


def random_nested(seed: int, minutes: float) -> NestedPlan:
    """A nested lab drawn from the seed: one host or some, two guest nodes or more, every profile and witness."""
    chance = random.Random(f"{seed}/nested")
    wanted = Plan(minutes=minutes)
    nodes = 2 + min(chance.randrange(MOST_GUESTS - 1), chance.randrange(MOST_GUESTS - 1))
    vms = nodes + chance.randrange(MOST_ELSE + 1)
    hosts = replace(
        random_plan(seed, wanted),
        nodes=1 + chance.randrange(MOST_HOSTS),
        vms=vms, roles=0, volumes=0, on_volumes=0, policies=0, requests_every_s=10.0,
    )  # fmt: skip
    guests = replace(
        random_plan(seed + 1_000_003, wanted),
        nodes=nodes, vms=1 + chance.randrange(3), roles=0, volumes=0, on_volumes=0, policies=0, requests_every_s=2.0,
    )  # fmt: skip
    if not hosts.paths:
        hosts = replace(hosts, paths=1)
    if not guests.paths:
        guests = replace(guests, paths=1)
    apart, pinned, one_array = chance.random() < 0.7, chance.random() < 0.25, chance.random() < 0.5
    plan = NestedPlan(hosts, guests, apart, pinned, one_array)
    return replace(plan, hosts=_fitting(hosts, plan.roomy), guests=_fitting(guests, roomy=True))


def _fitting(plan: Plan, roomy: bool) -> Plan:
    """The plan without properties that cannot hold: a node that is not there, guests kept apart on too few hosts."""
    kept = (
        (name, value)
        for name, value in plan.properties
        if (name != "lower_quorum_priority_node_id" or int(value) <= plan.nodes) and (name != AT_ANY_PRICE or roomy)
    )
    return replace(plan, properties=tuple(kept))
