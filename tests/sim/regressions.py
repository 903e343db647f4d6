"""Shows that a regression test fails when its bug is put back."""

from collections.abc import Callable
from functools import wraps

import pytest

from sim.world.interface import InvariantViolation
from tests.mutants.patching import Patch

Test = Callable[[], None]


def fails_with(owner: type, name: str, fixed: str, buggy: str) -> Callable[[Test], Test]:
    """Run a test, then require it to fail with the source text `fixed` of `owner.name` replaced by `buggy`."""

    def decorate(test: Test) -> Test:
        @wraps(test)
        def run_both() -> None:
            test()
            patch = Patch()
            patch.edit(owner, name, fixed, buggy)
            try:
                with pytest.raises((AssertionError, InvariantViolation)):
                    test()
            finally:
                patch.undo()

        return run_both

    return decorate
