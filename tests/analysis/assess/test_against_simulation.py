"""The full simulation always ends in a way that the assessment allows, after about the same downtime."""

import random

import pytest

from analysis.assess import trial
from analysis.assess.cases import cases_of
from analysis.assess.engine import Assessor, assess, placed
from analysis.assess.failover import MAY_PREEMPT, Failovers
from analysis.assess.replay import scenario_of
from analysis.assess.result import CaseResult, FailureCase, PairOrder, Verdict, VmFate
from analysis.assess.simulation import simulate
from analysis.assess.start_state import StartState
from model import operations as op
from model.lab.lab import Lab
from model.lab.lab_file import parse
from model.links.table import LinkKind
from model.scenario.actions import Submit
from model.scenario.faults import CutLinks
from model.values import replace
from sim.scenario.run import run
from tests.analysis.assess.designs import (
    DISK,
    SHARE,
    case,
    design,
    random_design,
    random_drain_design,
    reasons,
    result_of,
)
from tests.conftest import nightly
from tools.bench.agreement.labs import random_lab

pytestmark = pytest.mark.search


def some_cases(lab: Lab, seed: int) -> list[FailureCase]:
    """Return two failures that move VMs, any single failure, and a pair."""
    draw, cases = random.Random(seed), cases_of(lab, 2)
    single = [case for case in cases if case.second is None]
    moving = [failure for failure in single if failure.kind in ("host", "site", "link", "drain")]
    return list(dict.fromkeys([*draw.sample(moving, 2), draw.choice(single), draw.choice(cases[len(single) :])]))


def with_assessed_coordinators(lab: Lab, start: StartState) -> StartState:
    """Return `start` for the simulation, in which the coordinators otherwise depend on the order of joining."""
    coordinators = Failovers(lab, start).coordinators
    return replace(start, faults=tuple(Submit(op.MoveCsv(name, str(host))) for name, host in coordinators.items()))


def longest_downtimes(result: CaseResult) -> dict[str, float]:
    """Return the longest downtime in seconds of each VM that returns, in any outcome."""
    longest: dict[str, float] = {}
    for outcome in (*result.outcomes, *result.variants):
        for vm in outcome.vms:
            if vm.downtime is not None:
                longest[vm.name] = max(longest.get(vm.name, 0.0), vm.downtime.total)
    return longest


@pytest.mark.parametrize("seed", [3, 8, 109, *nightly(*(seed for seed in range(200) if seed not in (3, 8, 109)))])
def test_simulated_outcome_is_allowed_and_has_the_assessed_downtime(seed: int) -> None:
    """Both start from one placement. Two failures can interrupt each other's failovers, so their times may differ."""
    lab = placed(random_design(seed))
    start = StartState(tuple(Submit(op.Offline(vm.name, "group")) for vm in Assessor(lab).already_down), "")
    assessor = Assessor(lab, start)
    simulated = simulate(lab, some_cases(lab, seed), start=with_assessed_coordinators(lab, start))
    assert not simulated.already_down
    for theirs in simulated.results:
        ours = assessor.result(theirs.case)
        assert ours.worst.quorum == theirs.worst.quorum, theirs.case
        assert ours.verdict in (Verdict.DEPENDS, theirs.verdict), theirs.case
        own = CaseResult.of(theirs.case, (run.outcome for run in assessor.runs(theirs.case))).worst
        if theirs.case.second is None and own.losses == theirs.worst.losses:  # in another order, other VMs return
            assert own.downtime.total == pytest.approx(theirs.worst.downtime.total, rel=0.1, abs=2), theirs.case


@pytest.mark.parametrize("seed", [0, 156, *nightly(*range(1, 156), *range(157, 200))])
def test_simulated_drain_of_each_host_is_as_assessed(seed: int) -> None:
    lab = placed(random_drain_design(seed))
    start = StartState(tuple(Submit(op.Offline(vm.name, "group")) for vm in Assessor(lab).already_down), "")
    assessor = Assessor(lab, start)
    drains = [case for case in cases_of(lab) if case.kind == "drain"]
    for theirs in simulate(lab, drains, start=with_assessed_coordinators(lab, start)).results:
        assert assessor.result(theirs.case).verdict in (Verdict.DEPENDS, theirs.verdict), theirs.case
        own = CaseResult.of(theirs.case, (run.outcome for run in assessor.runs(theirs.case))).worst
        if own.losses == theirs.worst.losses:  # in another order, other VMs find room
            assert {vm.name: vm.fate for vm in own.vms} == {vm.name: vm.fate for vm in theirs.worst.vms}, theirs.case
            assert own.downtime.total == pytest.approx(theirs.worst.downtime.total, rel=0.1, abs=2), theirs.case


@pytest.mark.parametrize("seed", [2, *nightly(*range(3, 80))])
def test_simulated_loss_of_each_network_is_as_assessed(seed: int) -> None:
    """The networks share adapters, and carry the array's paths and the witness."""
    lab = parse(random_lab(seed))
    start = StartState((), "")
    assessor = Assessor(lab, start)
    cases = [case for case in cases_of(lab) if case.kind == "network"]
    for theirs in simulate(lab, cases, start=with_assessed_coordinators(lab, start)).results:
        ours = assessor.result(theirs.case)
        assert ours.worst.quorum == theirs.worst.quorum, theirs.case
        assert ours.verdict in (Verdict.DEPENDS, Verdict.NOT_ASSESSED, theirs.verdict), theirs.case


@pytest.mark.parametrize("witness", ['preferred_site = "West"', SHARE + '\nsite = "West"'])
def test_cut_link_pauses_the_losing_site_for_the_resiliency_period(witness: str) -> None:
    hosts = ['site = "East"'] * 2 + ['site = "West"'] * 2
    lab = design(hosts, ['owner = "H1"', 'owner = "H3"'], witness, '[san]\nsites = ["East", "West"]', profile="ws2022")
    start = with_assessed_coordinators(lab, StartState((), ""))
    (simulated,) = simulate(lab, [case("link East-West")], start=start).results
    assessed = longest_downtimes(result_of(lab, "link East-West"))
    assert assessed["V1"] == pytest.approx(240, abs=10)
    assert assessed == pytest.approx(longest_downtimes(simulated), abs=3)


def test_vm_on_another_host_pauses_until_its_volume_has_a_new_coordinator() -> None:
    """H1 runs no VM, but coordinates CSV1. H2 has to win the witness disk first. V2's volume does not pause."""
    lab = design(["", ""], ['owner = "H2"', 'owner = "H2", volume = "CSV2"'], DISK)
    (simulated,) = simulate(lab, [case("host H1")], start=with_assessed_coordinators(lab, StartState((), ""))).results
    assessed = result_of(lab, "host H1")
    assert {vm.name: vm.fate for vm in assessed.worst.vms} == {"V1": VmFate.STALLED}
    assert assessed.worst.downtime.storage > 3
    assert longest_downtimes(assessed) == pytest.approx(longest_downtimes(simulated), abs=1.5)


@pytest.mark.parametrize(("places", "boot_s", "longest_s"), [(1, 400, 2000), (2, 60, 180), (32, 60, 60)])
def test_vms_wait_for_their_turn_on_the_host_that_starts_them(places: int, boot_s: int, longest_s: int) -> None:
    vm = f'owner = "H1", boot_delay_ms = {boot_s * 1000}'
    lab = design(
        ["", ""], [vm] * 4 + [f'{vm}, priority = "high"'], SHARE, f"[properties]\nconcurrent_starts = {places}"
    )
    (simulated,) = simulate(lab, [case("host H1")], start=with_assessed_coordinators(lab, StartState((), ""))).results
    assessed = longest_downtimes(result_of(lab, "host H1"))
    assert max(assessed.values()) == pytest.approx(longest_s, abs=20)
    assert assessed["V5"] == pytest.approx(boot_s, abs=20)
    assert sorted(assessed.values()) == pytest.approx(sorted(longest_downtimes(simulated).values()), abs=5)


@pytest.mark.parametrize(("dirty_mb_per_s", "is_slowed"), [(8, False), (120, False), (190, True), (5000, True)])
def test_drain_pauses_a_busy_vm_for_as_long_as_assessed(dirty_mb_per_s: int, is_slowed: bool) -> None:
    vm = f'owner = "H1", memory_mb = 4096, active_mb = 4096, dirty_mb_per_s = {dirty_mb_per_s}'
    lab = design(["", ""], [vm], SHARE, profile="ws2022")
    (simulated,) = simulate(lab, [case("drain H1")], start=with_assessed_coordinators(lab, StartState((), ""))).results
    assessed = result_of(lab, "drain H1")
    assert assessed.verdict == simulated.verdict
    assert longest_downtimes(assessed) == pytest.approx(longest_downtimes(simulated), abs=0.5)
    assert any("slows V1 down" in text for text in assessed.assumptions) is is_slowed


def test_leader_that_cannot_hand_over_is_replaced_after_its_death() -> None:
    lab = design(["", ""], ['owner = "H1"'], SHARE)
    start = StartState((), "H1", (CutLinks.of("H2", LinkKind.PEERS, "H1"),))
    assert Assessor(lab, start).result(case("host H1")).survives


def test_lost_volume_is_assessed_without_simulating_its_hopeless_restarts(monkeypatch: pytest.MonkeyPatch) -> None:
    """In the simulation, one VM of lower priority makes every attempt to restart the others matter."""
    monkeypatch.delattr(trial.Trial, "__init__")
    vms = ["", "", 'volume = "CSV2", priority = "low"']
    found = assess(design(["memory_mb = 8192"] * 3, vms, SHARE, profile="ws2022"))
    (lost,) = (result for result in found.results if str(result.case) == "volume CSV1")
    assert reasons(lost.worst) == {"V1": "storage", "V2": "storage"}


def test_vm_without_a_disk_preempts_a_vm_on_the_host_that_it_fails_over_to() -> None:
    vms = ['owner = "H1", priority = "high"', 'owner = "H2", volume = "CSV2", priority = "low"']
    result = result_of(design(["memory_mb = 1024"] * 2, vms, SHARE), "volume CSV1")
    assert {vm.name: vm.fate for vm in result.worst.vms} == {"V1": VmFate.DOWN, "V2": VmFate.MIGRATED}
    assert result.worst.downtime.total == pytest.approx(2 * 10.24, abs=1)
    assert MAY_PREEMPT in result.assumptions


def test_vm_without_a_disk_that_restarts_forever_preempts_none() -> None:
    vms = ['owner = "H1", priority = "high", restart_threshold = 10', 'owner = "H2", volume = "CSV2", priority = "low"']
    result = result_of(design(["memory_mb = 1024"] * 2, vms, SHARE), "volume CSV1")
    assert {vm.name: vm.fate for vm in result.worst.vms} == {"V1": VmFate.DOWN}


def test_last_host_loses_quorum_with_the_witness_disk() -> None:
    """The simulator's checker must not count a masked witness disk as healthy."""
    vms = ["resiliency_period_ms = 60000", ""]
    lab = design(['site = "A"', 'site = "B"'], vms, DISK, profile="ws2016")
    assert not result_of(lab, "host H1", "witness Disk Witness", PairOrder.AFTER).worst.quorum


def test_vm_that_can_start_nowhere_is_not_retried_forever() -> None:
    hosts = ["", 'missing_switches = ["LAN"]']
    lab = design(hosts, ['owner = "H1", network = "LAN"'], SHARE, "[properties]\nRetryPeriodOnFailure = 60000")
    assert assess(lab, [case("host H1")]).results[0].worst.vms_down == ("V1",)


@pytest.mark.parametrize(
    ("threshold", "period_ms", "down"),
    [(3, 120000, ("V1",)), (3, 121000, ()), (1, 60000, ()), (1000, 900000, ("V1",))],
)
def test_vm_stays_on_a_host_without_its_switch_if_its_restarts_expire_too_soon(
    threshold: int, period_ms: int, down: tuple[str, ...]
) -> None:
    policy = f"restart_threshold = {threshold}, restart_period_ms = {period_ms}, restart_delay_ms = 60000"
    lab = design(["", 'missing_switches = ["LAN"]', ""], [f'owner = "H1", network = "LAN", {policy}'], DISK)
    assert assess(lab, [case("host H1")]).results[0].worst.vms_down == down
    assert simulate(lab, [case("host H1")]).results[0].worst.vms_down == down


RULE = '[[affinity]]\nname = "rule"\ngroups = ["V1", "V2"]\n'
CLASS = 'owner = "H1", anti_affinity_class_names = ["DC"]'
BROKEN_RULES = {
    "soft": (['owner = "H1"'] * 2, RULE + 'kind = "different-node"\nsoft = true', {"V1", "V2"}),
    "hard": (['owner = "H1", locked_from_moving = true'] * 2, RULE + 'kind = "different-node"', {"V1", "V2"}),
    "together": (['owner = "H2"', 'owner = "H1"'], RULE + 'kind = "same-node"', {"V2"}),
    "class": ([CLASS] * 2, "", {"V1", "V2"}),
    "enforced class": ([CLASS] * 2, "[properties]\nClusterEnforcedAntiAffinity = 1", {"V1", "V2"}),
}


@pytest.mark.parametrize(("vms", "table", "on_h1"), BROKEN_RULES.values(), ids=BROKEN_RULES)
def test_running_vms_start_where_they_are_although_that_breaks_a_rule(
    vms: list[str], table: str, on_h1: set[str]
) -> None:
    lab = design(["", "", ""], vms, DISK, table)
    start = StartState((), "H3", running=frozenset({"V1", "V2"}))
    (assessed,) = assess(lab, [case("host H1")], start=start).results
    (simulated,) = simulate(lab, [case("host H1")], start=start).results
    for result in (assessed, simulated):
        assert {vm.name for vm in result.worst.with_fate(VmFate.RESTARTED)} == on_h1
    assert run(scenario_of(lab, simulated, start)).problem == ""


def test_running_vm_is_not_down_although_a_rule_leaves_it_no_host() -> None:
    rule = '[[affinity]]\nname = "apart"\nkind = "different-node"\ngroups = ["V1", "V2", "V3"]'
    lab = design(["", ""], ['owner = "H1"'] * 3, DISK, rule)
    start = StartState((), "H1", running=frozenset({"V1", "V2", "V3"}))
    for answer in (assess, simulate):
        assessment = answer(lab, [case("host H2"), case("host H1")], start=start)
        assert assessment.already_down == ()
        assert [len(result.worst.vms_down) for result in assessment.results] == [0, 2]
