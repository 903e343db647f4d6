"""A node core never raises, whatever input it gets from peers, the array and operators, in any order."""

from collections.abc import Callable

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import Incarnation, NodeId, PathName, StoreId
from node.core.interface import events as ev
from node.core.interface.commands import Noop
from node.core.interface.effects import Reply, SubmitScsi
from node.core.interface.messages import AppendEntries, Entry, Heartbeat, InstallSnapshot, Message
from node.core.interface.requests import Request
from node.core.raft.state import RaftRole
from tests.conftest import amount
from tests.node.core import strategies as some
from tests.node.core.harness import NodeHarness, cluster

MANY = settings(max_examples=amount(60, 500), deadline=None, suppress_health_check=[HealthCheck.too_slow])


def follower(definition: ClusterDefinition) -> NodeHarness:
    """Return a node that has just started."""
    return NodeHarness(definition)


def member(definition: ClusterDefinition) -> NodeHarness:
    """Return a node that follows a leader."""
    harness = NodeHarness(definition)
    harness.wait_out_sticky_time()
    harness.receive_heartbeat(2, 3, leader=2)
    return harness


def candidate(definition: ClusterDefinition) -> NodeHarness:
    harness = NodeHarness(definition)
    harness.campaign(2)
    return harness


def leader(definition: ClusterDefinition) -> NodeHarness:
    """Return a leader with a path to the array."""
    harness = NodeHarness(definition)
    harness.feed(ev.PathChanged(PathName("A"), True))
    harness.lead(2)
    return harness


STARTS: dict[str, Callable[[ClusterDefinition], NodeHarness]] = {
    "follower": follower,
    "member": member,
    "candidate": candidate,
    "leader": leader,
}
starts = pytest.mark.parametrize("start", STARTS.values(), ids=STARTS)

# A peer that claims our term's leadership or rewrites committed entries violates Raft, and the core may then abort.
# Correct peers never do this, however late their messages are.


def honest(harness: NodeHarness, message: Message | Heartbeat) -> Message | Heartbeat | None:
    """Return the message, or None if only a node that violates Raft could send it now."""
    state = harness.core.state
    if isinstance(message, AppendEntries | InstallSnapshot) and state.leads and message.term == state.term:
        return None
    if isinstance(message, Heartbeat) and state.leads and message.term == state.term and message.leader == message.node:
        return None
    if isinstance(message, AppendEntries):
        for entry in message.entries:
            ours = state.log.term_at(entry.index)
            if entry.index <= state.commit and ours is not None and ours != entry.term:
                return None
    return message


times = st.integers(0, 3_000_000)
senders = st.integers(0, 6).map(NodeId)
from_peers = some.messages | some.heartbeats


@starts
@MANY
@given(
    st.lists(st.tuples(times, senders, some.stores, some.incarnations, some.messages | some.heartbeats), max_size=12)
)
def test_core_survives_arbitrary_messages(
    start: Callable[[ClusterDefinition], NodeHarness],
    received: list[tuple[int, NodeId, StoreId, Incarnation, Message | Heartbeat]],
) -> None:
    harness = start(cluster(3, witness=True))
    for pause, sender, store, incarnation, message in received:
        harness.wait(pause)
        sent = honest(harness, message)
        if isinstance(sent, Heartbeat):
            harness.feed(ev.HeartbeatReceived("A", sent))
        elif sent is not None:
            harness.feed(ev.MessageReceived(sender, store, incarnation, sent))


@starts
@MANY
@given(st.data(), st.lists(st.tuples(times, some.results), max_size=20))
def test_core_survives_arbitrary_scsi_results(
    start: Callable[[ClusterDefinition], NodeHarness], data: st.DataObject, results: list[tuple[int, object]]
) -> None:
    harness = start(cluster(3, witness=True, vms=2))
    open_tokens = [1]
    timers = ["tick", "witness", "election", "alive", "disk-retry", "step:witness-hold", "quorum"]
    for path in ("A", "B", "A"):
        open_tokens += [
            e.token for e in harness.feed(ev.PathChanged(PathName(path), True)) if isinstance(e, SubmitScsi)
        ]
    for pause, result in results:
        harness.wait(pause)
        token = data.draw(st.sampled_from(open_tokens) | st.integers(0, 99))
        effects = harness.feed(ev.ScsiCompleted(token, result))  # type: ignore[arg-type]
        effects += harness.feed(ev.TimerFired(data.draw(st.sampled_from(timers))))
        open_tokens += [effect.token for effect in effects if isinstance(effect, SubmitScsi)]


@starts
@MANY
@given(st.lists(some.requests, max_size=12))
def test_arbitrary_requests_get_at_most_one_reply_each(
    start: Callable[[ClusterDefinition], NodeHarness], requests: list[Request]
) -> None:
    harness = start(cluster(3, witness=True))
    replied: list[int] = []
    for ticket, request in enumerate(requests):
        effects = harness.feed(ev.Requested(ticket, request))
        harness.wait(harness.timing.delay)
        effects += harness.feed(ev.TimerFired("requests"))
        replies = [effect for effect in effects if isinstance(effect, Reply)]
        assert all(reply.text and reply.code for reply in replies)
        replied += [reply.ticket for reply in replies]
    assert len(replied) == len(set(replied))


@starts
@MANY
@given(
    st.lists(
        st.one_of(
            st.builds(ev.LastWillReceived, st.just("A"), senders, some.incarnations),
            st.builds(ev.PeerProbed, senders, st.sampled_from(ev.ProbeOutcome)),
            st.builds(ev.VmStarted, some.texts, some.fencing_tokens),
            st.builds(ev.VmFrozen, some.texts, some.fencing_tokens, some.texts),
            st.builds(ev.VmDamaged, some.texts, some.fencing_tokens, some.numbers),
            st.builds(ev.VmThawed, some.texts, some.fencing_tokens),
            st.builds(ev.VmStopped, some.texts, some.fencing_tokens, some.texts, some.texts),
            st.builds(ev.ResourceReplied, st.integers(0, 5), st.booleans(), some.texts),
            st.builds(ev.MonitorDied, some.texts),
            st.builds(ev.VmPaused, some.texts, some.fencing_tokens, some.numbers, some.images),
            st.builds(ev.MemorySent, st.integers(0, 3), st.booleans()),
            st.builds(ev.LinkChanged, st.sampled_from(("Production", "nothing")), st.booleans()),
            st.builds(ev.PathChanged, st.sampled_from(("A", "B")).map(PathName), st.booleans()),
            st.builds(
                ev.TimerFired,
                st.sampled_from(("tick", "peer:2", "peer:9", "step:nothing", "nothing", "quorum", "resources")),
            ),
        ),
        max_size=20,
    )
)
def test_core_survives_other_events_in_any_order(
    start: Callable[[ClusterDefinition], NodeHarness], events: list[ev.Event]
) -> None:
    harness = start(cluster(3, witness=True))
    for event in events:
        harness.wait(100_000)
        harness.feed(event)


@pytest.mark.parametrize("role", [RaftRole.FOLLOWER, RaftRole.LEADER], ids=lambda role: role.name)
def test_node_adopts_very_large_term_and_still_votes(role: RaftRole) -> None:
    harness = leader(cluster(3)) if role is RaftRole.LEADER else follower(cluster(3))
    harness.wait_out_sticky_time()
    harness.receive(2, AppendEntries(10**9, 99, 10**9, 0, (Entry(100, 10**9, Noop()),), 1))
    assert harness.core.state.term == 10**9
    assert harness.core.state.role is RaftRole.FOLLOWER
    harness.wait_out_sticky_time()
    harness.wait_out_sticky_time()
    assert harness.vote(3, 10**9 + 1, (10**9, 100)).granted
