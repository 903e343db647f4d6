"""The leader's lease and the quorum deadline in one node core."""

from model.cluster.properties import lease_us
from model.cluster.vocabulary import Incarnation, ServiceState, StoreId
from model.history.facts import FactKind
from node.core.interface.effects import Publish, RestartService
from node.core.interface.events import Started
from node.core.interface.messages import Heard
from node.core.quorum.lease import GRACE_DELAYS
from tests.node.core.harness import NodeHarness, cluster


def leader(nodes: int = 3) -> tuple[NodeHarness, int]:
    """Return node 1, elected by a bare majority, and its term."""
    harness = NodeHarness(cluster(nodes))
    return harness, harness.lead(*range(2, nodes // 2 + 2))


def restarted(harness: NodeHarness) -> bool:
    """Return True if the last event restarted the service."""
    return any(isinstance(effect, RestartService) for effect in harness.effects)


def test_lease_requires_echoes_from_majority() -> None:
    """Ongaro's dissertation, 6.4.1."""
    harness, term = leader(5)
    harness.fire("tick")
    harness.echo(2, term=term, leader=1)
    assert not harness.core.quorum.has_lease(harness.now)
    harness.echo(3, term=term, leader=1)
    assert harness.core.quorum.has_lease(harness.now)


def test_wiped_leader_does_not_count_itself_towards_lease() -> None:
    """A wiped node can be nominated and lead, but it lost its vote with its store."""
    harness, term = leader()
    harness.core.state.store = StoreId(4711)
    harness.fire("tick")
    harness.echo(2, term=term, leader=1)
    assert not harness.core.quorum.has_lease(harness.now)
    harness.echo(3, term=term, leader=1)
    assert harness.core.quorum.has_lease(harness.now)


def test_lease_is_measured_from_heartbeat_send_time() -> None:
    harness, term = leader()
    harness.fire("tick")
    sent = harness.now
    harness.wait(harness.timing.delay)
    harness.echo(2, term=term, leader=1)
    harness.wait(sent + lease_us(harness.timing.sticky) - 1 - harness.now)
    assert harness.core.quorum.has_lease(harness.now)
    harness.wait(1)
    assert not harness.core.quorum.has_lease(harness.now)


def test_echo_with_other_term_or_leader_does_not_count() -> None:
    harness, term = leader()
    harness.fire("tick")
    harness.echo(2, term=term - 1, leader=1)
    harness.echo(2, term=term, leader=0)
    assert not harness.core.quorum.has_lease(harness.now)


def test_echo_from_wiped_voter_does_not_count() -> None:
    harness, term = leader()
    harness.fire("tick")
    heard = Heard(harness.node, harness.core.incarnation, harness.core.beats.sequence)
    harness.receive_heartbeat(2, leader=1, term=term, hears=(heard,), store=StoreId(4711), incarnation=Incarnation(9))
    assert not harness.core.quorum.has_lease(harness.now)


def test_leadership_transfer_voids_lease() -> None:
    """Voters do not reject the successor, so they no longer protect the lease."""
    harness, term = leader()
    harness.fire("tick")
    harness.echo(2, term=term, leader=1)
    harness.core.quorum.hand_over()
    assert not harness.core.quorum.has_lease(harness.now)


def test_leader_without_echoes_clears_quorum_flag() -> None:
    harness, _ = leader()
    flags: list[bool] = []
    for _ in range(harness.timing.threshold + 2):
        effects = harness.fire("tick")
        if harness.core.leaving.ended:
            break
        flags += [effect.heartbeat.quorum for effect in effects if isinstance(effect, Publish)]
    assert flags[0]
    assert not flags[-1]
    assert flags == sorted(flags, reverse=True)


def test_isolated_leader_restarts_service_by_deadline() -> None:
    harness, _ = leader()
    elected = harness.now
    while not restarted(harness):
        harness.fire("tick")
        assert harness.now - elected <= harness.timing.detection + (GRACE_DELAYS + 1) * harness.timing.delay
    assert harness.core.view(harness.now).service is ServiceState.STOPPED
    assert harness.effects[-1] == next(effect for effect in harness.effects if isinstance(effect, RestartService))
    assert harness.core.handle(harness.now, Started()) == (), "an ended core must ignore events"


def test_follower_loses_quorum_if_leader_clears_quorum_flag() -> None:
    harness = NodeHarness(cluster())
    harness.wait_out_sticky_time()
    harness.receive_heartbeat(2, leader=2)
    heard = harness.now
    assert harness.core.quorum.held
    while not restarted(harness):
        harness.wait(harness.timing.delay)
        harness.receive_heartbeat(2, leader=2, quorum=False)
        assert harness.now - heard <= harness.timing.detection + (GRACE_DELAYS + 1) * harness.timing.delay
        if not harness.core.leaving.ended:
            harness.fire("quorum" if harness.timers.get("quorum", harness.now + 1) <= harness.now else "tick")
    assert harness.facts(FactKind.QUORUM_LOST)


def test_follower_keeps_quorum_while_leader_sends_heartbeats() -> None:
    harness = NodeHarness(cluster())
    harness.wait_out_sticky_time()
    for _ in range(60):
        harness.receive_heartbeat(2, leader=2)
        harness.fire("tick")
        assert not restarted(harness)


def test_joining_node_waits_without_restarting() -> None:
    harness = NodeHarness(cluster())
    for _ in range(60):
        harness.fire("tick")
        assert not restarted(harness)
    assert harness.core.view(harness.now).service is ServiceState.JOINING
