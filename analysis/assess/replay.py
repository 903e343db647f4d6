"""Turns a row of an assessment into a scenario that `hvc sim run` and `hvc run` replay and check."""

import math
import re
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from model import operations as op
from model.cluster.definition import DEFAULT_LINK
from model.cluster.move_types import longest_quick_move_us
from model.cluster.vocabulary import US_PER_S
from model.lab.lab import Lab
from model.lab.scenario_file import Scenario
from model.links.carried import lost_links
from model.links.table import LinkKind
from model.scenario.actions import Action, Submit
from model.scenario.faults import CutLinks, RepairAll, target_of
from model.scenario.scenario import Expectation, ScenarioStep, accepting_any_reply
from model.scenario.targets import BUS
from model.values import replace

from .cases import catalogue_of, catalogue_of_case, elementary
from .conditions import boot_elsewhere, make_leader, move_to_owners, stages_of, take_vote
from .engine import misplaced
from .real_cluster import with_failed_parts
from .result import CaseOutcome, CaseResult, DownReason, VmFate
from .start_state import StartState
from .trial import PLAIN_REQUESTS_EVERY_S, at_windows_timings

REQUEST_S: Final = 10
"""The time allowed for an operator's request."""
MARGIN_S: Final = 120
"""The time allowed for a failover, in addition to the expected waits."""
_UNSERVED: Final = (DownReason.NETWORK, DownReason.SPACE)
"""The reasons for which a VM stays Online but serves no client."""
HOLD_S: Final = 45
"""How long the final state must last. By then the cluster has noticed a failure that changes nothing."""


def scenario_of(lab: Lab, result: CaseResult, start: StartState | None = None) -> Scenario:
    """Return a scenario that injects the case's faults and expects its worst outcome.

    `result` must come from `simulate`, with the same `lab` and `start`. If the outcome depends on the leader or on the
    tie-breaking vote, the scenario first moves them with NodeWeight. A refused drain can be part of the outcome, so the
    steps accept any reply.
    """
    lab = at_windows_timings(lab)
    cluster = lab.definition("")
    outcome = result.worst
    steps = list(_one_by_one(lab, _setup(lab, result, with_failed_parts(lab, start))))
    steps.append(ScenarioStep(remember=True))
    catalogue = catalogue_of_case(lab, catalogue_of(lab), result.case)
    stages = stages_of(cluster, catalogue, result.case, outcome.condition.detected)
    for stage in stages:
        steps += [ScenarioStep(fault) for fault in stage.faults]
        if stage is not stages[-1]:
            wait_s = _failover_s(lab) if stage.wait_s is None else stage.wait_s
            steps[-1] = replace(steps[-1], wait_s=wait_s)

    first_faults = elementary(cluster, stages[0].faults)
    cut_networks: set[str] = set()
    for fault in first_faults:
        cut_networks.update(fault.ends(LinkKind.NETWORK) if isinstance(fault, CutLinks) else ())
    killed_buses = [target_of(fault).removeprefix(BUS) for fault in first_faults if fault.category == "kill-bus"]
    carried = lost_links(cluster.cluster_networks, killed_buses)
    cut_networks.update(link.end for link in carried if link.kind is LinkKind.NETWORK)
    expected = _expectation(lab, outcome, cut_networks)
    steps.append(ScenarioStep(expect=expected))
    keeps_retrying = any(vm.reason is DownReason.STORAGE for vm in outcome.vms)
    if not keeps_retrying:
        steps.append(ScenarioStep(expect=replace(expected, within_s=HOLD_S, hold=True)))
    steps += _recovery(outcome)
    name = re.sub(r"[^A-Za-z0-9]+", "-", str(result.case)).strip("-")
    return Scenario(
        name, _why(result), lab, tuple(map(accepting_any_reply, steps)), requests_every_s=PLAIN_REQUESTS_EVERY_S
    )


def _setup(lab: Lab, result: CaseResult, start: StartState | None) -> Iterator[Action]:
    """Yield the actions that lead to the state in which the case begins."""
    moves_vary = len({frozenset(_moved(outcome)) for outcome in (*result.outcomes, *result.variants)}) > 1
    if start is None and not (result.depends or moves_vary):
        return
    start = start or StartState((), "")
    condition = result.worst.condition
    voters = [node.name for node in lab.nodes if node.weight and not node.outside]
    yield from start.requests
    yield from make_leader(condition.leader, voters)
    if misplaced(lab, start):  # which ones depends on the order in which the groups start
        yield from move_to_owners(lab, start.running)
    yield from boot_elsewhere(lab, start.booted_on)
    yield from start.faults
    if condition.without_vote:
        yield from take_vote(condition.without_vote)


def _recovery(outcome: CaseOutcome) -> Iterator[ScenarioStep]:
    """Yield the steps that start the VMs which stay down. Their policies may leave them Failed after a repair."""
    if outcome.vms_down:
        yield ScenarioStep(RepairAll(), wait_s=MARGIN_S)
    for name in outcome.vms_down:
        yield ScenarioStep(Submit(op.Online(name, "group"), retry=True))


def _one_by_one(lab: Lab, faults: Iterable[Action]) -> Iterator[ScenarioStep]:
    for fault in faults:
        if not isinstance(fault, Submit):
            yield ScenarioStep(fault, wait_s=_failover_s(lab))
        elif isinstance(fault.operation, op.Offline):
            yield ScenarioStep(fault, expect=Expectation(_failover_s(lab), down=(fault.operation.name,)))
        elif isinstance(fault.operation, op.Move):
            yield ScenarioStep(fault, wait_s=REQUEST_S + _move_s(lab, fault.operation))
        else:
            yield ScenarioStep(fault, wait_s=REQUEST_S)


def _move_s(lab: Lab, move: op.Move) -> int:
    """Return the time in which a VM boots, or is saved and restored."""
    role = next(group for group in lab.groups if group.name == move.vm)
    return math.ceil(max(role.vm.boot_delay_ms / 1000, longest_quick_move_us([role], 1.0) / US_PER_S))


def _failover_s(lab: Lab) -> int:
    """Return a time within which the VMs of a failed host have restarted."""
    usual = lab.properties.resiliency_default_period_ms
    periods = (usual if vm.role.resiliency_period_ms is None else vm.role.resiliency_period_ms for vm in lab.vms)
    waits_ms = max(periods, default=0) + max((vm.role.vm.boot_delay_ms for vm in lab.vms), default=0)
    return MARGIN_S + waits_ms // 1000


def _expectation(lab: Lab, outcome: CaseOutcome, cut_networks: set[str]) -> Expectation:
    within_s = math.ceil(outcome.settled_s) + MARGIN_S
    if not outcome.quorum:
        return Expectation(within_s, down=("all",))
    down = {vm.name: vm.reason for vm in outcome.with_fate(VmFate.DOWN)}
    for vm in lab.vms:  # a VM that lost its clients first does no I/O, so it keeps running without its disk
        if (vm.role.vm.network or DEFAULT_LINK) in cut_networks and down.get(vm.name) is DownReason.STORAGE:
            down[vm.name] = DownReason.NETWORK
    guest_nodes: set[str] = set()
    for nested in lab.nested:
        guest_nodes.update(node.name for node in nested.nodes)
    without_disk = []
    offline = []
    unserved = []
    for name, reason in down.items():
        if reason is DownReason.STORAGE:
            without_disk.append(name)
        elif reason not in _UNSERVED:
            offline.append(name)
        elif name not in guest_nodes:  # those have no clients to serve
            unserved.append(name)
    expected = Expectation(
        within_s,
        online=outcome.serving,
        moved=_moved(outcome),
        down=tuple(offline),
        unserved=tuple(unserved),
    )
    if without_disk:
        expected = _with_lost_disks(lab, expected, without_disk)
    if expected == Expectation(expected.within_s):  # no VM is left to check, but the cluster must have a leader
        return replace(expected, node=outcome.leader, state="UP")
    return expected


def _moved(outcome: CaseOutcome) -> tuple[str, ...]:
    returned = (*outcome.with_fate(VmFate.RESTARTED), *outcome.with_fate(VmFate.MIGRATED))
    return tuple(vm.name for vm in returned if vm.host != vm.source)


def _with_lost_disks(lab: Lab, expected: Expectation, names: Sequence[str]) -> Expectation:
    """Also expect VMs without a disk to stop. Each pauses, is turned off, and may then fail to start on every node."""
    properties = lab.properties
    until_off_ms = properties.guest_disk_timeout_ms + properties.storage_resiliency_period_ms
    within_s = expected.within_s + until_off_ms // 1000
    if not (expected.online or expected.unserved or lab.roles):  # a VM that waits for a path is off, but not Offline
        return replace(expected, within_s=within_s, off=tuple(node.name for node in lab.nodes))
    roles = {role.name for role in lab.roles}  # a role is not stopped when its disk becomes unreachable
    within_s += 2 * len(lab.nodes) * properties.pending_timeout_ms // 1000
    return replace(expected, within_s=within_s, down=(*expected.down, *(name for name in names if name not in roles)))


def _why(result: CaseResult) -> str:
    outcome = result.worst
    quorum = "keeps" if outcome.quorum else "loses"
    condition = f" if {outcome.condition}" if result.depends else ""
    down = len(outcome.vms_down)
    return (
        f"Written by `hvc assess` for the case: {result.case}. The cluster {quorum} quorum{condition}, "
        f"and {down or 'no'} VM{' stays' if down <= 1 else 's stay'} down."
    )
