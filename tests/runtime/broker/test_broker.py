"""The MQTT behaviour that nodes rely on, tested against every available broker."""

import asyncio
import contextlib
import os
import signal
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import aiomqtt
import pytest

from runtime.process import ports
from tests.runtime.broker.broker_process import DEADLINE_S, KINDS_WITH_CANDIDATE, BrokerProcess, running

pytestmark = pytest.mark.system

KEEPALIVE_S = 1

DYING_CLIENT = """
import asyncio, sys, aiomqtt
async def main():
    will = aiomqtt.Will("lab/nodes/2/gone", b"gone", qos=1, retain=True)
    async with aiomqtt.Client("127.0.0.1", int(sys.argv[1]), identifier="node-2", will=will):
        print("connected", flush=True)
        await asyncio.Event().wait()
asyncio.run(main())
"""


@pytest.fixture(params=KINDS_WITH_CANDIDATE)
async def broker(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[BrokerProcess]:
    async with running(request.param, tmp_path) as process:
        yield process


@pytest.fixture
async def embedded(tmp_path: Path) -> AsyncIterator[BrokerProcess]:
    async with running("embedded", tmp_path) as process:
        yield process


def client(
    broker: BrokerProcess, identifier: str, will: aiomqtt.Will | None = None, keepalive: int = 60
) -> aiomqtt.Client:
    return aiomqtt.Client(
        ports.LOOPBACK, broker.port, identifier=identifier, will=will, keepalive=keepalive, timeout=DEADLINE_S
    )


async def take(source: aiomqtt.Client) -> aiomqtt.Message:
    async with asyncio.timeout(DEADLINE_S):
        return await anext(source.messages)


async def take_until(source: aiomqtt.Client, topic: str) -> list[aiomqtt.Message]:
    """Return all messages up to and including the first on `topic`, to show what was not delivered before it."""
    seen: list[aiomqtt.Message] = []
    while not seen or seen[-1].topic.value != topic:
        seen.append(await take(source))
    return seen


async def test_late_subscriber_gets_retained_message_with_retain_flag(broker: BrokerProcess) -> None:
    """Observers learn a node's status immediately [MQTT 3.3.1-6, 3.3.1-8]."""
    async with client(broker, "node-1") as node, client(broker, "watcher") as watcher:
        await node.publish("lab/nodes/1/status", b"up", qos=1, retain=True)
        await node.publish("lab/nodes/2/status", b"up", qos=1, retain=True)
        await watcher.subscribe("lab/nodes/1/status", qos=1)
        message = await take(watcher)
        assert (message.topic.value, message.payload, message.retain) == ("lab/nodes/1/status", b"up", True)


async def test_existing_subscriber_gets_retained_message_without_retain_flag(broker: BrokerProcess) -> None:
    """[MQTT 3.3.1-9]"""
    async with client(broker, "node-1") as node, client(broker, "watcher") as watcher:
        await watcher.subscribe("lab/nodes/+/status", qos=1)
        await node.publish("lab/nodes/1/status", b"up", qos=1, retain=True)
        assert (await take(watcher)).retain is False


async def test_retained_message_reaches_only_matching_subscriptions(broker: BrokerProcess) -> None:
    async with client(broker, "node-1") as node:
        await node.publish("lab/nodes/1/status", b"up", qos=1, retain=True)
        async with client(broker, "watcher") as watcher:
            await watcher.subscribe("lab/nodes/+/status", qos=1)
            await take(watcher)
            async with client(broker, "node-2") as other:
                await other.subscribe("lab/heartbeats/#", qos=1)
                await node.publish("lab/heartbeats/1", b"beat", qos=1)
                seen = await take_until(other, "lab/heartbeats/1")
                assert [message.topic.value for message in seen] == ["lab/heartbeats/1"]


async def test_empty_retained_message_clears_the_topic(broker: BrokerProcess) -> None:
    """[MQTT 3.3.1-10]"""
    async with client(broker, "node-1") as node, client(broker, "watcher") as watcher:
        await node.publish("lab/nodes/1/status", b"up", qos=1, retain=True)
        await node.publish("lab/nodes/1/status", b"", qos=1, retain=True)
        await watcher.subscribe("lab/nodes/#", qos=1)
        await node.publish("lab/nodes/end", b"end", qos=1)
        assert len(await take_until(watcher, "lab/nodes/end")) == 1


async def test_wildcards_match_topic_levels(broker: BrokerProcess) -> None:
    """`+` matches one level; `#` matches any number, including the parent [MQTT 4.7.1]."""
    async with client(broker, "node-1") as node, client(broker, "one") as one, client(broker, "all") as all_:
        await one.subscribe("lab/+/beat", qos=1)
        await one.subscribe("end", qos=1)
        await all_.subscribe("lab/#", qos=1)
        await all_.subscribe("end", qos=1)
        for topic in ("lab", "lab/1/beat", "lab/1/2/beat", "lab//beat", "other/1/beat", "end"):
            await node.publish(topic, b"x", qos=1)
        one_level = [message.topic.value for message in await take_until(one, "end")]
        any_level = [message.topic.value for message in await take_until(all_, "end")]
        assert one_level == ["lab/1/beat", "lab//beat", "end"]
        assert any_level == ["lab", "lab/1/beat", "lab/1/2/beat", "lab//beat", "end"]


async def test_messages_of_one_publisher_arrive_in_order(broker: BrokerProcess) -> None:
    """Heartbeat sequence numbers must not go backwards [MQTT 4.6]."""
    async with client(broker, "node-1") as node, client(broker, "node-2") as other:
        await other.subscribe("beat", qos=0)
        for number in range(200):
            await node.publish("beat", str(number), qos=0)
        assert [int(bytes((await take(other)).payload)) for _ in range(200)] == list(range(200))


async def test_will_of_killed_client_is_published_and_retained(broker: BrokerProcess) -> None:
    """Detecting a lost connection relies on the will together with a direct probe."""
    async with client(broker, "node-1") as node:
        await node.subscribe("lab/nodes/+/gone", qos=1)
        process = await asyncio.create_subprocess_exec(
            sys.executable, "-c", DYING_CLIENT, str(broker.port), stdout=asyncio.subprocess.PIPE
        )
        assert process.stdout is not None
        async with asyncio.timeout(DEADLINE_S):
            assert await process.stdout.readline() == b"connected\n"
        process.send_signal(signal.SIGKILL)
        await process.wait()
        message = await take(node)
        assert (message.topic.value, message.payload) == ("lab/nodes/2/gone", b"gone")
        async with client(broker, "watcher") as watcher:
            await watcher.subscribe("lab/nodes/#", qos=1)
            assert (await take(watcher)).retain is True


async def test_graceful_disconnect_discards_the_will(broker: BrokerProcess) -> None:
    """[MQTT 3.14.4-3]"""
    async with client(broker, "node-1") as node:
        await node.subscribe("lab/#", qos=1)
        async with client(broker, "node-2", will=aiomqtt.Will("lab/gone", b"gone", qos=1)):
            pass
        await node.publish("lab/end", b"end", qos=1)
        assert len(await take_until(node, "lab/end")) == 1


async def test_keepalive_timeout_drops_the_client_and_publishes_its_will(
    broker: BrokerProcess,
) -> None:
    """A frozen node keeps its connection open but sends nothing [MQTT 3.1.2-24]."""
    async with client(broker, "node-1") as node:
        await node.subscribe("gone", qos=1)
        reader, writer = await raw(broker, connect("frozen", keepalive_s=KEEPALIVE_S, will=("gone", b"gone")))
        async with asyncio.timeout(DEADLINE_S):
            assert await reader.read() == b""
        assert (await take(node)).payload == b"gone"
        writer.close()


async def test_second_connection_with_same_identifier_takes_over(broker: BrokerProcess) -> None:
    """A restarted node reconnects before its old connection times out [MQTT 3.1.4-2]. The old will is published."""
    async with client(broker, "observer") as observer:
        await observer.subscribe("gone", qos=1)
        reader, old = await raw(broker, connect("node-1", will=("gone", b"gone")))
        async with client(broker, "node-1") as node:
            async with asyncio.timeout(DEADLINE_S):
                assert await reader.read() == b""
            assert (await take(observer)).payload == b"gone"
            await node.subscribe("beat", qos=1)
            await observer.publish("beat", b"1", qos=1)
            assert (await take(node)).payload == b"1"
        old.close()


async def test_clients_reconnect_after_a_broker_restart(broker: BrokerProcess) -> None:
    """The broker comes back on the same port with no retained messages."""
    async with client(broker, "node-1") as node:
        await node.publish("status", b"up", qos=1, retain=True)
        assert await broker.kill() == -signal.SIGKILL
        with pytest.raises(aiomqtt.MqttError):
            await take(node)
    await broker.start()
    async with client(broker, "node-1") as node, client(broker, "node-2") as other:
        await other.subscribe("#", qos=1)
        await node.publish("beat", b"1", qos=1)
        assert [message.topic.value for message in await take_until(other, "beat")] == ["beat"]


@pytest.mark.parametrize(
    "garbage",
    [
        b"GET / HTTP/1.1\r\n" + b"X-Long: header\r\n" * 20,
        b"\x30\x05\x00\x09abc",
        b"\x82\x03\x00\x01\x00",
        b"\x36\x07\x00\x01a\x00\x01hi",
        b"\x30\xff\xff\xff\xff\x7f",
        b"\x30\x80\x80\x08" + b"x" * 131_072,
    ],
    ids=["http", "torn field", "no filters", "bad quality", "endless length", "over 64 KiB"],
)
async def test_protocol_violation_disconnects_only_the_sender(broker: BrokerProcess, garbage: bytes) -> None:
    """[MQTT 4.8.0-1]"""
    async with client(broker, "node-1") as node, client(broker, "node-2") as other:
        await other.subscribe("beat", qos=1)
        reader, writer = await raw(broker, connect("intruder"))
        writer.write(garbage)
        async with asyncio.timeout(DEADLINE_S):
            with contextlib.suppress(ConnectionError):
                assert await reader.read() == b""
        await node.publish("beat", b"1", qos=1)
        assert (await take(other)).payload == b"1"
        writer.close()


async def test_sigterm_stops_the_broker_with_status_zero(broker: BrokerProcess) -> None:
    """`hvc down` tries a graceful stop first."""
    async with client(broker, "node-1"):
        assert await broker.terminate() == 0


async def test_client_that_never_reads_uses_bounded_memory_and_blocks_no_one(
    embedded: BrokerProcess,
) -> None:
    """Messages for a frozen subscriber are dropped, not queued."""
    async with client(embedded, "node-1") as node, client(embedded, "node-2") as other:
        _, writer = await raw(embedded, connect("frozen") + b"\x82\x06\x00\x01\x00\x01#\x00")
        writer.transport.pause_reading()  # type: ignore[attr-defined]
        await other.subscribe("beat", qos=0)
        before = resident_bytes(embedded.pid)
        for _ in range(500):
            await node.publish("beat", b"x" * 60_000, qos=0)
            assert len(bytes((await take(other)).payload)) == 60_000
        assert resident_bytes(embedded.pid) - before < 8 * 1024 * 1024  # 30 MB were published
        writer.close()


async def test_unsupported_protocol_version_is_reported_in_connack(embedded: BrokerProcess) -> None:
    """A client configured for MQTT 5 learns why it cannot connect [MQTT 3.1.2-2]."""
    packet = bytearray(connect("modern"))
    packet[8] = 5
    reader, writer = await asyncio.open_connection(ports.LOOPBACK, embedded.port)
    writer.write(packet)
    async with asyncio.timeout(DEADLINE_S):
        assert await reader.read() == b"\x20\x02\x00\x01"
    writer.close()


async def test_overlapping_filters_deliver_a_message_once(embedded: BrokerProcess) -> None:
    """The single delivery uses the higher QoS."""
    async with client(embedded, "node-1") as node:
        await node.subscribe("lab/+", qos=0)
        await node.subscribe("lab/#", qos=1)
        await node.publish("lab/1", b"x", qos=1)
        await node.publish("lab/end", b"x", qos=1)
        seen = await take_until(node, "lab/end")
        assert [(message.topic.value, message.qos) for message in seen] == [("lab/1", 1), ("lab/end", 1)]


async def test_busy_port_is_reported_with_its_holder(embedded: BrokerProcess, tmp_path: Path) -> None:
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "runtime.broker", "--port", str(embedded.port), "--name", "B"),
        stderr=asyncio.subprocess.PIPE,
    )
    async with asyncio.timeout(DEADLINE_S):
        _, errors = await process.communicate()
    assert process.returncode == 3
    assert f"127.0.0.1:{embedded.port} is busy: held by pid {embedded.pid} (" in errors.decode()


# --- a raw client for protocol violations


def connect(identifier: str, keepalive_s: int = 60, will: tuple[str, bytes] | None = None) -> bytes:
    """Build a clean-session CONNECT packet that is short enough for a one-byte length."""
    flags, body = 2, field(identifier.encode())
    if will is not None:
        flags |= 4
        body += field(will[0].encode()) + field(will[1])
    body = b"\x00\x04MQTT\x04" + bytes((flags,)) + keepalive_s.to_bytes(2, "big") + body
    assert len(body) < 128
    return bytes((0x10, len(body))) + body


def field(raw_bytes: bytes) -> bytes:
    return len(raw_bytes).to_bytes(2, "big") + raw_bytes


async def raw(broker: BrokerProcess, hello: bytes) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Open a raw connection, send `hello`, and wait for a successful CONNACK."""
    reader, writer = await asyncio.open_connection(ports.LOOPBACK, broker.port)
    writer.write(hello)
    async with asyncio.timeout(DEADLINE_S):
        assert await reader.readexactly(4) == b"\x20\x02\x00\x00"
    return reader, writer


def resident_bytes(pid: int) -> int:
    pages = int(Path(f"/proc/{pid}/statm").read_text().split()[1])
    return pages * os.sysconf("SC_PAGE_SIZE")
