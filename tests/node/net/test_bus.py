"""Heartbeat networks on real brokers: delivery, invalid messages and broker failures."""

import asyncio
import contextlib
import os
import signal
import socket
import threading
import time
from collections.abc import AsyncIterator, Callable
from operator import sub
from pathlib import Path
from statistics import median
from typing import Any

import aiomqtt
import pytest
import structlog.testing
import uvloop

from model.cluster.vocabulary import NO_NODE, Incarnation, NodeId, StoreId
from model.links.impairment import Impairment
from model.links.table import LinkKind, LinkTable
from node.core.interface.messages import Heartbeat
from node.net import codec
from node.net.bus import MAX_UNECHOED, MqttBus
from node.net.codec import KnownNodes
from node.net.link_faults import LinkFaults
from runtime.process import logs, ports
from runtime.security import credentials
from tests.node.net.link_faults import set_fault
from tests.runtime.broker.broker_process import DEADLINE_S, KINDS, KINDS_WITH_CANDIDATE, BrokerProcess, running
from tests.runtime.security import issued

pytestmark = pytest.mark.system

SLOW_HOST = "broker.test"
NODES = frozenset(map(NodeId, (1, 2, 3)))


def beat(node: int, sequence: int) -> Heartbeat:
    return Heartbeat(
        NodeId(node),
        StoreId(5),
        Incarnation(1),
        sequence,
        True,
        3,
        NO_NODE,
        False,
        7,
        6,
        True,
        False,
        (),
        ("Production",),
        True,
    )


class Recorder:
    """Records the messages that a bus delivers."""

    def __init__(self) -> None:
        self.beats: list[tuple[int, int]] = []
        self.wills: list[tuple[int, int]] = []
        self.addresses: dict[int, str] = {}

    def heartbeat(self, bus: str, heartbeat: Heartbeat) -> None:
        self.beats.append((heartbeat.node, heartbeat.sequence))

    def will(self, bus: str, node: NodeId, incarnation: Incarnation) -> None:
        self.wills.append((node, incarnation))

    def address(self, bus: str, node: NodeId, host: str) -> None:
        self.addresses[node] = host


class Node:
    """One node's bus client. If it stalls for longer than `keepalive_s`, it loses its connection."""

    def __init__(
        self,
        number: int,
        port: int,
        cluster: str = "lab-1",
        host: str = ports.LOOPBACK,
        keepalive_s: int = 60,
        *,
        has_own_address: bool = False,
    ) -> None:
        self.recorder = Recorder()
        self.ignored = logs.OncePerSender(logs.get())
        self.cuts = LinkFaults(NodeId(number))
        self.number = number
        self.bus = MqttBus(
            "A",
            (host, port),
            membership=KnownNodes(cluster, NodeId(number), NODES),
            listener=self.recorder,
            cuts=self.cuts,
            ignored=self.ignored,
            log=logs.get(),
            scale=0.1,
            keepalive_s=keepalive_s,
            has_own_address=has_own_address,
        )
        self.bus.identify(Incarnation(1))
        self.cluster = cluster

    def publish(self, sequence: int, to: int = NO_NODE) -> None:
        self.bus.publish(codec.heartbeat_bytes(self.cluster, beat(self.number, sequence)), NodeId(to))

    async def reaches(self, other: Node, sequence: int) -> None:
        """Publish until `other` receives the heartbeat; some may be lost while either side connects."""

        def heard() -> bool:
            self.publish(sequence)
            return (self.number, sequence) in other.recorder.beats

        await until(heard)


async def until(condition: Callable[[], bool]) -> None:
    async with asyncio.timeout(DEADLINE_S):
        while not condition():  # noqa: ASYNC110  (there is no event to wait for)
            await asyncio.sleep(0.01)


@contextlib.asynccontextmanager
async def on_bus(*nodes: Node) -> AsyncIterator[None]:
    tasks = [asyncio.create_task(node.bus.run(), name=f"bus of {node.number}") for node in nodes]
    try:
        await until(lambda: all(node.bus.connected for node in nodes))
        yield
    finally:
        for task in tasks:
            task.cancel()
        async with asyncio.timeout(DEADLINE_S):
            await asyncio.gather(*tasks, return_exceptions=True)


@pytest.fixture(params=KINDS_WITH_CANDIDATE)
async def broker(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[BrokerProcess]:
    async with running(request.param, tmp_path) as process:
        yield process


async def test_heartbeat_reaches_peers_but_not_its_sender(broker: BrokerProcess) -> None:
    one, two = Node(1, broker.port), Node(2, broker.port)
    async with on_bus(one, two):
        await one.reaches(two, 1)
        await two.reaches(one, 2)
        assert {node for node, _ in one.recorder.beats} == {2}


async def test_addressed_heartbeat_reaches_only_its_receiver(broker: BrokerProcess) -> None:
    """In a large cluster, followers send most heartbeats only to the leader."""
    one, two, three = (Node(number, broker.port) for number in (1, 2, 3))
    async with on_bus(one, two, three):
        one.publish(1, to=2)
        await one.reaches(three, 2)
        await until(lambda: (1, 2) in two.recorder.beats)
        assert (1, 1) in two.recorder.beats
        assert (1, 1) not in three.recorder.beats


async def test_cut_route_drops_only_the_heartbeats_between_its_two_nodes(broker: BrokerProcess) -> None:
    one, two, three = (Node(number, broker.port) for number in (1, 2, 3))
    async with on_bus(one, two, three):
        set_fault(two.cuts, LinkKind.ROUTE, "1", "in")
        await one.reaches(three, 1)
        await three.reaches(two, 2)
        await two.reaches(one, 3)
    assert {sender for sender, _ in two.recorder.beats} == {3}


async def test_latest_heartbeat_is_published_as_soon_as_the_node_connects(broker: BrokerProcess) -> None:
    one, two = Node(1, broker.port), Node(2, broker.port)
    one.publish(1)
    one.publish(2)
    async with on_bus(two), on_bus(one):
        await until(lambda: bool(two.recorder.beats))
    assert two.recorder.beats == [(1, 2)]


async def test_bus_reconnects_and_resends_announcements_after_broker_restart(broker: BrokerProcess) -> None:
    one, two = Node(1, broker.port), Node(2, broker.port)
    one.bus.announce("vm", "D1", b"here")
    async with on_bus(one, two):
        await broker.kill()
        await until(lambda: not one.bus.connected)
        one.publish(1)
        await broker.start()
        await until(lambda: one.bus.connected and two.bus.connected)
        await one.reaches(two, 2)
        assert await retained(broker, "hvcluster/lab-1/vm/D1") == b"here"


async def test_bus_connects_when_name_lookup_is_slower_than_keepalive(
    broker: BrokerProcess, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A lost DNS query is retried after a second or more."""
    look_up = socket.getaddrinfo

    def slowly(host: str, *arguments: Any, **options: Any) -> Any:
        if host != SLOW_HOST:
            return look_up(host, *arguments, **options)
        time.sleep(1.2)  # in a thread
        return look_up(ports.LOOPBACK, *arguments, **options)

    monkeypatch.setattr(socket, "getaddrinfo", slowly)
    one, two = Node(1, broker.port), Node(2, broker.port, host=SLOW_HOST, keepalive_s=1)
    async with on_bus(one, two):
        await two.reaches(one, 1)


async def retained(broker: BrokerProcess, topic: str) -> bytes:
    async with aiomqtt.Client(ports.LOOPBACK, broker.port, timeout=DEADLINE_S) as client:
        await client.subscribe(topic)
        async with asyncio.timeout(DEADLINE_S):
            async for message in client.messages:
                if message.topic.value == topic:
                    assert isinstance(message.payload, bytes)
                    return message.payload
    raise AssertionError("the stream of messages ended")


async def test_burst_of_announcements_is_sent_without_waiting_for_heartbeats(broker: BrokerProcess) -> None:
    one = Node(1, broker.port)
    async with on_bus(one):
        for number in range(50):
            one.bus.announce("vm", f"D{number}", b"%d" % number)
        assert await retained(broker, "hvcluster/lab-1/vm/D49") == b"49"


async def test_idle_bus_uses_no_cpu(broker: BrokerProcess) -> None:
    one = Node(1, broker.port)
    async with on_bus(one):
        one.publish(1)
        one.bus.announce("vm", "D1", b"here")
        await asyncio.sleep(0.1)
        before = time.process_time()
        await asyncio.sleep(0.5)
        assert time.process_time() - before < 0.1


async def test_will_is_published_for_lost_connection_but_not_graceful_disconnect(broker: BrokerProcess) -> None:
    recorder = Node(1, broker.port)
    payload = codec.will_bytes("lab-1", NodeId(3), Incarnation(9))
    will = aiomqtt.Will("hvcluster/lab-1/will/3", payload, qos=1)
    async with on_bus(recorder):
        async with on_bus(Node(2, broker.port)):
            pass
        reader, writer = await connect_with_will(broker, will)
        writer.transport.abort()
        await until(lambda: bool(recorder.recorder.wills))
        del reader
    assert recorder.recorder.wills == [(3, 9)]


async def connect_with_will(
    broker: BrokerProcess, will: aiomqtt.Will
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Send a raw MQTT CONNECT with a will, because aiomqtt cannot abort a connection."""
    reader, writer = await asyncio.open_connection(ports.LOOPBACK, broker.port)

    def field(value: bytes) -> bytes:
        return len(value).to_bytes(2, "big") + value

    assert isinstance(will.payload, bytes)
    body = field(b"MQTT") + bytes((4, 0x02 | 0x04 | will.qos << 3, 0, 60))
    body += field(b"dying") + field(will.topic.encode()) + field(will.payload)
    writer.write(bytes((0x10, len(body))) + body)
    async with asyncio.timeout(DEADLINE_S):
        assert await reader.readexactly(4) == b"\x20\x02\x00\x00"
    return reader, writer


async def test_invalid_messages_are_counted_and_ignored(broker: BrokerProcess) -> None:
    one = Node(1, broker.port)
    good = codec.heartbeat_bytes("lab-1", beat(2, 1))
    topic = "hvcluster/lab-1/heartbeat/"
    async with on_bus(one), aiomqtt.Client(ports.LOOPBACK, broker.port, timeout=DEADLINE_S) as intruder:
        await intruder.publish(topic + "2", b"\xff\xff")
        await intruder.publish(topic + "2", b"\0" * 9000)
        await intruder.publish(topic + "2", codec.heartbeat_bytes("lab-2", beat(2, 1)))
        await intruder.publish(topic + "9", codec.heartbeat_bytes("lab-1", beat(9, 1)))
        await intruder.publish(topic + "3", good)
        await intruder.publish(topic + "2", good)
        await until(lambda: bool(one.recorder.beats))
    assert one.recorder.beats == [(2, 1)]
    reasons = sorted(reason for reason, _ in one.ignored.counts())
    assert reasons == ["foreign-cluster", "malformed", "oversized", "unknown-sender", "wrong-topic"]


async def test_late_node_learns_the_addresses_that_peers_announced_in_their_own_name(broker: BrokerProcess) -> None:
    """The broker vouches only for the sender in the topic, so the node in the payload must be the same."""
    one, two = (Node(number, broker.port, has_own_address=True) for number in (1, 2))
    async with on_bus(two), on_bus(one):
        await until(lambda: 2 in one.recorder.addresses)
        two.bus.announce("address", "2", codec.address_bytes("lab-1", NodeId(3), "192.0.2.1"))
        await until(lambda: bool(one.ignored.counts()))
    assert one.recorder.addresses[2] == ports.LOOPBACK
    assert 3 not in one.recorder.addresses
    assert [reason for reason, _ in one.ignored.counts()] == ["wrong-topic"]


@pytest.mark.parametrize("kind", KINDS)
async def test_node_notices_that_its_heartbeats_are_refused(
    kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Node 2 runs with node 1's certificate. The broker drops its heartbeats without an error."""
    issuer = issued.lab(tmp_path / "credentials", secure=True)
    monkeypatch.setattr(credentials, "_own", issued.of(issuer, "node-1"))
    async with running(kind, tmp_path, issued.of(issuer, "bus-a")) as broker:
        for number, warnings in ((1, 0), (2, 1)):
            with structlog.testing.capture_logs() as lines:
                node = Node(number, broker.port, issued.CLUSTER)
                async with on_bus(node):
                    for sequence in range(2 * MAX_UNECHOED):
                        node.publish(sequence)
                        assert node.bus._client is not None
                        await node.bus._client.subscribe("round-trip")  # an echo would arrive before the reply
            assert [line["event"] for line in lines].count("own heartbeats do not come back") == warnings


async def test_new_incarnation_reconnects_without_publishing_a_will(broker: BrokerProcess) -> None:
    one, two = Node(1, broker.port), Node(2, broker.port)
    async with on_bus(one, two):
        two.bus.identify(Incarnation(2))
        await until(lambda: two.bus.connections == 2)
        await two.reaches(one, 1)
        assert one.recorder.wills == []


async def test_cut_bus_stays_connected_and_drops_only_the_cut_direction(broker: BrokerProcess) -> None:
    one, two = Node(1, broker.port), Node(2, broker.port)
    async with on_bus(one, two):
        set_fault(one.cuts, LinkKind.BUS, "A", "out")
        one.publish(1)
        await two.reaches(one, 2)
        assert two.recorder.beats == []
        one.cuts.apply(LinkTable())
        set_fault(one.cuts, LinkKind.BUS, "A", "in")
        heard = len(one.recorder.beats)
        two.publish(3)
        await one.reaches(two, 4)
        assert len(one.recorder.beats) == heard
        assert one.bus.connected


async def test_frozen_broker_is_detected_without_blocking_the_loop(broker: BrokerProcess) -> None:
    one, two = (Node(number, broker.port, keepalive_s=1) for number in (1, 2))
    async with on_bus(one, two):
        os.kill(broker.pid, signal.SIGSTOP)
        try:
            loop = asyncio.get_running_loop()
            turns = [loop.time()]

            def tick() -> bool:
                turns.append(loop.time())
                one.publish(1)
                return not one.bus.connected

            await until(tick)
        finally:
            os.kill(broker.pid, signal.SIGCONT)
        pauses = map(sub, turns[1:], turns, strict=False)  # load may cause some long pauses, but not most
        assert median(pauses) < 0.5, "the event loop was blocked"
        await until(lambda: one.bus.connected and two.bus.connected)
        await one.reaches(two, 2)


class DisconnectingBroker:
    """A broker that sends a client its backlog of messages and then disconnects it."""

    def __init__(self) -> None:
        self.sockets = socket.create_server((ports.LOOPBACK, 0))
        self.port = int(self.sockets.getsockname()[1])
        self.disconnect = threading.Event()
        self.gone = threading.Event()
        self.clients = 0
        self._thread = threading.Thread(target=self._serve, daemon=True)
        self._thread.start()

    def close(self) -> None:
        """End the thread first. Otherwise, its `accept` could resume on a later test's socket with the same number."""
        self.sockets.shutdown(socket.SHUT_RDWR)
        self._thread.join(DEADLINE_S)
        self.sockets.close()

    def _serve(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                client, _ = self.sockets.accept()
                self.clients += 1
                with client:
                    client.recv(4096)
                    client.sendall(b"\x20\x02\x00\x00")  # CONNACK
                    request = client.recv(4096)
                    if not request:  # the test has ended
                        return
                    number = request[2:4] if request[1] < 128 else request[3:5]
                    client.sendall(b"\x90\x05" + number + b"\x00\x01\x00")  # SUBACK
                    self.disconnect.wait(DEADLINE_S)
                    client.sendall(b"\x30\x04\x00\x01xy" * 100)
                self.gone.set()


def test_thawed_node_detects_disconnection_before_keepalive_expires() -> None:
    """Runs on uvloop, which reports a reset only once."""
    broker = DisconnectingBroker()

    async def frozen() -> None:
        node = Node(1, broker.port, keepalive_s=60)
        async with on_bus(node):
            node.publish(1)
            broker.disconnect.set()
            broker.gone.wait(DEADLINE_S)  # blocks the loop, as if the process were stopped
            await until(lambda: broker.clients > 1)

    try:
        uvloop.run(frozen())
    finally:
        broker.close()


async def test_degraded_bus_drops_delays_and_reorders_heartbeats(broker: BrokerProcess) -> None:
    one, two = Node(1, broker.port), Node(2, broker.port)
    async with on_bus(one, two):
        await one.reaches(two, 1)
        set_fault(two.cuts, LinkKind.BUS, "A", "in", Impairment(loss=0.5))
        for sequence in range(100, 200):
            one.publish(sequence)
        two.recorder.beats.clear()
        before = two.bus.delivered
        await until(lambda: two.bus.delivered >= before + 100)
        assert 15 < len(two.recorder.beats) < 85
        set_fault(two.cuts, LinkKind.BUS, "A", "in", Impairment(delay_us=20_000, jitter_us=20_000))
        for sequence in range(200, 300):
            one.publish(sequence)
        await until(lambda: {(1, sequence) for sequence in range(200, 300)} <= set(two.recorder.beats))
        late = [sequence for _, sequence in two.recorder.beats if sequence >= 200]
        assert late != sorted(late)
        two.cuts.apply(LinkTable())
        await one.reaches(two, 300)
