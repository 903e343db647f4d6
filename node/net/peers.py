"""Messages between nodes: the Consensus service, the queue to each peer, probes, and the way over the buses.

Messages to one peer leave in order, with one call in flight. What has waited longer than a call may take is dropped,
and so is what a failed call carried: messages may be lost, and their answers are messages of their own. Whatever waits
while a call is in flight travels together in the next one (measured: a call takes 0.4 ms and costs 0.35 ms of CPU on
both sides together; several in flight gained nothing, so a burst of 20 reports would have cost 20 times that).

From the first call that fails until one succeeds, messages go over the buses as well: whoever is heard there can lead,
follow and be given VMs. Heartbeats do not, for they are on the buses anyway.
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
"""A call that a busy machine delays by a scheduling quantum or two is not lost."""
MAX_WAITING: Final = 512
"""Messages waiting for one peer. A peer that answers never has more than a burst waiting (a report per group)."""
MAX_TOGETHER_BYTES: Final = MAX_ENVELOPE_BYTES - 1024
MAX_TOGETHER: Final = 256
"""Messages of one call: above, the receiver would be busy with one peer for too long."""
SERVICE: Final = consensus_pb2.DESCRIPTOR.services_by_name["Consensus"].full_name
METHOD: Final = "Deliver"
ANOTHERS: Final = (Reason.WRONG_RECEIVER, Reason.FOREIGN_CLUSTER)
"""Reasons that say that a message was meant for another node."""
TAKEN: Final = consensus_pb2.Delivered().SerializeToString()


ByBus: TypeAlias = Callable[[NodeId, bytes], None]


def _nowhere(_: NodeId, __: bytes) -> None:
    """The `by_bus` of a node without buses."""


class Receiver(Protocol):
    """Who wants to know what peers say; called on the loop's thread, must not raise."""

    def message(self, delivery: Delivery) -> None: ...


class Peers:
    """All peers of one node. `run` sends; nothing leaves before `identify`."""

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
        """`by_bus`: sends a peer a payload over the buses."""
        self._membership = membership
        self._cuts = cuts
        self._ignored = ignored
        self._identity: tuple[StoreId, Incarnation] | None = None
        self._deadline_s = max(MIN_DEADLINE_S, deadline_s)
        self._addresses = dict(addresses)
        self._lines = {node: _Line(node, self._deadline_s, log, by_bus) for node in addresses}
        self._tasks: asyncio.TaskGroup | None = None

    def identify(self, store: StoreId, incarnation: Incarnation) -> None:
        """Speak under this identity from now on."""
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
        """On a wire that loses, doubles and delays; what is late may be overtaken."""
        if random.random() < quality.loss:
            return
        delay_s = random.uniform(0.0, 2.0 * quality.message_delay_us / US_PER_S)
        later = asyncio.get_running_loop().call_later
        later(delay_s, line.push, envelope, on_buses)
        if random.random() < quality.doubling:
            later(delay_s + random.uniform(0.0, self._deadline_s / 2), line.push, envelope, on_buses)

    def probe(self, node: NodeId, answer: Callable[[ProbeOutcome], None]) -> None:
        """Try to connect to a peer's port; `answer` is called exactly once, later."""
        assert self._tasks is not None, "probes need a running `run`"
        self._tasks.create_task(self._probe(node, answer), name=f"probe of node {node}")

    def lost(self) -> dict[str, int]:
        """How many messages were dropped, by peer and reason."""
        return {
            f"node {node}: {reason}": count
            for node, line in self._lines.items()
            for reason, count in sorted(line.dropped.items())
        }

    async def run(self) -> None:
        """Send to every peer until cancelled."""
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
    """The way to one peer: a bounded queue, and the task that empties it."""

    def __init__(self, node: NodeId, deadline_s: float, log: Logger, by_bus: ByBus) -> None:
        self._node = node
        self._deadline_s = deadline_s
        self._log = log
        self._by_bus = by_bus
        self._waiting: deque[tuple[float, bytes, bool]] = deque()  # the last: it is on the buses already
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
            await self._wake.wait()  # most followers never call each other
            caller = channels.Caller(host, port, _deliver)
            try:
                while await self._has_more():
                    await self._call(caller)
            finally:
                await caller.close()

    async def _has_more(self) -> bool:
        """Wait for something to send. False: the peer does not answer, and nobody speaks to it any more.

        Its channel is closed then, which would go on trying to connect twice a second.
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
        """Send over the buses what a call did not deliver, and what has waited for it."""
        late = [envelope for envelope, on_buses in batch if not on_buses]
        late += [envelope for _, envelope, on_buses in self._waiting if not on_buses]
        self._waiting = deque((expires, envelope, True) for expires, envelope, _ in self._waiting)
        for envelope in late:
            self._by_bus(self._node, envelope)

    def _take(self) -> list[tuple[bytes, bool]]:
        """What travels in the next call: in order, without what is too old."""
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
        """Log changes only: a dead peer fails every call."""
        if outcome is not self._last:
            self._last = outcome
            self._log.debug("messages to peer", peer=self._node, outcome=outcome.value, detail=detail[:200])


def _deliver(channel: grpc.aio.Channel) -> grpc.aio.UnaryUnaryMultiCallable[bytes, bytes]:
    method: grpc.aio.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary(f"/{SERVICE}/{METHOD}")
    return method


async def knock(host: str, port: int, deadline_s: float) -> ProbeOutcome:
    """Connect to a port and hang up."""
    loop = asyncio.get_running_loop()
    try:
        async with asyncio.timeout(deadline_s):
            transport, _ = await loop.create_connection(asyncio.Protocol, host, port)
    except ConnectionRefusedError:
        return ProbeOutcome.REFUSED
    except OSError:  # TimeoutError is one
        return ProbeOutcome.UNKNOWN
    transport.abort()
    return ProbeOutcome.ANSWERED


def hand_on(
    payload: bytes, origin: str, membership: Membership, receiver: Receiver, cuts: Cuts, ignored: OncePerSender
) -> bool:
    """Give a receiver the messages of one payload, but for those that are cut off or unreadable.

    False when it was meant for another node.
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
    """Serve Consensus. Payloads are taken as bytes, so that unreadable ones are counted like all others.

    A sender that means another node is told that this is not the one: a machine may have got the address of a node that
    is away, and would take its messages for as long as the connection lasts.
    """

    async def deliver(payload: bytes, context: grpc.aio.ServicerContext[bytes, bytes]) -> bytes:
        if not hand_on(payload, _origin(context.peer()), membership, receiver, cuts, ignored):
            await context.abort(grpc.StatusCode.UNAVAILABLE, f"this is node {membership.node}")
        return TAKEN

    handler: grpc.RpcMethodHandler[bytes, bytes] = grpc.unary_unary_rpc_method_handler(deliver)
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler(SERVICE, {METHOD: handler}),))


def _origin(peer: str) -> str:
    """`ipv4:10.0.0.1:4711` without the port, which changes with every connection."""
    return peer.rpartition(":")[0] or peer


# ----------------------------------------------------------------------------------------------------------------------
# Messages between peers over the heartbeat networks, where direct calls fail: cut into parts that a broker takes.
#
# What the messages say is not read here. Parts may be lost, and come once from each bus; a payload is handed on when it
# is whole, and only once.

MAX_PART_BYTES: Final = 60 * 1024
"""Brokers are set up for packets of 64 KiB, with a header and a topic."""
MAX_PARTS: Final = MAX_ENVELOPE_BYTES // MAX_PART_BYTES + 1
REMEMBERED: Final = 256
"""Payloads of one peer that have been handed on; their copies from the other bus are not far behind."""
_HEADER: Final = struct.Struct(">HQHH")
"""Sender, number of the payload, which part of it this is, and how many there are."""


class Fragmenter:
    """Cuts what one node says. Numbers begin anywhere, so that a restarted node is not taken for its old self."""

    def __init__(self, node: NodeId) -> None:
        self._node = node
        self._number = random.getrandbits(63)

    def parts(self, payload: bytes) -> Iterator[bytes]:
        """A payload of up to MAX_ENVELOPE_BYTES as messages for a bus."""
        self._number += 1
        count = max(1, -(-len(payload) // MAX_PART_BYTES))
        for at in range(count):
            data = payload[at * MAX_PART_BYTES : (at + 1) * MAX_PART_BYTES]
            yield _HEADER.pack(self._node, self._number, at, count) + data


class Reassembler:
    """Joins what peers say: of each peer and bus the payload that came last."""

    def __init__(self) -> None:
        self._begun: dict[tuple[str, int], tuple[int, dict[int, bytes]]] = {}
        self._taken: dict[int, deque[int]] = {}

    def take(self, bus: str, message: bytes) -> bytes | None:
        """The payload that this part completes, if it does. Raises Rejected."""
        if not _HEADER.size <= len(message) <= _HEADER.size + MAX_PART_BYTES:
            raise Rejected(Reason.MALFORMED, f"a part of {len(message)} bytes")
        sender, number, at, count = _HEADER.unpack_from(message)
        if not 0 < sender <= MAX_NODES or not at < count <= MAX_PARTS:
            raise Rejected(Reason.OUT_OF_RANGE, f"part {at} of {count} of node {sender}")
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
