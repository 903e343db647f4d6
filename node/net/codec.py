"""Messages between nodes as protobuf bytes, and back: heartbeats and last wills on the buses, envelopes to one peer.

An envelope says who speaks to whom, under which identity. Bytes from a wire are never trusted: whatever does not fit is
`Rejected` with a reason that is counted, and nothing else happens. What the core is handed afterwards is within the
limits named here.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from enum import Enum
from functools import lru_cache
from itertools import pairwise
from typing import Any, Final

from google.protobuf.message import DecodeError

from hvcluster.v1 import consensus_pb2, heartbeat_pb2
from model.cluster.vocabulary import MAX_NODES, NO_NODE, Generation, Incarnation, NodeId, ResourceState, StoreId
from model.formats import canonical_json
from node.core.interface import messages as m
from node.core.interface.commands import COMMANDS, Command, Configuration, Voter
from node.core.interface.messages import MIGRATION_MESSAGES
from runtime.rpc import channels

MAX_NUMBER: Final = 2**63 - 1
"""Terms, indexes and the like: saved state keeps signed 64-bit integers (a million a second last 290,000 years)."""
MAX_HEARTBEAT_BYTES: Final = 8 * 1024
"""64 nodes hear 63 peers at about 25 bytes each, plus identifiers: below 2 KiB; four times that is not ours."""
MAX_NETWORKS, MAX_NETWORK = 64, 32
"""Each VM is on one network, and a name has no more characters."""
MAX_TEXT: Final = 1_024
"""A reason is one sentence. Ours are cut to this length, longer ones from elsewhere are refused."""


class Reason(Enum):
    """Why a message was ignored; the values are the words that status and metrics show."""

    OVERSIZED = "oversized"
    MALFORMED = "malformed"
    OUT_OF_RANGE = "out-of-range"
    FOREIGN_CLUSTER = "foreign-cluster"
    UNKNOWN_SENDER = "unknown-sender"
    WRONG_RECEIVER = "wrong-receiver"
    WRONG_TOPIC = "wrong-topic"


class Rejected(Exception):
    """A message that must be ignored. `sender` is who it claims to be from, as far as it could be read."""

    def __init__(self, reason: Reason, detail: str, sender: str = "unreadable") -> None:
        super().__init__(f"{reason.value}: {detail}")
        self.reason = reason
        self.detail = detail
        self.sender = sender


@dataclass(frozen=True, slots=True)
class Membership:
    """Who may speak to whom here: our cluster, ourselves, and all nodes of the definition (ourselves included)."""

    cluster_id: str
    node: NodeId
    nodes: frozenset[NodeId]


# --- heartbeats and wills (MQTT payloads)


def heartbeat_bytes(cluster_id: str, beat: m.Heartbeat) -> bytes:
    """The MQTT payload of a heartbeat."""
    return heartbeat_out(cluster_id, beat).SerializeToString()


@lru_cache(maxsize=MAX_NODES)  # it comes once from each bus
def read_heartbeat(payload: bytes, membership: Membership) -> m.Heartbeat:
    """A peer's (or our own) heartbeat. Raises Rejected."""
    if len(payload) > MAX_HEARTBEAT_BYTES:
        raise Rejected(Reason.OVERSIZED, f"{len(payload)} bytes; a heartbeat has {MAX_HEARTBEAT_BYTES} at most")
    try:
        proto = heartbeat_pb2.Heartbeat.FromString(payload)
    except DecodeError:
        raise Rejected(Reason.MALFORMED, "not a Heartbeat message") from None
    check_origin(proto.cluster_id, proto.node, membership)
    return heartbeat_in(proto, membership.node)


def will_bytes(cluster_id: str, node: NodeId, incarnation: Incarnation) -> bytes:
    """The MQTT payload of a last will."""
    return heartbeat_pb2.Will(cluster_id=cluster_id, node=node, incarnation=incarnation).SerializeToString()


def read_will(payload: bytes, membership: Membership) -> tuple[NodeId, Incarnation]:
    """Whose connection was lost. Raises Rejected."""
    if len(payload) > MAX_HEARTBEAT_BYTES:
        raise Rejected(Reason.OVERSIZED, f"{len(payload)} bytes; a will has {MAX_HEARTBEAT_BYTES} at most")
    try:
        proto = heartbeat_pb2.Will.FromString(payload)
    except DecodeError:
        raise Rejected(Reason.MALFORMED, "not a Will message") from None
    check_origin(proto.cluster_id, proto.node, membership)
    return NodeId(proto.node), Incarnation(number(proto.incarnation, "incarnation"))


def check_origin(cluster_id: str, sender: int, membership: Membership) -> None:
    if cluster_id != membership.cluster_id:
        raise Rejected(
            Reason.FOREIGN_CLUSTER, f"of cluster {cluster_id[:64]!r}", f"node {sender} of {cluster_id[:64]!r}"
        )
    if sender not in membership.nodes:
        raise Rejected(
            Reason.UNKNOWN_SENDER, f"node {sender} is not in the definition of this cluster", f"node {sender}"
        )


def heartbeat_out(cluster_id: str, beat: m.Heartbeat) -> heartbeat_pb2.Heartbeat:
    proto = heartbeat_pb2.Heartbeat(
        cluster_id=cluster_id,
        node=beat.node,
        store=beat.store,
        incarnation=beat.incarnation,
        sequence=beat.sequence,
        member=beat.member,
        term=beat.term,
        leader=beat.leader,
        quorum=beat.quorum,
        last_index=beat.last_index,
        commit=beat.commit,
        storage=beat.storage,
        leaving=beat.leaving,
        ignores=beat.ignores,
        redirected=beat.redirected,
    )
    proto.unlinked.extend(beat.unlinked)
    add = proto.hears.add
    for heard in beat.hears:
        add(node=heard.node, incarnation=heard.incarnation, sequence=heard.sequence, on_bus=heard.on_bus)
    return proto


class _Hears(Sequence[m.Heard]):
    """What a heartbeat from the wire says of peers, made into values only when somebody asks.

    Each node asks what others hear of itself, so that comes first; the rest is hardly ever asked for. Of 64 nodes it
    would take four fifths of the time for a heartbeat. What cannot be true is left out.
    """

    __slots__ = ("_entries", "_us")

    def __init__(self, entries: Sequence[heartbeat_pb2.Heard], us: NodeId) -> None:
        self._entries = entries
        self._us = us

    def _ours(self) -> int:
        """The index of what is said of us; -1: nothing. Entries are in order of node ids, and few ids are missing."""
        at = min(len(self._entries), self._us) - 1
        while at >= 0 and self._entries[at].node > self._us:
            at -= 1
        return at if at >= 0 and self._entries[at].node == self._us else -1

    def __iter__(self) -> Iterator[m.Heard]:
        ours = self._ours()
        if ours >= 0:
            yield from _heard(self._entries[ours])
        for at, entry in enumerate(self._entries):
            if at != ours:
                yield from _heard(entry)

    def __len__(self) -> int:
        return sum(1 for _ in self)

    def __getitem__(self, at: Any) -> Any:
        return tuple(self)[at]

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Sequence) and frozenset(self) == frozenset(other)

    def __hash__(self) -> int:
        return hash(frozenset(self))


def _heard(entry: heartbeat_pb2.Heard) -> Iterator[m.Heard]:
    if 1 <= entry.node <= MAX_NODES and max(entry.incarnation, entry.sequence) <= MAX_NUMBER:
        yield m.Heard(NodeId(entry.node), Incarnation(entry.incarnation), entry.sequence, entry.on_bus)


def heartbeat_in(proto: heartbeat_pb2.Heartbeat, us: NodeId) -> m.Heartbeat:
    numbers = (
        proto.store, proto.incarnation, proto.sequence, proto.term, proto.last_index, proto.commit
    )  # fmt: skip
    if max(numbers) > MAX_NUMBER or proto.leader > MAX_NODES or not 1 <= proto.node <= MAX_NODES:
        raise Rejected(Reason.OUT_OF_RANGE, "a number of the heartbeat", f"node {proto.node}")
    if len(proto.hears) > MAX_NODES:
        raise Rejected(Reason.OUT_OF_RANGE, f"hears {len(proto.hears)} peers", f"node {proto.node}")
    if len(proto.unlinked) > MAX_NETWORKS or any(len(network) > MAX_NETWORK for network in proto.unlinked):
        raise Rejected(Reason.OUT_OF_RANGE, "its networks", f"node {proto.node}")
    store, incarnation, sequence, term, last_index, commit = numbers
    return m.Heartbeat(
        NodeId(proto.node),
        StoreId(store),
        Incarnation(incarnation),
        sequence,
        proto.member,
        term,
        NodeId(proto.leader),
        proto.quorum,
        last_index,
        commit,
        proto.storage,
        proto.leaving,
        _Hears(proto.hears, us),
        tuple(sorted(set(proto.unlinked))),
        proto.ignores,
        proto.redirected,
    )


def number(value: int, name: str = "a number") -> int:
    if value > MAX_NUMBER:
        raise Rejected(Reason.OUT_OF_RANGE, f"{name} is {value}")
    return value


def text(value: str, limit: int = MAX_TEXT) -> str:
    if len(value) > limit:
        raise Rejected(Reason.OVERSIZED, f"text of {len(value)} characters")
    return value


MAX_ENVELOPE_BYTES: Final = channels.MAX_MESSAGE_BYTES - 64 * 1024
"""What fits into one gRPC message with room for its framing; gRPC itself refuses more."""
MAX_ENTRIES: Final = 8_192
"""Entries of one AppendEntries: the smallest entry takes some 30 bytes on the wire and ten times that in memory."""
MAX_NAME: Final = 256
"""Names of groups, codes and outcomes; Windows allows 64 characters for a VM's name, JSON may escape them."""

MAX_MIGRATION_BYTES: Final = 8 * 1024
"""Names, numbers, the end of a journal and a sentence: below 2 KiB; four times that is not ours."""

_OUTCOMES: Final = frozenset({"ONLINE", "OFFLINE", "FAILED", "PENDING"})
MAX_RESOURCES: Final = 256
"""Resources of one group in a report; real groups have far fewer."""


@dataclass(frozen=True, slots=True)
class Delivery:
    """A message from a peer, with the identity of the peer that sent it."""

    sender: NodeId
    store: StoreId
    incarnation: Incarnation
    message: m.Message


def envelope_bytes(
    membership: Membership, store: StoreId, incarnation: Incarnation, to: NodeId, message: m.Message
) -> bytes:
    """One message, addressed. Raises Rejected(OVERSIZED) for one that no peer would take.

    Envelopes to one peer may be sent together: `join`.
    """
    envelope = consensus_pb2.Envelope(
        cluster_id=membership.cluster_id, sender=membership.node, store=store, incarnation=incarnation, receiver=to
    )
    _fill(envelope, message, membership.cluster_id)
    data = envelope.SerializeToString()
    if len(data) > MAX_ENVELOPE_BYTES:
        raise Rejected(Reason.OVERSIZED, f"{type(message).__name__} of {len(data)} bytes", f"node {membership.node}")
    return data


def join(envelopes: Sequence[bytes]) -> bytes:
    """Several encoded envelopes to one receiver as one payload: the later ones travel in the first one's `more`.

    (Encoded protobuf messages are merged by putting them one after the other.)
    """
    if len(envelopes) == 1:
        return envelopes[0]
    return envelopes[0] + consensus_pb2.Envelope(more=envelopes[1:]).SerializeToString()


def read(data: bytes, membership: Membership) -> Iterator[Delivery | Rejected]:
    """The messages of one payload, in order; what must be ignored comes as its reason. Raises nothing."""
    if len(data) > MAX_ENVELOPE_BYTES:
        yield Rejected(Reason.OVERSIZED, f"{len(data)} bytes; a payload has {MAX_ENVELOPE_BYTES} at most")
        return
    envelope = _parsed(data)
    if isinstance(envelope, Rejected):
        yield envelope
        return
    yield _delivery(envelope, membership)
    for further in envelope.more:
        parsed = _parsed(further)
        yield parsed if isinstance(parsed, Rejected) else _delivery(parsed, membership)


def _parsed(data: bytes) -> consensus_pb2.Envelope | Rejected:
    try:
        return consensus_pb2.Envelope.FromString(data)
    except DecodeError:
        return Rejected(Reason.MALFORMED, "not an Envelope message")


def _delivery(envelope: consensus_pb2.Envelope, membership: Membership) -> Delivery | Rejected:
    try:
        check_origin(envelope.cluster_id, envelope.sender, membership)
    except Rejected as error:
        return error
    sender = f"node {envelope.sender}"
    if envelope.receiver != membership.node:
        return Rejected(Reason.WRONG_RECEIVER, f"addressed to node {envelope.receiver}", sender)
    if envelope.sender == membership.node:
        return Rejected(Reason.UNKNOWN_SENDER, "claims to come from this very node", sender)
    try:
        store = StoreId(number(envelope.store, "store"))
        incarnation = Incarnation(number(envelope.incarnation, "incarnation"))
        return Delivery(NodeId(envelope.sender), store, incarnation, _message(envelope, membership))
    except Rejected as error:
        return Rejected(error.reason, error.detail, sender)


def _fill(envelope: consensus_pb2.Envelope, message: m.Message, cluster_id: str) -> None:
    match message:
        case m.Heartbeat():
            envelope.heartbeat.CopyFrom(heartbeat_out(cluster_id, message))
        case m.PreVote(term, index, last_term, transfer):
            envelope.pre_vote.CopyFrom(
                consensus_pb2.PreVote(term=term, last_index=index, last_term=last_term, transfer=transfer)
            )
        case m.PreVoteReply(term, granted, own, reason, abstains, index, last_term):
            reply = consensus_pb2.PreVoteReply(
                term=term, granted=granted, own_term=own, abstains=abstains, last_index=index, last_term=last_term
            )
            reply.reason = reason[:MAX_TEXT]
            envelope.pre_vote_reply.CopyFrom(reply)
        case m.RequestVote(term, index, last_term, transfer):
            envelope.request_vote.CopyFrom(
                consensus_pb2.RequestVote(term=term, last_index=index, last_term=last_term, transfer=transfer)
            )
        case m.VoteReply(term, granted, own, reason):
            envelope.vote_reply.CopyFrom(
                consensus_pb2.VoteReply(term=term, granted=granted, own_term=own, reason=reason[:MAX_TEXT])
            )
        case m.AppendEntries():
            envelope.append_entries.CopyFrom(_append_out(message))
        case m.AppendReply(term, success, match, probe):
            envelope.append_reply.CopyFrom(
                consensus_pb2.AppendReply(term=term, success=success, match=match, probe=probe)
            )
        case m.InstallSnapshot():
            envelope.install_snapshot.CopyFrom(_snapshot_out(message))
        case m.TimeoutNow(term):
            envelope.timeout_now.CopyFrom(consensus_pb2.TimeoutNow(term=term))
        case m.Nominate(entries, snapshot):
            envelope.nominate.entries.CopyFrom(_append_out(entries))
            if snapshot is not None:
                envelope.nominate.snapshot.CopyFrom(_snapshot_out(snapshot))
        case m.GroupReport(group, generation, outcome, cause, reason, revision, resources):
            envelope.group_report.CopyFrom(
                consensus_pb2.GroupReport(
                    group=group,
                    generation=generation,
                    outcome=outcome,
                    cause=cause[:MAX_TEXT],
                    reason=reason[:MAX_TEXT],
                    revision=revision,
                    resources=[consensus_pb2.ResourceReport(name=n, state=s.name) for n, s in resources],
                )
            )
        case m.Forward(ticket, command):
            envelope.forward.CopyFrom(consensus_pb2.Forward(ticket=ticket, command=command))
        case m.OfferVm() | m.VmTaken() | m.LastOfVm() | m.WhereIsVm() | m.VmServed() | m.MoveReport():
            envelope.migration = canonical_json.dump_tagged(message)
        case m.Forwarded(ticket, ok, code, text):
            envelope.forwarded.CopyFrom(consensus_pb2.Forwarded(ticket=ticket, ok=ok, code=code, text=text[:MAX_TEXT]))


def _message(envelope: consensus_pb2.Envelope, membership: Membership) -> m.Message:
    match envelope.WhichOneof("message"):
        case None:
            raise Rejected(Reason.MALFORMED, "an envelope without a message that this version knows")
        case "heartbeat":
            beat = envelope.heartbeat
            if beat.cluster_id != membership.cluster_id or beat.node != envelope.sender:
                raise Rejected(Reason.MALFORMED, "a heartbeat that is not its sender's own")
            return heartbeat_in(beat, membership.node)
        case "pre_vote":
            v = envelope.pre_vote
            return m.PreVote(number(v.term), number(v.last_index), number(v.last_term), v.transfer)
        case "pre_vote_reply":
            r = envelope.pre_vote_reply
            return m.PreVoteReply(
                number(r.term), r.granted, number(r.own_term), text(r.reason), r.abstains, number(r.last_index),
                number(r.last_term),
            )  # fmt: skip
        case "request_vote":
            q = envelope.request_vote
            return m.RequestVote(number(q.term), number(q.last_index), number(q.last_term), q.transfer)
        case "vote_reply":
            s = envelope.vote_reply
            return m.VoteReply(number(s.term), s.granted, number(s.own_term), text(s.reason))
        case "append_entries":
            return _append_in(envelope.append_entries)
        case "append_reply":
            a = envelope.append_reply
            return m.AppendReply(number(a.term), a.success, number(a.match), number(a.probe))
        case "install_snapshot":
            return _snapshot_in(envelope.install_snapshot)
        case "timeout_now":
            return m.TimeoutNow(number(envelope.timeout_now.term))
        case "nominate":
            n = envelope.nominate
            return m.Nominate(_append_in(n.entries), _snapshot_in(n.snapshot) if n.HasField("snapshot") else None)
        case "group_report":
            return _report_in(envelope.group_report)
        case "forward":
            return m.Forward(number(envelope.forward.ticket), envelope.forward.command)
        case "forwarded":
            f = envelope.forwarded
            return m.Forwarded(number(f.ticket), f.ok, text(f.code, MAX_NAME), text(f.text))
        case "migration":
            return _migration_in(envelope.migration)


def _migration_in(data: bytes) -> m.MigrationMessage:
    if len(data) > MAX_MIGRATION_BYTES:
        raise Rejected(Reason.OVERSIZED, f"a message about a migration of {len(data)} bytes")
    try:
        return canonical_json.load_tagged(MIGRATION_MESSAGES, data)
    except canonical_json.Malformed as error:
        raise Rejected(Reason.MALFORMED, f"about a migration: {error}") from None


@lru_cache(maxsize=4 * MAX_ENTRIES)
def _entry_out(entry: m.Entry) -> consensus_pb2.Entry:
    """A leader sends the same entry to each follower; what takes this one makes a copy."""
    return consensus_pb2.Entry(index=entry.index, term=entry.term, command=canonical_json.dump_tagged(entry.command))


def _append_out(message: m.AppendEntries) -> consensus_pb2.AppendEntries:
    return consensus_pb2.AppendEntries(
        term=message.term,
        prev_index=message.prev_index,
        prev_term=message.prev_term,
        commit=message.commit,
        entries=[_entry_out(entry) for entry in message.entries],
        probe=message.probe,
    )


def _append_in(proto: consensus_pb2.AppendEntries) -> m.AppendEntries:
    if len(proto.entries) > MAX_ENTRIES:
        raise Rejected(Reason.OUT_OF_RANGE, f"{len(proto.entries)} entries; {MAX_ENTRIES} at most")
    previous = number(proto.prev_index, "previous index")
    entries = []
    for at, entry in enumerate(proto.entries, previous + 1):
        if entry.index != at:
            raise Rejected(Reason.MALFORMED, f"entry {entry.index} where {at} should be")
        try:
            command: Command = canonical_json.load_tagged(COMMANDS, entry.command)
        except canonical_json.Malformed as error:
            raise Rejected(Reason.MALFORMED, f"entry {at}: {error}") from None
        entries.append(m.Entry(number(entry.index), number(entry.term), command))
    return m.AppendEntries(
        number(proto.term),
        previous,
        number(proto.prev_term),
        number(proto.commit),
        tuple(entries),
        number(proto.probe),
    )


def _snapshot_out(message: m.InstallSnapshot) -> consensus_pb2.InstallSnapshot:
    voters = (consensus_pb2.Voter(node=v.node, store=v.store) for v in message.configuration.voters)
    return consensus_pb2.InstallSnapshot(
        term=message.term,
        last_index=message.last_index,
        last_term=message.last_term,
        configuration=consensus_pb2.Configuration(voters=voters, witness=message.configuration.witness),
        database=message.database,
        probe=message.probe,
    )


def _snapshot_in(proto: consensus_pb2.InstallSnapshot) -> m.InstallSnapshot:
    configuration = Configuration(_voters(proto.configuration.voters), proto.configuration.witness)
    return m.InstallSnapshot(
        number(proto.term),
        number(proto.last_index),
        number(proto.last_term),
        configuration,
        proto.database,
        number(proto.probe),
    )


def _voters(protos: Iterable[consensus_pb2.Voter]) -> tuple[Voter, ...]:
    voters = tuple(Voter(_node(v.node), StoreId(number(v.store, "store"))) for v in protos)
    if len(voters) > MAX_NODES or any(a.node >= b.node for a, b in pairwise(voters)):
        raise Rejected(Reason.MALFORMED, "voters that are too many or not sorted by node")
    return voters


def _report_in(proto: consensus_pb2.GroupReport) -> m.GroupReport:
    if proto.outcome not in _OUTCOMES:
        raise Rejected(Reason.MALFORMED, f"no such outcome: {proto.outcome[:40]!r}")
    generation = Generation(number(proto.generation, "generation"))
    group = text(proto.group, MAX_NAME)
    if len(proto.resources) > MAX_RESOURCES:
        raise Rejected(Reason.OUT_OF_RANGE, f"{len(proto.resources)} resources; {MAX_RESOURCES} at most")
    states = ResourceState.__members__
    for row in proto.resources:
        if row.state not in states:
            raise Rejected(Reason.MALFORMED, f"no such state: {row.state[:40]!r}")
    resources = tuple((text(row.name, MAX_NAME), states[row.state]) for row in proto.resources)
    revision = number(proto.revision, "revision")
    return m.GroupReport(group, generation, proto.outcome, text(proto.cause), text(proto.reason), revision, resources)


def _node(value: int) -> NodeId:
    if not NO_NODE < value <= MAX_NODES:
        raise Rejected(Reason.OUT_OF_RANGE, f"node id {value}")
    return NodeId(value)
