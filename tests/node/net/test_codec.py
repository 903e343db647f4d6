"""Message encoding: valid messages round-trip, and invalid ones are rejected without crashing."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hvcluster.v1 import consensus_pb2, heartbeat_pb2
from model import operations as op
from model.cluster.definition import MAX_VMS
from model.cluster.vocabulary import NO_NODE, FencingToken, Incarnation, NodeId, StoreId
from model.cluster.votes import Configuration, Voter
from node.core.database.database import Database
from node.core.interface import messages as m
from node.core.interface.commands import AssignGroup, Command, Configure, Noop, PauseNode
from node.core.interface.requests import Outcome, Request
from node.net import codec
from node.net.codec import Delivery, IgnoreReason, KnownNodes, Rejected
from sim.faults.labs import Plan

US = KnownNodes("lab-1", NodeId(1), frozenset(map(NodeId, (1, 2, 3))))
PEER = KnownNodes("lab-1", NodeId(2), US.nodes)

numbers = st.integers(0, 2**63 - 1)
nodes = st.integers(1, 64).map(NodeId)
texts = st.text(max_size=60)
voters = st.lists(st.builds(Voter, nodes, numbers.map(StoreId)), unique_by=lambda v: v.node, max_size=8)
configurations = st.builds(Configuration, voters.map(lambda found: tuple(sorted(found))), st.booleans())
commands: st.SearchStrategy[Command] = st.one_of(
    st.just(Noop()),
    st.builds(Configure, configurations, texts),
    st.builds(PauseNode, nodes, st.booleans()),
    st.builds(
        AssignGroup,
        texts,
        numbers.map(FencingToken),
        nodes,
        texts,
        st.lists(nodes, max_size=4).map(tuple),
        texts,
        numbers,
    ),
)
heard = st.builds(m.Heard, nodes, numbers.map(Incarnation), numbers, st.sampled_from([(), ("B",), ("B", "A")]))
heartbeats = st.builds(
    m.Heartbeat,
    st.just(NodeId(2)),
    numbers.map(StoreId),
    numbers.map(Incarnation),
    numbers,
    st.booleans(),
    numbers,
    st.one_of(st.just(NO_NODE), nodes),
    st.booleans(),
    numbers,
    numbers,
    st.booleans(),
    st.booleans(),
    st.lists(heard, unique_by=lambda h: h.node, max_size=64).map(tuple),
)


@st.composite
def appends(draw: st.DrawFn) -> m.AppendEntries:
    previous = draw(st.integers(0, 2**40))
    found = draw(st.lists(st.tuples(numbers, commands), max_size=4))
    entries = tuple(m.Entry(previous + 1 + at, term, command) for at, (term, command) in enumerate(found))
    return m.AppendEntries(draw(numbers), previous, draw(numbers), draw(numbers), entries, draw(numbers))


snapshots = st.builds(m.InstallSnapshot, numbers, numbers, numbers, configurations, st.binary(max_size=99), numbers)
outcomes = st.sampled_from(("ONLINE", "OFFLINE", "FAILED"))
messages: st.SearchStrategy[m.Message] = st.one_of(
    st.builds(m.PreVote, numbers, numbers, numbers, st.booleans()),
    st.builds(m.PreVoteReply, numbers, st.booleans(), numbers, texts, st.booleans(), numbers, numbers),
    st.builds(m.RequestVote, numbers, numbers, numbers, st.booleans()),
    st.builds(m.VoteReply, numbers, st.booleans(), numbers, texts),
    appends(),
    st.builds(m.AppendReply, numbers, st.booleans(), numbers, numbers),
    snapshots,
    st.builds(m.TimeoutNow, numbers),
    st.builds(m.Nominate, appends(), st.none() | snapshots),
    st.builds(m.GroupReport, texts, numbers.map(FencingToken), outcomes, texts, texts),
    st.builds(
        m.Forward,
        st.builds(
            Request,
            st.sampled_from([kind.from_values(kind.SPEC.example) for kind in op.OPERATIONS.values()]),
            st.text(max_size=64),
            numbers,
            st.booleans(),
            numbers,
        ),
    ),
    st.builds(m.Forwarded, st.text(max_size=64), st.builds(Outcome, st.booleans(), texts, texts)),
)


def sent(message: m.Message, by: KnownNodes = PEER, to: int = 1) -> bytes:
    return codec.envelope_bytes(by, StoreId(5), Incarnation(6), NodeId(to), message)


def only(payload: bytes) -> Delivery | Rejected:
    (item,) = codec.read(payload, US)
    return item


@given(heartbeats)
def test_heartbeat_round_trips(beat: m.Heartbeat) -> None:
    assert codec.read_heartbeat(codec.heartbeat_bytes("lab-1", beat), US) == beat


@given(st.lists(messages, min_size=1, max_size=5))
def test_joined_messages_round_trip_in_order_with_their_sender(batch: list[m.Message]) -> None:
    payload = codec.join([sent(message) for message in batch])
    expected = [Delivery(NodeId(2), StoreId(5), Incarnation(6), message) for message in batch]
    assert list(codec.read(payload, US)) == expected


@given(st.binary(max_size=300))
def test_garbage_is_rejected(garbage: bytes) -> None:
    assert all(isinstance(item, Rejected) for item in codec.read(garbage, US))
    with pytest.raises(Rejected):
        codec.read_heartbeat(garbage, US)
    with pytest.raises(Rejected):
        codec.read_will(garbage, US)


@given(messages, st.data())
def test_message_with_corrupt_byte_is_valid_or_rejected(message: m.Message, data: st.DataObject) -> None:
    payload = bytearray(sent(message))
    payload[data.draw(st.integers(0, len(payload) - 1))] ^= data.draw(st.integers(1, 255))
    for item in codec.read(bytes(payload), US):
        if isinstance(item, Delivery):
            assert item.sender in (2, 3)
            sent(item.message)


def reason(item: Delivery | Rejected) -> IgnoreReason:
    assert isinstance(item, Rejected)
    return item.reason


def test_rejection_reason_identifies_the_problem() -> None:
    note = m.TimeoutNow(3)
    assert reason(only(sent(note, KnownNodes("lab-2", NodeId(2), US.nodes)))) is IgnoreReason.FOREIGN_CLUSTER
    assert reason(only(sent(note, KnownNodes("lab-1", NodeId(9), US.nodes)))) is IgnoreReason.UNKNOWN_SENDER
    assert reason(only(sent(note, US))) is IgnoreReason.UNKNOWN_SENDER, "a node never sends to itself"
    assert reason(only(sent(note, to=3))) is IgnoreReason.WRONG_RECEIVER
    assert reason(only(b"\0" * (codec.MAX_ENVELOPE_BYTES + 1))) is IgnoreReason.OVERSIZED


def test_numbers_out_of_range_are_rejected() -> None:
    """Node ids are 1 to 64. Terms and indexes must fit in the saved state's signed 64-bit integers."""
    beat = heartbeat_pb2.Heartbeat(cluster_id="lab-1", node=2)
    for bad in (
        heartbeat_pb2.Heartbeat(term=2**63),
        heartbeat_pb2.Heartbeat(leader=65),
        heartbeat_pb2.Heartbeat(unheard=[heartbeat_pb2.Unheard(network="A", nodes=range(65))]),
        heartbeat_pb2.Heartbeat(unlinked=["x" * 33]),
        heartbeat_pb2.Heartbeat(unlinked=[str(number) for number in range(66)]),
    ):
        broken = heartbeat_pb2.Heartbeat()
        broken.CopyFrom(beat)
        broken.MergeFrom(bad)
        with pytest.raises(Rejected) as caught:
            codec.read_heartbeat(broken.SerializeToString(), US)
        assert caught.value.reason is IgnoreReason.OUT_OF_RANGE


def test_heard_list_puts_own_entry_first_and_skips_invalid_ones() -> None:
    hears = [heartbeat_pb2.Heard(node=node, sequence=node) for node in (0, 1, 3, 65)]
    hears.append(heartbeat_pb2.Heard(node=4, sequence=2**63))
    for us, expected in ((1, [1, 3]), (3, [3, 1]), (2, [1, 3])):
        payload = heartbeat_pb2.Heartbeat(cluster_id="lab-1", node=9, hears=hears).SerializeToString()
        beat = codec.read_heartbeat(payload, KnownNodes("lab-1", NodeId(us), frozenset(map(NodeId, (1, 2, 3, 9)))))
        assert [heard.node for heard in beat.hears] == expected


def test_entries_with_a_gap_or_an_unknown_command_are_rejected() -> None:
    for entry in (
        consensus_pb2.Entry(index=9, term=1, command=b'{"is":"Noop"}'),
        consensus_pb2.Entry(index=5, term=1, command=b'{"is":"Explode"}'),
        consensus_pb2.Entry(index=5, term=1, command=b"\xff"),
    ):
        envelope = consensus_pb2.Envelope(cluster_id="lab-1", sender=2, receiver=1)
        append = consensus_pb2.AppendEntries(term=1, prev_index=4, entries=[entry])
        envelope.append_entries.CopyFrom(append)
        assert reason(only(envelope.SerializeToString())) is IgnoreReason.MALFORMED
        envelope.nominate.entries.CopyFrom(append)
        assert reason(only(envelope.SerializeToString())) is IgnoreReason.MALFORMED


def test_invalid_message_does_not_affect_others_in_its_payload() -> None:
    good = sent(m.TimeoutNow(3))
    items = list(codec.read(codec.join([good, b"\xff\xff", sent(m.TimeoutNow(4))]), US))
    assert [type(item) for item in items] == [Delivery, Rejected, Delivery]


def test_long_outgoing_reason_is_truncated() -> None:
    """Otherwise the receiver would reject the vote that carries it."""
    item = only(sent(m.VoteReply(1, False, 2, "because " * 1000)))
    assert isinstance(item, Delivery)
    assert isinstance(item.message, m.VoteReply)
    assert len(item.message.reason) == codec.MAX_TEXT


def test_snapshot_of_the_largest_cluster_fits_in_a_message(monkeypatch: pytest.MonkeyPatch) -> None:
    database = Database.created(Plan(nodes=3, vms=MAX_VMS, volumes=3, on_volumes=MAX_VMS).definition()).encode()
    message = m.InstallSnapshot(1, 1, 1, Configuration((Voter(NodeId(1), StoreId(1)),), False), database, 0)
    payload = codec.join([sent(message)])
    assert len(database) > codec.MAX_ENVELOPE_BYTES
    assert only(payload) == Delivery(NodeId(2), StoreId(5), Incarnation(6), message)
    monkeypatch.setattr(codec, "MAX_SNAPSHOT_BYTES", len(database) - 1)
    assert reason(only(payload)) is IgnoreReason.MALFORMED
