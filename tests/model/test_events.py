"""Windows event ids and log levels of facts."""

import pytest

from model.history.event_ids import EVENTS, EventChannel, Level, event_of, level_of
from model.history.facts import FactKind


@pytest.mark.parametrize("kind", [kind for kind in FactKind if kind.event_id], ids=lambda kind: kind.name)
def test_event_id_of_every_fact_is_defined(kind: FactKind) -> None:
    assert kind.event_id in EVENTS
    assert level_of(kind.name) is EVENTS[kind.event_id].level


def test_levels_and_channels_match_windows_server() -> None:
    assert {number: EVENTS[number].level for number in (1135, 1177, 1069, 1254, 1641)} == {
        1135: Level.CRITICAL,
        1177: Level.CRITICAL,
        1069: Level.ERROR,
        1254: Level.ERROR,
        1641: Level.INFORMATION,
    }
    assert EVENTS[1641].channel is EventChannel.OPERATIONAL
    assert EVENTS[1135].channel is EventChannel.SYSTEM
    assert sorted(EVENTS) == list(EVENTS), "ids are sorted"


def test_log_columns_and_level_numbers() -> None:
    assert {level.column for level in Level} == {"DBG", "INFO", "WARN", "ERR"}
    assert [level.number for level in (Level.ERROR, Level.WARNING, Level.INFORMATION, Level.DEBUG)] == [1, 2, 3, 4]


def test_unknown_kind_or_id_still_has_a_level() -> None:
    """Another version of hvcluster may have recorded it."""
    assert level_of("A_KIND_OF_TOMORROW") is Level.INFORMATION
    assert level_of("A_KIND_OF_TOMORROW", 1135) is Level.CRITICAL
    assert event_of(9999).level is Level.WARNING
