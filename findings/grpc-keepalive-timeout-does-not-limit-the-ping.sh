#!/usr/bin/env bash
# grpcio 1.85.1: `grpc.keepalive_timeout_ms` does not limit the wait for the reply to a keepalive ping.
#
# Expected: with a keepalive time and timeout of 1 s each, a stream through a proxy fails about 2 s after its server has
# gone away.
#
# Seen: it fails with UNAVAILABLE after about 61 s. With `grpc.http2.ping_timeout_ms` at 1 s too, it takes about 2 s.
set -euo pipefail

folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/venv"
"$folder/venv/bin/pip" install -qq grpcio==1.85.1

cat >"$folder/keepalive.py" <<'PYTHON'
import asyncio
import time

import grpc

KEEPALIVE = [("grpc.keepalive_time_ms", 1000), ("grpc.keepalive_timeout_ms", 1000), ("grpc.enable_http_proxy", 0)]


async def follow(request, context):
    yield b"first"
    await asyncio.sleep(100)


async def seconds_to_fail(options):
    handlers = {"Follow": grpc.unary_stream_rpc_method_handler(follow)}
    server = grpc.aio.server(handlers=[grpc.method_handlers_generic_handler("Log", handlers)])
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    is_cut = False

    async def copy(reader, writer):
        while data := await reader.read(65536):
            if not is_cut:
                writer.write(data)
        writer.close()

    async def relay(reader, writer):
        far_reader, far_writer = await asyncio.open_connection("127.0.0.1", port)
        await asyncio.gather(copy(reader, far_writer), copy(far_reader, writer), return_exceptions=True)

    proxy = await asyncio.start_server(relay, "127.0.0.1", 0)
    async with grpc.aio.insecure_channel(f"127.0.0.1:{proxy.sockets[0].getsockname()[1]}", options) as channel:
        call = channel.unary_stream("/Log/Follow")(b"", timeout=90)
        await call.read()
        await asyncio.sleep(0.3)
        is_cut, began = True, time.monotonic()
        assert await call.code() is grpc.StatusCode.UNAVAILABLE
        seconds = time.monotonic() - began
    await server.stop(0)
    return seconds


async def main():
    with_ping = [*KEEPALIVE, ("grpc.http2.ping_timeout_ms", 1000)]
    slow, fast = await asyncio.gather(seconds_to_fail(KEEPALIVE), seconds_to_fail(with_ping))
    print(f"keepalive options alone: {slow:.0f} s; with the ping timeout: {fast:.0f} s")
    assert slow > 50 and fast < 10


asyncio.run(main())
PYTHON
"$folder/venv/bin/python" "$folder/keepalive.py"
