"""Connection limits, and HTTP servers with clients that idle or half-close."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from dataclasses import dataclass

import pytest
from aiohttp import web

from runtime.process import http_server
from runtime.process.connections import ConnectionLimit
from runtime.process.http_connection import HttpConnection

REQUEST = b"GET / HTTP/1.1\r\nHost: test\r\n\r\n"


@dataclass(eq=False)
class Connection:
    """Records whether it was evicted."""

    busy: bool = False
    evicted: bool = False

    def evict(self) -> None:
        self.evicted = True


def test_full_listener_evicts_the_least_recently_used_idle_connection() -> None:
    """Busy and recently used connections stay."""
    limit = ConnectionLimit(10, per_listener=3)
    busy, used, idle = Connection(busy=True), Connection(), Connection()
    assert all(limit.admit(connection) for connection in (busy, used, idle))
    limit.touch(used)
    assert limit.admit(Connection())
    assert (busy.evicted, used.evicted, idle.evicted) == (False, False, True)


def test_new_connection_is_refused_until_a_busy_one_is_released() -> None:
    """Releasing a refused connection frees no slot."""
    limit, busy, refused = ConnectionLimit(1), Connection(busy=True), Connection()
    assert limit.admit(busy)
    assert not limit.admit(refused)
    limit.release(refused)
    assert not limit.admit(refused, "another listener")
    limit.release(busy)
    assert limit.admit(refused)


def test_flood_on_one_listener_spares_the_others() -> None:
    """At the shared limit, the listener with the most connections loses one."""
    limit, quiet, flood = ConnectionLimit(4), Connection(), [Connection() for _ in range(20)]
    assert limit.admit(quiet, "D1")
    assert all(limit.admit(connection, "D2") for connection in flood)
    assert not quiet.evicted
    assert [connection.evicted for connection in flood] == [True] * 17 + [False] * 3


@contextlib.asynccontextmanager
async def slow_server() -> AsyncIterator[int]:
    """Yield the port of a server for two connections whose handler waits before it replies."""

    async def reply(_: web.Request) -> web.Response:
        await asyncio.sleep(0.05)
        return web.Response(text="done")

    application = web.Application()
    application.router.add_get("/", reply)
    port, stop = await http_server.serve(application, "127.0.0.1", 0, max_connections=2)
    try:
        async with asyncio.timeout(20):
            yield port
    finally:
        await stop()


@pytest.mark.parametrize("requests", [0, 1, 3])
async def test_half_closed_client_gets_every_reply_and_then_the_end(requests: int) -> None:
    """`nc -N` and socat close their sending side after the last request."""
    async with slow_server() as port:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(REQUEST * requests)
        writer.write_eof()
        assert (await reader.read()).count(b"done") == requests
        writer.close()


async def test_idle_http_clients_do_not_lock_out_a_new_client() -> None:
    """A full server resets the connection that has been idle for longest."""
    async with slow_server() as port:
        clients = []
        for _ in range(3):
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            clients.append((reader, writer))
            writer.write(REQUEST)
            await reader.readuntil(b"done")
        with pytest.raises(ConnectionResetError):
            await clients[0][0].read()
        for _, writer in clients:
            writer.close()


async def test_half_closed_client_gets_an_error_reply_and_then_the_end() -> None:
    async with slow_server() as port:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(REQUEST + REQUEST.replace(b"GET /", b"GET /missing"))
        writer.write_eof()
        assert (await reader.read()).endswith(b"404: Not Found")
        writer.close()


def test_request_is_owed_a_reply_wherever_it_is_split() -> None:
    for split in range(1, len(REQUEST)):
        connection = HttpConnection(asyncio.Protocol(), ConnectionLimit(1))
        owed = []
        for part in (REQUEST[:split], REQUEST[split:]):
            connection.data_received(part)
            owed.append(connection.may_owe_reply)
        connection.replied()
        assert [*owed, connection.may_owe_reply] == [False, True, False]
