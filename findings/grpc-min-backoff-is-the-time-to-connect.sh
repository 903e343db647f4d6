#!/usr/bin/env bash
# grpcio 1.85.1: `grpc.min_reconnect_backoff_ms` is the connect timeout, not the delay between attempts.
#
# Expected: it is the minimum delay after a failed attempt, and does not limit how long connecting may take.
#
# Seen: an attempt is abandoned after this value or the current backoff, whichever is greater. With 50 ms (and a maximum
# backoff of 100 ms) on a link with 150 ms of one-way latency, every call fails with UNAVAILABLE. With 1000 ms the first
# attempt succeeds, and a server that refuses connections is still retried many times per second.
set -euo pipefail

folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/venv"
"$folder/venv/bin/pip" install -qq grpcio==1.85.1

cat >"$folder/far_away.py" <<'PYTHON'
import asyncio
import time

import grpc
import grpc.aio

ONE_WAY_S = 0.15


class Later(asyncio.Protocol):
    """One side of a link: what it receives arrives at the other side later."""

    def __init__(self, onward=None):
        self.onward, self.early = onward, []

    def connection_made(self, transport):
        self.transport = transport
        if self.onward is not None:
            asyncio.ensure_future(self.connect())

    async def connect(self):
        _, self.other = await asyncio.get_running_loop().create_connection(Later, "127.0.0.1", self.onward)
        self.other.other = self
        for data in self.early:
            self.data_received(data)

    def data_received(self, data):
        if not hasattr(self, "other"):
            self.early.append(data)
            return
        asyncio.get_running_loop().call_later(ONE_WAY_S, self.other.transport.write, data)

    def connection_lost(self, _):
        if hasattr(self, "other"):
            self.other.transport.close()


async def call(port, least_ms):
    """How the calls of three seconds ended."""
    options = {"initial": 50, "min": least_ms, "max": 100}
    named = [(f"grpc.{word}_reconnect_backoff_ms", value) for word, value in options.items()]
    async with grpc.aio.insecure_channel(f"127.0.0.1:{port}", options=named) as channel:
        end = time.monotonic() + 3
        while time.monotonic() < end:
            try:
                await channel.unary_unary("/test/Echo")(b"", timeout=3)
            except grpc.aio.AioRpcError as error:
                result = error.code().name
                await asyncio.sleep(0.02)
            else:
                return "connected"
    return result


async def attempts(least_ms):
    """How often a server that refuses connections is tried within a second: it listens, and hangs up."""
    count = 0

    def hang_up(_, writer):
        nonlocal count
        count += 1
        writer.close()

    refusing = await asyncio.start_server(hang_up, "127.0.0.1", 0)
    port = refusing.sockets[0].getsockname()[1]
    options = [("grpc.initial_reconnect_backoff_ms", 50), ("grpc.min_reconnect_backoff_ms", least_ms),
               ("grpc.max_reconnect_backoff_ms", 100)]
    async with grpc.aio.insecure_channel(f"127.0.0.1:{port}", options=options) as channel:
        try:
            await channel.unary_unary("/test/Echo")(b"", timeout=1, wait_for_ready=True)
        except grpc.aio.AioRpcError:
            pass
    refusing.close()
    return count


async def main():
    async def echo(request, _):
        return request

    server = grpc.aio.server()
    method = grpc.unary_unary_rpc_method_handler(echo)
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("test", {"Echo": method}),))
    near = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    link = await asyncio.get_running_loop().create_server(lambda: Later(near), "127.0.0.1", 0)
    far = link.sockets[0].getsockname()[1]
    short, long = await call(far, 50), await call(far, 1000)
    tried = await attempts(1000)
    print(f"least backoff 50 ms: {short}; 1000 ms: {long}; with 1000 ms, tried {tried} times within a second")
    link.close()
    await server.stop(None)
    assert (short, long) == ("UNAVAILABLE", "connected"), "this has changed"
    assert tried > 3, "this has changed"


asyncio.run(main())
PYTHON
"$folder/venv/bin/python" "$folder/far_away.py"
