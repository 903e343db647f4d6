"""Direct messages between nodes: the Consensus service, a send queue per peer, and port probes.

Messages to a peer are sent in order, with one call in flight. Delivery is best effort: a message is dropped if its call
fails or it waits longer than the call timeout. Replies are separate messages. Messages queued during a call are batched
into the next one, because a call costs about 0.35 ms of CPU and concurrent calls are no faster.

From the first failed call until one succeeds, messages are also sent over the buses. A node that is reachable only over
the buses can therefore still lead, follow and own VMs. Heartbeats are not resent, as they already use the buses.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections import Counter, deque
from collections.abc import Callable, Mapping
from functools import partial
from typing import Final, Protocol, TypeAlias

import grpc
import grpc.aio

from hvcluster.v1 import consensus_pb2
from model.cluster.vocabulary import Incarnation, NodeId, StoreId
from model.links.impairment import HEADER_BYTES
from model.links.table import Hop, LinkKind
from node.core.interface.events import ProbeOutcome
from node.core.interface.messages import Heartbeat, Message
from runtime.process.logs import Logger, OncePerSender
from runtime.rpc import channels, guard
from runtime.rpc.channels import CallOutcome
from runtime.security.access import node_server_name
from runtime.security.credentials import is_locked_out

from . import codec
from .codec import MAX_ENVELOPE_BYTES, Delivery, IgnoreReason, KnownNodes, Rejected
from .link_faults import Direction, LinkFaults

MIN_DEADLINE_S: Final = 0.1
"""Minimum call timeout, so that a call survives a scheduling delay on a busy machine."""
MAX_QUEUED: Final = 512
"""Limit on messages queued per peer. The queue of a responsive peer never exceeds about one report per group."""
MAX_BATCH_BYTES: Final = MAX_ENVELOPE_BYTES - 1024
JOIN_OVERHEAD_BYTES: Final = 8
MAX_BATCH: Final = 256
"""Limit on messages per call, so that one peer cannot occupy the receiver for too long."""
SERVICE: Final = consensus_pb2.DESCRIPTOR.services_by_name["Consensus"].full_name
METHOD: Final = "Deliver"
MISADDRESSED: Final = (IgnoreReason.WRONG_RECEIVER, IgnoreReason.FOREIGN_CLUSTER)
"""Reasons that indicate a message was meant for another node."""
DELIVERED: Final = consensus_pb2.Delivered().SerializeToString()


ByBus: TypeAlias = Callable[[NodeId, bytes], None]


def _discard(_: NodeId, __: bytes) -> None:
    """Do nothing. This is the `by_bus` callback of a node without buses."""


class Receiver(Protocol):
    """Receives messages from peers. It is called on the event loop's thread and must not raise."""

    def message(self, delivery: Delivery) -> None: ...


class Peers:
    """Sends messages to a node's peers while `run` is active. Nothing is sent until `identify` has been called."""

    def __init__(
        self,
        addresses: Mapping[NodeId, tuple[str, int]],
        *,
        membership: KnownNodes,
        cuts: LinkFaults,
        ignored: OncePerSender,
        log: Logger,
        deadline_s: float,
        probe_s: float = 0.0,
        by_bus: ByBus = _discard,
    ) -> None:
        """Create the queues. `probe_s`, if set, replaces `deadline_s` for probes. `by_bus` sends over the buses."""
        self._membership = membership
        self._cuts = cuts
        self._ignored = ignored
        self._identity: tuple[StoreId, Incarnation] | None = None
        self._deadline_s = max(MIN_DEADLINE_S, deadline_s)
        self._probe_s = max(MIN_DEADLINE_S, probe_s or deadline_s)
        self._addresses = dict(addresses)
        self._queues = {node: _PeerQueue(node, self._deadline_s, log, by_bus) for node in addresses}
        self._tasks: asyncio.TaskGroup | None = None

    def identify(self, store: StoreId, incarnation: Incarnation) -> None:
        """Use this identity for all further messages."""
        self._identity = (store, incarnation)

    def send(self, to: NodeId, message: Message) -> None:
        """Queue a message to a peer; it may be lost."""
        queue = self._queues.get(to)
        if queue is None or self._identity is None:
            self._ignored.report("no-address", f"node {to}", "the configuration has no address for it")
            return
        if self._cuts.loses(LinkKind.PEERS, str(to), Direction.OUT) or is_locked_out(self._membership.cluster_id, to):
            return
        try:
            envelope = codec.envelope_bytes(self._membership, *self._identity, to, message)
        except Rejected as error:
            self._ignored.report(f"unsendable-{error.reason.value}", error.sender, error.detail)
            return
        on_buses = isinstance(message, Heartbeat)
        if self._cuts.shaper.rules:
            self._cuts.send_datagram(self._hop(to), len(envelope), partial(queue.push, envelope, on_buses))
        else:
            queue.push(envelope, on_buses)

    def _hop(self, to: NodeId) -> Hop:
        return Hop(LinkKind.PEERS, self._cuts.node, str(to))

    def probe(self, node: NodeId, callback: Callable[[ProbeOutcome], None]) -> None:
        """Try to connect to a peer's port. `callback` is called exactly once, asynchronously."""
        assert self._tasks is not None, "run() is not running"
        self._tasks.create_task(self._probe(node, callback), name=f"probe of node {node}")

    def lost(self) -> dict[str, int]:
        """Return the number of dropped messages, by peer and reason."""
        return {
            f"node {node}: {reason}": count
            for node, queue in self._queues.items()
            for reason, count in sorted(queue.dropped.items())
        }

    async def run(self) -> None:
        """Send queued messages until cancelled."""
        async with asyncio.TaskGroup() as self._tasks:
            for node, queue in self._queues.items():
                server = node_server_name(self._membership.cluster_id, node)
                self._tasks.create_task(queue.run(*self._addresses[node], server), name=f"messages to node {node}")

    async def _probe(self, node: NodeId, callback: Callable[[ProbeOutcome], None]) -> None:
        address = self._addresses.get(node)
        outcome = ProbeOutcome.UNKNOWN
        blocked = self._cuts.shaper.blocks((self._hop(node),), HEADER_BYTES)
        if address is not None and not blocked and not self._cuts.loses(LinkKind.PEERS, str(node), Direction.BOTH):
            outcome = await probe_port(*address, self._probe_s)
        callback(outcome)


class _PeerQueue:
    """A bounded send queue for one peer, and the task that drains it."""

    def __init__(self, node: NodeId, deadline_s: float, log: Logger, by_bus: ByBus) -> None:
        self._node = node
        self._deadline_s = deadline_s
        self._log = log
        self._by_bus = by_bus
        self._queued: deque[tuple[float, bytes, bool]] = deque()  # (expiry, envelope, already sent on the buses)
        self._for_buses: list[bytes] = []
        self._wake = asyncio.Event()
        self._last = CallOutcome.OK
        self.dropped: Counter[str] = Counter()

    def push(self, envelope: bytes, on_buses: bool) -> None:
        if self._last is not CallOutcome.OK and not on_buses:
            self._queue_for_buses(envelope)
            on_buses = True
        if len(self._queued) >= MAX_QUEUED:
            self._queued.popleft()
            self.dropped["queue-full"] += 1
        self._queued.append((time.monotonic() + self._deadline_s, envelope, on_buses))
        self._wake.set()

    async def run(self, host: str, port: int, server: str) -> None:
        while True:
            await self._wake.wait()  # connect lazily: most followers never call each other
            caller = channels.PeerClient(host, port, _deliver, server)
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

    async def _call(self, caller: channels.PeerClient[grpc.aio.UnaryUnaryMultiCallable[bytes, bytes]]) -> None:
        self._wake.clear()
        while batch := self._next_batch():
            payload = codec.join([envelope for envelope, _ in batch])
            result = await caller.unary(lambda deliver: deliver, payload, self._deadline_s)
            if result.outcome is not CallOutcome.OK:
                self.dropped[result.outcome.value] += len(batch)
                self._fall_back_to_buses(batch)
            self._log_outcome(result.outcome, result.detail)

    def _fall_back_to_buses(self, batch: list[tuple[bytes, bool]]) -> None:
        """Send a failed batch, and the messages queued behind it, over the buses."""
        unsent = [envelope for envelope, on_buses in batch if not on_buses]
        unsent += [envelope for _, envelope, on_buses in self._queued if not on_buses]
        self._queued = deque((expires, envelope, True) for expires, envelope, _ in self._queued)
        for envelope in unsent:
            self._queue_for_buses(envelope)

    def _queue_for_buses(self, envelope: bytes) -> None:
        """Collect the messages of one turn of the event loop. A late peer would fall further behind on single ones."""
        if not self._for_buses:
            asyncio.get_running_loop().call_soon(self._send_by_buses)
        elif len(self._for_buses) >= MAX_BATCH or _joined_size([*self._for_buses, envelope]) > MAX_BATCH_BYTES:
            self._send_by_buses()
        self._for_buses.append(envelope)

    def _send_by_buses(self) -> None:
        self._by_bus(self._node, codec.join(self._for_buses))
        self._for_buses = []

    def _next_batch(self) -> list[tuple[bytes, bool]]:
        """Dequeue the next batch, dropping expired messages."""
        batch: list[tuple[bytes, bool]] = []
        size, now = 0, time.monotonic()
        while self._queued and len(batch) < MAX_BATCH:
            expires, envelope, on_buses = self._queued[0]
            if now > expires:
                self.dropped["too-late"] += 1
            elif batch and size + len(envelope) > MAX_BATCH_BYTES:
                break
            else:
                batch.append((envelope, on_buses))
                size += len(envelope) + JOIN_OVERHEAD_BYTES
            self._queued.popleft()
        return batch

    def _log_outcome(self, outcome: CallOutcome, detail: str) -> None:
        """Log a call's outcome only if it has changed, because every call to a dead peer fails."""
        if outcome is not self._last:
            self._last = outcome
            self._log.debug("messages to peer", peer=self._node, outcome=outcome.value, detail=detail[:200])


def _joined_size(envelopes: list[bytes]) -> int:
    return sum(map(len, envelopes)) + JOIN_OVERHEAD_BYTES * len(envelopes)


def _deliver(channel: grpc.aio.Channel) -> grpc.aio.UnaryUnaryMultiCallable[bytes, bytes]:
    method: grpc.aio.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary(f"/{SERVICE}/{METHOD}")
    return method


async def probe_port(host: str, port: int, deadline_s: float) -> ProbeOutcome:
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


def deliver_payload(
    payload: bytes,
    origin: str,
    membership: KnownNodes,
    receiver: Receiver,
    cuts: LinkFaults,
    ignored: OncePerSender,
    sender: int | None = None,
) -> bool:
    """Deliver the messages of a payload, except invalid ones and those on a cut link.

    If `sender` is given, it is the node that sent the payload, and messages in the name of any other are refused.
    Return False if the payload was meant for another node.
    """
    ours = True
    for item in codec.read(payload, membership):
        if isinstance(item, Rejected):
            ours = ours and item.reason not in MISADDRESSED
            ignored.report(item.reason.value, f"{origin}: {item.sender}", item.detail)
        elif sender not in (None, item.sender):
            ignored.report(IgnoreReason.IMPERSONATION.value, origin, f"a message in the name of node {item.sender}")
        elif not cuts.loses(LinkKind.PEERS, str(item.sender), Direction.IN):
            receiver.message(item)
    return ours


def add_to_server(
    server: grpc.aio.Server, membership: KnownNodes, receiver: Receiver, cuts: LinkFaults, ignored: OncePerSender
) -> None:
    """Register the Consensus service. Payloads are received as bytes, so that malformed ones can be counted.

    The call fails if its payload is addressed to another node. This machine may have taken over the address of an
    absent node, and would otherwise swallow that node's messages for as long as the connection lasts.
    """

    async def deliver(payload: bytes, context: grpc.aio.ServicerContext[bytes, bytes]) -> bytes:
        sender = guard.calling_node(membership.cluster_id)
        if not deliver_payload(payload, guard.origin(context), membership, receiver, cuts, ignored, sender):
            await context.abort(grpc.StatusCode.UNAVAILABLE, f"this is node {membership.node}")
        return DELIVERED

    handler: grpc.RpcMethodHandler[bytes, bytes] = grpc.unary_unary_rpc_method_handler(deliver)
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler(SERVICE, {METHOD: handler}),))
