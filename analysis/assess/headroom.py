"""Finds how much can be added to a cluster while it still survives the failure of any one host, or of any two at once.

Each amount is a guarantee: the cluster with the new VMs on the named hosts has passed the check behind the verdict
"survives" for every such failure. New VMs have medium priority, static memory and no rules, and no VM is moved by
the load balancer.

The search lists new VMs that would use all free memory, and bisects for how much of that list passes the check. It then
drops the host that set the limit, and repeats this with the others. Invariant: the VMs added so far survive every loss,
so a search that stops early gives a safe amount.

Example: two hosts offer 16 GB each, and each runs a 4 GB VM. 24 GB are free, but one host must be able to run
everything, so the headroom for one failure is 8 GB.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import cache, partial
from itertools import combinations
from statistics import median_low
from typing import Any, Final, NamedTuple

from model.cluster.definition import Role, VirtualDisk
from model.cluster.vm import Vm
from model.cluster.vocabulary import LunId, NodeId
from model.lab.lab import Lab, LabNode
from model.values import replace

from .engine import Assessor
from .orders.placement import HostLoss, Placement
from .orders.search import TooManyOrders, always_fits, never_short
from .result import CaseResult, FailureCase, FailureKind, SingleFailure

STEP_MB: Final = 1024
"""The amounts are multiples of this."""
MAX_CHECKS: Final = 2000
"""After this many checks of a failure, no further host is tried. The amount is then safe, but may not be the most."""
MAX_STATES: Final = 400
"""The limit of one search of orders. It is lower than that of a verdict, because there are many searches."""
MAX_SEARCHED: Final = 1200
"""The limit of all searches for one amount, in displaced VMs and states. Beyond it, only arithmetic counts."""


class NewVm(NamedTuple):
    """A VM that can be added, and the name of its host."""

    host: str
    memory_mb: int


@dataclass(frozen=True, slots=True)
class Margin:
    """What can be added while the cluster survives `failed_hosts` failures at once.

    Attributes:
        processor_ratio: Virtual processors per logical one, after the largest hosts fail. None if unknown.
        not_survived: A failure that the cluster does not survive even now. Nothing can then be added.
        new_vms: VMs that can all be added. None if a host has no memory size.
        largest_vm: The largest single VM that can be added instead, or None.
        exhaustive: False if not every host or order was tried, so that somewhat more may fit.
    """

    failed_hosts: int
    processor_ratio: float | None
    not_survived: CaseResult | None = None
    new_vms: tuple[NewVm, ...] | None = ()
    largest_vm: NewVm | None = None
    exhaustive: bool = True

    @property
    def memory_mb(self) -> int | None:
        """The total memory of `new_vms`."""
        return None if self.new_vms is None else sum(vm.memory_mb for vm in self.new_vms)

    def as_json(self) -> dict[str, Any]:
        """Return one entry of `headroom` in the output of `hvc assess --json`."""
        failure = self.not_survived
        ratio = self.processor_ratio
        return {
            "failed_hosts": self.failed_hosts,
            "survives": failure is None,
            "not_survived": failure and {"case": str(failure.case), "verdict": failure.verdict.value},
            "more_memory_mb": self.memory_mb,
            "new_vms": [vm._asdict() | {"count": number} for vm, number in Counter(self.new_vms or ()).items()],
            "largest_vm": self.largest_vm and self.largest_vm._asdict(),
            "exhaustive": self.exhaustive,
            "virtual_processors_per_logical_processor": ratio and round(ratio, 2),
        }


@dataclass(frozen=True, slots=True)
class Headroom:
    """The room for one and for two failed hosts, as far as a host remains.

    Attributes:
        processor_ratio: Virtual processors per logical one without a failure, or None if unknown.
        reserve_assumed: True if the amounts rest on the default host reserve.
        already_down: How many VMs cannot start even without a failure. If there are any, nothing can be added.
        balancer_on: True if the load balancer may move VMs off the hosts that the new ones fill.
    """

    margins: tuple[Margin, ...]
    processor_ratio: float | None
    reserve_assumed: bool
    already_down: int
    balancer_on: bool

    def as_json(self) -> dict[str, Any]:
        """Return the keys that the headroom adds to the output of `hvc assess --json`."""
        return {"headroom": [margin.as_json() for margin in self.margins]}


def headroom_of(lab: Lab) -> Headroom:
    """Return the headroom of a lab. Raises NoQuorum if the cluster has no quorum to begin with."""
    hosts = [node for node in lab.nodes if not (node.outside or node.failed)]
    assessor = Assessor(lab)
    margins = tuple(_margin(lab, assessor, hosts, failed) for failed in (1, 2) if failed < len(hosts))
    assumed = any(node.reserve_assumed for node in hosts)
    return Headroom(
        margins,
        _processor_ratio(lab, hosts, 0),
        reserve_assumed=assumed,
        already_down=len(assessor.already_down),
        balancer_on=bool(lab.properties.auto_balancer_mode),
    )


def _processor_ratio(lab: Lab, hosts: Sequence[LabNode], failed: int) -> float | None:
    largest_first = sorted((node.processors for node in hosts if not node.paused), reverse=True)
    remaining = largest_first[failed:]
    if not remaining or not all(largest_first):
        return None
    return sum(vm.role.vm.processors for vm in lab.vms) / sum(remaining)


def _margin(lab: Lab, assessor: Assessor, hosts: Sequence[LabNode], failed: int) -> Margin:
    margin = Margin(failed, _processor_ratio(lab, hosts, failed))
    # The failure of the largest hosts usually sets the limit, and finding it first saves searching in the others.
    ranked = sorted(combinations(hosts, failed), key=lambda lost: -sum(node.vm_memory_mb for node in lost))
    for lost in ranked:
        first, *others = [SingleFailure(FailureKind.HOST, node.name) for node in lost]
        case = FailureCase(first, others[0] if others else None)
        if not assessor.survives(case):
            return replace(margin, not_survived=assessor.result(case))
    if assessor.already_down:
        return margin
    if not all(node.memory_mb for node in hosts):
        return replace(margin, new_vms=None)
    losses = [_failure_of(lost) for lost in ranked]
    return _with_new_vms(margin, assessor.placement, losses, _typical_vm_mb(lab))


def _failure_of(hosts: Sequence[LabNode]) -> HostLoss:
    return HostLoss(failed=frozenset(node.id for node in hosts))


def _typical_vm_mb(lab: Lab) -> int:
    """Return the median size of the VMs, rounded down to whole steps, and at least one step."""
    if not lab.vms:
        return STEP_MB
    median_mb = median_low(vm.role.vm.memory_mb for vm in lab.vms)
    return max(1, median_mb // STEP_MB) * STEP_MB


def _with_new_vms(margin: Margin, placement: Placement, losses: Sequence[HostLoss], typical_mb: int) -> Margin:
    def named(vms: _Added) -> tuple[NewVm, ...]:
        return tuple(NewVm(placement.nodes.name(host), size_mb) for host, size_mb in vms)

    # Each amount has its own search, so that one cannot use up the limits of the other.
    search_for_one = _Search(placement, losses)
    largest = search_for_one.largest_vm()
    search_for_many = _Search(placement, losses)
    added = search_for_many.fill(typical_mb)
    if _total_mb(added) < _total_mb(largest):
        added = largest
    return replace(
        margin,
        new_vms=named(added),
        largest_vm=named(largest)[0] if largest else None,
        exhaustive=search_for_one.exhaustive and search_for_many.exhaustive,
    )


_Added = list[tuple[NodeId, int]]
"""The host and the memory in MB of each new VM."""


class _Search:
    """Adds VMs to a placement that survives `losses`."""

    def __init__(self, placement: Placement, losses: Sequence[HostLoss]) -> None:
        self._placement = placement
        self._losses = list(losses)
        self._free = {host: placement.nodes.room[host] for host in placement.nodes.groups}
        self._checks = 0
        self._search_left = MAX_SEARCHED
        self.exhaustive = True

    def largest_vm(self) -> _Added:
        """Return the largest VM that any host can take, or nothing."""
        best: _Added = []
        steps = 0
        for host in sorted(self._free, key=lambda host: -self._free[host]):
            if self._is_spent():
                break
            found = self._max_steps(partial(_one_vm, host), steps, self._free[host] // STEP_MB)
            if found > steps:
                steps = found
                best = _one_vm(host, steps)
        return best

    def fill(self, size_mb: int) -> _Added:
        """Return VMs of up to `size_mb`. Each goes to the emptiest host that has not yet reached its limit."""
        added: _Added = []
        free = dict(self._free)
        while free and not self._is_spent():
            offered = _spread(free, size_mb)
            offered_steps = _total_mb(offered) // STEP_MB
            steps = self._max_steps(partial(_first_steps, added, offered), 0, offered_steps)
            taken = _first_steps([], offered, steps)
            added = [*added, *taken]
            if steps == offered_steps:
                break
            for host, taken_mb in taken:
                free[host] -= taken_mb
            one_step_too_many = _first_steps([], offered, steps + 1)
            host_at_limit, _ = one_step_too_many[-1]
            del free[host_at_limit]
        return added

    def _is_spent(self) -> bool:
        self.exhaustive &= self._checks < MAX_CHECKS
        return self._checks >= MAX_CHECKS

    def _max_steps(self, vms_of: Callable[[int], _Added], low: int, high: int) -> int:
        """Return the largest number of steps up to `high` whose VMs survive every loss, or else `low`.

        Arithmetic gives most of the answer quickly, and the search of orders adds the rest.
        """

        @cache
        def placement_at(steps: int) -> Placement:
            return self._with(vms_of(steps))

        def fails_arithmetic(loss: HostLoss, steps: int) -> bool:
            return not self._never_short(placement_at(steps), loss)

        def fails_search(loss: HostLoss, steps: int) -> bool:
            return not self._always_fits(placement_at(steps), loss)

        proven = self._limit(fails_arithmetic, low, high)
        return self._limit(fails_search, proven, high)

    def _limit(self, fails: Callable[[HostLoss, int], bool], low: int, high: int) -> int:
        """Search only a loss that fails for its limit, and then check all others at that limit."""
        if high <= low or fails(self._losses[0], low + 1):
            return low
        while high > low:
            limiting = next((loss for loss in self._losses if fails(loss, high)), None)
            if limiting is None:
                break
            # This loss is likely to set the next limit too, so it is tried first from now on.
            self._losses.remove(limiting)
            self._losses.insert(0, limiting)
            high = low + bisect_left(range(low + 1, high), True, key=partial(fails, limiting))
        return high

    def _never_short(self, placement: Placement, loss: HostLoss) -> bool:
        self._checks += 1
        return never_short(placement, [loss])

    def _always_fits(self, placement: Placement, loss: HostLoss) -> bool:
        if self._never_short(placement, loss):
            return True
        self._search_left -= sum(len(placement.running[host]) for host in loss.failed)
        self._search_left -= sum(map(len, placement.floating))
        if self._search_left > 0:
            try:
                return always_fits(placement, [loss], MAX_STATES)
            except TooManyOrders:
                self._search_left -= MAX_STATES
        self.exhaustive = False
        return False

    def _with(self, added: _Added) -> Placement:
        placement = self._placement
        for number, (host, size) in enumerate(added):
            name = f"new\n{number}"  # no real VM has a line break in its name
            placement = placement.with_vm(Role(name, VirtualDisk(LunId(0)), vm=Vm(memory_mb=size)), host)
        return placement


def _one_vm(host: NodeId, steps: int) -> _Added:
    return [(host, steps * STEP_MB)]


def _spread(free: dict[NodeId, int], size_mb: int) -> _Added:
    """Return VMs of up to `size_mb` that use all `free` memory, each on the host that has the most left."""
    turns: list[tuple[int, NodeId]] = []  # a host, after the memory that it has left when it gets its next VM
    for host, free_mb in free.items():
        left_mb = free_mb
        while left_mb >= STEP_MB:
            turns.append((left_mb, host))
            left_mb -= size_mb
    turns.sort(key=lambda turn: -turn[0])
    return [(host, min(size_mb, left_mb // STEP_MB * STEP_MB)) for left_mb, host in turns]


def _total_mb(vms: _Added) -> int:
    return sum(size_mb for _, size_mb in vms)


def _first_steps(earlier: _Added, vms: _Added, steps: int) -> _Added:
    """Return `earlier`, and as many of `vms` as have `steps` of memory in total. The last one may be made smaller."""
    found = list(earlier)
    left_mb = steps * STEP_MB
    for host, size in vms:
        if not left_mb:
            break
        taken_mb = min(size, left_mb)
        found.append((host, taken_mb))
        left_mb -= taken_mb
    return found
