"""The leader's lease and the quorum deadline in one node core."""

from __future__ import annotations

from model.cluster.vocabulary import Incarnation, ServiceState, StoreId
from model.history.facts import FactKind
from node.core.interface.effects import Publish, RestartService
from node.core.interface.events import Started
from node.core.interface.messages import Heard
from node.core.quorum.lease import GRACE_DELAYS
from tests.node.core.desk import Desk, cluster


def leader(nodes: int = 3) -> tuple[Desk, int]:
    """Return node 1, elected by a bare majority, and its term."""
    desk = Desk(cluster(nodes))
    return desk, desk.lead(*range(2, nodes // 2 + 2))


def restarted(desk: Desk) -> bool:
    """Return True if the last event restarted the service."""
    return any(isinstance(effect, RestartService) for effect in desk.effects)


def test_lease_requires_echoes_from_majority() -> None:
    """Ongaro's dissertation, 6.4.1."""
    desk, term = leader(5)
    desk.fire("tick")
    desk.echo(2, term=term, leader=1)
    assert not desk.core.quorum.has_lease(desk.now)
    desk.echo(3, term=term, leader=1)
    assert desk.core.quorum.has_lease(desk.now)


def test_wiped_leader_does_not_count_itself_towards_lease() -> None:
    """A wiped node can be nominated and lead, but it lost its vote with its store."""
    desk, term = leader()
    desk.core.state.store = StoreId(4711)
    desk.fire("tick")
    desk.echo(2, term=term, leader=1)
    assert not desk.core.quorum.has_lease(desk.now)
    desk.echo(3, term=term, leader=1)
    assert desk.core.quorum.has_lease(desk.now)


def test_lease_is_measured_from_heartbeat_send_time() -> None:
    desk, term = leader()
    desk.fire("tick")
    sent = desk.now
    desk.wait(desk.timing.delay)
    desk.echo(2, term=term, leader=1)
    desk.wait(sent + desk.timing.lease - 1 - desk.now)
    assert desk.core.quorum.has_lease(desk.now)
    desk.wait(1)
    assert not desk.core.quorum.has_lease(desk.now)


def test_echo_with_other_term_or_leader_does_not_count() -> None:
    desk, term = leader()
    desk.fire("tick")
    desk.echo(2, term=term - 1, leader=1)
    desk.echo(2, term=term, leader=0)
    assert not desk.core.quorum.has_lease(desk.now)


def test_echo_from_wiped_voter_does_not_count() -> None:
    desk, term = leader()
    desk.fire("tick")
    heard = Heard(desk.node, desk.core.incarnation, desk.core.beats.sequence, True)
    desk.hear(2, leader=1, term=term, hears=(heard,), store=StoreId(4711), incarnation=Incarnation(9))
    assert not desk.core.quorum.has_lease(desk.now)


def test_leadership_transfer_voids_lease() -> None:
    """Voters do not reject the successor, so they no longer protect the lease."""
    desk, term = leader()
    desk.fire("tick")
    desk.echo(2, term=term, leader=1)
    desk.core.quorum.hand_over()
    assert not desk.core.quorum.has_lease(desk.now)


def test_leader_without_echoes_clears_quorum_flag() -> None:
    desk, _ = leader()
    flags: list[bool] = []
    for _ in range(desk.timing.threshold + 2):
        effects = desk.fire("tick")
        if desk.core.leaving.ended:
            break
        flags += [effect.heartbeat.quorum for effect in effects if isinstance(effect, Publish)]
    assert flags[0]
    assert not flags[-1]
    assert flags == sorted(flags, reverse=True)


def test_isolated_leader_restarts_service_by_deadline() -> None:
    desk, _ = leader()
    elected = desk.now
    while not restarted(desk):
        desk.fire("tick")
        assert desk.now - elected <= desk.timing.detection + (GRACE_DELAYS + 1) * desk.timing.delay
    assert desk.core.view(desk.now).service is ServiceState.STOPPED
    assert desk.effects[-1] == next(effect for effect in desk.effects if isinstance(effect, RestartService))
    assert desk.core.handle(desk.now, Started()) == (), "an ended core must ignore events"


def test_follower_loses_quorum_if_leader_clears_quorum_flag() -> None:
    desk = Desk(cluster())
    desk.awake()
    desk.hear(2, leader=2)
    heard = desk.now
    assert desk.core.quorum.held
    while not restarted(desk):
        desk.wait(desk.timing.delay)
        desk.hear(2, leader=2, quorum=False)
        assert desk.now - heard <= desk.timing.detection + (GRACE_DELAYS + 1) * desk.timing.delay
        if not desk.core.leaving.ended:
            desk.fire("quorum" if desk.timers.get("quorum", desk.now + 1) <= desk.now else "tick")
    assert desk.facts(FactKind.QUORUM_LOST)


def test_follower_keeps_quorum_while_leader_sends_heartbeats() -> None:
    desk = Desk(cluster())
    desk.awake()
    for _ in range(60):
        desk.hear(2, leader=2)
        desk.fire("tick")
        assert not restarted(desk)


def test_joining_node_waits_without_restarting() -> None:
    desk = Desk(cluster())
    for _ in range(60):
        desk.fire("tick")
        assert not restarted(desk)
    assert desk.core.view(desk.now).service is ServiceState.JOINING
