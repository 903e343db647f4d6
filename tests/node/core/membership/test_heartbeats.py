"""Failure detection at one node: routes, missed heartbeats, connection loss, incarnations and echoes."""

import pytest

from model.cluster.networks import NetworkOrder
from model.cluster.properties import Distance, Timing, defaults
from model.cluster.settings import ClusterSettings
from model.cluster.vocabulary import NO_NODE, Incarnation, Instant, NodeId, StoreId
from model.history.facts import FactKind
from model.values import replace
from node.core.interface.effects import ProbePeer, RecordFact, SetRoutes, SetTimer
from node.core.interface.messages import Heard, Heartbeat
from node.core.interface.outbox import Outbox
from node.core.membership.heartbeats import Heartbeats, Peer
from node.core.membership.relayed_heartbeats import RelayedHeartbeats

ME, PEER, OTHER = NodeId(1), NodeId(2), NodeId(3)
TIMING = Timing.of(defaults("ws2012r2"))
SETTINGS = ClusterSettings()
PLAIN = Heartbeat(PEER, StoreId(2), Incarnation(5), 1, True, 1, NO_NODE, False, 1, 1, True, False, ())


class Monitor:
    """Node 1's heartbeat tracking in a cluster of three."""

    def __init__(self, *, connection_loss: bool = False) -> None:
        self.out = Outbox(ME)
        self.now = Instant(10**9)
        self.beats = Heartbeats(
            ME,
            Incarnation(7),
            dict.fromkeys((ME, PEER, OTHER), Distance.SAME_SUBNET),
            TIMING,
            connection_loss,
            self.out,
        )
        self._sequence = 0
        self.beats.check_routes(self.now, SETTINGS, epoch=0)

    def receive(self, route: str = "A", **more: object) -> Peer | None:
        """Deliver the next heartbeat from node 2."""
        self._sequence += 1
        beat = replace(PLAIN, **{"sequence": self._sequence, **more})  # type: ignore[arg-type]
        return self.beats.receive(self.now, route, beat)

    def wait(self, us: int) -> None:
        self.now = Instant(self.now + us)

    def facts(self) -> list[FactKind]:
        return [effect.fact.kind for effect in self.out.take() if isinstance(effect, RecordFact)]

    def interval(self, *routes: str, **more: object) -> None:
        """Deliver one heartbeat on these routes, and let an interval pass."""
        self._sequence += 1
        for route in routes:
            self.beats.receive(self.now, route, replace(PLAIN, sequence=self._sequence, **more))  # type: ignore[arg-type]
        self.wait(TIMING.delay)
        self.beats.check_routes(self.now, SETTINGS, epoch=0)

    def routes(self) -> list[tuple[str, ...]]:
        """Return each list of networks for cluster traffic that the shell was given since the last call."""
        return [effect.networks.cluster for effect in self.out.take() if isinstance(effect, SetRoutes)]

    def due(self) -> None:
        """Fire the detection timer for node 2."""
        self.beats.detection_due(self.now, PEER)


def test_peer_is_unreachable_only_when_all_routes_are_silent() -> None:
    monitor = Monitor()
    monitor.receive("A")
    monitor.receive("B")
    monitor.wait(TIMING.detection - 1)
    monitor.receive("B")
    monitor.wait(1)
    monitor.due()
    assert monitor.beats.reachable(PEER)
    monitor.beats.check_routes(monitor.now, SETTINGS, epoch=0)
    assert FactKind.ROUTE_DOWN in monitor.facts()
    monitor.wait(TIMING.detection)
    monitor.due()
    assert not monitor.beats.reachable(PEER)
    assert monitor.beats.take_lost() == [PEER]
    assert FactKind.NODE_UNREACHABLE in monitor.facts()


def test_detection_time_counts_from_last_heartbeat() -> None:
    monitor = Monitor()
    monitor.receive()
    assert SetTimer(f"peer:{PEER}", Instant(monitor.now + TIMING.detection)) in monitor.out.take()
    monitor.wait(TIMING.detection - 10)
    monitor.receive()
    monitor.wait(10)
    monitor.due()
    assert monitor.beats.reachable(PEER)
    assert SetTimer(f"peer:{PEER}", Instant(monitor.now + TIMING.detection - 10)) in monitor.out.take()


def test_cluster_traffic_takes_the_lowest_metric_and_migration_the_other_network() -> None:
    monitor = Monitor()
    monitor.interval("A", "B")
    assert monitor.beats.peers[PEER].usable == NetworkOrder(cluster=("B", "A"), migration=("A", "B"))
    assert monitor.beats.network_to(OTHER) == "", "no heartbeat has come from it"


def test_route_is_avoided_after_two_missed_heartbeats_and_dropped_after_the_threshold() -> None:
    monitor = Monitor()
    monitor.interval("A", "B")
    monitor.routes()
    monitor.interval("A")
    assert monitor.routes() == []
    monitor.interval("A")
    assert monitor.routes() == [("A", "B")]
    assert monitor.beats.acknowledgements(monitor.now)[0].late == ("B",)
    for _ in range(TIMING.threshold):
        monitor.interval("A")
    assert monitor.routes() == [("A",)]
    monitor.interval("A", "B")
    assert monitor.routes()[-1] == ("B", "A")


def test_route_is_avoided_when_the_peer_misses_our_heartbeats_on_it() -> None:
    monitor = Monitor()
    monitor.interval("A", "B", hears=(Heard(ME, Incarnation(7), 1, late=("B",)),))
    assert monitor.beats.network_to(PEER) == "A"
    monitor.interval("A", "B", hears=(Heard(ME, Incarnation(7), 2),))
    assert monitor.beats.network_to(PEER) == "B"


def test_silent_peer_cannot_be_called_even_if_it_calls() -> None:
    monitor = Monitor()
    monitor.interval("A", "B")
    for _ in range(TIMING.threshold):
        monitor.interval()
    monitor.due()
    monitor.beats.called_by(PEER)
    assert monitor.beats.network_to(PEER) == ""


def test_new_node_may_reply_for_one_interval_before_it_hears_the_caller() -> None:
    monitor = Monitor()
    monitor.beats.called_by(PEER)
    assert monitor.routes() == [("B", "A")]
    monitor.interval()
    assert monitor.routes() == [()]


def test_heartbeat_from_older_incarnation_is_ignored() -> None:
    monitor = Monitor()
    monitor.receive(incarnation=Incarnation(5))
    assert monitor.receive(incarnation=Incarnation(4)) is None
    assert monitor.beats.peers[PEER].incarnation == 5


def test_new_incarnation_reports_old_one_as_lost() -> None:
    """A node that restarts within the detection time has still lost its VMs."""
    monitor = Monitor()
    monitor.receive(incarnation=Incarnation(5))
    peer = monitor.receive(incarnation=Incarnation(6), sequence=1)
    assert peer is not None
    assert monitor.beats.take_lost() == [PEER]
    assert monitor.beats.reachable(PEER)


def test_late_or_duplicate_heartbeat_only_refreshes_route() -> None:
    monitor = Monitor()
    monitor.receive(sequence=10, term=4)
    assert monitor.receive(sequence=10, term=9) is None
    assert monitor.receive("B", sequence=9, term=9) is None
    peer = monitor.beats.peers[PEER]
    assert peer.beat is not None
    assert peer.beat.term == 4
    assert set(peer.routes) == {"A", "B"}


def test_own_and_foreign_heartbeats_are_ignored() -> None:
    monitor = Monitor()
    for node in (ME, NodeId(9)):
        assert monitor.receive(node=node) is None
    assert monitor.out.take() == []


def test_last_will_and_refused_probe_mark_peer_lost_immediately() -> None:
    monitor = Monitor(connection_loss=True)
    monitor.receive()
    monitor.out.take()
    monitor.beats.on_last_will(PEER, Incarnation(5))
    assert monitor.out.take() == [ProbePeer(PEER)]
    assert monitor.beats.reachable(PEER)
    monitor.beats.probe_refused(PEER, Incarnation(5))
    assert not monitor.beats.reachable(PEER)
    assert monitor.beats.take_lost() == [PEER]


def test_last_will_of_older_incarnation_is_ignored() -> None:
    """A broker may publish a last will after the node has restarted."""
    monitor = Monitor(connection_loss=True)
    monitor.receive()
    monitor.out.take()
    monitor.beats.on_last_will(PEER, Incarnation(4))
    assert monitor.out.take() == []
    monitor.beats.probe_refused(PEER, Incarnation(4))
    assert monitor.beats.reachable(PEER)


def test_last_will_is_ignored_without_connection_loss_detection() -> None:
    monitor = Monitor()
    monitor.receive()
    monitor.out.take()
    monitor.beats.on_last_will(PEER, Incarnation(5))
    assert monitor.out.take() == []


def test_echo_of_previous_incarnation_is_ignored() -> None:
    monitor = Monitor()
    sequence = monitor.beats.next_sequence(monitor.now)
    monitor.receive(hears=(Heard(ME, Incarnation(6), 99),))
    assert monitor.beats.peers[PEER].echo == 0
    monitor.receive(hears=(Heard(ME, Incarnation(7), sequence),))
    assert monitor.beats.peers[PEER].echo == sequence
    assert monitor.beats.sent_at(sequence) == monitor.now


@pytest.mark.parametrize("count", [1, 100, 5000])
def test_send_time_history_is_bounded(count: int) -> None:
    monitor = Monitor()
    first = monitor.beats.next_sequence(monitor.now)
    for _ in range(count):
        monitor.beats.next_sequence(monitor.now)
    assert (monitor.beats.sent_at(first) is None) == (count > TIMING.threshold + 4)
    assert monitor.beats.sent_at(monitor.beats.sequence) == monitor.now


def test_graceful_exit_skips_detection_time() -> None:
    monitor = Monitor()
    monitor.receive()
    monitor.beats.left(PEER)
    assert not monitor.beats.reachable(PEER)
    monitor.receive()
    assert monitor.beats.reachable(PEER), "a new heartbeat makes it reachable again"


def test_only_new_relayed_heartbeats_keep_known_peer_reachable() -> None:
    """Relaying never makes an unknown peer reachable, and a repeated sequence number does not count."""
    nodes = dict.fromkeys(map(NodeId, range(1, 65)), Distance.SAME_SUBNET)
    large = RelayedHeartbeats(ME, Incarnation(7), nodes, TIMING, False, Outbox(ME))
    large.receive(Instant(0), "A", replace(PLAIN, node=OTHER))
    last = 30
    for beat in range(1, last + TIMING.threshold + 1):
        assert large.reachable(OTHER)
        hears = tuple(Heard(node, PLAIN.incarnation, min(beat, last)) for node in (OTHER, NodeId(4)))
        large.receive(Instant(beat * TIMING.delay), "A", replace(PLAIN, leader=PEER, sequence=beat, hears=hears))
        large.detection_due(Instant(beat * TIMING.delay), OTHER)
        assert not large.reachable(NodeId(4))
    assert large.take_lost() == [OTHER]
    assert large.peers[OTHER].echo == 0


def test_small_cluster_broadcasts_every_heartbeat() -> None:
    monitor = Monitor()
    monitor.receive()
    assert {monitor.beats.audience(Instant(beat * TIMING.delay), PEER) for beat in range(6)} == {NO_NODE}
