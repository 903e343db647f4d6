"""The checkers must detect each guest cluster mutant within a few nested seeds."""

from typing import Final

import pytest

from tests.mutants.in_nesting import NESTING, find_nested_violation
from tests.mutants.patching import Mutant

pytestmark = pytest.mark.search

SEEDS: Final = 80


@pytest.mark.parametrize("mutant", NESTING, ids=lambda mutant: mutant.name)
def test_nested_mutant_is_detected(mutant: Mutant) -> None:
    seen = next((seed for seed in range(SEEDS) if find_nested_violation(mutant, seed)), None)
    assert seen is not None, f"not detected in {SEEDS} seeds"
    assert find_nested_violation(None, seed=seen) is None, "the seed also fails without the mutant"
