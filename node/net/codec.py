"""Protobuf encoding of messages between nodes: heartbeats and MQTT wills on the buses, and envelopes to one peer.

An envelope names the sender, its identity and the receiver. Received bytes are untrusted: an invalid message is
`Rejected`, counted, and otherwise ignored. Everything that reaches the core is within the limits defined here.
"""

import ipaddress
import zlib
from collections.abc import Container, Iterable, Iterator, Sequence, Sized
from dataclasses import dataclass
from enum import Enum
from functools import lru_cache, partial
from itertools import pairwise
from typing import Any, Final

from google.protobuf.message import DecodeError

from hvcluster.v1 import consensus_pb2, heartbeat_pb2
from model.cluster.definition import WitnessResource
from model.cluster.networks import MAX_NETWORKS
from model.cluster.vocabulary import MAX_NODES, NO_NODE, Incarnation, NodeId, ResourceState, StoreId
from model.errors import Failure
from model.formats import canonical_json
from node.core.interface import messages as m
from node.core.interface.commands import COMMANDS, Configuration, Voter
from node.core.interface.messages import MIGRATION_MESSAGES
from node.core.interface.requests import MAX_REQUEST_ID, Outcome, Request
from runtime.rpc import channels, operation_codec
from runtime.rpc.proto_converter import ProtoConverter, ProtoRule

MAX_NUMBER: Final = 2**63 - 1
"""Limit for terms, indexes and other counters, which the saved state stores as signed 64-bit integers."""
MAX_DURATION_US: Final = 3_600_000_000
"""Longer than any heartbeat setting at any time scale."""
MAX_HEARTBEAT_BYTES: Final = 8 * 1024
"""Four times the largest real heartbeat: 63 peers at about 25 bytes each, plus identifiers, is under 2 KiB."""
MAX_VM_LINKS = 65  # 64 networks and the default link
MAX_NETWORK_NAME = 32
"""Limits on the number of VM networks and on the length of their names."""
MAX_TEXT: Final = 1_024
"""Limit for a reason text. Outgoing texts are truncated; longer incoming ones are rejected."""


class IgnoreReason(Enum):
    """Why a message was ignored. The values appear in status output and metrics."""

    OVERSIZED = "oversized"
    MALFORMED = "malformed"
    OUT_OF_RANGE = "out-of-range"
    FOREIGN_CLUSTER = "foreign-cluster"
    UNKNOWN_SENDER = "unknown-sender"
    WRONG_RECEIVER = "wrong-receiver"
    WRONG_TOPIC = "wrong-topic"
    IMPERSONATION = "impersonation"


class Rejected(Exception):
    """A message that must be ignored. `sender` is the claimed sender, if it could be read."""

    def __init__(self, reason: IgnoreReason, detail: str, sender: str = "unreadable") -> None:
        super().__init__(f"{reason.value}: {detail}")
        self.reason = reason
        self.detail = detail
        self.sender = sender


@dataclass(frozen=True, slots=True)
class KnownNodes:
    """The cluster id, this node, and the nodes whose messages it accepts (including its own)."""

    cluster_id: str
    node: NodeId
    nodes: Container[NodeId]


def heartbeat_bytes(cluster_id: str, beat: m.Heartbeat) -> bytes:
    """Encode a heartbeat as an MQTT payload."""
    return heartbeat_to_proto(cluster_id, beat).SerializeToString()


@lru_cache(maxsize=MAX_NODES)  # each heartbeat arrives once per bus
def read_heartbeat(payload: bytes, membership: KnownNodes) -> m.Heartbeat:
    """Decode a heartbeat, which may be this node's own. Raises Rejected."""
    if len(payload) > MAX_HEARTBEAT_BYTES:
        raise Rejected(IgnoreReason.OVERSIZED, f"heartbeat of {len(payload)} bytes; the limit is {MAX_HEARTBEAT_BYTES}")
    try:
        proto = heartbeat_pb2.Heartbeat.FromString(payload)
    except DecodeError:
        raise Rejected(IgnoreReason.MALFORMED, "not a Heartbeat message") from None
    check_origin(proto.cluster_id, proto.node, membership)
    return heartbeat_from_proto(proto, membership.node)


def will_bytes(cluster_id: str, node: NodeId, incarnation: Incarnation) -> bytes:
    """Encode an MQTT will."""
    return heartbeat_pb2.Will(cluster_id=cluster_id, node=node, incarnation=incarnation).SerializeToString()


def read_will(payload: bytes, membership: KnownNodes) -> tuple[NodeId, Incarnation]:
    """Decode an MQTT will into the node and incarnation that lost its connection. Raises Rejected."""
    if len(payload) > MAX_HEARTBEAT_BYTES:
        raise Rejected(IgnoreReason.OVERSIZED, f"will of {len(payload)} bytes; the limit is {MAX_HEARTBEAT_BYTES}")
    try:
        proto = heartbeat_pb2.Will.FromString(payload)
    except DecodeError:
        raise Rejected(IgnoreReason.MALFORMED, "not a Will message") from None
    check_origin(proto.cluster_id, proto.node, membership)
    return NodeId(proto.node), Incarnation(number(proto.incarnation, "incarnation"))


def address_bytes(cluster_id: str, node: NodeId, host: str) -> bytes:
    """Encode a node's IP address on one network."""
    return heartbeat_pb2.NetworkAddress(cluster_id=cluster_id, node=node, host=host).SerializeToString()


def read_address(payload: bytes, membership: KnownNodes) -> tuple[NodeId, str]:
    """Decode a node and its IP address on one network. Raises Rejected."""
    try:
        proto = heartbeat_pb2.NetworkAddress.FromString(payload)
        host = str(ipaddress.ip_address(proto.host))
    except DecodeError, ValueError:
        raise Rejected(IgnoreReason.MALFORMED, "not a NetworkAddress message with an IP address") from None
    check_origin(proto.cluster_id, proto.node, membership)
    return NodeId(proto.node), host


def check_origin(cluster_id: str, sender: int, membership: KnownNodes) -> None:
    if cluster_id != membership.cluster_id:
        raise Rejected(
            IgnoreReason.FOREIGN_CLUSTER, f"from cluster {cluster_id[:64]!r}", f"node {sender} of {cluster_id[:64]!r}"
        )
    if sender not in membership.nodes:
        raise Rejected(IgnoreReason.UNKNOWN_SENDER, f"node {sender} is not a host of this cluster", f"node {sender}")


def heartbeat_to_proto(cluster_id: str, beat: m.Heartbeat) -> heartbeat_pb2.Heartbeat:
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
        storage_age_us=beat.storage_age_us,
        guarantee_us=beat.guarantee_us,
        interval_us=beat.interval_us,
    )
    proto.unlinked.extend(beat.unlinked)
    proto.roles_version = beat.roles_version
    proto.lacks_client_link = beat.lacks_client_link
    for unheard in beat.unheard:
        proto.unheard.add(network=unheard.network, nodes=unheard.nodes)
    add = proto.hears.add
    for heard in beat.hears:
        add(node=heard.node, incarnation=heard.incarnation, sequence=heard.sequence, late=heard.late)
    return proto


class _LazyHeardList(Sequence[m.Heard]):
    """A heartbeat's list of heard peers, decoded lazily. Invalid entries are skipped.

    A node mostly needs only its own entry, so that entry comes first. With 64 nodes, decoding all entries would take
    80% of the time spent on a heartbeat.
    """

    def __init__(self, entries: Sequence[heartbeat_pb2.Heard], node: NodeId) -> None:
        self._entries = entries
        self._node = node

    def _own_index(self) -> int:
        """Return the index of this node's entry, or -1. Entries are sorted by node id, with few gaps."""
        at = min(len(self._entries), self._node) - 1
        while at >= 0 and self._entries[at].node > self._node:
            at -= 1
        return at if at >= 0 and self._entries[at].node == self._node else -1

    def __iter__(self) -> Iterator[m.Heard]:
        own = self._own_index()
        if own >= 0:
            yield from _heard(self._entries[own])
        for at, entry in enumerate(self._entries):
            if at != own:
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
        late = tuple(entry.late) if entry.late else ()
        yield m.Heard(NodeId(entry.node), Incarnation(entry.incarnation), entry.sequence, late)


def heartbeat_from_proto(proto: heartbeat_pb2.Heartbeat, node: NodeId) -> m.Heartbeat:
    numbers = (
        proto.store, proto.incarnation, proto.sequence, proto.term, proto.last_index, proto.commit
    )  # fmt: skip
    if max(numbers) > MAX_NUMBER or proto.leader > MAX_NODES or not 1 <= proto.node <= MAX_NODES:
        raise Rejected(IgnoreReason.OUT_OF_RANGE, "a heartbeat field is out of range", f"node {proto.node}")
    if len(proto.hears) > MAX_NODES:
        raise Rejected(IgnoreReason.OUT_OF_RANGE, f"the heartbeat lists {len(proto.hears)} peers", f"node {proto.node}")
    if len(proto.unlinked) > MAX_VM_LINKS or any(len(network) > MAX_NETWORK_NAME for network in proto.unlinked):
        raise Rejected(IgnoreReason.OUT_OF_RANGE, "its networks", "too many networks, or a network name is too long")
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
        _LazyHeardList(proto.hears, node),
        tuple(sorted(set(proto.unlinked))),
        proto.ignores,
        proto.redirected,
        min(proto.storage_age_us, MAX_NUMBER),
        _unheard(proto) if proto.unheard else (),
        min(proto.roles_version, MAX_NUMBER),
        lacks_client_link=proto.lacks_client_link,
        guarantee_us=min(proto.guarantee_us, MAX_DURATION_US),
        interval_us=min(proto.interval_us, MAX_DURATION_US),
    )


def _unheard(proto: heartbeat_pb2.Heartbeat) -> tuple[m.Unheard, ...]:
    if len(proto.unheard) > MAX_NETWORKS or any(len(unheard.nodes) > MAX_NODES for unheard in proto.unheard):
        raise Rejected(IgnoreReason.OUT_OF_RANGE, "the heartbeat lists too many silent routes", f"node {proto.node}")
    return tuple(m.Unheard(unheard.network, tuple(map(NodeId, unheard.nodes))) for unheard in proto.unheard)


def number(value: int, name: str = "a number") -> int:
    if value > MAX_NUMBER:
        raise Rejected(IgnoreReason.OUT_OF_RANGE, f"{name} is {value}")
    return value


def text(value: str, limit: int = MAX_TEXT) -> str:
    if len(value) > limit:
        raise Rejected(IgnoreReason.OVERSIZED, f"text of {len(value)} characters")
    return value


MAX_ENVELOPE_BYTES: Final = channels.MAX_MESSAGE_BYTES - 64 * 1024
"""The gRPC message size limit, minus space for framing."""
MAX_ENTRIES: Final = 8_192
"""Limit on entries per AppendEntries. The smallest entry takes about 30 bytes encoded and 300 in memory."""
MAX_SNAPSHOT_BYTES: Final = 128 << 20
MAX_NAME: Final = 256
"""Limit for group names, codes and outcomes. Windows allows 64 characters in a VM name, and JSON may escape them."""

MAX_MIGRATION_BYTES: Final = 8 * 1024
"""Four times the largest real migration message, which is under 2 KiB."""

_OUTCOMES: Final = frozenset({"ONLINE", "OFFLINE", "FAILED", "PENDING"})
MAX_RESOURCES: Final = 256
"""Limit on resources per group report; real groups have far fewer."""


@dataclass(frozen=True, slots=True)
class Delivery:
    """A message from a peer, with the sender's identity."""

    sender: NodeId
    store: StoreId
    incarnation: Incarnation
    message: m.Message


def envelope_bytes(
    membership: KnownNodes, store: StoreId, incarnation: Incarnation, to: NodeId, message: m.Message
) -> bytes:
    """Encode a message for one peer. Raises Rejected(OVERSIZED) if it is too large for the peer to accept.
    Use `join` to send several envelopes together.
    """
    envelope = consensus_pb2.Envelope(
        cluster_id=membership.cluster_id,
        sender=membership.node,
        store=store,
        incarnation=incarnation,
        receiver=to,
        **_envelope_field(message),
    )
    data = envelope.SerializeToString()
    if len(data) > MAX_ENVELOPE_BYTES:
        raise Rejected(
            IgnoreReason.OVERSIZED, f"{type(message).__name__} of {len(data)} bytes", f"node {membership.node}"
        )
    return data


def join(envelopes: Sequence[bytes]) -> bytes:
    """Combine encoded envelopes for one receiver into one payload, using the first envelope's `more` field.

    Concatenating encoded protobuf messages merges them.
    """
    if len(envelopes) == 1:
        return envelopes[0]
    return envelopes[0] + consensus_pb2.Envelope(more=envelopes[1:]).SerializeToString()


def read(data: bytes, membership: KnownNodes) -> Iterator[Delivery | Rejected]:
    """Yield each message of a payload in order, or a Rejected for an invalid one. Never raises."""
    if len(data) > MAX_ENVELOPE_BYTES:
        yield Rejected(IgnoreReason.OVERSIZED, f"payload of {len(data)} bytes; the limit is {MAX_ENVELOPE_BYTES}")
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
        return Rejected(IgnoreReason.MALFORMED, "not an Envelope message")


def _delivery(envelope: consensus_pb2.Envelope, membership: KnownNodes) -> Delivery | Rejected:
    try:
        check_origin(envelope.cluster_id, envelope.sender, membership)
    except Rejected as error:
        return error
    sender = f"node {envelope.sender}"
    if envelope.receiver != membership.node:
        return Rejected(IgnoreReason.WRONG_RECEIVER, f"addressed to node {envelope.receiver}", sender)
    if envelope.sender == membership.node:
        return Rejected(IgnoreReason.UNKNOWN_SENDER, "the sender claims to be this node", sender)
    try:
        store = StoreId(number(envelope.store, "store"))
        incarnation = Incarnation(number(envelope.incarnation, "incarnation"))
        return Delivery(NodeId(envelope.sender), store, incarnation, _message(envelope))
    except Rejected as error:
        return Rejected(error.reason, error.detail, sender)


_FIELD_OF_MESSAGE: Final[dict[type[m.Message], str]] = {
    m.PreVote: "pre_vote",
    m.PreVoteReply: "pre_vote_reply",
    m.RequestVote: "request_vote",
    m.VoteReply: "vote_reply",
    m.AppendEntries: "append_entries",
    m.AppendReply: "append_reply",
    m.InstallSnapshot: "install_snapshot",
    m.TimeoutNow: "timeout_now",
    m.Nominate: "nominate",
    m.GroupReport: "group_report",
    m.Forward: "forward",
    m.Forwarded: "forwarded",
}
"""The field of the envelope for each message that `_CONVERTER` handles."""
_MESSAGE_OF_FIELD: Final = {field: kind for kind, field in _FIELD_OF_MESSAGE.items()}


def _envelope_field(message: m.Message) -> dict[str, Any]:
    if type(message) in MIGRATION_MESSAGES:
        return {"migration": canonical_json.dump(message)}
    return {_FIELD_OF_MESSAGE[type(message)]: _CONVERTER.encode(message)}


def _message(envelope: consensus_pb2.Envelope) -> m.Message:
    field = envelope.WhichOneof("message")
    if field is None:
        raise Rejected(IgnoreReason.MALFORMED, "the envelope is empty or has an unknown message type")
    try:
        if field == "migration":
            return _migration_from_bytes(envelope.migration)
        if field == "append_entries":
            return _append_from_proto(envelope.append_entries)
        return _CONVERTER.decode(_MESSAGE_OF_FIELD[field], getattr(envelope, field))
    except (Failure, canonical_json.Malformed) as error:
        raise Rejected(IgnoreReason.MALFORMED, f"{field}: {error}") from None


def _migration_from_bytes(data: bytes) -> m.MigrationMessage:
    if len(data) > MAX_MIGRATION_BYTES:
        raise Rejected(IgnoreReason.OVERSIZED, f"migration message of {len(data)} bytes")
    return canonical_json.load_tagged(MIGRATION_MESSAGES, data)


def _append_from_proto(proto: consensus_pb2.AppendEntries) -> m.AppendEntries:
    _check_count(proto.entries, MAX_ENTRIES, "entries")
    message = _CONVERTER.decode(m.AppendEntries, proto)
    for expected, entry in enumerate(message.entries, message.prev_index + 1):
        if entry.index != expected:
            raise Rejected(IgnoreReason.MALFORMED, f"expected entry {expected}, got {entry.index}")
    return message


def _check_count(items: Sized, limit: int, name: str) -> None:
    if len(items) > limit:
        raise Rejected(IgnoreReason.OUT_OF_RANGE, f"{len(items)} {name}; the limit is {limit}")


@lru_cache(maxsize=1)  # the same snapshot goes to every follower that needs it
def _compressed(database: bytes) -> bytes:
    """Compress a snapshot. Beyond about 3,000 VMs, it would not fit in a message otherwise."""
    return zlib.compress(database, 1)


def _decompressed(data: bytes) -> bytes:
    reader = zlib.decompressobj()
    try:
        database = reader.decompress(data, MAX_SNAPSHOT_BYTES)
    except zlib.error as error:
        raise Rejected(IgnoreReason.MALFORMED, f"snapshot: {error}") from None
    if not reader.eof:
        raise Rejected(
            IgnoreReason.MALFORMED, f"the snapshot is incomplete, or has more than {MAX_SNAPSHOT_BYTES} bytes"
        )
    return database


def _configuration_from_proto(proto: consensus_pb2.Configuration) -> Configuration:
    configuration = _CONVERTER.decode(Configuration, proto)
    voters = configuration.voters
    if len(voters) > MAX_NODES or any(a.node >= b.node for a, b in pairwise(voters)):
        raise Rejected(IgnoreReason.MALFORMED, "too many voters, or voters not sorted by node")
    return configuration


def _resources_to_proto(resources: Iterable[tuple[str, ResourceState]]) -> list[consensus_pb2.ResourceReport]:
    return [consensus_pb2.ResourceReport(name=name, state=state.name) for name, state in resources]


def _resources_from_proto(rows: Sequence[consensus_pb2.ResourceReport]) -> tuple[tuple[str, ResourceState], ...]:
    _check_count(rows, MAX_RESOURCES, "resources")
    for row in rows:
        if row.state not in ResourceState.__members__:
            raise Rejected(IgnoreReason.MALFORMED, f"unknown resource state {row.state[:40]!r}")
    return tuple((text(row.name, MAX_NAME), ResourceState[row.state]) for row in rows)


def _outcome(name: str) -> str:
    if name not in _OUTCOMES:
        raise Rejected(IgnoreReason.MALFORMED, f"unknown outcome {name[:40]!r}")
    return name


def _node(value: int) -> NodeId:
    if not NO_NODE < value <= MAX_NODES:
        raise Rejected(IgnoreReason.OUT_OF_RANGE, f"node id {value}")
    return NodeId(value)


def _record_to_proto(record: object) -> dict[str, Any]:
    return _CONVERTER.encode(record)


def _optional_json(kind: type) -> ProtoRule:
    """Return the rule for a field of bytes that holds JSON, or is empty for None."""
    return ProtoRule(
        encode=lambda value: b"" if value is None else canonical_json.dump(value),
        decode=lambda data: canonical_json.load(kind, data) if data else None,
    )


_NAME: Final = ProtoRule(decode=partial(text, limit=MAX_NAME))
_REQUEST_ID: Final = ProtoRule(decode=partial(text, limit=MAX_REQUEST_ID))
_CONVERTER: Final[ProtoConverter] = ProtoConverter(
    {
        # Every number and text is limited, including those of a field that is added later.
        int: ProtoRule(decode=number),
        str: ProtoRule(lambda reason: reason[:MAX_TEXT], text),
        m.AppendEntries: ProtoRule(_record_to_proto, _append_from_proto),
        Configuration: ProtoRule(_record_to_proto, _configuration_from_proto),
        (Configuration, "resource"): _optional_json(WitnessResource),
        (Voter, "node"): ProtoRule(decode=_node),
        (m.Entry, "command"): ProtoRule(canonical_json.dump, partial(canonical_json.load_tagged, COMMANDS)),
        (m.InstallSnapshot, "database"): ProtoRule(_compressed, _decompressed),
        (m.GroupReport, "group"): _NAME,
        (m.GroupReport, "outcome"): ProtoRule(decode=_outcome),
        (m.GroupReport, "resources"): ProtoRule(_resources_to_proto, _resources_from_proto),
        (Request, "operation"): ProtoRule(operation_codec.to_proto, operation_codec.from_proto),
        (Request, "id"): _REQUEST_ID,
        (m.Forwarded, "request"): _REQUEST_ID,
        (Outcome, "code"): _NAME,
    }
)
