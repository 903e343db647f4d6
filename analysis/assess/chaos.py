"""Tells a chaos run which failures to open with, and plays a default run in the simulator."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from model import operations as op
from model.cluster.definition import ClusterDefinition
from model.cluster.policy import Priority
from model.formats.wording import listed
from model.lab.lab import Lab
from model.scenario.actions import Action, Submit
from model.scenario.faults import CutLinks, KillProcess
from model.scenario.targets import is_domain
from model.values import replace
from runs.chaos.design import AssessedDesign, AssessedFailure
from runs.chaos.plan import ChaosPlan
from runs.verdict.judge import RunVerdict
from runs.verdict.records import Prediction
from sim.scenario.chaos import run_chaos

from . import acceptance, engine
from .advice import advise
from .advice_text import commands, describe_state
from .cases import catalogue_of
from .conditions import make_leader, take_vote
from .real_cluster import with_failed_parts
from .result import Assessment, CaseResult, FailureCase, FailureKind, PlacementScope, Verdict, VmFate
from .start_state import StartState
from .trial import NoQuorum

_PREDICTIONS = {
    Verdict.SURVIVES: Prediction.SURVIVES,
    Verdict.FAILS: Prediction.FAILS,
    Verdict.DEPENDS: Prediction.UNCERTAIN,
    Verdict.NOT_ASSESSED: Prediction.UNCERTAIN,
}


def assessed_design(
    lab: Lab,
    start: StartState | None = None,
    *,
    guest_starts: Mapping[str, StartState] | None = None,
    described: Lab | None = None,
    first_hosts: Mapping[str, str] | None = None,
    edited: Lab | None = None,
) -> AssessedDesign:
    """Assess the single failures of a lab for a chaos run.

    Args:
        lab: The lab, with each group's `owner` set to where it runs.
        start: The rest of a running lab's state.
        guest_starts: The same for each guest cluster, by its name.
        described: The lab with the keys of its file that a running lab ignores, if there are any.
        first_hosts: The `owner` that the lab file gives to each VM, by their names.
        edited: The lab of the lab file, if that has edits which were not applied.

    Raises:
        NoQuorum: The cluster has no quorum to begin with.
    """
    assessment = engine.assess(lab, start=start, with_scope=True)
    weak = acceptance.weaknesses(assessment)
    if described is not None and described.pool is not None:  # the real cluster has no paths to an array
        weak = [result for result in weak if result.case.first.kind is not FailureKind.PATH]
    accepted = [result for result in weak if acceptance.is_accepted(lab, result.case)]
    unaccepted = [result for result in weak if result not in accepted]
    advice = _advice_by_case(lab, assessment if start is None else engine.assess(lab)) if unaccepted else {}
    catalogue = catalogue_of(lab)

    def failure(result: CaseResult) -> AssessedFailure:
        return _failure(lab, result, catalogue[result.case.first], advice.get(result.case, ""))

    hosts = {}
    for result in assessment.results:
        if result.case.first.kind is FailureKind.HOST and result.survives and result.worst.with_fate(VmFate.RESTARTED):
            hosts[result.case.target] = failure(result)
    design = AssessedDesign(
        weaknesses=tuple(map(failure, unaccepted)),
        accepted=tuple(map(failure, accepted)),
        hosts=hosts,
        needs_placement=assessment.scope is not PlacementScope.ANY or any(map(_depends_on_placement, weak)),
        notes=tuple(acceptance.unknown_names(lab)),
    )
    design = _with_guest_clusters(design, lab, guest_starts or {})
    if start is not None and (stops := _stops(lab, start)):
        difference = f"with {listed(list(stops.values()))} running again"
        design = _compared(design, lab, difference, _without_stops(lab, start))
    if described is not None:
        keys = listed(ignored_keys(described.definition("")))
        difference = f"with {keys} from the lab file, which a running lab ignores"
        design = _compared(design, described, difference, _with_failed_parts(described, start))
        design = replace(design, needs_placement=True)
    # Earlier faults may have left the VMs where a weakness does not show.
    if (placed := _on_hosts(described or lab, first_hosts or {})) is not None:
        difference = "with each VM on its `owner` from the lab file"
        design = _compared(design, placed, difference, _with_failed_parts(placed, start))
    if edited is not None:
        difference = "with the edits of the lab file that `hvc up` has not applied"
        design = _compared(design, edited, difference)
        design = _with_guest_clusters(design, edited, {}, difference)
    return design


def ignored_keys(definition: ClusterDefinition) -> list[str]:
    """Return the keys of a lab file that a running lab ignores, and that can change a verdict."""
    return [key for key in definition.omitted_keys if key != "[[assumption]]"]


def _on_hosts(lab: Lab, hosts: Mapping[str, str]) -> Lab | None:
    """Return a lab with its VMs on these hosts, as far as those are possible owners, or None if that moves no VM."""
    ids = {node.name: node.id for node in lab.nodes if not node.outside}
    vms = []
    for vm in lab.vms:
        owner = ids.get(hosts.get(vm.name, ""))
        can_move = owner is not None and vm.role.clustered and owner in (vm.role.possible or ids.values())
        vms.append(replace(vm, role=replace(vm.role, owner=owner)) if can_move else vm)
    has_moved = any(new.role.owner != old.role.owner for new, old in zip(vms, lab.vms, strict=True))
    return replace(lab, vms=tuple(vms)) if has_moved else None


def _stops(lab: Lab, start: StartState) -> dict[Action, str]:
    """Return the requests that keep a group offline although it starts with the cluster, each with the group's name."""
    automatic = [group.name for group in lab.groups if group.policy.priority is not Priority.NO_AUTO_START]
    stops: dict[Action, str] = {Submit(op.Offline(name, "group")): name for name in automatic}
    return {request: name for request, name in stops.items() if request in start.requests}


def _without_stops(lab: Lab, start: StartState) -> StartState:
    stops = _stops(lab, start)
    return replace(start, requests=tuple(request for request in start.requests if request not in stops))


def _with_failed_parts(lab: Lab, start: StartState | None) -> StartState | None:
    """Return the state of a running lab with its stopped VMs running, and with the parts down that its file says."""
    if start is None:
        return None
    start = _without_stops(lab, start)
    failed = with_failed_parts(lab, None)
    return start if failed is None else StartState(start.requests, failed.leader, (*start.faults, *failed.faults))


def _compared(design: AssessedDesign, other: Lab, difference: str, start: StartState | None = None) -> AssessedDesign:
    """Add the weaknesses that only another form of the lab has. No fault shows them, since the lab lacks their cause.

    `difference` describes that form, and begins with "with".
    """

    def unknown(problem: str) -> AssessedDesign:
        return replace(design, unknown=design.unknown or f"{difference}, {problem}")

    if other.bare:
        return design
    try:
        assessment = engine.assess(other, start=start)
    except NoQuorum:
        return unknown("the cluster has no quorum")
    if down := [vm.name for vm in assessment.already_down]:
        return unknown(f"{listed(down)} cannot run")
    injected = {failure.name for failure in design.weaknesses}
    unaccepted = []
    accepted = {failure.name: failure for failure in design.accepted}
    for result in acceptance.weaknesses(assessment):
        name = str(result.case)
        if name in injected:
            continue
        if acceptance.is_accepted(other, result.case):
            accepted.setdefault(name, AssessedFailure(name, _PREDICTIONS[result.verdict], actions=()))
        else:
            unaccepted.append(name)
    if unaccepted:
        return unknown(f"the lab is not known to survive {listed(unaccepted)}")
    note = f"{difference}, only `hvc assess` has checked the design"
    return replace(design, accepted=tuple(accepted.values()), notes=(*design.notes, note))


def _with_guest_clusters(
    design: AssessedDesign, lab: Lab, starts: Mapping[str, StartState], difference: str = ""
) -> AssessedDesign:
    """Add the weaknesses of the guest clusters themselves, such as the lasting loss of a node.

    The hosts' assessment lacks those, because it expects a guest node to restart. No random fault may amount to them.
    """
    injected = {failure.name for failure in design.weaknesses}
    accepted = {failure.name: failure for failure in design.accepted}
    spared = set(design.spared_guests)
    unknown = design.unknown
    for cluster in lab.nested:
        start = starts.get(cluster.name)
        stopped = [] if start is None else list(_stops(cluster, start).values())
        unaccepted = []
        assessment = engine.assess(cluster, start=start and _without_stops(cluster, start))
        for result in acceptance.weaknesses(assessment):
            name = str(result.case)
            spared.update(_targets(result, ()))
            if acceptance.is_accepted(lab, result.case):
                accepted.setdefault(name, AssessedFailure(name, _PREDICTIONS[result.verdict], actions=()))
            elif name not in injected:
                unaccepted.append(name)
        if unaccepted and not unknown:
            shown = f"as `hvc assess --lab {lab.name}/{cluster.name}` shows"
            when = f"with {listed(stopped)} running again" if stopped else difference or shown
            unknown = f"the guest cluster {cluster.name} is not known to survive {listed(unaccepted)}, {when}"
    return replace(design, accepted=tuple(accepted.values()), spared_guests=frozenset(spared), unknown=unknown)


def _depends_on_placement(result: CaseResult) -> bool:
    return result.case.first.kind in (FailureKind.HOST, FailureKind.DRAIN)


def _advice_by_case(lab: Lab, assessment: Assessment) -> Mapping[FailureCase, str]:
    """Return the steps of the advice that help in each case."""
    steps: dict[FailureCase, list[str]] = {}
    for step in advise(lab, assessment).steps:
        _, edits = commands(step)
        text = step.title[0].lower() + step.title[1:] + (f" ({'; '.join(edits)})" if edits else "")
        for result in (*step.improved, *step.fixed):
            steps.setdefault(result.case, []).append(text)
    return {case: ", and ".join(texts) for case, texts in steps.items()}


def _failure(lab: Lab, result: CaseResult, actions: Sequence[Action], advice: str) -> AssessedFailure:
    expected = describe_state(result)
    if result.not_assessed:
        expected = f"it cannot tell ({' '.join(result.not_assessed).rstrip('.')})"
    elif result.depends:
        expected += f" if {result.worst.condition}"
    # What fails with a host must be gone before the others notice that the host is.
    ordered = reversed(actions)
    return AssessedFailure(
        name=str(result.case),
        prediction=_PREDICTIONS[result.verdict],
        actions=tuple(map(_awaited, ordered)),
        setup=tuple(map(_awaited, _setup(lab, result))),
        expected=expected,
        advice=advice,
        downtime_s=result.worst.downtime.total,
        targets=frozenset(_targets(result, actions)),
    )


def _awaited(action: Action) -> Action:
    return replace(action, retry=True) if isinstance(action, Submit) else action


def _setup(lab: Lab, result: CaseResult) -> Iterator[Action]:
    """Yield the changes of NodeWeight that give the lead and the tie-breaking vote to the worst hosts."""
    if result.survives or not result.depends:
        return
    condition = result.worst.condition
    yield from make_leader(condition.leader, [node.name for node in lab.nodes if node.weight and not node.outside])
    if condition.without_vote:
        yield from take_vote(condition.without_vote)


def _targets(result: CaseResult, actions: Sequence[Action]) -> Iterator[str]:
    if _depends_on_placement(result):
        yield result.case.target
        if result.worst.quorum:  # these VMs have no other host
            yield from (vm.name for vm in result.worst.vms if vm.reason is not None)
        return
    for action in actions:
        if isinstance(action, KillProcess):
            yield action.target
        elif isinstance(action, CutLinks) and is_domain(action.target):
            yield from (action.target, *action.links)


def simulated_chaos(lab: Lab, plan: ChaosPlan) -> RunVerdict:
    """Play `hvc chaos` in virtual time, and return the verdict. Raises as `run_chaos` does, and NoQuorum."""
    lab = engine.placed(lab)
    if plan.covers_design:
        plan = replace(plan, design=assessed_design(lab))
    return run_chaos(lab, plan)
