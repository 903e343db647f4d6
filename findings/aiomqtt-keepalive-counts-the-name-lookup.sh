#!/usr/bin/env bash
# aiomqtt 2.5.1 on paho-mqtt 2.1.0: connecting always fails if the DNS lookup takes longer than the keep-alive.
#
# Expected: a lookup of 1.5 s delays the connection by 1.5 s. The connect timeout is 5 s and the reply timeout 3 s.
#
# Seen: the client sends CONNECT and immediately closes the connection. paho starts the keep-alive timer before the
# lookup and finds it expired. aiomqtt then waits for the reply and reports "Operation timed out". With a keep-alive of
# 60 s, or a numeric address, the same client connects.
#
# Slow lookups are common while containers restart: the resolver retries after 5 s by default.
set -euo pipefail

folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/venv"
"$folder/venv/bin/pip" install -qq aiomqtt==2.5.1 paho-mqtt==2.1.0 amqtt==0.11.3

cat >"$folder/slow_name.py" <<'PYTHON'
import asyncio
import logging
import socket
import time

import aiomqtt
from amqtt.broker import Broker

ask = socket.getaddrinfo


def slow(host, *rest, **options):
    """A name server that needs 1.5 s for one name."""
    if host != "broker.test":
        return ask(host, *rest, **options)
    time.sleep(1.5)
    return ask("127.0.0.1", *rest, **options)


async def connect(port, host, keepalive):
    try:
        async with aiomqtt.Client(host, port, keepalive=keepalive, timeout=3):
            return "connected"
    except aiomqtt.MqttError as error:
        return str(error)


async def main():
    socket.getaddrinfo = slow
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    broker = Broker({"listeners": {"default": {"type": "tcp", "bind": f"127.0.0.1:{port}"}}, "plugins": {
        "amqtt.plugins.authentication.AnonymousAuthPlugin": {"allow_anonymous": True}}})
    await broker.start()
    seen = {
        "slow name, keep-alive 1 s": await connect(port, "broker.test", 1),
        "slow name, keep-alive 60 s": await connect(port, "broker.test", 60),
        "address, keep-alive 1 s": await connect(port, "127.0.0.1", 1),
    }
    await broker.shutdown()
    for what, result in seen.items():
        print(f"{what}: {result}")
    assert list(seen.values()) == ["Operation timed out", "connected", "connected"], "this has changed"


logging.disable(logging.CRITICAL)
asyncio.run(main())
PYTHON
"$folder/venv/bin/python" "$folder/slow_name.py"
