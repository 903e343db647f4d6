"""Counts a running group with the priority No Auto Start as down after the loss of its host.

The cluster takes such a group offline on purpose, so nothing else in an assessment expects it to run.
"""

from model import operations as op
from model.cluster.policy import Priority
from model.lab.lab import Lab
from model.scenario.actions import Submit
from model.values import replace

from .real_cluster import killed_by
from .result import CaseOutcome, CaseResult, DownReason, VmFate, VmResult
from .start_state import StartState


def with_manual_groups_down(lab: Lab, start: StartState | None, result: CaseResult) -> CaseResult:
    """Return a result in which the groups that an operator has started stay down if their host fails."""
    if start is None:
        return result
    failed = killed_by(lab, result.case.parts)
    hosts = {node.id: node.name for node in lab.nodes if node.name in failed}
    down = {}
    for group in lab.groups:
        is_started = Submit(op.Online(group.name, "group")) in start.requests
        if group.policy.priority is Priority.NO_AUTO_START and is_started and group.owner in hosts:
            detail = "its priority is No Auto Start"
            down[group.name] = VmResult(
                group.name, VmFate.DOWN, hosts[group.owner], "", None, DownReason.POLICY, detail
            )
    if not down:
        return result

    def changed(outcome: CaseOutcome) -> CaseOutcome:
        others = tuple(vm for vm in outcome.vms if vm.name not in down)
        serving = tuple(name for name in outcome.serving if name not in down)
        return replace(outcome, vms=(*others, *down.values()), serving=serving, bad_order=())

    return replace(result, outcomes=tuple(map(changed, result.outcomes)), variants=tuple(map(changed, result.variants)))
