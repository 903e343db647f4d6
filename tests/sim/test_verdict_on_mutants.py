"""The verdict of a real run must fail every mutant that makes a client lose a write or gives a disk two writers."""

import pytest

from runs.verdict.check import FAILED
from runs.verdict.writers import ONE_WRITER
from runs.verdict.writes import NO_LOSS
from tests.mutants import stored
from tests.mutants.catalogue import MUTANTS, named
from tests.mutants.harm import run_unchecked
from tests.mutants.patching import Mutant

pytestmark = pytest.mark.search


@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.name)
def test_verdict_reports_the_harm_that_a_mutant_has_done(mutant: Mutant) -> None:
    harm = run_unchecked(stored.load(mutant).history, mutant)
    failed = {check.name for check in harm.verdict.checks if check.outcome is FAILED}
    assert NO_LOSS in failed or not harm.lost_writes
    assert ONE_WRITER in failed or not harm.second_writers


def test_harm_is_found_with_a_mutant_and_not_without() -> None:
    mutant = named("vm_restarts_its_journal")
    history = stored.load(mutant).history
    assert run_unchecked(history, mutant).lost_writes
    unharmed = run_unchecked(history, None)
    assert (unharmed.lost_writes, unharmed.second_writers) == ([], [])
