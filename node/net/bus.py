"""The broker of a cluster network: the `HeartbeatBus` protocol and its MQTT 3.1.1 implementation.

Each bus has one client, which reconnects forever. A broker can never block the event loop or the other bus. Messages
published while disconnected are lost, except the retained announcements and the latest heartbeat, which are sent on
reconnection.

Incoming messages go to a custom aiomqtt `queue_type` whose `put_nowait` delivers them immediately. This costs half as
much as iterating over `MqttClient.messages`, which creates two tasks per message.
"""

import asyncio
import contextlib
import logging
import select
import socket
import ssl
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Final, Protocol

import aiomqtt
from paho.mqtt.client import MQTTMessage, MQTTMessageInfo

from model.cluster.vocabulary import MAX_NODES, NO_NODE, Incarnation, NodeId
from model.links.table import Hop, LinkKind, heartbeat_hops
from node.core.interface.messages import Heartbeat
from runtime.broker.client import MqttClient
from runtime.broker.login import client_options
from runtime.process.logs import Logger, OncePerSender
from runtime.security import credentials

from . import codec
from .codec import IgnoreReason, KnownNodes, Rejected
from .link_faults import Direction, LinkFaults

FIRST_BACKOFF_S: Final = 0.05
MAX_BACKOFF_S: Final = 1.0
"""The longest retry delay, before `time_scale` is applied. A node reconnects to a restarted broker within a second."""
MIN_BACKOFF_S: Final = 0.02
CONNECT_S: Final = 1.0
"""TCP connect timeout. It is short so that a broker that drops packets does not delay the next attempt."""
RESPONSE_TIMEOUT_S: Final = 2.0
"""Timeout for CONNACK, SUBACK and the final write. A local broker needs 1 ms, or a few hundred ms when busy."""
MAX_UNWRITTEN: Final = 128
"""Limit on messages not yet written to the socket: more than one turn produces, but too few to become stale."""
MAX_READ: Final = 64
"""Limit on messages read in one loop iteration."""
MAX_UNECHOED: Final = 10
"""A node warns after this many heartbeats that the broker did not send back. MQTT does not report a refused publish."""
ADDRESS_EVERY: Final = 10
"""An address is repeated after this many heartbeats, because a broker silently drops it for an evicted node."""
MAX_RETAINED: Final = 2_048
"""Limit on a node's announcements, for itself and its VMs. A lab has at most a few hundred of them."""
_NODE_IDS: Final = {str(node): NodeId(node) for node in range(1, MAX_NODES + 1)}


_LIBRARY_LOG: Final = logging.getLogger("hvcluster.bus.library")
"""Silences the libraries' logging of every lost connection. `MqttBus` logs each change once."""
_LIBRARY_LOG.addHandler(logging.NullHandler())
_LIBRARY_LOG.propagate = False
_LIBRARY_LOG.setLevel(logging.CRITICAL)


class BusListener(Protocol):
    """Receives messages from a bus. Methods are called on the event loop's thread and must not raise."""

    def heartbeat(self, bus: str, heartbeat: Heartbeat) -> None: ...

    def will(self, bus: str, node: NodeId, incarnation: Incarnation) -> None: ...

    def address(self, bus: str, node: NodeId, host: str) -> None:
        """Handle a peer's IP address on this network."""


class HeartbeatBus(Protocol):
    """A heartbeat network, as a node uses it."""

    @property
    def name(self) -> str: ...

    def identify(self, incarnation: Incarnation) -> None:
        """Set the incarnation to include in the MQTT will. The bus does not connect until this has been called."""

    def set_keepalive(self, keepalive_s: int) -> None:
        """Change the time in which a silent broker is noticed. MQTT needs a new connection for that."""

    def publish(self, heartbeat: bytes, to: NodeId) -> None:
        """Publish a heartbeat to one node or to all (NO_NODE). It may be lost."""

    def announce(self, kind: str, name: str, payload: bytes) -> None:
        """Publish a retained message for observers, now and after every reconnection."""

    async def run(self) -> None:
        """Stay connected until cancelled, then disconnect gracefully so that the will is not published."""


class MqttBus:
    """A HeartbeatBus on aiomqtt. `scale` is time_scale; `keepalive_s` limits the time to detect a silent broker.

    With `has_own_address`, the nodes tell each other the addresses from which they reach this broker.
    """

    def __init__(
        self,
        name: str,
        address: tuple[str, int],
        *,
        membership: KnownNodes,
        listener: BusListener,
        cuts: LinkFaults,
        ignored: OncePerSender,
        log: Logger,
        scale: float = 1.0,
        keepalive_s: int = 1,
        has_own_address: bool = False,
    ) -> None:
        assert not set("/+#") & set(membership.cluster_id), "the cluster id must be a single topic level"
        self._name = name
        self._address = address
        self._membership = membership
        self._listener = listener
        self._cuts = cuts
        self._hop = Hop(LinkKind.BUS, cuts.node, name)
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
        self._addresses = self._root + "address/"
        self._own_address = f"{self._addresses}{membership.node}"
        self._has_own_address = has_own_address
        self._missed_beat: bytes | None = None
        self._incarnation: Incarnation | None = None
        self._identified = asyncio.Event()
        self._changed = asyncio.Event()
        self._retained: dict[str, bytes] = {}
        self._unsent: dict[str, bytes] = {}
        self._client: _Client | None = None
        self._logged = ""
        self._lookups = 0
        self._unechoed = 0
        self._published = 0
        self.delivered = 0
        self.connections = 0  # total so far
        cuts.observe(self._cut_changed)

    @property
    def name(self) -> str:
        """The name of the bus in the lab file, such as A."""
        return self._name

    @property
    def connected(self) -> bool:
        """True if the broker has accepted the connection and the subscriptions."""
        return self._client is not None

    def identify(self, incarnation: Incarnation) -> None:
        if incarnation != self._incarnation:
            self._incarnation = incarnation
            self._missed_beat = None
            self._identified.set()
            self._changed.set()

    def set_keepalive(self, keepalive_s: int) -> None:
        if keepalive_s != self._keepalive_s:
            self._keepalive_s = keepalive_s
            self._changed.set()

    def publish(self, heartbeat: bytes, to: NodeId) -> None:
        """Publish a heartbeat, or drop it if the socket is congested: a late heartbeat is useless."""
        if self._cuts.shaper.rules:
            self._cuts.send_datagram((self._hop,), len(heartbeat), partial(self._publish, heartbeat, to))
        else:
            self._publish(heartbeat, to)

    def _publish(self, heartbeat: bytes, to: NodeId) -> None:
        client = self._client
        if self._cuts.loses(LinkKind.BUS, self._name, Direction.OUT):
            return
        if client is None:
            self._missed_beat = heartbeat
            return
        if client.writable():
            client.put(self._own_beat if to == NO_NODE else f"{self._beats}{to}/{self._membership.node}", heartbeat)
            client.write_now()
            self._unechoed += to == NO_NODE
            if to == NO_NODE and self._unechoed == MAX_UNECHOED:
                reason = "the broker does not let this node publish, or it is not responding"
                self._log.warning("own heartbeats do not come back", bus=self._name, reason=reason)
        self._published += 1
        if self._own_address in self._retained and self._published % ADDRESS_EVERY == 0:
            self._unsent[self._own_address] = self._retained[self._own_address]
        if self._unsent:
            self._flush()

    def announce(self, kind: str, name: str, payload: bytes) -> None:
        topic = f"{self._root}{kind}/{name}"
        if topic not in self._retained and len(self._retained) >= MAX_RETAINED:
            self._ignored.report("too-many-announcements", self._name, topic)
            return
        self._retained[topic] = self._unsent[topic] = payload
        self._flush()

    async def run(self) -> None:
        backoff_s = FIRST_BACKOFF_S
        while True:
            _raise_if_cancelled()
            await self._identified.wait()
            self._changed.clear()
            try:
                await self._session()
                backoff_s = FIRST_BACKOFF_S
                continue  # new incarnation or keep-alive: reconnect immediately
            except (aiomqtt.MqttError, OSError) as error:
                lost = self._client is not None
                if lost:
                    backoff_s = FIRST_BACKOFF_S
                else:  # a lost connection alone proves nothing: the broker also drops a node that was frozen
                    self._cuts.set_broker(self._name, answers=False)
                self._log_change("bus lost" if lost else "bus cannot be reached", str(error) or "no reason given")
            finally:
                self._client = None
            await _wait_or_timeout(self._changed, max(MIN_BACKOFF_S, backoff_s))
            backoff_s = min(backoff_s * 2, self._max_backoff_s)

    async def _session(self) -> None:
        """Stay connected until the incarnation or keep-alive changes. Raises MqttError if the connection ends."""
        assert self._incarnation is not None
        will = codec.will_bytes(self._membership.cluster_id, self._membership.node, self._incarnation)
        client = _Client(
            *await self._resolve(),
            deliver=self._deliver,
            identifier=f"{self._membership.cluster_id}-node-{self._membership.node}",
            protocol=aiomqtt.ProtocolVersion.V311,
            will=aiomqtt.Will(self._own_will, will, qos=1),
            logger=_LIBRARY_LOG,
            timeout=RESPONSE_TIMEOUT_S,
            keepalive=self._keepalive_s,
            socket_options=((socket.IPPROTO_TCP, socket.TCP_NODELAY, 1),),
            **client_options(credentials.own()),
        )
        try:
            await client.__aenter__()
        except BaseException:
            client.abandon()
            raise
        try:
            beats = [(self._beats + "+", 0), (self._beats_to_us + "+", 0)]
            addresses = [(self._addresses + "+", 0)] if self._has_own_address else []
            await client.subscribe([*addresses, *beats, (self._wills + "+", 1)])
            if self._has_own_address:
                self._announce_address(client.local_host())
            self._client = client
            self._unechoed = 0
            self.connections += 1
            self._cuts.set_broker(self._name, answers=True)
            self._log_change("bus connected", "")
            self._unsent = dict(self._retained)
            self._flush()
            self._publish_missed_beat()
            _raise_if_cancelled()
            await self._until_changed(client)
        finally:
            with contextlib.suppress(aiomqtt.MqttError):  # would mask the original error or cancellation
                await client.__aexit__(None, None, None)

    def _announce_address(self, host: str) -> None:
        node = self._membership.node
        self.announce("address", str(node), codec.address_bytes(self._membership.cluster_id, node, host))

    def _publish_missed_beat(self) -> None:
        """Let the peers hear this node at once. It has no route to them until they do, and they none to it."""
        if self._missed_beat is not None:
            self._publish(self._missed_beat, NO_NODE)
            self._missed_beat = None

    async def _resolve(self) -> tuple[str, int]:
        """Resolve the broker's address, rotating through the results on successive calls.

        paho starts the keep-alive timer before resolving the name, so it would close the connection after a slow
        lookup.
        """
        host, port = self._address
        rows = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
        self._lookups += 1
        return str(rows[(self._lookups - 1) % len(rows)][4][0]), port

    async def _until_changed(self, client: aiomqtt.Client) -> None:
        lost = asyncio.create_task(_wait_for_disconnect(client), name=f"bus {self._name} connection")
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
        """Send pending announcements while the socket accepts them. The rest are retried with each heartbeat."""
        client = self._client
        if client is None or self._cuts.loses(LinkKind.BUS, self._name, Direction.OUT):
            return
        while self._unsent and client.writable():
            topic = next(iter(self._unsent))
            client.put(topic, self._unsent.pop(topic), retain=True)

    def _deliver(self, message: MQTTMessage) -> None:
        topic = message.topic
        if topic == self._own_beat:
            self._unechoed = 0
        if topic in (self._own_beat, self._own_will):
            return
        hops = self._hops_from(topic) if self._cuts.table.rules else ()
        if self._cuts.cuts_any(hops):
            return
        self.delivered += 1
        if self._cuts.shaper.rules:
            self._cuts.send_datagram(hops, len(message.payload), partial(self._receive_message, topic, message))
        else:
            self._receive_message(topic, message)

    def _hops_from(self, topic: str) -> tuple[Hop, ...]:
        """Return the links between the broker and this node, for the sender that a topic ends with."""
        if topic.startswith(self._addresses):
            return ()  # it is needed as soon as the fault ends
        sender = _NODE_IDS.get(topic.rpartition("/")[2], NO_NODE)
        return heartbeat_hops(sender, self._membership.node, self._name)[1:]

    def _receive_message(self, topic: str, message: MQTTMessage) -> None:
        try:
            self._read(topic, message)
        except Rejected as error:
            self._ignored.report(error.reason.value, f"bus {self._name}: {error.sender}", error.detail)

    def _read(self, topic: str, message: MQTTMessage) -> None:
        payload = bytes(message.payload)
        if topic.startswith(self._addresses):
            node, host = codec.read_address(payload, self._membership)
            if topic != f"{self._addresses}{node}":
                raise Rejected(IgnoreReason.WRONG_TOPIC, topic, f"node {node}")
            self._listener.address(self._name, node, host)
        elif message.retain:
            raise Rejected(IgnoreReason.MALFORMED, "retained message of unknown age", topic)
        elif topic.startswith(self._beats):
            beat = codec.read_heartbeat(payload, self._membership)
            if topic not in (f"{self._beats}{beat.node}", f"{self._beats_to_us}{beat.node}"):
                raise Rejected(IgnoreReason.WRONG_TOPIC, topic, f"node {beat.node}")
            self._listener.heartbeat(self._name, beat)
        elif topic.startswith(self._wills):
            node, incarnation = codec.read_will(payload, self._membership)
            if topic != f"{self._wills}{node}":
                raise Rejected(IgnoreReason.WRONG_TOPIC, topic, f"node {node}")
            self._listener.will(self._name, node, incarnation)
        else:
            raise Rejected(IgnoreReason.WRONG_TOPIC, topic, "the broker")

    def _cut_changed(self, kind: LinkKind, name: str, direction: Direction) -> None:
        if kind is LinkKind.BUS and name == self._name and not direction & Direction.OUT:
            self._unsent = dict(self._retained)
            self._flush()

    def _log_change(self, event: str, reason: str) -> None:
        """Log a change of connection state, skipping repeats."""
        if event != self._logged:
            self._logged = event
            self._log.info(event, bus=self._name, address="{}:{}".format(*self._address), reason=reason)


class _Client(MqttClient):
    """An aiomqtt client. All access to its private paho client is confined to this class."""

    def __init__(self, hostname: str, port: int, *, deliver: Callable[[MQTTMessage], None], **options: object) -> None:
        super().__init__(hostname, port, **options)  # type: ignore[arg-type]  # passed through as they are
        self._client.connect_timeout = CONNECT_S
        # Reading heartbeats is most of an idle node's work, so they bypass aiomqtt's queue and paho's logging.
        self._client.on_message = lambda _client, _userdata, message: deliver(message)
        self._client.disable_logger()
        self._unwritten: deque[MQTTMessageInfo] = deque()
        self._read_one = self._client.loop_read
        self._client.loop_read = self._read  # type: ignore[method-assign, assignment]

    def _read(self, max_packets: int = 1) -> int:
        """Read while data or a socket error is pending. After MAX_READ messages, continue in the next iteration.

        uvloop reports a connection reset only once, even if data is left to read. A node waking from a freeze would
        otherwise read one message and take a second to notice that the broker has disconnected it.
        """
        for _ in range(MAX_READ):
            failed = self._read_one(max_packets)
            if failed or not self._readable():
                return failed
        asyncio.get_running_loop().call_soon(self._client.loop_read)
        return 0

    def _readable(self) -> bool:
        connection = self._client.socket()
        if connection is None:
            return False
        if isinstance(connection, ssl.SSLSocket) and connection.pending():
            return True
        state = select.poll()
        state.register(connection, select.POLLIN)  # errors, such as a reset, are always reported
        return bool(state.poll(0))

    def local_host(self) -> str:
        """Return the IP address of this end of the connection. Raises OSError if the connection is lost."""
        connection = self._client.socket()
        if not isinstance(connection, socket.socket):
            raise ConnectionResetError("the connection was lost")
        return str(connection.getsockname()[0])

    def writable(self) -> bool:
        """Return True unless too many messages are waiting to be written."""
        while self._unwritten and self._unwritten[0].is_published():
            self._unwritten.popleft()
        return len(self._unwritten) < MAX_UNWRITTEN

    def put(self, topic: str, payload: bytes, retain: bool = False) -> None:
        """Queue a QoS 0 message. Does not raise if the connection is lost; the reader reports that."""
        info = self._client.publish(topic, payload, 0, retain)
        if info.rc == 0:
            self._unwritten.append(info)

    def write_now(self) -> None:
        """Write the queued messages if the socket takes them. On a busy node, the next loop iteration may be far off.

        Each write wakes the broker, so announcements wait: a failover makes one for every VM.
        """
        self._client.loop_write()

    def abandon(self) -> None:
        """Close a connection that never received CONNACK. aiomqtt would leave its socket open."""
        self._client.disconnect()


async def _wait_for_disconnect(client: aiomqtt.Client) -> None:
    """Wait for the connection to be lost and raise MqttError. The queue behind `messages` is always empty."""
    await anext(client.messages)


def _raise_if_cancelled() -> None:
    """Re-raise a cancellation that was swallowed, so that the loop of reconnections ends."""
    task = asyncio.current_task()
    if task is not None and task.cancelling():
        raise asyncio.CancelledError


async def _wait_or_timeout(event: asyncio.Event, timeout_s: float) -> None:
    try:
        async with asyncio.timeout(timeout_s):
            await event.wait()
    except TimeoutError:
        pass
