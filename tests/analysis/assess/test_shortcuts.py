"""The shortcuts of the simulation change no outcome: the plain simulator and written scenarios agree with it."""

import random
from collections.abc import Callable

import pytest

from analysis.assess.cases import cases_of
from analysis.assess.engine import assess
from analysis.assess.replay import scenario_of
from analysis.assess.result import Assessment, CaseResult, FailureCase, PairOrder
from analysis.assess.simulation import simulate
from model.lab import scenario_file
from model.lab.lab import Lab
from model.lab.write_scenario import format_scenario
from sim.scenario.run import run
from tests.analysis.assess.designs import DISK, SHARE, case, design, random_design, result_of
from tests.conftest import amount, nightly
from tests.repo.tree import ROOT

SEEDS = (16, *nightly(*range(16), *range(17, 20)))


def some_cases(lab: Lab, seed: int) -> list[FailureCase]:
    """Return single failures and pairs, which the seed determines."""
    draw, cases = random.Random(seed), cases_of(lab, 2)
    single = [case for case in cases if case.second is None]
    return [*draw.sample(single, amount(1, 3)), *draw.sample(cases[len(single) :], amount(1, 2))]


def replayed(lab: Lab, result: CaseResult) -> str:
    """Write a result as a scenario file, read it back, and return the simulator's problem with it."""
    return run(scenario_file.parse("case.toml", format_scenario(scenario_of(lab, result)))).problem


@pytest.mark.search
@pytest.mark.parametrize("seed", SEEDS)
def test_verdicts_and_downtimes_equal_those_of_the_plain_simulator(seed: int) -> None:
    """The plain way has clients, runs every check, skips no time, and runs on long after the cluster has settled."""
    lab = random_design(seed)
    cases = some_cases(lab, seed)
    plain_s = 700 if lab.sets else 400  # longer than the timeout of a group set, or than a resiliency period
    fast, plain = simulate(lab, cases), simulate(lab, cases, plain_s=plain_s)
    assert fast.already_down == plain.already_down
    for ours, theirs in zip(fast.results, plain.results, strict=True):
        assert ours.worst.losses == theirs.worst.losses, ours.case
        if ours.case.order is not PairOrder.AFTER:  # a VM may be down between two failures, and that gap differs
            assert ours.worst.downtime.total == pytest.approx(theirs.worst.downtime.total, abs=6), ours.case


def test_assessment_waits_for_a_group_set_to_time_out() -> None:
    """V2 waits ten minutes for V1, which never fits, and then starts. Nothing happens in between."""
    sets = '[[set]]\nname = "one"\ngroups = ["V1"]\n[[set]]\nname = "two"\ngroups = ["V2"]\nafter = ["one"]'
    found = assess(design(["memory_mb = 1024"], ["memory_mb = 2048", ""], sets), [])
    assert [vm.name for vm in found.already_down] == ["V1"]


@pytest.mark.parametrize("engine", [assess, pytest.param(simulate, marks=pytest.mark.search)])
def test_vm_that_waits_twenty_minutes_for_its_group_set_is_late_but_not_down(
    engine: Callable[[Lab, list[FailureCase]], Assessment],
) -> None:
    first = '[[set]]\nname = "one"\ngroups = ["V1"]\nstartup_delay_ms = 1200000'
    second = '[[set]]\nname = "two"\ngroups = ["V2"]\nafter = ["one"]'
    lab = design([""] * 3, ['owner = "H1"'] * 2, "[properties]\ngroup_dependency_timeout_ms = 3600000", first, second)
    found = engine(lab, [case("host H1")])
    outcome = found.results[0].worst
    assert (found.already_down, outcome.vms_down) == ((), ())
    assert 1200 < outcome.downtime.total < 1260


def test_assessment_waits_until_a_new_cluster_gives_up_on_the_last_owner() -> None:
    """The guest cluster forms again without APP-1. Its ClusterGroupWaitDelay ends between two plans of the leader."""
    text = (ROOT / "examples/labs/guest-cluster.toml").read_text()
    text = text.replace('owner = "HV-1"', 'owner = "HV-1"\nclustered = false')
    text = text.replace("lun = 3\n", 'volume = "CSV"\nsize = "1 GiB"\n')
    lab = scenario_file.parse("lab", text + '[[volume]]\nname = "CSV"\nlun = 3\n').lab
    outcomes = {vm.name: vm for vm in result_of(lab, "host HV-1").worst.vms}
    assert outcomes["Orders"].host == "APP-2"
    assert outcomes["Orders"].downtime is not None
    assert outcomes["Orders"].downtime.total > 120


def test_each_vm_waits_for_its_own_resiliency_period() -> None:
    """Skipping stops at the end of each period, even of one that is longer than the horizon."""
    vms = [f'owner = "H1", resiliency_period_ms = {seconds}000' for seconds in (1, 100, 3000)]
    outcome = result_of(design([""] * 3, vms, profile="ws2022"), "host H1").worst
    assert [vm.downtime and round(vm.downtime.resiliency) for vm in outcome.vms] == [1, 100, 3000]
    assert all(vm.downtime and vm.downtime.decision < 1.1 for vm in outcome.vms)


def test_case_that_the_lab_does_not_have_is_refused() -> None:
    """Nothing is simulated."""
    with pytest.raises(ValueError, match="DESIGN has no site A"):
        result_of(design(["", ""], [""]), "site A")


@pytest.mark.search
@pytest.mark.parametrize("seed", SEEDS)
def test_written_scenarios_pass_in_the_simulator(seed: int) -> None:
    """A scenario needs a healthy lab to start from, so overcommitted designs are left out."""
    lab = random_design(seed)
    found = simulate(lab, some_cases(lab, seed))
    if found.already_down:
        pytest.skip("the design is overcommitted")
    assert {str(result.case): problem for result in found.results if (problem := replayed(lab, result))} == {}


@pytest.mark.search
def test_written_scenario_sets_up_the_worst_condition_and_fails_on_another_outcome() -> None:
    """H2 normally has no vote, so its loss costs quorum only after the setup. With a witness, the scenario fails."""
    lab = design(["", ""], [""])
    (result,) = simulate(lab, [case("host H2")]).results
    assert (result.worst.quorum, replayed(lab, result)) == (False, "")
    assert "was not seen" in replayed(design(["", ""], [""], DISK), result)


@pytest.mark.search
def test_written_scenario_replays_a_pair_in_order() -> None:
    """The second host fails only after the first failover, or the cluster would lose quorum."""
    lab = design([""] * 3, [""], SHARE, profile="ws2022")
    (result,) = simulate(lab, [case("host H1", "host H2", PairOrder.AFTER)]).results
    assert (result.worst.survives, replayed(lab, result)) == (True, "")
    assert result.worst.downtime.resiliency == 480


@pytest.mark.search
def test_written_scenario_decides_which_site_wins_the_witness() -> None:
    sites = ['site = "A"', 'site = "B"']
    lab = design(sites, ['owner = "H1"', 'owner = "H2"'], SHARE, '[san]\nsites = ["A", "B"]', profile="ws2022")
    (result,) = simulate(lab, [case("link A-B")]).results
    scenario = scenario_of(lab, result)
    assert [run(scenario, seed).problem for seed in range(1, 9)] == [""] * 8


@pytest.mark.search
def test_written_scenario_starts_a_vm_that_its_policy_leaves_failed() -> None:
    lab = design(["", ""], ['restart_action = "dont-restart"'], DISK)
    (result,) = simulate(lab, [case("volume CSV1")]).results
    assert result.worst.vms_down == ("V1",)
    verdict = run(scenario_of(lab, result), with_verdict=True).verdict
    assert verdict is not None
    assert verdict.problems == []
