"""A sample of the bench of mutants: the judge must see each of these deliberate faults within a few seeds.

Without this, a campaign in which nothing breaks would prove nothing. `make mutants` hunts all of them.
"""

from __future__ import annotations

from typing import Final

import pytest

from model.scenario.faults import Fault, FaultKind
from sim.checkers.liveness import MajorityChecker
from sim.faults.injector import FaultInjector
from sim.faults.run_seed import Plan
from sim.world.interface import InvariantViolation
from tests.mutants.catalogue import MUTANTS, named
from tests.mutants.hunt import hunted, known_seeds
from tests.mutants.patching import Patch, put_on
from tests.sim.lab import leader, running, wait

SEEDS: Final = 150
SAMPLE: Final = (
    "votes_are_not_saved",
    "saved_after_it_is_said",
    "a_vote_can_be_given_twice",
    "any_log_may_lead",
    "half_is_a_quorum",
    "one_copy_is_enough",
    "applied_before_it_is_committed",
    "followers_commit_what_they_have",
    "the_lease_is_longer_than_the_election",
    "one_voter_goes_and_another_comes",
    "two_challengers_on_one_side",
    "the_witness_votes_without_the_log_check",
    "the_witness_copy_counts_before_it_is_written",
    "the_header_is_written_before_the_image",
    "committed_without_raising_the_tag",
    "the_file_votes_again",
    "nobody_is_preempted",
    "an_offline_disk_is_released",
    "registered_before_the_old_vm_is_off",
    "an_unknown_write_is_acknowledged",
    "the_array_lets_everybody_write",
    "nobody_is_preempted_on_a_volume",
    "a_new_key_before_the_old_vm_is_off",
    "an_assignment_leaves_the_key_as_it_is",
    "an_extent_is_not_claimed",
    "the_epoch_is_not_saved",
    "generations_do_not_jump",
)


KNOWN: Final = known_seeds()


@pytest.mark.parametrize("name", SAMPLE)
def test_the_judge_sees_a_deliberate_fault(name: str) -> None:
    """Invariants: an implementation that breaks one is found out, and it is not the hunt that is found."""
    mutant = named(name)
    found = next((seed for seed in (KNOWN[name], *range(SEEDS)) if hunted(mutant, seed)), None)
    assert found is not None, f"{SEEDS} seeds, and nobody noticed"
    assert hunted(None, found) is None


@pytest.mark.parametrize("after_s", [0.3, 0.95])
def test_the_judge_sees_who_gives_up_when_a_rack_is_lost(after_s: float) -> None:
    """It needs a long calm before. `after_s`: since the judge last looked."""
    with put_on(named("nobody_waits_for_the_arbitration_of_another")):
        world = running(Plan(nodes=4, vms=4))
        MajorityChecker(world)
        injector = FaultInjector(world)
        wait(world, 60 + after_s)
        first = leader(world)
        second = next(machine for machine in world.machines.values() if machine is not first)
        for machine in (first, second):
            injector.inject(Fault(FaultKind.KILL, world.definition.node_name(machine.node)))
            wait(world, 0.01)
        with pytest.raises(InvariantViolation, match="lost quorum, although"):
            wait(world, 40)


def test_every_mutant_can_be_put_on_and_leaves_nothing_behind() -> None:
    """A mutant of something that was renamed would be found nowhere, or everywhere."""
    for mutant in MUTANTS:
        patch = Patch()
        mutant.apply(patch)
        touched = patch.touched()
        patch.undo()
        before = [vars(owner)[name] for owner, name in touched]
        with put_on(mutant):
            assert [vars(owner)[name] for owner, name in touched] != before, mutant.name
        assert [vars(owner)[name] for owner, name in touched] == before, mutant.name


def test_mutants_have_names_of_their_own() -> None:
    """The bench speaks of a mutant by its name."""
    assert len({mutant.name for mutant in MUTANTS}) == len(MUTANTS)
