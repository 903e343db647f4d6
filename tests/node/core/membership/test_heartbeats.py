"""Failure detection at one node: routes, missed heartbeats, connection loss, incarnations and echoes."""

from __future__ import annotations

from dataclasses import replace

import pytest

from model.cluster.properties import Timing, defaults
from model.cluster.vocabulary import NO_NODE, Incarnation, Instant, NodeId, StoreId
from model.history.facts import FactKind
from node.core.interface.effects import ProbePeer, Record, SetTimer
from node.core.interface.messages import Heard, Heartbeat
from node.core.interface.outbox import Outbox
from node.core.membership.heartbeats import DIRECT, Heartbeats, Peer
from node.core.membership.relayed_heartbeats import heartbeats_for

ME, PEER, OTHER = NodeId(1), NodeId(2), NodeId(3)
TIMING = Timing.of(defaults("ws2012r2"))
PLAIN = Heartbeat(PEER, StoreId(2), Incarnation(5), 1, True, 1, NO_NODE, False, 1, 1, True, False, ())


class Monitor:
    """Node 1's heartbeat tracking in a cluster of three."""

    def __init__(self, *, connection_loss: bool = False) -> None:
        self.out = Outbox(ME)
        self.now = Instant(10**9)
        self.beats = Heartbeats(ME, Incarnation(7), (ME, PEER, OTHER), TIMING, connection_loss, self.out)
        self._sequence = 0

    def hear(self, route: str = "A", **more: object) -> Peer | None:
        """Deliver the next heartbeat from node 2."""
        self._sequence += 1
        beat = replace(PLAIN, **{"sequence": self._sequence, **more})  # type: ignore[arg-type]
        return self.beats.receive(self.now, route, beat)

    def wait(self, us: int) -> None:
        self.now = Instant(self.now + us)

    def facts(self) -> list[FactKind]:
        return [effect.fact.kind for effect in self.out.take() if isinstance(effect, Record)]

    def due(self) -> None:
        """Fire the detection timer for node 2."""
        self.beats.detection_due(self.now, PEER)


def test_peer_is_unreachable_only_when_all_routes_are_silent() -> None:
    ear = Monitor()
    ear.hear("A")
    ear.hear("B")
    ear.wait(TIMING.detection - 1)
    ear.hear("B")
    ear.wait(1)
    ear.due()
    assert ear.beats.reachable(PEER)
    ear.beats.check_routes(ear.now)
    assert FactKind.ROUTE_DOWN in ear.facts()
    ear.wait(TIMING.detection)
    ear.due()
    assert not ear.beats.reachable(PEER)
    assert ear.beats.take_lost() == [PEER]
    assert FactKind.NODE_UNREACHABLE in ear.facts()


def test_direct_heartbeats_keep_peer_reachable() -> None:
    """Losing both brokers must not move any VM."""
    ear = Monitor()
    ear.hear("A")
    for _ in range(30):
        ear.wait(TIMING.delay)
        ear.hear(DIRECT)
        ear.due()
    assert ear.beats.reachable(PEER)
    assert ear.beats.take_lost() == []


def test_detection_time_counts_from_last_heartbeat() -> None:
    ear = Monitor()
    ear.hear()
    assert SetTimer(f"peer:{PEER}", Instant(ear.now + TIMING.detection)) in ear.out.take()
    ear.wait(TIMING.detection - 10)
    ear.hear()
    ear.wait(10)
    ear.due()
    assert ear.beats.reachable(PEER)
    assert SetTimer(f"peer:{PEER}", Instant(ear.now + TIMING.detection - 10)) in ear.out.take()


def test_bus_silence_in_either_direction_enables_direct_heartbeats() -> None:
    ear = Monitor()
    echo = (Heard(ME, Incarnation(7), 1, True),)
    ear.hear(hears=echo)
    assert ear.beats.wants_direct(ear.now) == [OTHER]
    ear.wait(3 * TIMING.delay)
    assert ear.beats.wants_direct(ear.now) == [PEER, OTHER]
    ear.hear(hears=echo)
    assert ear.beats.wants_direct(ear.now) == [OTHER]
    ear.hear(hears=(Heard(ME, Incarnation(7), 1, False),))
    assert ear.beats.wants_direct(ear.now) == [PEER, OTHER], "the peer gets none of our heartbeats on a bus"


def test_direct_heartbeats_stop_when_bus_recovers() -> None:
    """If a direct heartbeat triggered a direct one in return, the exchange would never end."""
    ear = Monitor()
    ear.hear("A")
    ear.wait(TIMING.detection - 1)
    ear.hear(DIRECT)
    assert PEER in ear.beats.wants_direct(ear.now)
    echo = (Heard(ME, Incarnation(7), 1, True),)
    for _ in range(5):
        ear.wait(TIMING.delay)
        ear.hear(DIRECT, hears=echo)
        ear.hear("A", hears=echo)
    assert PEER not in ear.beats.wants_direct(ear.now)


def test_heartbeat_from_older_incarnation_is_ignored() -> None:
    ear = Monitor()
    ear.hear(incarnation=Incarnation(5))
    assert ear.hear(incarnation=Incarnation(4)) is None
    assert ear.beats.peers[PEER].incarnation == 5


def test_new_incarnation_reports_old_one_as_lost() -> None:
    """A node that restarts within the detection time has still lost its VMs."""
    ear = Monitor()
    ear.hear(incarnation=Incarnation(5))
    peer = ear.hear(incarnation=Incarnation(6), sequence=1)
    assert peer is not None
    assert ear.beats.take_lost() == [PEER]
    assert ear.beats.reachable(PEER)


def test_late_or_duplicate_heartbeat_only_refreshes_route() -> None:
    ear = Monitor()
    ear.hear(sequence=10, term=4)
    assert ear.hear(sequence=10, term=9) is None
    assert ear.hear("B", sequence=9, term=9) is None
    peer = ear.beats.peers[PEER]
    assert peer.beat is not None
    assert peer.beat.term == 4
    assert set(peer.routes) == {"A", "B"}


def test_own_and_foreign_heartbeats_are_ignored() -> None:
    ear = Monitor()
    for node in (ME, NodeId(9)):
        assert ear.hear(node=node) is None
    assert ear.out.take() == []


def test_last_will_and_refused_probe_mark_peer_lost_immediately() -> None:
    ear = Monitor(connection_loss=True)
    ear.hear()
    ear.out.take()
    ear.beats.on_last_will(PEER, Incarnation(5))
    assert ear.out.take() == [ProbePeer(PEER)]
    assert ear.beats.reachable(PEER)
    ear.beats.probe_refused(PEER, Incarnation(5))
    assert not ear.beats.reachable(PEER)
    assert ear.beats.take_lost() == [PEER]


def test_last_will_of_older_incarnation_is_ignored() -> None:
    """A broker may publish a last will after the node has restarted."""
    ear = Monitor(connection_loss=True)
    ear.hear()
    ear.out.take()
    ear.beats.on_last_will(PEER, Incarnation(4))
    assert ear.out.take() == []
    ear.beats.probe_refused(PEER, Incarnation(4))
    assert ear.beats.reachable(PEER)


def test_last_will_is_ignored_without_connection_loss_detection() -> None:
    ear = Monitor()
    ear.hear()
    ear.out.take()
    ear.beats.on_last_will(PEER, Incarnation(5))
    assert ear.out.take() == []


def test_echo_of_previous_incarnation_is_ignored() -> None:
    ear = Monitor()
    sequence = ear.beats.next_sequence(ear.now)
    ear.hear(hears=(Heard(ME, Incarnation(6), 99, True),))
    assert ear.beats.peers[PEER].echo == 0
    ear.hear(hears=(Heard(ME, Incarnation(7), sequence, True),))
    assert ear.beats.peers[PEER].echo == sequence
    assert ear.beats.sent_at(sequence) == ear.now


@pytest.mark.parametrize("count", [1, 100, 5000])
def test_send_time_history_is_bounded(count: int) -> None:
    ear = Monitor()
    first = ear.beats.next_sequence(ear.now)
    for _ in range(count):
        ear.beats.next_sequence(ear.now)
    assert (ear.beats.sent_at(first) is None) == (count > TIMING.threshold + 4)
    assert ear.beats.sent_at(ear.beats.sequence) == ear.now


def test_graceful_exit_skips_detection_time() -> None:
    ear = Monitor()
    ear.hear()
    ear.beats.left(PEER)
    assert not ear.beats.reachable(PEER)
    ear.hear()
    assert ear.beats.reachable(PEER), "a new heartbeat makes it reachable again"


def test_only_new_relayed_heartbeats_keep_known_peer_reachable() -> None:
    """Relaying never makes an unknown peer reachable, and a repeated sequence number does not count."""
    large = heartbeats_for(ME, Incarnation(7), tuple(map(NodeId, range(1, 65))), TIMING, False, Outbox(ME))
    large.receive(Instant(0), "A", replace(PLAIN, node=OTHER))
    last = 30
    for beat in range(1, last + TIMING.threshold + 1):
        assert large.reachable(OTHER)
        hears = tuple(Heard(node, PLAIN.incarnation, min(beat, last), True) for node in (OTHER, NodeId(4)))
        large.receive(Instant(beat * TIMING.delay), "A", replace(PLAIN, leader=PEER, sequence=beat, hears=hears))
        large.detection_due(Instant(beat * TIMING.delay), OTHER)
        assert not large.reachable(NodeId(4))
    assert large.take_lost() == [OTHER]
    assert large.peers[OTHER].echo == 0


def test_small_cluster_broadcasts_every_heartbeat() -> None:
    ear = Monitor()
    ear.hear()
    assert {ear.beats.audience(Instant(beat * TIMING.delay), PEER) for beat in range(6)} == {NO_NODE}
