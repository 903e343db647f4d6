"""The checkers must detect every mutant in its stored scenario.

Otherwise a campaign without violations would prove nothing. `make bench NAME=mutants` searches with random faults.
"""

from pathlib import Path

import pytest

from model.cluster.vocabulary import US_PER_S
from model.scenario.faults import KillProcess
from sim.checkers.liveness import MajorityChecker
from sim.faults.injector import FaultInjector
from sim.faults.run_seed import Plan
from sim.world.interface import InvariantViolation
from tests.mutants import stored
from tests.mutants.catalogue import MUTANTS, named
from tests.mutants.patching import Mutant, Patch, applied
from tests.sim.lab import leader, running, wait


@pytest.mark.early
@pytest.mark.search
@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.name)
def test_scenario_fails_with_its_mutant_and_passes_without(mutant: Mutant) -> None:
    failing = stored.replay(mutant, stored.load(mutant))
    assert failing is not None, f"not detected; unless a checker has become weaker, run `{stored.REFRESH}`"
    assert failing.history.run().broken == ""


def test_scenarios_and_mutants_have_the_same_names() -> None:
    assert set(stored.FOLDER.iterdir()) == set(map(stored.path_of, MUTANTS)), f"delete it, or run `{stored.REFRESH}`"


def test_fault_that_violates_an_invariant_at_once_is_recorded_for_replay() -> None:
    mutant = named("force_epoch_is_not_saved")
    with applied(mutant):
        verdict = stored.load(mutant).history.run()
    last = verdict.performed[-1]
    assert (last.action.category, last.at_us / US_PER_S) == ("start-force-quorum", verdict.virtual_s)


def test_missing_or_harmless_scenario_needs_a_new_one(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stored, "FOLDER", tmp_path)
    monkeypatch.setattr(stored, "TIMINGS", 2)
    mutant = named("vote_is_not_saved")
    assert mutant.name in stored.renew(mutant.name)
    assert stored.rewrite(mutant.name, search_seed=0, cpu_s=5) == ""

    other = named("owner_ignores_devices")
    stored.save(other, stored.load(mutant))
    assert "no longer exposes" in stored.renew(other.name)


@pytest.mark.parametrize("after_s", [0.3, 0.95])
def test_checker_detects_needless_quorum_loss_after_rack_failure(after_s: float) -> None:
    """This needs a long stable period first. `after_s` is the time since the checker's last poll."""
    with applied(named("voter_does_not_wait_for_arbitration")):
        world = running(Plan(nodes=4, vms=4))
        MajorityChecker(world)
        injector = FaultInjector(world)
        wait(world, 60 + after_s)
        first = leader(world)
        second = next(machine for machine in world.machines.values() if machine is not first)
        for machine in (first, second):
            injector.inject(KillProcess(world.definition.node_name(machine.node)))
            wait(world, 0.01)
        with pytest.raises(InvariantViolation, match="lost quorum, although"):
            wait(world, 40)


def test_every_mutant_applies_and_reverts_cleanly() -> None:
    """Catches mutants that patch code which has since been renamed."""
    for mutant in MUTANTS:
        patch = Patch()
        mutant.apply(patch)
        touched = patch.touched()
        patch.undo()
        before = [vars(owner)[name] for owner, name in touched]
        with applied(mutant):
            assert [vars(owner)[name] for owner, name in touched] != before, mutant.name
        assert [vars(owner)[name] for owner, name in touched] == before, mutant.name


def test_mutant_names_are_unique() -> None:
    assert len({mutant.name for mutant in MUTANTS}) == len(MUTANTS)
