"""Plans live migrations that leave the free memory where a failover needs it.

A cluster can have enough memory in total, but in gaps that are too small for its largest VMs. The search is guided by
an estimate of how much memory each failure lacks. It only suggests moves; `advice` assesses them.

The search is best first: it takes the placement that lacks the least memory, and tries one more move. Invariant: in
every placement that it reaches, each VM has moved at most once, to a host that had room for it at that moment.

Example: hosts A and B have 6 GB free each, so the 8 GB VM of host C fits on neither. Moving a 2 GB VM from A to B
leaves gaps of 8 GB and 4 GB, and the failure of C is survived.
"""

import heapq
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from math import gcd
from typing import Final, NamedTuple

from model.cluster.vocabulary import NodeId
from model.formats.toml_cluster import MAX_MEMORY_MB
from model.lab.lab import Lab, LabVm
from model.values import replace
from node.core.placement.placement import Candidates, bonds_of, obstacle

MAX_MOVES: Final = 12
MAX_EXPANDED: Final = 40
"""How many placements the search tries to improve by one more move."""
MAX_WORK: Final = 400_000
"""Bounds the number of estimated placements, times the failures, times the hosts."""
HOSTS_TRIED: Final = 3
"""How many hosts of each sort, such as the emptiest, are tried as the source or the target of a move."""


class PlannedMigration(NamedTuple):
    """A live migration."""

    vm: LabVm
    target: NodeId


@dataclass(frozen=True, slots=True)
class _Placement:
    """The VMs on each host, largest first, and the free memory of each host in MB, after some moves."""

    moves: tuple[PlannedMigration, ...]
    vms: Mapping[NodeId, Sequence[LabVm]]
    free: Mapping[NodeId, int]
    need: Mapping[NodeId, int]
    """The memory in MB that the VMs of each host need to restart."""

    def after(self, move: PlannedMigration, source: NodeId) -> _Placement:
        vm, target = move
        vms = dict(self.vms)
        vms[source] = [other for other in vms[source] if other is not vm]
        vms[target] = _largest_first([*vms[target], vm])
        free = dict(self.free)
        free[source] += vm.role.vm.memory_mb
        free[target] -= vm.role.vm.memory_mb
        need = dict(self.need)
        need[source] -= vm.restart_memory_mb
        need[target] += vm.restart_memory_mb
        return _Placement((*self.moves, move), vms, free, need)

    def spare_mb(self, lost: Collection[NodeId]) -> int:
        """Return the memory that is left in total after the VMs of the `lost` hosts have restarted."""
        return sum(self._gaps_mb(lost)) - sum(self.need[host] for host in lost)

    def _gaps_mb(self, lost: Collection[NodeId]) -> list[int]:
        return [free_mb for host, free_mb in self.free.items() if host not in lost]

    def lacking_mb(self, lost: Collection[NodeId], unit_mb: int) -> int:
        """Estimate the memory that is missing if the other VMs take every gap that the largest lost VM fits into.

        These are the slot method and the proof method of Microsoft's "VMM Cluster Reserve Calculations". All sizes are
        multiples of `unit_mb`.
        """
        largest_mb = 0
        need_mb = 0
        displaced = 0
        for host in lost:
            if vms := self.vms[host]:
                largest_mb = max(largest_mb, vms[0].restart_memory_mb)
                need_mb += self.need[host]
                displaced += len(vms)
        if not largest_mb:
            return 0

        # The slot method: there is room even if every VM is as large as the largest.
        gaps_mb = self._gaps_mb(lost)
        slots = sum(gap_mb // largest_mb for gap_mb in gaps_mb)
        if slots >= displaced:
            return 0

        # The proof method: the other VMs must be too small to close every gap to the largest.
        to_close_mb = 0
        for gap_mb in gaps_mb:
            if gap_mb >= largest_mb:
                to_close_mb += ((gap_mb - largest_mb) // unit_mb + 1) * unit_mb
        others_mb = need_mb - largest_mb
        excess_mb = max(0, others_mb + unit_mb - to_close_mb)
        too_large_by_mb = max(0, largest_mb - max(gaps_mb))
        return excess_mb + too_large_by_mb


class _Rank(NamedTuple):
    """Sorts placements: less missing memory first, then fewer moves, then moves of less important VMs."""

    lacking_mb: int
    moves: int
    moved_priorities: int
    position: int
    """Where the placement is in the list of those found."""


def _present_placement(lab: Lab) -> _Placement:
    vms = {}
    free = {}
    need = {}
    for node in lab.nodes:
        if node.outside or node.failed or node.paused:
            continue
        residents = [vm for vm in lab.vms if vm.role.owner == node.id]
        vms[node.id] = _largest_first(residents)
        free[node.id] = (node.vm_memory_mb or MAX_MEMORY_MB) - sum(vm.role.vm.memory_mb for vm in residents)
        need[node.id] = sum(vm.restart_memory_mb for vm in residents)
    return _Placement((), vms, free, need)


def _largest_first(vms: Sequence[LabVm]) -> list[LabVm]:
    return sorted(vms, key=lambda vm: -vm.restart_memory_mb)


def plan_moves(lab: Lab, failures: Sequence[Collection[NodeId]]) -> tuple[PlannedMigration, ...]:
    """Return few moves after which the VMs may fit in more failures, or none. Each VM fits when its turn comes.

    Args:
        lab: A lab in which the `owner` of each running VM is its present host.
        failures: The hosts that each failure takes down. Include those that are survived and must remain so.
    """
    search = _MoveSearch(lab, failures)
    return search.plan() if search.failures else ()


class _MoveSearch:
    """A best-first search over placements."""

    def __init__(self, lab: Lab, failures: Sequence[Collection[NodeId]]) -> None:
        self._start = _present_placement(lab)
        free = self._start.free
        self._unit_mb = gcd(*(vm.restart_memory_mb for vm in lab.vms)) or 1
        self.failures: list[frozenset[NodeId]] = []
        for lost in dict.fromkeys(frozenset(free.keys() & hosts) for hosts in failures):
            # Moves only shift the gaps, so they cannot help if memory is short in total.
            moves_may_help = 0 < len(lost) < len(free) and self._start.spare_mb(lost) >= 0
            if moves_may_help:
                self.failures.append(lost)
        cluster = lab.definition("")
        self._groups = {group.name: group for group in cluster.groups}
        where = {group.name: group.owner for group in cluster.groups if group.owner is not None}
        self._nodes = Candidates(
            groups=dict.fromkeys(free, 0),
            where=where,
            bonds=bonds_of(cluster.groups, [replace(rule, soft=False) for rule in lab.rules], enforced=True),
            places={node.id: node.place for node in cluster.nodes},
            room=free,
            hosts={node.id: node for node in cluster.nodes},
            booted_on=where,
        )

    def plan(self) -> tuple[PlannedMigration, ...]:
        better = self._better_placements()
        best = min([self._start, *better], key=lambda placement: (self._unproven(placement), len(placement.moves)))
        if best.moves:
            return best.moves
        # The estimate is cautious, so a single move that only improves it is still worth an assessment.
        for placement in better:
            if len(placement.moves) == 1:
                return placement.moves
        return ()

    def _better_placements(self) -> list[_Placement]:
        """Search for placements that lack less memory than the present one, and return them, best first."""
        found = [self._start]
        start_rank = self._rank(self._start, 0)
        ranks = [start_rank]
        queue = [start_rank]
        seen: set[frozenset[tuple[str, NodeId]]] = set()
        for _ in range(MAX_EXPANDED):
            work = len(found) * len(self.failures) * len(self._start.free)
            if not queue or work > MAX_WORK:
                break
            best = heapq.heappop(queue)
            if best.moves and not best.lacking_mb:
                break
            if best.moves >= MAX_MOVES:
                continue
            for placement in self._next(found[best.position]):
                unordered_moves = frozenset((vm.name, target) for vm, target in placement.moves)
                if unordered_moves in seen:
                    continue
                seen.add(unordered_moves)
                rank = self._rank(placement, len(found))
                found.append(placement)
                ranks.append(rank)
                heapq.heappush(queue, rank)
        return [found[rank.position] for rank in sorted(ranks) if rank.lacking_mb < start_rank.lacking_mb]

    def _unproven(self, placement: _Placement) -> int:
        return sum(placement.lacking_mb(lost, self._unit_mb) > 0 for lost in self.failures)

    def _rank(self, placement: _Placement, position: int) -> _Rank:
        lacking_mb = sum(placement.lacking_mb(lost, self._unit_mb) for lost in self.failures)
        moved_priorities = sum(vm.role.policy.priority for vm, _ in placement.moves)
        return _Rank(lacking_mb, len(placement.moves), moved_priorities, position)

    def _next(self, placement: _Placement) -> Iterator[_Placement]:
        """Yield the placements after one more move that may help the worst failure. No move breaks even a soft rule."""
        moved = {vm.name: target for vm, target in placement.moves}
        nodes = replace(self._nodes, where={**self._nodes.where, **moved}, room=placement.free)
        emptiest = sorted(placement.free, key=lambda host: -placement.free[host])
        worst = max(self.failures, key=lambda lost: placement.lacking_mb(lost, self._unit_mb))
        # A move helps by taking a VM out of the worst failure, or by widening one of the largest gaps.
        sources = [*sorted(worst)[:HOSTS_TRIED], *emptiest[: HOSTS_TRIED + 1]]
        for source in dict.fromkeys(sources):
            tried: set[tuple[int, NodeId]] = set()  # of the VMs of one size, only the least important is moved
            for vm in sorted(placement.vms[source], key=lambda vm: vm.role.policy.priority):
                would_fail_back = vm.role.policy.auto_failback and vm.role.preferred
                if vm.name in moved or vm.role.policy.locked_from_moving or would_fail_back:
                    continue
                fitting = [host for host in emptiest if host != source and placement.free[host] >= vm.role.vm.memory_mb]
                for target in dict.fromkeys([*fitting[:HOSTS_TRIED], *fitting[-HOSTS_TRIED:]]):
                    if (vm.role.vm.memory_mb, target) not in tried and not obstacle(
                        self._groups[vm.name], target, nodes
                    ):
                        tried.add((vm.role.vm.memory_mb, target))
                        yield placement.after(PlannedMigration(vm, target), source)
