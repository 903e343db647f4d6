"""Tells a chaos run which failures to open with, and plays a default run in the simulator."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence

from model.formats.wording import listed
from model.lab.lab import Lab
from model.scenario.actions import Action, Submit
from model.scenario.faults import CutLinks, KillProcess
from model.scenario.targets import is_domain
from model.values import replace
from node.core.placement.placement import may_preempt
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
from .lab_forms import (
    LabForm,
    ignored_keys,
    other_forms,
    stopped_names,
    why_programs_are_untried,
    why_storage_loss_is_untried,
)
from .result import Assessment, CaseResult, FailureCase, FailureKind, PlacementScope, Verdict, VmFate
from .trial import NoQuorum

_PREDICTIONS = {
    Verdict.SURVIVES: Prediction.SURVIVES,
    Verdict.FAILS: Prediction.FAILS,
    Verdict.DEPENDS: Prediction.UNCERTAIN,
    Verdict.NOT_ASSESSED: Prediction.UNCERTAIN,
}


def assessed_design(running: LabForm, described: Lab | None = None) -> AssessedDesign:
    """Assess the single failures of a lab for a chaos run. `other_forms` describes the arguments.

    Raises:
        NoQuorum: The cluster has no quorum to begin with.
    """
    lab = running.lab
    described = described or lab
    start = running.starts.get(lab.name)
    assessment = engine.assess(lab, start=start, with_scope=True)
    weak = acceptance.weaknesses(assessment)
    if described.pool is not None:  # the real cluster has no paths to an array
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
        limits=tuple(_limits(running, assessment)),
    )
    if ignored_keys(described.definition("")):
        design = replace(design, needs_placement=True)
    design = _with_guest_clusters(design, running)
    for form in other_forms(running, described):
        design = _with_form(design, form)
    untried = why_programs_are_untried(running) or why_storage_loss_is_untried(running)
    return replace(design, unknown=design.unknown or untried)


def _limits(running: LabForm, assessment: Assessment) -> Iterator[str]:
    if assessment.scope is PlacementScope.TODAY:
        balancer = ", which the load balancer can change" if running.lab.properties.auto_balancer_mode else ""
        yield f"assessed only for the present placement of the VMs{balancer}"
    if stopped := stopped_names(running):
        yield f"offline, and so only assessed: {listed(stopped)}"
    chassis = Counter(node.chassis for node in running.lab.nodes if node.chassis)
    if shared := [name for name, hosts in chassis.items() if hosts > 1]:
        yield f"not assessed or tried: the failure of the chassis {listed(shared)}"


def _with_form(design: AssessedDesign, form: LabForm) -> AssessedDesign:
    """Add the weaknesses of another form of the lab. No fault shows them, since the running lab lacks their cause."""
    if form.lab.bare:
        return design
    design = _with_guest_clusters(_with_cluster(design, form.lab, form), form)
    if design.unknown:
        return design
    return replace(design, notes=(*design.notes, f"{form.difference}, only `hvc assess` has checked the design"))


def _with_guest_clusters(design: AssessedDesign, form: LabForm) -> AssessedDesign:
    """Add the weaknesses of the guest clusters themselves, such as the lasting loss of a node.

    The hosts' assessment lacks those, because it expects a guest node to restart.
    """
    for cluster in acceptance.guest_clusters(form.lab):
        design = _with_cluster(design, cluster, form)
    return design


def _with_cluster(design: AssessedDesign, cluster: Lab, form: LabForm) -> AssessedDesign:
    """Add the weaknesses of one cluster of a form that the run does not inject."""
    subject = f"the guest cluster {cluster.name}" if cluster.is_guest_cluster else "the lab"
    circumstances = form.difference or f"as `hvc assess --lab {form.lab.name}/{cluster.name}` shows"

    def unknown(problem: str) -> AssessedDesign:
        return replace(design, unknown=design.unknown or f"{circumstances}, {problem}")

    try:
        assessment = engine.assess(cluster, start=form.starts.get(cluster.name))
    except NoQuorum:
        return unknown(f"{subject} has no quorum")
    if down := [vm.name for vm in assessment.already_down]:
        return unknown(f"{listed(down)} cannot run")
    injected = {failure.name for failure in design.weaknesses}
    accepted = {failure.name: failure for failure in design.accepted}
    spared = set(design.spared_guests)
    unaccepted = []
    for result in acceptance.weaknesses(assessment):
        name = acceptance.name_of(cluster, result.case)
        if cluster.is_guest_cluster:  # no random fault may amount to it
            spared.update(_targets(cluster, result, ()))
        if name in injected:
            continue
        if acceptance.is_accepted(cluster, result.case):
            accepted.setdefault(name, AssessedFailure(name, _PREDICTIONS[result.verdict], actions=()))
        else:
            unaccepted.append(name)
    design = replace(design, accepted=tuple(accepted.values()), spared_guests=frozenset(spared))
    return unknown(f"{subject} is not known to survive {listed(unaccepted)}") if unaccepted else design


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
        targets=frozenset(_targets(lab, result, actions)),
        is_drain=result.case.first.kind is FailureKind.DRAIN,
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


def _targets(lab: Lab, result: CaseResult, actions: Sequence[Action]) -> Iterator[str]:
    if _depends_on_placement(result):
        yield result.case.target
        if result.worst.quorum:  # a VM that finds a host may have done so only because another made way
            yield from (vm.name for vm in result.worst.vms if vm.reason is not None or vm.source == result.case.target)
        else:
            yield from _preempting_groups(lab, result.case.target)
        return
    for action in actions:
        if isinstance(action, KillProcess):
            yield action.target
        elif isinstance(action, CutLinks) and is_domain(action.target):
            yield from (action.target, *action.links)


def _preempting_groups(lab: Lab, host: str) -> Iterator[str]:
    """Yield the groups of a host that could take the memory of another when repeated crashes make them fail over.

    If the loss of that host ends quorum, the assessment has not examined whether the other hosts have room for them.
    """
    if not any(node.memory_mb for node in lab.nodes):
        return
    owners = {node.id for node in lab.nodes if node.name == host}
    elsewhere = [group for group in lab.groups if group.owner not in owners]
    for group in lab.groups:
        if group.owner in owners and any(may_preempt(group, other) for other in elsewhere):
            yield group.name


def simulated_chaos(lab: Lab, plan: ChaosPlan) -> RunVerdict:
    """Play `hvc chaos` in virtual time, and return the verdict. Raises as `run_chaos` does, and NoQuorum."""
    placed = engine.placed(lab)
    if plan.covers_design:
        plan = replace(plan, design=assessed_design(LabForm(placed), lab))
    return run_chaos(placed, plan)
