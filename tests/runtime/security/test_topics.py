"""Both brokers enforce the MQTT part of the access table."""

import asyncio
import contextlib
import signal
import ssl
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import aiomqtt
import pytest

from runtime.broker.login import client_options
from runtime.process import ports
from runtime.security import access
from runtime.security.authority import Authority
from runtime.security.credentials import Credentials
from tests.runtime.broker.broker_process import DEADLINE_S, KINDS, BrokerProcess, running
from tests.runtime.security import issued
from tests.runtime.security.issued import CLUSTER, of

pytestmark = [pytest.mark.system, pytest.mark.parametrize("kind", KINDS)]
ROOT = f"hvcluster/{CLUSTER}/"
LAST = f"{ROOT}heartbeat/1"
"""Node 1 publishes this topic last. A broker keeps a client's messages in order, so nothing arrives after it."""


def topics(sender: int, receiver: int) -> list[str]:
    """Return one topic for each rule of the access table."""
    patterns = (rule.pattern.format(sender=sender, receiver=receiver) for rule in access.MQTT_TOPICS)
    return [ROOT + pattern.replace("+", "D1") for pattern in patterns]


def client(broker: BrokerProcess, who: Credentials | None, **options: Any) -> aiomqtt.Client:
    return aiomqtt.Client(ports.LOOPBACK, broker.port, timeout=DEADLINE_S, **(client_options(who) | options))


async def until_last(reader: aiomqtt.Client) -> set[str]:
    """Return the topics that arrive before the message "last"."""
    seen = set()
    async with asyncio.timeout(DEADLINE_S):
        while (message := await anext(reader.messages)).payload != b"last":
            seen.add(message.topic.value)
    return seen


async def until_logged(broker: BrokerProcess, *texts: str) -> None:
    """Wait until the broker's log has one of `texts`."""
    async with asyncio.timeout(DEADLINE_S):
        while not any(text in (broker.folder / f"{broker.kind}.log").read_text() for text in texts):  # noqa: ASYNC110
            await asyncio.sleep(0.02)


@contextlib.asynccontextmanager
async def guarded(kind: str, folder: Path, *, secure: bool) -> AsyncIterator[tuple[BrokerProcess, Authority]]:
    issuer = issued.lab(folder / "credentials", secure=secure)
    async with running(kind, folder, of(issuer, "bus-a")) as broker:
        yield broker, issuer


async def test_default_lab_needs_the_token_and_a_listed_topic(kind: str, tmp_path: Path) -> None:
    """Without the token, a client cannot connect, so it can use no topic at all."""
    async with guarded(kind, tmp_path, secure=False) as (broker, issuer):
        for who in (None, of(issued.lab(tmp_path / "other", secure=False), "owner")):
            with pytest.raises(aiomqtt.MqttCodeError, match="Not authorized"):
                async with client(broker, who):
                    pass
        await until_logged(broker, "token is required", "not authori")
        async with client(broker, of(issuer, "node-1")) as node:
            await node.subscribe("#")
            for topic in (*topics(1, 2), f"{ROOT}unlisted/1", "elsewhere"):
                await node.publish(topic, b"x")
            await node.publish(LAST, b"last")
            assert await until_last(node) == set(topics(1, 2))


async def test_secure_lab_refuses_missing_foreign_and_expired_certificates(kind: str, tmp_path: Path) -> None:
    """The test speaks TLS itself, because aiomqtt would wait for its timeout."""
    async with guarded(kind, tmp_path, secure=True) as (broker, issuer):
        cases = (
            (None, "peer did not return a certificate"),
            (issued.foreign(issuer, tmp_path / "other"), "certificate verify failed"),
            (issued.expired(issuer, "node-1", tmp_path / "old"), "certificate verify failed"),
        )
        connect = b"\x10\x0d\x00\x04MQTT\x04\x02\x00\x3c\x00\x01x"
        for who, logged in (*cases, (of(issuer, "node-1"), "")):
            (tmp_path / f"{kind}.log").write_text("")
            context = ssl.create_default_context(cafile=of(issuer, "owner").ca_file)
            if who is not None:
                context.load_cert_chain(who.folder / "certificate.pem")
            reply = b""
            with contextlib.suppress(OSError):
                reader, writer = await asyncio.open_connection(ports.LOOPBACK, broker.port, ssl=context)
                try:
                    writer.write(connect)
                    reply = await reader.read(4)
                finally:
                    writer.transport.abort()
            assert reply == (b"" if logged else b"\x20\x02\x00\x00")
            await until_logged(broker, logged)


async def test_node_publishes_and_reads_only_its_own_topics(kind: str, tmp_path: Path) -> None:
    """Node 1 also tries every topic in node 2's name, another cluster's topic, and node 3's client identifier."""
    async with guarded(kind, tmp_path, secure=True) as (broker, issuer), contextlib.AsyncExitStack() as stack:
        owner = await stack.enter_async_context(client(broker, of(issuer, "owner")))
        third = await stack.enter_async_context(client(broker, of(issuer, "node-3"), identifier="node-3"))
        for reader in (owner, third):
            await reader.subscribe("#")
        await owner.publish(f"{ROOT}vm/FromOwner", b"x", qos=1)
        async with client(broker, of(issuer, "node-1"), identifier="node-3") as node:
            for topic in (*topics(1, 2), *topics(2, 3), "hvcluster/other/heartbeat/1"):
                await node.publish(topic, b"x")
            await node.publish(LAST, b"last")
            assert await until_last(owner) == set(topics(1, 2))
            assert await until_last(third) == {f"{ROOT}heartbeat/1", f"{ROOT}will/1", f"{ROOT}address/1"}
        if kind == "embedded":  # Mosquitto logs this only at the level at which it logs every message
            await until_logged(broker, f"may not publish to {ROOT}heartbeat/2")


async def test_will_in_the_name_of_another_node_is_not_published(kind: str, tmp_path: Path) -> None:
    """Node 1 drops two connections: first one with the will of node 2, then one with its own."""
    async with guarded(kind, tmp_path, secure=True) as (broker, issuer), client(broker, of(issuer, "owner")) as owner:
        await owner.subscribe("#")
        for node in (2, 1):
            will = aiomqtt.Will(f"{ROOT}will/{node}", b"gone")
            with contextlib.suppress(aiomqtt.MqttError):
                async with client(broker, of(issuer, "node-1"), will=will) as first:
                    first._client.socket().shutdown(2)  # type: ignore[union-attr]
                    await anext(first.messages)
        async with asyncio.timeout(DEADLINE_S):
            assert (await anext(owner.messages)).topic.value == f"{ROOT}will/1"


async def test_evicted_node_loses_its_open_connection(kind: str, tmp_path: Path) -> None:
    """The embedded broker disconnects it. Mosquitto keeps the connection, but passes no message on."""
    async with guarded(kind, tmp_path, secure=True) as (broker, issuer), client(broker, of(issuer, "owner")) as owner:
        await owner.subscribe("#")
        with contextlib.suppress(aiomqtt.MqttError):
            async with client(broker, of(issuer, "node-2")) as evicted:
                issuer.set_revoked("node-2", revoked=True)
                assert broker.process is not None
                if kind == "mosquitto":
                    broker.process.send_signal(signal.SIGHUP)
                await until_logged(broker, "lost access", "Reloading config")
                await evicted.publish(f"{ROOT}heartbeat/2", b"x", qos=1, timeout=1)
        async with client(broker, of(issuer, "node-1")) as node:
            await node.publish(LAST, b"last")
            assert await until_last(owner) == set()
