"""A heartbeat network: the `HeartbeatBus` protocol, its MQTT 3.1.1 adapter, and what a node announces there.

There is one client per bus, which reconnects for ever. Nothing that a broker does or omits blocks the event loop or the
other bus. What is published while there is no connection is lost, except retained announcements, which go out again
with the next connection.

Messages that arrive are handed on by a queue of our own, which aiomqtt lets its users choose (`queue_type`): its
`put_nowait` hands a message on at once. That costs half of iterating over `Client.messages`, which makes two tasks per
message.

`Announcer` tells onlookers how the node is and where its VMs are served. Nobody in the cluster acts on an announcement
but the clients' switch.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import random
import select
import socket
from collections import deque
from collections.abc import Callable, Sequence
from typing import Final, Protocol

import aiomqtt

from hvcluster.v1 import heartbeat_pb2
from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import NO_NODE, US_PER_S, Generation, Incarnation, NodeId
from node.core.interface.messages import Heartbeat
from runtime.process.logs import Logger, OncePerSender

from . import codec
from .codec import Membership, Reason, Rejected
from .wire_faults import PERFECT, Cuts, Direction, Wire


class Announcer:
    """The announcements of one node."""

    def __init__(self, definition: ClusterDefinition, node: NodeId, buses: Sequence[HeartbeatBus]) -> None:
        self._definition = definition
        self._node = node
        self._buses = buses
        self._said: tuple[str, Incarnation] | None = None

    def vm(self, group: str, generation: Generation, address: str, resumed: bool = False) -> None:
        """Announce where a VM or role is served."""
        payload = heartbeat_pb2.VmAnnouncement(
            cluster_id=self._definition.id,
            vm=group,
            node=self._node,
            generation=generation,
            address=address,
            resumed=resumed,
        ).SerializeToString()
        for bus in self._buses:
            bus.announce("vm", group, payload)

    def node(self, state: str, incarnation: Incarnation, admin_address: str) -> None:
        """Announce how the node is, if that has changed."""
        if (state, incarnation) == self._said:
            return
        self._said = (state, incarnation)
        payload = heartbeat_pb2.NodeAnnouncement(
            cluster_id=self._definition.id,
            node=self._node,
            name=self._definition.node_name(self._node),
            state=state,
            incarnation=incarnation,
            admin_address=admin_address,
        ).SerializeToString()
        for bus in self._buses:
            bus.announce("node", str(self._node), payload)


FIRST_BACKOFF_S: Final = 0.05
MAX_BACKOFF_S: Final = 1.0
"""A restarted broker is found again within a second (times time_scale); a dead one costs one attempt per second."""
MIN_BACKOFF_S: Final = 0.02
CONNECT_S: Final = 1.0
"""One TCP connect (it runs in a thread): a broker that drops packets must not hold the next attempt up for long."""
ANSWER_S: Final = 2.0
"""CONNACK, SUBACK and the last write at the end: local brokers need a millisecond, a busy machine some hundred."""
MAX_UNWRITTEN: Final = 128
"""Messages a socket has not taken yet: more than a turn ever makes, and few enough to be worthless when late."""
RECEIVE_BYTES: Final = 64 * 1024
MAX_READ: Final = 64
"""Messages that are read in one turn of the loop, after the first."""
MAX_RETAINED: Final = 2_048
"""Announcements of one node: itself and its VMs; a lab has some hundred at most."""


_LIBRARY_LOG: Final = logging.getLogger("hvcluster.bus.library")
"""What the libraries would print of every broken connection; ours is told once, by `MqttBus`."""
_LIBRARY_LOG.addHandler(logging.NullHandler())
_LIBRARY_LOG.propagate = False
_LIBRARY_LOG.setLevel(logging.CRITICAL)


class Listener(Protocol):
    """Who wants to know what a bus delivered; called on the loop's thread, must not raise."""

    def heartbeat(self, bus: str, heartbeat: Heartbeat) -> None: ...

    def will(self, bus: str, node: NodeId, incarnation: Incarnation) -> None: ...

    def part(self, bus: str, message: bytes) -> None:
        """Part of a message from a peer to this node alone; see `peers.Fragmenter`."""


class HeartbeatBus(Protocol):
    """What a node needs of a heartbeat network."""

    @property
    def name(self) -> str: ...

    def identify(self, incarnation: Incarnation) -> None:
        """Speak under this incarnation from now on (its last will names it). Nothing is connected before."""

    def publish(self, heartbeat: bytes, to: NodeId) -> None:
        """Publish a heartbeat for one node or for all (NO_NODE), or lose it."""

    def tell(self, node: NodeId, part: bytes) -> None:
        """Publish part of a message to one peer alone, or lose it; see `peers.Fragmenter`."""

    def announce(self, kind: str, name: str, payload: bytes) -> None:
        """Retain a fact for onlookers, now and after every reconnection."""

    async def run(self) -> None:
        """Keep connected until cancelled; then disconnect politely, without a last will."""


class MqttBus:
    """One bus over aiomqtt. `scale` is time_scale; `keepalive_s` bounds how long a silent broker goes unnoticed."""

    def __init__(
        self,
        name: str,
        address: tuple[str, int],
        membership: Membership,
        listener: Listener,
        cuts: Cuts,
        ignored: OncePerSender,
        log: Logger,
        *,
        scale: float = 1.0,
        keepalive_s: int = 1,
    ) -> None:
        assert not set("/+#") & set(membership.cluster_id), "a cluster id is one level of a topic"
        self._name = name
        self._address = address
        self._membership = membership
        self._listener = listener
        self._cuts = cuts
        self._ignored = ignored
        self._log = log
        self._max_backoff_s = max(FIRST_BACKOFF_S, MAX_BACKOFF_S * scale)
        self._keepalive_s = keepalive_s
        self._root = f"hvcluster/{membership.cluster_id}/"
        self._beats = self._root + "heartbeat/"
        self._wills = self._root + "will/"
        self._own_beat = f"{self._beats}{membership.node}"
        self._own_will = f"{self._wills}{membership.node}"
        self._beats_to_us = f"{self._own_beat}/"
        self._peers = self._root + "peer/"
        self._for_us = f"{self._peers}{membership.node}"
        self._incarnation: Incarnation | None = None
        self._identified = asyncio.Event()
        self._changed = asyncio.Event()
        self._retained: dict[str, bytes] = {}
        self._unsent: dict[str, bytes] = {}
        self._client: _Client | None = None
        self._told = ""
        self._lookups = 0
        self.delivered = 0
        self.connections = 0  # made so far
        cuts.observe(self._cut_changed)

    @property
    def name(self) -> str:
        """The bus's name in the definition of the lab, such as A."""
        return self._name

    @property
    def connected(self) -> bool:
        """Whether a broker has accepted us and our subscriptions."""
        return self._client is not None

    def identify(self, incarnation: Incarnation) -> None:
        """See HeartbeatBus."""
        if incarnation != self._incarnation:
            self._incarnation = incarnation
            self._identified.set()
            self._changed.set()

    def publish(self, heartbeat: bytes, to: NodeId) -> None:
        """See HeartbeatBus. Lost as well while the socket takes no more bytes: late heartbeats are worthless."""
        client = self._client
        if client is None or self._cuts.loses(Wire.BUS, self._name, Direction.OUT):
            return
        if client.writable():
            client.put(self._own_beat if to == NO_NODE else f"{self._beats}{to}/{self._membership.node}", heartbeat)
        if self._unsent:
            self._flush()

    def tell(self, node: NodeId, part: bytes) -> None:
        """See HeartbeatBus."""
        client = self._client
        if client is not None and not self._cuts.loses(Wire.BUS, self._name, Direction.OUT) and client.writable():
            client.put(f"{self._peers}{node}", part)

    def announce(self, kind: str, name: str, payload: bytes) -> None:
        """See HeartbeatBus."""
        topic = f"{self._root}{kind}/{name}"
        if topic not in self._retained and len(self._retained) >= MAX_RETAINED:
            self._ignored.report("too-many-announcements", self._name, topic)
            return
        self._retained[topic] = self._unsent[topic] = payload
        self._flush()

    async def run(self) -> None:
        """See HeartbeatBus."""
        backoff_s = FIRST_BACKOFF_S
        while True:
            _end_if_cancelled()
            await self._identified.wait()
            self._changed.clear()
            try:
                await self._session()
                backoff_s = FIRST_BACKOFF_S
                continue  # a new incarnation: connect again at once
            except (aiomqtt.MqttError, OSError) as error:
                lost = self._client is not None
                if lost:
                    backoff_s = FIRST_BACKOFF_S
                self._tell("bus lost" if lost else "bus cannot be reached", str(error) or "no reason given")
            finally:
                self._client = None
            await _either(self._changed, max(MIN_BACKOFF_S, backoff_s))
            backoff_s = min(backoff_s * 2, self._max_backoff_s)

    async def _session(self) -> None:
        """Connected until a new incarnation is set. Raises MqttError when the connection is lost or cannot be made."""
        assert self._incarnation is not None
        will = codec.will_bytes(self._membership.cluster_id, self._membership.node, self._incarnation)
        client = _Client(
            *await self._found(),
            identifier=f"{self._membership.cluster_id}-node-{self._membership.node}",
            protocol=aiomqtt.ProtocolVersion.V311,
            will=aiomqtt.Will(self._own_will, will, qos=1),
            logger=_LIBRARY_LOG,
            timeout=ANSWER_S,
            keepalive=self._keepalive_s,
            queue_type=_handing_to(self._deliver),
            socket_options=((socket.IPPROTO_TCP, socket.TCP_NODELAY, 1),),
        )
        try:
            await client.__aenter__()
        except BaseException:
            client.abandon()
            raise
        try:
            beats = [(self._beats + "+", 0), (self._beats_to_us + "+", 0)]
            await client.subscribe([*beats, (self._wills + "+", 1), (self._for_us, 0)])
            self._client = client
            self.connections += 1
            self._tell("bus connected", "")
            self._unsent = dict(self._retained)
            self._flush()
            _end_if_cancelled()
            await self._until_changed(client)
        finally:
            with contextlib.suppress(aiomqtt.MqttError):  # it would hide why we leave, and that we were cancelled
                await client.__aexit__(None, None, None)

    async def _found(self) -> tuple[str, int]:
        """The broker's address as numbers; one that has several is tried at the next one each time.

        paho counts the keep-alive from before it looks the name up. It would close a connection whose name took longer.
        """
        host, port = self._address
        rows = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
        self._lookups += 1
        return str(rows[(self._lookups - 1) % len(rows)][4][0]), port

    async def _until_changed(self, client: aiomqtt.Client) -> None:
        lost = asyncio.create_task(_next(client), name=f"bus {self._name} connection")
        changed = asyncio.create_task(self._changed.wait(), name=f"bus {self._name} incarnation")
        tasks = (lost, changed)
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for task in done:
                task.result()
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    def _flush(self) -> None:
        """Send the announcements that wait, as long as the socket takes them; each heartbeat tries again."""
        client = self._client
        if client is None or self._cuts.loses(Wire.BUS, self._name, Direction.OUT):
            return
        while self._unsent and client.writable():
            topic = next(iter(self._unsent))
            client.put(topic, self._unsent.pop(topic), retain=True)

    def _deliver(self, message: aiomqtt.Message) -> None:
        topic = message.topic.value
        if topic in (self._own_beat, self._own_will) or self._cuts.loses(Wire.BUS, self._name, Direction.IN):
            return
        self.delivered += 1
        quality = self._cuts.quality
        if quality is PERFECT or not topic.startswith(self._beats):
            self._take(topic, message)
        elif random.random() < quality.loss:
            return
        elif not quality.message_delay_us:
            self._take(topic, message)
        else:
            delay_s = random.uniform(0.0, 2.0 * quality.message_delay_us / US_PER_S)
            asyncio.get_running_loop().call_later(delay_s, self._take, topic, message)

    def _take(self, topic: str, message: aiomqtt.Message) -> None:
        try:
            self._read(topic, message)
        except Rejected as error:
            self._ignored.report(error.reason.value, f"bus {self._name}: {error.sender}", error.detail)

    def _read(self, topic: str, message: aiomqtt.Message) -> None:
        payload = message.payload
        if not isinstance(payload, bytes):
            raise Rejected(Reason.MALFORMED, "no bytes", topic)
        if message.retain:
            raise Rejected(Reason.MALFORMED, "retained, hence of unknown age", topic)
        if topic.startswith(self._beats):
            beat = codec.read_heartbeat(payload, self._membership)
            if topic not in (f"{self._beats}{beat.node}", f"{self._beats_to_us}{beat.node}"):
                raise Rejected(Reason.WRONG_TOPIC, topic, f"node {beat.node}")
            self._listener.heartbeat(self._name, beat)
        elif topic.startswith(self._wills):
            node, incarnation = codec.read_will(payload, self._membership)
            if topic != f"{self._wills}{node}":
                raise Rejected(Reason.WRONG_TOPIC, topic, f"node {node}")
            self._listener.will(self._name, node, incarnation)
        elif topic == self._for_us:
            self._listener.part(self._name, payload)
        else:
            raise Rejected(Reason.WRONG_TOPIC, topic, "the broker")

    def _cut_changed(self, kind: Wire, name: str, direction: Direction) -> None:
        if kind is Wire.BUS and name == self._name and not direction & Direction.OUT:
            self._unsent = dict(self._retained)
            self._flush()

    def _tell(self, what: str, why: str) -> None:
        """Log a change of the connection once, however often an attempt repeats it."""
        if what != self._told:
            self._told = what
            self._log.info(what, bus=self._name, address="{}:{}".format(*self._address), reason=why)


class _Written(Protocol):
    """paho's handle of a message that was queued."""

    def is_published(self) -> bool: ...


class _Client(aiomqtt.Client):
    """The only place that uses what aiomqtt keeps private of the library below it, paho."""

    def __init__(self, hostname: str, port: int, **options: object) -> None:
        super().__init__(hostname, port, **options)  # type: ignore[arg-type]  # passed through as they are
        self._client.connect_timeout = CONNECT_S
        self._unwritten: deque[_Written] = deque()
        self._received = bytearray()
        self._receive_more = self._client._sock_recv
        self._client._sock_recv = self._receive  # type: ignore[method-assign]
        self._read_one = self._client.loop_read
        self._client.loop_read = self._read  # type: ignore[method-assign, assignment]

    def _receive(self, bufsize: int) -> bytes:
        """paho asks for each byte of a header by itself; the socket is asked once, for all that waits."""
        if not self._received:
            self._received += self._receive_more(RECEIVE_BYTES)
        taken = bytes(self._received[:bufsize])
        del self._received[:bufsize]
        return taken

    def _read(self, max_packets: int = 1) -> int:
        """Read the messages that have come, and see to it that the end of the connection is read as well.

        uvloop tells only once that a connection was reset, whatever is left to read. A node that wakes from a freeze
        would read the first message, and not notice for a second that its broker has given it up.
        """
        failed = self._read_one(max_packets)
        for _ in range(MAX_READ):
            if failed or not self._received:
                break
            failed = self._read_one(max_packets)
        connection = self._client.socket()
        if not failed and connection is not None:
            state = select.poll()
            state.register(connection, 0)  # of nothing but errors, such as a reset
            if self._received or state.poll(0):
                asyncio.get_running_loop().call_soon(self._client.loop_read)
        return failed

    def writable(self) -> bool:
        """Whether the socket keeps up with what was put."""
        while self._unwritten and self._unwritten[0].is_published():
            self._unwritten.popleft()
        return len(self._unwritten) < MAX_UNWRITTEN

    def put(self, topic: str, payload: bytes, retain: bool = False) -> None:
        """Publish with quality of service 0, without waiting; it is written in the loop's next turn.

        Nothing is raised when the connection is lost: its reader tells.
        """
        info = self._client.publish(topic, payload, 0, retain)
        if info.rc == 0:
            self._unwritten.append(info)

    def abandon(self) -> None:
        """Close the socket of a connection that was never acknowledged; aiomqtt would leave it open."""
        self._client.disconnect()


def _handing_to(deliver: Callable[[aiomqtt.Message], None]) -> type[asyncio.Queue[aiomqtt.Message]]:
    class Handing(asyncio.Queue[aiomqtt.Message]):
        """Never holds a message."""

        def put_nowait(self, item: aiomqtt.Message) -> None:
            deliver(item)

    return Handing


async def _next(client: aiomqtt.Client) -> None:
    """Ends only by raising MqttError: the queue behind `messages` never holds one."""
    await anext(client.messages)


def _end_if_cancelled() -> None:
    """Raise the cancellation that `asyncio.wait_for`, which aiomqtt uses, loses before Python 3.12 when the answer that
    it waits for comes at the same moment.
    """
    task = asyncio.current_task()
    if task is not None and task.cancelling():
        raise asyncio.CancelledError


async def _either(event: asyncio.Event, timeout_s: float) -> None:
    try:
        async with asyncio.timeout(timeout_s):
            await event.wait()
    except TimeoutError:
        pass
