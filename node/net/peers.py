"""Direct messages between nodes: the Consensus service, a send queue per peer, and port probes.

Messages to a peer are sent in order, with one call in flight. Delivery is best effort: a message is dropped if its call
fails or it waits longer than the call timeout. Replies are separate messages. Messages queued during a call are batched
into the next one, because a call costs about 0.35 ms of CPU and concurrent calls gave no gain.

From the first failed call until one succeeds, messages are also sent over the buses. A node that is reachable only
there can therefore still lead, follow and own VMs. Heartbeats are not resent, as they already use the buses.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import struct
import time
from collections import Counter, deque
from collections.abc import Callable, Iterator, Mapping
from typing import Final, Protocol, TypeAlias

import grpc
import grpc.aio

from hvcluster.v1 import consensus_pb2
from model.cluster.vocabulary import MAX_NODES, US_PER_S, Incarnation, NodeId, StoreId
from node.core.interface.events import ProbeOutcome
from node.core.interface.messages import Heartbeat, Message
from runtime.process.logs import Logger, OncePerSender
from runtime.rpc import channels
from runtime.rpc.channels import CallOutcome

from . import codec
from .codec import MAX_ENVELOPE_BYTES, Delivery, Membership, Reason, Rejected
from .wire_faults import PERFECT, Cuts, Direction, Quality, Wire

MIN_DEADLINE_S: Final = 0.1
"""Minimum call timeout, so that a call survives a scheduling delay on a busy machine."""
MAX_WAITING: Final = 512
"""Limit on messages queued per peer. A responsive peer never has more than a burst of one report per group."""
MAX_TOGETHER_BYTES: Final = MAX_ENVELOPE_BYTES - 1024
MAX_TOGETHER: Final = 256
"""Limit on messages per call, so that one peer cannot occupy the receiver for too long."""
SERVICE: Final = consensus_pb2.DESCRIPTOR.services_by_name["Consensus"].full_name
METHOD: Final = "Deliver"
ANOTHERS: Final = (Reason.WRONG_RECEIVER, Reason.FOREIGN_CLUSTER)
"""Reasons that indicate a message was meant for another node."""
TAKEN: Final = consensus_pb2.Delivered().SerializeToString()


ByBus: TypeAlias = Callable[[NodeId, bytes], None]


def _nowhere(_: NodeId, __: bytes) -> None:
    """Do nothing. This is the `by_bus` callback of a node without buses."""


class Receiver(Protocol):
    """Receives messages from peers. It is called on the event loop's thread and must not raise."""

    def message(self, delivery: Delivery) -> None: ...


class Peers:
    """Sends messages to a node's peers while `run` is running. Nothing is sent before `identify`."""

    def __init__(
        self,
        addresses: Mapping[NodeId, tuple[str, int]],
        membership: Membership,
        cuts: Cuts,
        ignored: OncePerSender,
        log: Logger,
        deadline_s: float,
        by_bus: ByBus = _nowhere,
    ) -> None:
        """Create the queues. `by_bus` sends a payload to a peer over the buses."""
        self._membership = membership
        self._cuts = cuts
        self._ignored = ignored
        self._identity: tuple[StoreId, Incarnation] | None = None
        self._deadline_s = max(MIN_DEADLINE_S, deadline_s)
        self._addresses = dict(addresses)
        self._lines = {node: _Line(node, self._deadline_s, log, by_bus) for node in addresses}
        self._tasks: asyncio.TaskGroup | None = None

    def identify(self, store: StoreId, incarnation: Incarnation) -> None:
        """Use this identity for all further messages."""
        self._identity = (store, incarnation)

    def send(self, to: NodeId, message: Message) -> None:
        """Queue a message to a peer; it may be lost."""
        line = self._lines.get(to)
        if line is None or self._identity is None:
            self._ignored.report("no-address", f"node {to}", "no --peer was given for it")
            return
        if self._cuts.loses(Wire.PEER, str(to), Direction.OUT):
            return
        try:
            envelope = codec.envelope_bytes(self._membership, *self._identity, to, message)
        except Rejected as error:
            self._ignored.report(f"unsendable-{error.reason.value}", error.sender, error.detail)
            return
        if self._cuts.quality is PERFECT:
            line.push(envelope, isinstance(message, Heartbeat))
        else:
            self._send_badly(line, envelope, isinstance(message, Heartbeat), self._cuts.quality)

    def _send_badly(self, line: _Line, envelope: bytes, on_buses: bool, quality: Quality) -> None:
        """Send with injected loss, duplication and delay. Delayed messages may be reordered."""
        if random.random() < quality.loss:
            return
        delay_s = random.uniform(0.0, 2.0 * quality.message_delay_us / US_PER_S)
        later = asyncio.get_running_loop().call_later
        later(delay_s, line.push, envelope, on_buses)
        if random.random() < quality.doubling:
            later(delay_s + random.uniform(0.0, self._deadline_s / 2), line.push, envelope, on_buses)

    def probe(self, node: NodeId, answer: Callable[[ProbeOutcome], None]) -> None:
        """Try to connect to a peer's port. `callback` is called exactly once, asynchronously."""
        assert self._tasks is not None, "run() is not running"
        self._tasks.create_task(self._probe(node, answer), name=f"probe of node {node}")

    def lost(self) -> dict[str, int]:
        """Return the number of dropped messages, by peer and reason."""
        return {
            f"node {node}: {reason}": count
            for node, line in self._lines.items()
            for reason, count in sorted(line.dropped.items())
        }

    async def run(self) -> None:
        """Send queued messages until cancelled."""
        async with asyncio.TaskGroup() as self._tasks:
            for node, line in self._lines.items():
                self._tasks.create_task(line.run(*self._addresses[node]), name=f"messages to node {node}")

    async def _probe(self, node: NodeId, answer: Callable[[ProbeOutcome], None]) -> None:
        address = self._addresses.get(node)
        outcome = ProbeOutcome.UNKNOWN
        if address is not None and not self._cuts.loses(Wire.PEER, str(node), Direction.BOTH):
            outcome = await knock(*address, self._deadline_s)
        answer(outcome)


class _Line:
    """A bounded send queue for one peer, and the task that drains it."""

    def __init__(self, node: NodeId, deadline_s: float, log: Logger, by_bus: ByBus) -> None:
        self._node = node
        self._deadline_s = deadline_s
        self._log = log
        self._by_bus = by_bus
        self._waiting: deque[tuple[float, bytes, bool]] = deque()  # (expiry, envelope, already sent on the buses)
        self._wake = asyncio.Event()
        self._last = CallOutcome.OK
        self.dropped: Counter[str] = Counter()

    def push(self, envelope: bytes, on_buses: bool) -> None:
        if self._last is not CallOutcome.OK and not on_buses:
            self._by_bus(self._node, envelope)
            on_buses = True
        if len(self._waiting) >= MAX_WAITING:
            self._waiting.popleft()
            self.dropped["queue-full"] += 1
        self._waiting.append((time.monotonic() + self._deadline_s, envelope, on_buses))
        self._wake.set()

    async def run(self, host: str, port: int) -> None:
        while True:
            await self._wake.wait()  # connect lazily: most followers never call each other
            caller = channels.Caller(host, port, _deliver)
            try:
                while await self._has_more():
                    await self._call(caller)
            finally:
                await caller.close()

    async def _has_more(self) -> bool:
        """Wait for a message to send. Return False if the peer is unreachable and the queue stays empty.

        The caller then closes the channel, which would otherwise keep reconnecting twice a second.
        """
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(None if self._last is CallOutcome.OK else channels.RENEW_AFTER_S):
                await self._wake.wait()
        return self._wake.is_set()

    async def _call(self, caller: channels.Caller[grpc.aio.UnaryUnaryMultiCallable[bytes, bytes]]) -> None:
        self._wake.clear()
        while batch := self._take():
            together = codec.join([envelope for envelope, _ in batch])
            answer = await caller.unary(lambda deliver: deliver, together, self._deadline_s)
            if answer.outcome is not CallOutcome.OK:
                self.dropped[answer.outcome.value] += len(batch)
                self._go_around(batch)
            self._note(answer.outcome, answer.detail)

    def _go_around(self, batch: list[tuple[bytes, bool]]) -> None:
        """Send a failed batch, and the messages queued behind it, over the buses."""
        late = [envelope for envelope, on_buses in batch if not on_buses]
        late += [envelope for _, envelope, on_buses in self._waiting if not on_buses]
        self._waiting = deque((expires, envelope, True) for expires, envelope, _ in self._waiting)
        for envelope in late:
            self._by_bus(self._node, envelope)

    def _take(self) -> list[tuple[bytes, bool]]:
        """Dequeue the next batch, dropping expired messages."""
        batch: list[tuple[bytes, bool]] = []
        size, now = 0, time.monotonic()
        while self._waiting and len(batch) < MAX_TOGETHER:
            expires, envelope, on_buses = self._waiting[0]
            if now > expires:
                self.dropped["too-late"] += 1
            elif batch and size + len(envelope) > MAX_TOGETHER_BYTES:
                break
            else:
                batch.append((envelope, on_buses))
                size += len(envelope) + 8
            self._waiting.popleft()
        return batch

    def _note(self, outcome: CallOutcome, detail: str) -> None:
        """Log only changes of outcome, because every call to a dead peer fails."""
        if outcome is not self._last:
            self._last = outcome
            self._log.debug("messages to peer", peer=self._node, outcome=outcome.value, detail=detail[:200])


def _deliver(channel: grpc.aio.Channel) -> grpc.aio.UnaryUnaryMultiCallable[bytes, bytes]:
    method: grpc.aio.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary(f"/{SERVICE}/{METHOD}")
    return method


async def knock(host: str, port: int, deadline_s: float) -> ProbeOutcome:
    """Connect to a port, disconnect, and return the outcome."""
    loop = asyncio.get_running_loop()
    try:
        async with asyncio.timeout(deadline_s):
            transport, _ = await loop.create_connection(asyncio.Protocol, host, port)
    except ConnectionRefusedError:
        return ProbeOutcome.REFUSED
    except OSError:  # includes TimeoutError
        return ProbeOutcome.UNKNOWN
    transport.abort()
    return ProbeOutcome.ANSWERED


def hand_on(
    payload: bytes, origin: str, membership: Membership, receiver: Receiver, cuts: Cuts, ignored: OncePerSender
) -> bool:
    """Deliver the messages of a payload, except invalid ones and those on a cut link.

    Return False if the payload was meant for another node.
    """
    ours = True
    for item in codec.read(payload, membership):
        if isinstance(item, Rejected):
            ours = ours and item.reason not in ANOTHERS
            ignored.report(item.reason.value, f"{origin}: {item.sender}", item.detail)
        elif not cuts.loses(Wire.PEER, str(item.sender), Direction.IN):
            receiver.message(item)
    return ours


def add_to_server(
    server: grpc.aio.Server, membership: Membership, receiver: Receiver, cuts: Cuts, ignored: OncePerSender
) -> None:
    """Register the Consensus service. Payloads are received as bytes, so that malformed ones can be counted.

    A payload for another node fails the call. This machine may have taken over the address of an absent node, and would
    otherwise swallow that node's messages for as long as the connection lasts.
    """

    async def deliver(payload: bytes, context: grpc.aio.ServicerContext[bytes, bytes]) -> bytes:
        if not hand_on(payload, _origin(context.peer()), membership, receiver, cuts, ignored):
            await context.abort(grpc.StatusCode.UNAVAILABLE, f"this is node {membership.node}")
        return TAKEN

    handler: grpc.RpcMethodHandler[bytes, bytes] = grpc.unary_unary_rpc_method_handler(deliver)
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler(SERVICE, {METHOD: handler}),))


def _origin(peer: str) -> str:
    """Strip the port, which differs for each connection, from a peer such as `ipv4:10.0.0.1:4711`."""
    return peer.rpartition(":")[0] or peer


MAX_PART_BYTES: Final = 60 * 1024
"""Brokers accept packets of 64 KiB, including the header and topic."""
MAX_PARTS: Final = MAX_ENVELOPE_BYTES // MAX_PART_BYTES + 1
REMEMBERED: Final = 256
"""Completed payloads remembered per peer, to drop the copy that soon follows on the other bus."""
_HEADER: Final = struct.Struct(">HQHH")
"""Sender, payload number, fragment index and fragment count."""


class Fragmenter:
    """Splits payloads. Numbering starts at random, so that payloads after a restart are not taken for duplicates."""

    def __init__(self, node: NodeId) -> None:
        self._node = node
        self._number = random.getrandbits(63)

    def parts(self, payload: bytes) -> Iterator[bytes]:
        """Split a payload of up to MAX_ENVELOPE_BYTES into bus messages."""
        self._number += 1
        count = max(1, -(-len(payload) // MAX_PART_BYTES))
        for at in range(count):
            data = payload[at * MAX_PART_BYTES : (at + 1) * MAX_PART_BYTES]
            yield _HEADER.pack(self._node, self._number, at, count) + data


class Reassembler:
    """Reassembles payloads, keeping only the latest incomplete one per peer and bus."""

    def __init__(self) -> None:
        self._begun: dict[tuple[str, int], tuple[int, dict[int, bytes]]] = {}
        self._taken: dict[int, deque[int]] = {}

    def take(self, bus: str, message: bytes) -> bytes | None:
        """Add a fragment, and return its payload if that is now complete. Raises Rejected."""
        if not _HEADER.size <= len(message) <= _HEADER.size + MAX_PART_BYTES:
            raise Rejected(Reason.MALFORMED, f"fragment of {len(message)} bytes")
        sender, number, at, count = _HEADER.unpack_from(message)
        if not 0 < sender <= MAX_NODES or not at < count <= MAX_PARTS:
            raise Rejected(Reason.OUT_OF_RANGE, f"fragment {at} of {count} from node {sender}")
        taken = self._taken.setdefault(sender, deque(maxlen=REMEMBERED))
        if number in taken:
            return None
        known = self._begun.get((bus, sender))
        if known is None or known[0] != number:
            known = self._begun[bus, sender] = (number, {})
        known[1][at] = message[_HEADER.size :]
        if len(known[1]) < count:
            return None
        del self._begun[bus, sender]
        taken.append(number)
        return b"".join(known[1][each] for each in sorted(known[1]))
