"""Arithmetic that settles most cases without a search.

A VM finds no host only if the VMs before it have filled every host that could take it. If they have too little memory
for that, the VM always finds a host. A large VM fills only one host, so the test puts a cap on what each VM counts
for. The lowest cap simply counts VMs.

Invariant: the test errs only towards danger. A VM that it clears finds a host in every order. A VM that it reports may
still be safe, and `search` decides.

Example: an 8 GB VM waits, and two hosts have 10 GB free each. More than 2 GB must go to each host to shut the VM out.
One other VM of 9 GB has that much memory, but can fill only one host, so the 8 GB VM is safe. Two VMs of 3 GB can fill
both.
"""

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from itertools import accumulate
from math import gcd

from model.cluster.definition import Role
from model.cluster.vocabulary import NO_NODE, NodeId
from node.core.placement.placement import Bond, Obstacle, eligible, may_preempt, place_of

from .moves import Moves, Need, SearchState, WaitingVm
from .placement import Placement


def pending(moves: Moves, state: SearchState) -> Counter[WaitingVm]:
    """Return the VMs that wait now, and those that later losses will displace."""
    found = Counter(state.waiting)
    for loss in moves.losses[state.stage :]:
        found.update(moves.displaced_by(loss, state))
    return found


def lacks_memory(moves: Moves, state: SearchState) -> bool:
    """Return True if the VMs need more memory in total than the surviving hosts have free."""
    room = state.nodes.room
    if any(host not in room for host in moves.survivors):
        return False
    need_mb = 0
    for vm, count in pending(moves, state).items():
        if vm.need is not Need.UNPLACED:
            need_mb += moves.memory_mb(vm) * count
    free_mb = sum(max(0, room[host]) for host in moves.survivors)
    return need_mb > free_mb


def may_preempt_while_failing(placement: Placement, vms: Sequence[Role]) -> bool:
    """Return False if VMs that fail on one host after another always find free memory, or can preempt nothing."""
    nodes = placement.nodes
    names = {role.name for role in vms}
    total_mb = sum(role.vm.memory_mb for role in vms)
    one_of_each_kind: dict[object, Role] = {}
    for role in vms:
        if role.clustered:
            name_in_rules = role.name if role.name in nodes.bonds else None
            one_of_each_kind[role.policy.priority, role.vm.memory_mb, role.possible, name_in_rules] = role
    for role in one_of_each_kind.values():
        hosts = eligible(role, NO_NODE, nodes, leave=False, ignore=(Obstacle.DEVICE, Obstacle.PROCESSOR))
        to_fill_mb = sorted(nodes.room.get(host, total_mb) - role.vm.memory_mb + 1 for host in hosts)
        # The VM has to leave its present host, which may be the emptiest.
        always_has_room = sum(to_fill_mb[:-1]) > total_mb - role.vm.memory_mb
        if always_has_room:
            continue
        for other in placement.running_vms():
            if other.name not in names and may_preempt(role, other):
                return True
    return False


def endangered(moves: Moves, state: SearchState) -> WaitingVm | None:
    """Return a VM that might find no free host, or None if that cannot happen in any order.

    Low priorities come first, because they cannot preempt, and then large VMs.
    """
    vms = pending(moves, state)
    if state.stage < len(moves.losses):
        vms = _after_last_loss(moves, vms)
    ranked = sorted(vms, key=moves.rank, reverse=True)
    ranked.sort(key=lambda vm: moves.vms[vm.kind].policy.priority)
    names = {moves.vms[vm.kind].name: vm for vm in vms}
    for vm in ranked:
        # A VM that had no host before may stay without one, but it must not preempt.
        matters = vm.need is not Need.UNPLACED or moves.can_preempt(vm)
        if matters and _can_be_shut_out(moves, state, vm, vms, names):
            return vm
    return None


def _after_last_loss(moves: Moves, vms: Counter[WaitingVm]) -> Counter[WaitingVm]:
    """Count each VM with the memory that it needs to boot, because its next host may fail."""
    found: Counter[WaitingVm] = Counter()
    for vm, count in vms.items():
        found[vm._replace(kind=moves.booting(vm.kind))] += count
    return found


class _Rivals:
    """The VMs that may be placed before some VM. `counts` says how many there are of each size in MB."""

    def __init__(self, counts: Counter[int]) -> None:
        self._sizes_mb = sorted(counts.elements())
        self._largest_mb = [0, *accumulate(reversed(self._sizes_mb))]  # item n is the total of the n largest
        self.total_mb = self._largest_mb[-1]
        self.unit_mb = gcd(*self._sizes_mb) or 1

    def _count_above(self, cap_mb: int) -> int:
        return len(self._sizes_mb) - bisect_right(self._sizes_mb, cap_mb)

    def capped_total(self, cap_mb: int) -> int:
        """Return what all rivals count for, if none counts for more than `cap_mb`."""
        large = self._count_above(cap_mb)
        return large * cap_mb + self.total_mb - self._largest_mb[large]

    def costs_to_fill(self, to_fill_mb: Mapping[NodeId, int], cap_mb: int) -> dict[NodeId, int]:
        """Return how much of `capped_total` it takes at least to put the given memory on each host."""
        large = self._count_above(cap_mb)
        costs = {}
        for host, memory_mb in to_fill_mb.items():
            # The largest VMs fill a host at the least cost, but small ones may be cheaper than the last of them.
            used = min(bisect_left(self._largest_mb, memory_mb), large)
            fewer = max(0, used - 1)
            cost_with_last = used * cap_mb + max(0, memory_mb - self._largest_mb[used])
            cost_without_last = fewer * cap_mb + max(0, memory_mb - self._largest_mb[fewer])
            costs[host] = min(cost_with_last, cost_without_last)
        return costs


def _can_be_shut_out(
    moves: Moves, state: SearchState, vm: WaitingVm, vms: Mapping[WaitingVm, int], names: Mapping[str, WaitingVm]
) -> bool:
    """Return False if the other `vms` cannot fill every host that is open to `vm`. `names` has `vms` by name."""
    hosts = [host for host in moves.able(state, vm) if host not in moves.lost]
    if not hosts:
        return True
    nodes = state.nodes
    bonds = [bond for bond in nodes.bonds.get(moves.vms[vm.kind].name, ()) if not bond.soft]
    more_losses = state.stage < len(moves.losses)
    if more_losses and (moves.processors_differ or any(bond.together for bond in bonds)):
        return True  # what these VMs need depends on a host that they may reach only later

    need_mb = moves.memory_mb(vm)
    counts: Counter[int] = Counter()
    for other, count in vms.items():
        if more_losses or not moves.precedes(vm, other):
            counts[moves.memory_mb(other)] += count
    counts[need_mb] -= 1  # the VM is not its own rival
    rivals = _Rivals(counts)

    # The rivals can take memory only in multiples of their common divisor.
    unit_mb = 1 if moves.sizes_vary else rivals.unit_mb
    to_fill_mb: dict[NodeId, int] = {}
    for host in hosts:
        can_be_filled = host in nodes.room and need_mb
        spare_mb = nodes.room[host] - need_mb if can_be_filled else rivals.total_mb
        to_fill_mb[host] = (spare_mb // unit_mb + 1) * unit_mb

    # Every cap gives a valid proof, so one that succeeds is enough.
    for cap_mb in (max(to_fill_mb.values()), min(to_fill_mb.values()), unit_mb):
        host_costs = rivals.costs_to_fill(to_fill_mb, cap_mb)
        if min(_costs(moves, state, bonds, names, host_costs)) > rivals.capped_total(cap_mb):
            return False
    return True


def _costs(
    moves: Moves, state: SearchState, bonds: list[Bond], names: Mapping[str, WaitingVm], cost: Mapping[NodeId, int]
) -> Iterator[int]:
    """For each way in which a VM's partners may narrow its hosts, yield at most the cost of filling the rest."""
    closed_by_rules = 0
    place_costs: list[int] = []
    joining_rules = 0
    for bond in bonds:
        by_place: Counter[object] = Counter()
        for host, amount in cost.items():
            by_place[place_of(host, bond, state.nodes)] += amount
        partners = [names[name] for name in bond.others if name in names]
        if not bond.together:
            # Each waiting partner closes one place by being there, at worst the most expensive one.
            for _, amount in by_place.most_common(len(partners)):
                closed_by_rules += amount
        elif partners and state.nodes.where.keys().isdisjoint(bond.others):
            # The first partner to start chooses the place, and then only that place has to be filled.
            joining_rules += 1
            for partner in partners:
                for host in moves.able(state, partner, (Obstacle.RULE,)):
                    place = place_of(host, bond, state.nodes)
                    place_costs.append(by_place[place])
    yield sum(cost.values()) - closed_by_rules
    for amount in place_costs:
        yield amount - closed_by_rules
    if joining_rules > 1:  # the partners of two rules may go to different places
        yield 0
