"""Turns what hvcluster's leader did in a case into a verdict that holds for every order of placement.

Two searches decide. If no order leaves a VM without a host, the cluster survives. If no order places every VM, it
fails. If there is an order of each sort, the verdict depends on placement. A search that reaches its limit proves
nothing, and the result then says what was not assessed.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import chain, product
from math import inf
from typing import Final

from model.cluster import hardware
from model.cluster.definition import Role
from model.cluster.move_types import leaving_by, saving_us
from model.cluster.policy import RestartAction
from model.cluster.properties import Timing, resiliency_us
from model.cluster.vocabulary import NO_NODE, US_PER_S, MoveKind, NodeId
from model.values import replace

from .orders.moves import Need
from .orders.placement import HostLoss, Placement, lost_hosts
from .orders.search import Order, SearchStep, TooManyOrders, bad_order, good_order
from .reasons import obstacle_for
from .result import (
    CaseOutcome,
    CaseResult,
    DownReason,
    Downtime,
    FailureCase,
    PlacementStep,
    Verdict,
    VmFate,
    VmResult,
    WhyDown,
)

TOO_CLOSE: Final = (
    "The VMs fit so narrowly that the orders of placement are too many to try. None of those tried goes wrong. "
    "More free memory would settle the question."
)
NO_GOOD_ORDER: Final = (
    "Some orders of placement leave VMs down, so the cluster cannot be relied on to survive. Whether any order brings "
    "them all back is unknown, because there are too many to try. More free memory would settle the question."
)
NO_OWNERS: Final = "The answer may depend on where the VMs run before the failure. Set the `owner` of each VM."
_BEYOND_PLACEMENT: Final = frozenset(
    {
        DownReason.QUORUM,
        DownReason.STORAGE,
        DownReason.SPACE,
        DownReason.NETWORK,
        DownReason.POLICY,
        DownReason.MIGRATION,
    }
)


@dataclass(frozen=True, slots=True)
class ConditionRun:
    """The `outcome` of a case in one condition, with hvcluster's own placement, and what others start from.

    `omitted` has sentences that say what the outcome leaves out. `misplaced` is set if the outcome began with a VM on
    another host than in `placement`, so that a loss in it proves nothing.
    """

    outcome: CaseOutcome
    placement: Placement
    losses: Sequence[HostLoss]
    omitted: tuple[str, ...] = ()
    misplaced: bool = False


def result_of(case: FailureCase, runs: Sequence[ConditionRun]) -> CaseResult:
    """Return the result of a case. Its outcomes are those of `runs`, and those of a bad or a good order."""
    results = [_result_of_run(case, run) for run in runs]
    outcomes: list[CaseOutcome] = []
    for result in results:
        outcomes += result.outcomes
        outcomes += result.variants
    found = CaseResult.of(case, outcomes)
    found = replace(found, assumptions=_distinct(run.omitted for run in runs))
    if any(result.verdict is Verdict.FAILS for result in results):
        return found
    return replace(found, not_assessed=_distinct(result.not_assessed for result in results))


def _distinct(sentences: Iterable[Iterable[str]]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(chain.from_iterable(sentences)))


def _result_of_run(case: FailureCase, run: ConditionRun) -> CaseResult:
    own = run.outcome
    result = CaseResult(case, (own,))
    if not run.losses or not own.quorum or any(vm.reason in _BEYOND_PLACEMENT for vm in own.vms):
        return result
    if _has_unmovable_vm(run.placement, run.losses):  # no order helps, whatever else keeps that VM there
        return replace(result, not_assessed=(NO_OWNERS,)) if own.survives else result
    if may_fail_to_migrate(run.placement, run.losses):
        return replace(result, not_assessed=(NO_OWNERS,))
    # hvcluster's own order follows the names, and a verdict must not. So it settles nothing that a search leaves open.
    outcomes = [own if own.survives else replace(own, bad_order=_steps_of(own))]
    unknown = (NO_OWNERS,) if run.placement.floating else ()
    try:
        if not own.survives:
            if (good := good_order(run.placement, run.losses)) is None:
                return result
            outcomes.append(_outcome_of(run, good))
    except TooManyOrders:
        return CaseResult(case, tuple(outcomes), not_assessed=unknown or (NO_GOOD_ORDER,))
    try:
        bad = bad_order(run.placement, run.losses)
    except TooManyOrders:
        return replace(CaseResult.of(case, outcomes), not_assessed=unknown or (TOO_CLOSE,))
    if bad is None:
        found = CaseResult.of(case, outcomes[-1:] if run.misplaced else outcomes)
        return replace(found, not_assessed=tuple(failed_starts(run.placement, run.losses)))
    wrong = _outcome_of(run, bad)
    # `own` is no example of a good order if it omits a VM that never started, or that was paused before the failure.
    lost = (vm.name for vm in wrong.vms if vm.fate in (VmFate.DOWN, VmFate.STRANDED))
    omits_vm = bool(run.placement.floating) or not set(lost) <= set(own.serving)
    try:
        if own.survives and omits_vm and good_order(run.placement, run.losses) is None:
            return CaseResult(case, (replace(wrong, bad_order=()),))
    except TooManyOrders:
        return CaseResult(case, (wrong,), not_assessed=unknown or (NO_GOOD_ORDER,))
    return CaseResult.of(case, [wrong, *outcomes])


def _drained_hosts(losses: Sequence[HostLoss]) -> frozenset[NodeId]:
    return frozenset[NodeId]().union(*(loss.drained for loss in losses))


def _has_unmovable_vm(placement: Placement, losses: Sequence[HostLoss]) -> bool:
    """Return True if a drained host has a VM that needs a live migration in a cluster without any."""
    return any(any(map(placement.fails_to_migrate, placement.running[host])) for host in _drained_hosts(losses))


def may_fail_to_migrate(placement: Placement, losses: Sequence[HostLoss]) -> bool:
    """Return True if a floating VM may run on a drained host, and be unable to migrate to some other host."""
    nodes = placement.nodes
    drained = _drained_hosts(losses)
    for vm, *_ in placement.floating:
        if vm.resources:  # a role does not live migrate
            continue
        for source, target in product(drained, nodes.groups):
            allowed = vm.may_run_on(source) and vm.may_run_on(target)
            problem = hardware.migration_problem(vm, nodes.hosts[source], nodes.hosts[target])
            if allowed and (problem or placement.fails_to_migrate(vm)):
                return True
    return False


def failed_starts(placement: Placement, losses: Sequence[HostLoss]) -> Iterator[str]:
    """Yield a sentence for each VM that may use up its failovers on hosts on which it cannot start."""
    lost = lost_hosts(losses)
    survivors = [placement.nodes.hosts[host] for host in placement.nodes.groups if host not in lost]
    for vm in _may_fail_over(placement, losses):
        if not hardware.has_host_needs(vm):
            continue
        unsuitable = [host for host in survivors if vm.may_run_on(host.id) and hardware.start_problem(vm, host)]
        allowed_failovers = 0
        if vm.policy.restart_action is RestartAction.RESTART_NOTIFY:
            allowed_failovers = placement.properties.failover_threshold
        if 0 <= allowed_failovers < len(unsuitable):
            yield (
                f"{vm.name} may be sent to hosts on which it cannot start more often than its restart "
                "policy allows. Remove those hosts from its possible owners."
            )


def _may_fail_over(placement: Placement, losses: Sequence[HostLoss]) -> Iterator[Role]:
    """Yield the VMs of the failed hosts, and one of each set of floating VMs that may be on such a host."""
    failed: list[NodeId] = []
    for loss in losses:
        failed += loss.failed
    for host in failed:
        yield from placement.running[host]
    for vm, *_ in placement.floating:
        if any(vm.may_run_on(host) for host in failed):
            yield vm


def _steps_of(outcome: CaseOutcome) -> tuple[PlacementStep, ...]:
    """Return where an outcome put each VM, followed by the VMs that found no host."""
    placed = []
    without_host = []
    for vm in outcome.vms:
        if vm.reason is not None:
            without_host.append(PlacementStep(vm.name, ""))
        elif vm.host != vm.source:
            placed.append(PlacementStep(vm.name, vm.host))
    return (*placed, *without_host)


def _outcome_of(run: ConditionRun, order: Order) -> CaseOutcome:
    """Return the outcome of another order. It takes the downtimes from the run, as far as that has them."""
    own = run.outcome
    vms = _vm_results(run, order)
    down = {vm.name for vm in vms if vm.fate is VmFate.DOWN}
    served_before = {*own.serving, *own.vms_down}
    outcome = replace(own, vms=tuple(vms), serving=tuple(sorted(served_before - down)))
    if outcome.survives:
        return outcome
    steps = []
    for step in order.steps:
        host = "" if step.host == NO_NODE else run.placement.nodes.name(step.host)
        victims = tuple(vm.name for vm in step.victims)
        steps.append(PlacementStep(step.vm.name, host, victims))
    return replace(outcome, bad_order=tuple(steps))


def _vm_results(run: ConditionRun, order: Order) -> list[VmResult]:
    """Return what `order` does to each affected VM, in the order of the lab file."""
    placement = run.placement
    nodes = placement.nodes
    sources = placement.owners() | _floating_sources(run, order)
    downtimes = {}
    results = {}
    for vm in run.outcome.vms:
        downtimes[vm.name] = vm.downtime
        # What the run did to the VMs of surviving hosts does not happen in this order, except for stalls.
        if vm.fate is VmFate.STALLED or vm.name not in placement.position:
            results[vm.name] = vm
    for step in order.steps:
        name = step.vm.name
        if name not in sources:
            continue
        source = sources[name]
        # A joint placement lifts running partners, and may put one back where it was.
        never_left = step.host == source and step.need is Need.PREEMPTED and name not in order.preempted
        if step.host == NO_NODE:
            results[name] = _without_host(step, source, order)
        elif not never_left:
            fate = VmFate.RESTARTED if step.need is Need.FAILOVER else VmFate.MIGRATED
            downtime = downtimes.get(name) or _usual_downtime(step, placement)
            results[name] = VmResult(name, fate, nodes.name(source), nodes.name(step.host), downtime)
    return sorted(results.values(), key=lambda vm: placement.position.get(vm.name, inf))


def _floating_sources(run: ConditionRun, order: Order) -> dict[str, NodeId]:
    """Return a lost host for the floating VMs that hvcluster had on one, and for those that `order` leaves out.

    The others may have been on their hosts all along.
    """
    floating = {vm.name for vm in chain.from_iterable(run.placement.floating)}
    lost: dict[str, NodeId] = {}
    for loss in run.losses:
        for host in sorted(loss.hosts):
            lost[run.placement.nodes.name(host)] = host
    sources = {}
    for step in order.steps:
        if step.vm.name in floating and step.host == NO_NODE:
            sources[step.vm.name] = next(iter(lost.values()))
    for vm in run.outcome.vms:
        if vm.name in floating and vm.source in lost:
            sources[vm.name] = lost[vm.source]
    return sources


def _without_host(step: SearchStep, source: NodeId, order: Order) -> VmResult:
    name = step.vm.name
    source_name = order.nodes.name(source)
    no_host = WhyDown(DownReason.NO_HOST, "")
    if step.need is Need.DRAIN:  # the VM keeps running where it is
        nodes = replace(order.nodes, booted_on={name: source})
        why = obstacle_for(step.vm, nodes, source) or no_host
        return VmResult(name, VmFate.STRANDED, source_name, source_name, None, *why)
    if step.need is Need.PREEMPTED:
        why = WhyDown(DownReason.PREEMPTED, f"{order.preempted[name]} has a higher priority")
    else:
        why = obstacle_for(step.vm, order.nodes, NO_NODE) or no_host
    return VmResult(name, VmFate.DOWN, source_name, "", None, *why)


def _usual_downtime(step: SearchStep, placement: Placement) -> Downtime:
    """Return the downtime of a VM that finds a host at once."""
    role = step.vm
    properties = placement.properties
    if step.need is Need.FAILOVER:
        return Downtime(
            detection=Timing.of(properties).detection / US_PER_S,
            resiliency=resiliency_us(properties, role.resiliency_period_ms) / US_PER_S,
            start=role.vm.boot_delay_ms / 1000,
        )
    saved = step.need is Need.PREEMPTED or leaving_by(role.policy, properties) is MoveKind.QUICK
    saving_s = saving_us(role, 1.0) / US_PER_S if saved else 0.0
    return Downtime(stop=saving_s, start=saving_s)
