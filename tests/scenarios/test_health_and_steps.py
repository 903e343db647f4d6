"""In the simulator, expectations can fail, and steps wait or fail as they do on real processes."""

import re
from dataclasses import fields

import pytest

from model.history.facts import FactKind
from model.lab.scenario_file import parse
from model.scenario.actions import KINDS
from model.scenario.scenario import Expectation
from sim.scenario.run import SimulationResult, run
from tests.scenarios.unmet_cases import CASES, scenario_with

HEALTHY = "expect = { within_s = 120, healthy = true }"


def play(*steps: str, lab: str = "nodes = 3, vms = 1, owners = [1]", seed: int = 1) -> SimulationResult:
    """Run a scenario whose steps are given as the contents of inline tables."""
    tables = ", ".join(f"{{ {step} }}" for step in steps)
    return run(parse("test", f'why = "a test"\nlab = {{ {lab} }}\nstep = [{tables}]\n'), seed)


def do(action: str, subject: str = "") -> str:
    """Return a step with one fault or operation. `subject` is the value of its first field."""
    return f'do = "{action}"' + (f', {KINDS[action].fields()[0].name} = "{subject}"' if subject else "")


def test_every_kind_of_expectation_has_a_failing_case() -> None:
    """A new field of `Expectation` needs an entry in `unmet_cases.py`, which both back ends run."""
    assert CASES.keys() == {field.name for field in fields(Expectation)} - {"within_s", "hold", "answered"}
    for kind, case in CASES.items():
        assert getattr(scenario_with(case).steps[-1].expect, kind), f"the case for {kind} does not use it"


@pytest.mark.parametrize("hold", [False, True], ids=["within", "hold"])
@pytest.mark.parametrize("kind", CASES)
def test_an_expectation_fails_in_the_simulator(kind: str, hold: bool) -> None:
    """The scenario fails at its last step, for the reason that belongs to this kind."""
    problem = run(scenario_with(CASES[kind], hold=hold)).problem
    assert re.match(f"step 4 {'did not hold' if hold else 'was not seen within 1 s'}: {CASES[kind].reason}", problem)


def test_a_lab_with_a_dead_node_is_not_healthy() -> None:
    """The cluster has recovered as far as it can, but a host is missing."""
    outcome = play(do("kill", "HyperV-3"), HEALTHY)
    assert outcome.problem.endswith(": HyperV-3 is dead")


def test_a_cluster_that_can_never_form_again_is_not_healthy() -> None:
    """Two of three system disks are lost. Every process runs, but there is no quorum."""
    wipes = do("wipe", "HyperV-1"), do("wipe", "HyperV-2")
    outcome = play(do("kill", "all"), *wipes, do("start", "all"), HEALTHY, lab="nodes = 3, vms = 1, witness = false")
    assert outcome.problem.startswith("step 5 was not seen within 120 s: no quorum;")


@pytest.mark.parametrize(
    ("step", "reason"),
    [
        (do("kill", "bus-A"), "bus-A is dead"),
        (do("kill", "san"), "san is dead"),
        (do("freeze", "HyperV-2"), "HyperV-2 is frozen"),
        (do("pause", "HyperV-2"), "HyperV-2 is paused"),
        (do("break_vm", "D1") + ', fault = "os-corruption"', "D1 has failed"),
        (do("break_vm", "D1") + ', fault = "virus"', "D1 does not serve clients"),
    ],
)
def test_a_lasting_fault_keeps_the_lab_unhealthy(step: str, reason: str) -> None:
    """The liveness checker excuses these states; `healthy` does not."""
    assert reason in play(f"{step}, wait_s = 60", HEALTHY).problem


def test_a_guest_cluster_with_a_paused_node_is_not_healthy() -> None:
    """The hosts are healthy; `healthy` covers both levels."""
    lab = 'nodes = 2, vms = 0, guests = 2, guest_roles = ["Orders"]'
    assert ": G2 is paused; " in play(f"{do('pause', 'G2')}, wait_s = 5", HEALTHY, lab=lab).problem


@pytest.mark.parametrize("start", [do("start", "HyperV-1"), do("start", "all"), do("repair")])
@pytest.mark.parametrize("stop", ["stop", "shutdown"])
@pytest.mark.parametrize("timed", [False, True], ids=["untimed", "timed"])
def test_a_start_waits_for_a_stop_that_has_not_finished(stop: str, start: str, timed: bool) -> None:
    """The node stops, and then starts again."""
    at = "at_s = 30, " if timed else ""
    outcome = play(at + do(stop, "HyperV-1"), at + start, "wait_s = 60", HEALTHY)
    assert outcome.problem == ""
    assert sum(fact.kind is FactKind.SERVICE_STARTED and fact.node == 1 for fact in outcome.facts) == 2


def test_a_stop_without_quorum_ends_the_process() -> None:
    """Only a dead node can be wiped."""
    kills = do("kill", "HyperV-2"), f"{do('kill', 'HyperV-3')}, wait_s = 60"
    assert play(*kills, do("stop", "HyperV-1"), do("wipe", "HyperV-1")).problem == ""


def test_a_step_waits_for_the_leader_that_it_names() -> None:
    """The second kill hits the next leader."""
    outcome = play(do("kill", "leader"), do("kill", "leader"), lab="nodes = 5, vms = 1")
    assert outcome.problem == ""
    assert len({scheduled.action for scheduled in outcome.performed}) == 2


def test_a_restore_waits_for_the_checkpoint_before_it() -> None:
    """The checkpoint exists only once the cluster has committed it."""
    steps = (f"{do(action, 'D1')}, retry = true" for action in ("take_checkpoint", "restore_checkpoint"))
    assert play(*steps, HEALTHY).problem == ""


@pytest.mark.parametrize(
    ("before", "step", "reason"),
    [
        (
            f"{do('offline', 'D1')}, wait_s = 30",
            do("break_vm", "D1") + ', fault = "hang"',
            "VM D1 is not running on any node",
        ),
        (do("kill", "HyperV-2"), do("crash_monitor", "HyperV-2"), "HyperV-2 is dead, so it has no resource monitor"),
        (do("kill", "all"), do("move", "D1"), "no node is currently 'leader'"),
        (do("kill", "all"), 'expect = { within_s = 1, not_on = ["HyperV-1"] }', "no node leads"),
    ],
)
def test_a_step_with_nothing_to_act_on_fails(before: str, step: str, reason: str) -> None:
    """It is not dropped silently."""
    problem = play(before, step).problem
    assert problem.startswith("step 2")
    assert problem.endswith(reason)


@pytest.mark.parametrize("wait_for_health", [False, True])
def test_a_second_failure_is_survived_only_after_the_lab_is_healthy_again(wait_for_health: bool) -> None:
    """The frozen node holds the witness, so two votes count until the witness is won or the thawed node votes again.

    That the VM is online elsewhere does not mean that the cluster can lose another node.
    """
    outcome = play(
        f"remember = true, {do('freeze', 'HyperV-1')}",
        'expect = { within_s = 60, moved = ["D1"] }',
        "wait_s = 2",
        do("thaw", "HyperV-1"),
        *([HEALTHY] if wait_for_health else []),
        f"remember = true, {do('kill', 'owner of D1')}",
        'expect = { within_s = 300, moved = ["D1"] }',
        seed=2,
    )
    held = [fact for fact in outcome.facts if fact.kind is FactKind.WITNESS_HELD]
    assert held[0].node == 1, "choose a seed in which HyperV-1 is the first to hold the witness"
    assert outcome.problem == ("" if wait_for_health else "step 6 was not seen within 300 s: no node leads")


STORAGE_FAULTS = {
    "dead array": 'do = "san_kill", wait_s = 120',
    "array just killed": 'do = "san_kill"',
    "slow array": 'do = "degrade", links = "array", direction = "out", delay = "6s"',
    "silent path": 'do = "cut_array", target = "HyperV-1"',
}


@pytest.mark.parametrize("profile", ["ws2012r2", "ws2022"])
@pytest.mark.parametrize("fault", STORAGE_FAULTS.values(), ids=STORAGE_FAULTS)
def test_vm_without_a_working_disk_is_neither_served_nor_healthy(fault: str, profile: str) -> None:
    lab = f'nodes = 3, vms = 1, owners = [1], volumes = 1, profile = "{profile}"'

    def problem(keys: str) -> str:
        return play(fault, f"expect = {{ within_s = 3, {keys} }}", lab=lab).problem

    assert "the clients of D1 are not served" in problem('served = "all"')
    assert problem("healthy = true").startswith("step 2 was not seen")
    assert problem('hold = true, unserved = "all"') == ""
