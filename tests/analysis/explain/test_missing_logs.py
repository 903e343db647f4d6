"""Which logs a report asks for, and what it says once it has them."""

import pytest

from tests.analysis.explain.inline_logs import causes, explained, log, lost

IDLE = "INFO  [API] idle"
REMOVED = "01 10:00:00 ERR   Cluster node '{}' was removed from the active failover cluster membership."


@pytest.mark.parametrize(
    ("times", "ask"),
    [
        (("01 09:00:00", "01 11:00:00"), ""),
        (("01 09:00:00", "01 09:59:50"), ""),
        (("01 09:00:00", "01 09:30:00"), "a cluster log of HV-2 that covers this time"),
        (("01 10:30:00", "01 11:00:00"), "a cluster log of HV-2 that covers this time"),
    ],
)
def test_log_that_was_given_is_requested_only_if_it_misses_the_time(times: tuple[str, str], ask: str) -> None:
    peer = log(1, f"01 09:00:00 {IDLE}", REMOVED.format("HV-2"), f"01 11:00:00 {IDLE}")
    (cause,) = causes(peer, log(2, *(f"{time} {IDLE}" for time in times)))
    assert cause.ask == ask
    assert ("events 41, 6008" in cause.advice) == (not ask)


def test_only_the_missing_logs_are_requested() -> None:
    rows = (f"01 09:00:00 {IDLE}", f"01 11:00:00 {IDLE}")
    view = f"01 10:00:00 {lost(2, '1 4 5')}".replace("downers=(2)", "downers=(2 3)")
    (cause,) = causes(log(1, view, *rows), log(2, *rows))
    assert cause.ask == "the log of node 3"


def test_log_of_the_volume_owner_is_not_requested_if_every_known_node_has_one() -> None:
    paused = "01 10:00:00 ERR   Volume 'V' ('V') has entered a paused state because of '(c000020c)'."
    assert causes(log(1, paused))[0].ask == "the log of V's owner"
    assert causes(log(1, paused), log(2, f"01 10:00:00 {IDLE}"))[0].ask == ""


def test_crash_is_dated_by_the_peer_and_not_by_the_last_line_before_it() -> None:
    crashed = log(2, f"01 09:00:00 {IDLE}", "01 10:05:00 INFO  ----+ LOG BEGIN +----")
    (cause,) = causes(log(1, REMOVED.format("HV-2"), f"01 11:00:00 {IDLE}"), crashed)
    assert (f"{cause.when:%H:%M}", f"{causes(crashed)[0].when:%H:%M}") == ("10:00", "09:00")


def test_one_log_of_a_lab_names_the_lost_node_and_the_failover() -> None:
    found = explained(
        log(
            2,
            "01 09:00:00 INFO  [IM] a route to a peer is up: receiving heartbeats (peer=1 route=A peer_name=HV-1)",
            "01 10:00:00 ERR   [CORE] Node 2: a node was removed from membership: no heartbeats (peer=1)",
            "01 10:00:00 INFO  [RCM] a group was assigned an owner: lost (group=Shop owner=2 code=no-heartbeats)",
        )
    )
    assert [incident.title for incident in found.incidents] == ["HV-1 left the cluster; Shop failed over"]
