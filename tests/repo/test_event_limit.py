"""An unmarked test cannot simulate more than a fixed number of events, and a Hypothesis test is a search."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from model.cluster.vocabulary import US_PER_S
from sim.faults.labs import Plan
from sim.world.simulation import Simulation
from tests.event_limit import MAX_EVENTS


def simulate(events: int) -> None:
    simulation = Simulation(Plan().definition(), seed=1)
    for second in range(events):
        simulation.at(second * US_PER_S, lambda: None)
    simulation.run_for(events * US_PER_S)


def test_unmarked_test_fails_at_the_first_event_beyond_the_limit_in_any_simulation() -> None:
    simulate(MAX_EVENTS)
    with pytest.raises(pytest.fail.Exception, match="give it the `search` marker"):
        simulate(1)


@pytest.fixture
def _exhausted_budget() -> None:
    simulate(MAX_EVENTS)
    with pytest.raises(pytest.fail.Exception):
        simulate(1)


@pytest.mark.usefixtures("_exhausted_budget")
def test_fixtures_have_a_limit_of_their_own() -> None:
    simulate(MAX_EVENTS)


@pytest.mark.simulates(MAX_EVENTS + 10)
def test_stated_limit_replaces_the_default() -> None:
    simulate(MAX_EVENTS + 10)
    with pytest.raises(pytest.fail.Exception):
        simulate(1)


@pytest.mark.search
def test_search_has_no_limit() -> None:
    simulate(2 * MAX_EVENTS)


@given(st.none())
def test_hypothesis_test_is_a_search_without_the_marker(request: pytest.FixtureRequest, example: None) -> None:
    assert request.node.get_closest_marker("search") is not None
