"""The events of normal operation, derived from the facts of simulated scenarios."""

import pytest

from model.history.recorded import RecordedFact, as_recorded
from orchestrator.observe.events.logs import entries
from tests.scenarios.files import find, read
from tests.scenarios.simulations import played

pytestmark = pytest.mark.xdist_group("scenarios")


def facts_of(scenario: str) -> list[RecordedFact]:
    return [as_recorded(fact, number, fact.at) for number, fact in enumerate(played(find(scenario)).facts)]


def logged(scenario: str, *ids: int) -> list[RecordedFact]:
    found = entries(facts_of(scenario), read(find(scenario)).definition)
    return [entry.fact for entry in found if entry.event.id in ids]


@pytest.mark.parametrize(("scenario", "formed"), [("quarantined", 1), ("node-evicted", 1), ("all-nodes-killed", 2)])
def test_node_logs_that_it_formed_or_joined_only_when_it_becomes_a_member(scenario: str, formed: int) -> None:
    """A quarantined or evicted node is in contact with the leader, but has not joined."""
    admitted = [fact.number("peer") for fact in facts_of(scenario) if fact.kind == "NODE_UP"]
    assert sorted(fact.node for fact in logged(scenario, 1061, 1062)) == sorted(admitted)
    assert len(logged(scenario, 1061)) == formed


@pytest.mark.parametrize(
    ("scenario", "completed", "starts"),
    [("planned-move", 1, 3), ("live-migration-target-killed", 0, 1), ("live-migration-source-killed", 0, 2)],
)
def test_source_logs_a_live_migration_and_no_node_logs_a_start(scenario: str, completed: int, starts: int) -> None:
    """Each VM starts once, and again if its host is killed."""
    (began,) = logged(scenario, 21300)
    assert [fact.node for fact in logged(scenario, 21301)] == [began.node] * completed
    assert len(logged(scenario, 21119)) == starts


@pytest.mark.parametrize(
    ("scenario", "event_id", "kinds"),
    [
        ("node-evicted", 1007, ["NODE_ADDED"]),
        ("vm-network-lost", 1651, ["LINK_DOWN", "LINK_UP"]),
        ("volume-redirected", 5122, ["VOLUME_DIRECT"] * 2),  # one host lost the coordinator, and one its path
    ],
)
def test_change_is_logged_once(scenario: str, event_id: int, kinds: list[str]) -> None:
    assert [fact.kind for fact in logged(scenario, event_id)] == kinds


def test_each_network_logs_its_routes() -> None:
    assert {fact.about["route"] for fact in logged("both-buses-dead", 1650)} == {"A", "B"}
