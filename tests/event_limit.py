"""Keeps searches out of `make test`, with a limit that does not depend on the machine's load.

An unmarked test may simulate MAX_EVENTS events. Its fixtures have a budget of their own, so that it does not matter
which test is the first to use a shared one. Events in other processes are not counted.
"""

import contextlib
import functools
import math
from collections.abc import Generator, Iterator
from dataclasses import dataclass
from typing import Final

import pytest

from sim.world.simulation import Simulation

MAX_EVENTS: Final = 25_000
UNLIMITED_MARKERS: Final = ("search", "system", "nightly")
REMEDY: Final = (
    "If it tries many cases, give it the `search` marker. Otherwise, shorten its waits or use a smaller lab. "
    "If it must be that long, state its limit with the marker `simulates(EVENTS)`."
)


@dataclass
class _Budget:
    limit: float
    spent: int = 0


_budgets = [_Budget(math.inf)]
"""Only the last one counts."""


@contextlib.contextmanager
def budget(events: float) -> Iterator[None]:
    """Allow a block this many events. They do not count towards an enclosing budget."""
    _budgets.append(_Budget(events))
    try:
        yield
    finally:
        _budgets.pop()


def _spend(events: int) -> None:
    current = _budgets[-1]
    current.spent += events
    if current.spent > current.limit:
        pytest.fail(f"This test simulates more than {current.limit:,} events, which slows down `make test`. {REMEDY}")


def limit_of(item: pytest.Item) -> float:
    """Return the number of events that a test may simulate."""
    if any(item.get_closest_marker(marker) for marker in UNLIMITED_MARKERS):
        return math.inf
    if stated := item.get_closest_marker("simulates"):
        return int(stated.args[0])
    return MAX_EVENTS


def pytest_configure(config: pytest.Config) -> None:
    """Count the events of every simulation in this process."""
    run_until = Simulation.run_until

    @functools.wraps(run_until)
    def counted(simulation: Simulation, when: int) -> None:
        before = simulation.events
        run_until(simulation, when)
        _spend(simulation.events - before)

    patch = pytest.MonkeyPatch()
    patch.setattr(Simulation, "run_until", counted)
    config.add_cleanup(patch.undo)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_setup(item: pytest.Item) -> Generator[None]:
    with budget(limit_of(item)):
        yield


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None]:
    with budget(limit_of(item)):
        yield
