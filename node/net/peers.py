"""Messages between nodes: the Consensus service, a send queue per address of a peer, and port probes.

A message takes the network that the core has chosen for its peer, and is dropped if there is none. Messages to an
address are sent in order, with one call in flight. Delivery is best effort: a message is dropped if its call fails or
it waits longer than the call timeout. Replies are separate messages. Messages queued during a call are batched into
the next one, because a call costs about 0.35 ms of CPU and concurrent calls are no faster.
"""

import asyncio
import contextlib
import time
from collections import Counter, defaultdict, deque
from collections.abc import Callable
from functools import partial
from typing import Final, Protocol

import grpc
import grpc.aio

from hvcluster.v1 import consensus_pb2
from model.cluster.vocabulary import Incarnation, NodeId, StoreId
from model.links.impairment import HEADER_BYTES
from model.links.table import LinkKind, call_hops, way_back
from node.core.interface.events import ProbeOutcome
from node.core.interface.messages import Message
from runtime.process.logs import Logger, OncePerSender
from runtime.rpc import channels, guard
from runtime.rpc.channels import CallOutcome
from runtime.security.access import node_server_name
from runtime.security.credentials import is_locked_out

from . import codec
from .codec import MAX_ENVELOPE_BYTES, Delivery, IgnoreReason, KnownNodes, Rejected
from .link_faults import Direction, LinkFaults
from .routes import PeerRoutes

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


class Receiver(Protocol):
    """Receives messages from peers. It is called on the event loop's thread and must not raise."""

    def message(self, delivery: Delivery) -> None: ...


class Peers:
    """Sends messages to a node's peers while `run` is active. Nothing is sent until `identify` has been called."""

    def __init__(
        self,
        routes: PeerRoutes,
        *,
        membership: KnownNodes,
        cuts: LinkFaults,
        ignored: OncePerSender,
        log: Logger,
        deadline_s: float,
        probe_s: float = 0.0,
    ) -> None:
        """`probe_s`, if set, replaces `deadline_s` for probes."""
        self._membership = membership
        self._cuts = cuts
        self._ignored = ignored
        self._identity: tuple[StoreId, Incarnation] | None = None
        self._deadline_s = max(MIN_DEADLINE_S, deadline_s)
        self._probe_s = max(MIN_DEADLINE_S, probe_s or deadline_s)
        self._routes = routes
        self._log = log
        self._queues: dict[tuple[NodeId, tuple[str, int]], tuple[_PeerQueue, asyncio.Task[None]]] = {}
        self._dropped: defaultdict[NodeId, Counter[str]] = defaultdict(Counter)
        self._tasks: asyncio.TaskGroup | None = None

    def set_deadlines(self, deadline_s: float, probe_s: float) -> None:
        """Change the deadlines of later calls and probes."""
        self._deadline_s = max(MIN_DEADLINE_S, deadline_s)
        self._probe_s = max(MIN_DEADLINE_S, probe_s)
        for queue, _ in self._queues.values():
            queue.deadline_s = self._deadline_s

    def identify(self, store: StoreId, incarnation: Incarnation) -> None:
        """Use this identity for all further messages."""
        self._identity = (store, incarnation)

    def send(self, to: NodeId, message: Message) -> None:
        """Queue a message to a peer; it may be lost."""
        network = self._routes.for_cluster(to)
        if not network or self._identity is None:
            self._dropped[to]["no-route"] += 1
            return
        hops = call_hops(self._cuts.node, to, network)
        if self._cuts.cuts_any(hops) or is_locked_out(self._membership.cluster_id, to):
            return
        try:
            envelope = codec.envelope_bytes(self._membership, *self._identity, to, message)
        except Rejected as error:
            self._ignored.report(f"unsendable-{error.reason.value}", error.sender, error.detail)
            return
        queue = self._queue(to, self._routes.address(to, network))
        if self._cuts.shaper.rules:
            self._cuts.send_datagram(hops, len(envelope), partial(queue.push, envelope))
        else:
            queue.push(envelope)

    def _queue(self, node: NodeId, address: tuple[str, int]) -> _PeerQueue:
        """Return the queue for an address. Each has its own, so that a call on a dead network delays no other."""
        if (node, address) not in self._queues:
            assert self._tasks is not None, "run() is not running"
            self._close_former_addresses()
            queue = _PeerQueue(node, self._deadline_s, self._log, self._dropped[node])
            server = node_server_name(self._membership.cluster_id, node)
            task = self._tasks.create_task(queue.run(*address, server), name=f"messages to node {node}")
            self._queues[node, address] = queue, task
        return self._queues[node, address][0]

    def _close_former_addresses(self) -> None:
        for node, address in tuple(self._queues):
            if not self._routes.has_address(node, address):
                _, task = self._queues.pop((node, address))
                task.cancel()

    def probe(self, node: NodeId, callback: Callable[[ProbeOutcome], None]) -> None:
        """Try to connect to a peer's port. `callback` is called exactly once, asynchronously."""
        assert self._tasks is not None, "run() is not running"
        self._tasks.create_task(self._probe(node, callback), name=f"probe of node {node}")

    def lost(self) -> dict[str, int]:
        """Return the number of dropped messages, by peer and reason."""
        lost: dict[str, int] = {}
        for node, dropped in sorted(self._dropped.items()):
            lost |= {f"node {node}: {reason}": count for reason, count in sorted(dropped.items())}
        return lost

    async def run(self) -> None:
        """Send queued messages until cancelled."""
        async with asyncio.TaskGroup() as self._tasks:
            await asyncio.get_running_loop().create_future()

    async def _probe(self, node: NodeId, callback: Callable[[ProbeOutcome], None]) -> None:
        network = self._routes.for_cluster(node)
        hops = call_hops(self._cuts.node, node, network)
        is_blocked = self._cuts.cuts_any((*hops, *way_back(hops))) or self._cuts.shaper.blocks(hops, HEADER_BYTES)
        outcome = ProbeOutcome.UNKNOWN
        if network and not is_blocked:
            outcome = await probe_port(*self._routes.address(node, network), self._probe_s)
        callback(outcome)


class _PeerQueue:
    """A bounded send queue for one address, and the task that drains it."""

    def __init__(self, node: NodeId, deadline_s: float, log: Logger, dropped: Counter[str]) -> None:
        self._node = node
        self.deadline_s = deadline_s
        self._log = log
        self._queued: deque[tuple[float, bytes]] = deque()  # (expiry, envelope)
        self._wake = asyncio.Event()
        self._last = CallOutcome.OK
        self.dropped = dropped

    def push(self, envelope: bytes) -> None:
        if len(self._queued) >= MAX_QUEUED:
            self._queued.popleft()
            self.dropped["queue-full"] += 1
        self._queued.append((time.monotonic() + self.deadline_s, envelope))
        self._wake.set()

    async def run(self, host: str, port: int, server: str) -> None:
        while True:
            await self._wake.wait()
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
            payload = codec.join(batch)
            result = await caller.unary(lambda deliver: deliver, payload, self.deadline_s)
            if result.outcome is not CallOutcome.OK:
                self.dropped[result.outcome.value] += len(batch)
            self._log_outcome(result.outcome, result.detail)

    def _next_batch(self) -> list[bytes]:
        """Dequeue the next batch, dropping expired messages."""
        batch: list[bytes] = []
        size, now = 0, time.monotonic()
        while self._queued and len(batch) < MAX_BATCH:
            expires, envelope = self._queued[0]
            if now > expires:
                self.dropped["too-late"] += 1
            elif batch and size + len(envelope) > MAX_BATCH_BYTES:
                break
            else:
                batch.append(envelope)
                size += len(envelope) + JOIN_OVERHEAD_BYTES
            self._queued.popleft()
        return batch

    def _log_outcome(self, outcome: CallOutcome, detail: str) -> None:
        """Log a call's outcome only if it has changed, because every call to a dead peer fails."""
        if outcome is not self._last:
            self._last = outcome
            self._log.debug("messages to peer", peer=self._node, outcome=outcome.value, detail=detail[:200])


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
