"""Decides whether the state of a real lab after a failure is one that an assessment predicted."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass

from analysis.assess.result import CaseOutcome, CaseResult, DownReason
from model.cluster.policy import RuleKind
from model.lab.lab import Lab


@dataclass(frozen=True, slots=True)
class Observed:
    """The state of a lab. `hosts` has the host of each VM that acknowledges a write."""

    quorum: bool
    hosts: Mapping[str, str]

    def __str__(self) -> str:
        places = ", ".join(f"{vm} on {host}" for vm, host in sorted(self.hosts.items()))
        return f"quorum {'kept' if self.quorum else 'lost'}, {places or 'no VM runs'}"


def followers(lab: Lab, result: CaseResult) -> set[str]:
    """Return the VMs that a rule keeps on the same host as a VM that has lost its disk.

    The VMs without a disk are tried on one host after another, and take these VMs along. Their starts time out within
    milliseconds of each other, and the first gets the free memory, so one simulation cannot say where they end up.
    """
    failing = {vm.name for vm in result.worst.vms if vm.reason is DownReason.STORAGE}
    rules = (rule for rule in lab.rules if rule.kind is RuleKind.SAME_NODE and failing.intersection(rule.groups))
    return {name for rule in rules for name in rule.groups} - failing


def disagreement(result: CaseResult, before: Observed, after: Observed, anywhere: Collection[str] = ()) -> str:
    """Return how the change from `before` to `after` contradicts `result`, or "" if it is a predicted outcome.

    Quorum, the VMs that are down and the host of every other VM must all match the same outcome. The VMs in
    `anywhere` may run on any host.
    """
    outcomes = (*result.outcomes, *result.variants)
    for vm in (vm for outcome in outcomes for vm in outcome.vms if before.hosts.get(vm.name) != vm.source):
        return f"{vm.name} was predicted to start on {vm.source}, but the lab started with {before}"
    predicted = [_predicted(outcome, before) for outcome in outcomes]
    alike = [
        prediction
        for prediction in predicted
        if (prediction.quorum, prediction.hosts.keys()) == (after.quorum, after.hosts.keys())
    ]
    if any(
        all(prediction.hosts[vm] == host for vm, host in after.hosts.items() if vm not in anywhere)
        for prediction in alike
    ):
        return ""
    down = len(before.hosts.keys() - after.hosts.keys())
    if (not after.quorum, down) > result.worst.severity[:2]:
        problem = "worse than the worst case"
    elif alike:
        problem = "VMs run on other hosts"
    else:
        problem = "not a predicted outcome"
    return f"{problem}: found {after}; predicted {' or '.join(dict.fromkeys(map(str, predicted)))}"


def allowed(result: CaseResult, before: Observed, after: Observed) -> bool:
    """Return True if the change from `before` to `after` is a predicted outcome, except for the order of placement."""
    down = before.hosts.keys() - after.hosts.keys()
    by_placement = (DownReason.MEMORY, DownReason.PREEMPTED, DownReason.RULE)
    for outcome in (outcome for outcome in result.outcomes if outcome.quorum == after.quorum):
        certain = {vm.name for vm in outcome.vms if vm.reason not in (None, *by_placement)}
        varies = any(vm.reason in by_placement for vm in outcome.vms)
        if down > certain if varies else down == certain:
            return True
    return False


def _predicted(outcome: CaseOutcome, before: Observed) -> Observed:
    hosts = {**before.hosts, **{vm.name: vm.host for vm in outcome.vms}}
    return Observed(outcome.quorum, {name: hosts.get(name, "an unknown host") for name in outcome.serving})
