"""The virtual switch on real sockets: routing to the newest owner, half-close, timeouts and connection limits."""

import asyncio
import contextlib
import itertools
import socket
import threading
from collections.abc import AsyncIterator

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestrator.switch import relay
from orchestrator.switch.relay import Port
from orchestrator.switch.routes import Backend, RouteChange, Routes, split_address
from runtime.process import loop
from runtime.process.connections import ConnectionLimit


async def echo(prefix: bytes) -> tuple[asyncio.Server, str]:
    """Start a server that reads until end of file and echoes the data after `prefix`."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        data = await reader.read()
        writer.write(prefix + data)
        await writer.drain()
        writer.close()

    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    return server, f"127.0.0.1:{server.sockets[0].getsockname()[1]}"


class Bench:
    """A port and its routes, connected as in the switch."""

    def __init__(self, limit: int = 64) -> None:
        self.routes = Routes(["D1"])
        self.failures = 0
        self.port = Port(lambda: self.routes.owner("D1"), self.fail, ConnectionLimit(limit))
        self.number = 0

    def fail(self) -> None:
        self.failures += 1

    async def start(self) -> None:
        self.number = await self.port.listen("127.0.0.1", 0)

    def announce(self, fencing_token: int, address: str) -> None:
        if self.routes.update("D1", fencing_token, 1, address) is RouteChange.NEW:
            self.port.drop_older(fencing_token)

    async def request(self, data: bytes) -> bytes:
        reader, writer = await asyncio.open_connection("127.0.0.1", self.number)
        writer.write(data)
        writer.write_eof()
        reply = await reader.read()
        writer.close()
        return reply


async def test_a_request_reaches_the_newest_owner_and_half_close_is_kept() -> None:
    bench = Bench()
    await bench.start()
    old, old_address = await echo(b"old ")
    new, new_address = await echo(b"new ")
    bench.announce(1, old_address)
    assert await bench.request(b"hello") == b"old hello"
    bench.announce(2, new_address)
    assert await bench.request(b"hello") == b"new hello"
    bench.announce(1, old_address)
    assert await bench.request(b"x" * 3_000_000) == b"new " + b"x" * 3_000_000
    await bench.port.close()
    old.close()
    new.close()


@pytest.mark.parametrize("loop_name", ["asyncio", "uvloop"])
def test_data_sent_first_by_owner_reaches_client(loop_name: loop.Loop) -> None:
    """A gRPC server sends data before its client does."""
    server = socket.create_server(("127.0.0.1", 0), backlog=512)
    greetings = 300

    def greet() -> None:
        for _ in range(greetings):
            line, _ = server.accept()
            line.sendall(b"welcome")
            line.shutdown(socket.SHUT_WR)
            line.close()

    async def request_all() -> list[bytes]:
        bench = Bench()
        await bench.start()
        bench.announce(1, f"127.0.0.1:{server.getsockname()[1]}")
        received = []
        for _ in range(greetings):
            reader, writer = await asyncio.open_connection("127.0.0.1", bench.number)
            async with asyncio.timeout(20):
                received.append(await reader.read())
            writer.close()
        await bench.port.close()
        return received

    thread = threading.Thread(target=greet)
    thread.start()
    try:
        assert loop.run(request_all(), loop_name) == [b"welcome"] * greetings
    finally:
        server.close()
        thread.join()


async def test_client_is_reset_immediately_without_reachable_owner() -> None:
    bench = Bench()
    await bench.start()
    with pytest.raises(OSError, match=r"reset|Connection"):
        async with asyncio.timeout(20):
            await bench.request(b"hello")
    server, address = await echo(b"")
    server.close()
    await server.wait_closed()
    bench.announce(1, address)
    with pytest.raises(OSError, match=r"reset|Connection"):
        async with asyncio.timeout(20):
            await bench.request(b"hello")
    assert bench.failures == 2
    await bench.port.close()


async def test_new_owner_resets_connections_to_previous_owner() -> None:
    """A client of a frozen owner can then retry immediately."""
    bench = Bench()
    await bench.start()
    held = asyncio.Event()

    async def hang(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        held.set()
        with contextlib.suppress(ConnectionResetError):
            await reader.read()
        writer.close()

    frozen = await asyncio.start_server(hang, "127.0.0.1", 0)
    new, new_address = await echo(b"new ")
    bench.announce(1, f"127.0.0.1:{frozen.sockets[0].getsockname()[1]}")
    waiting = asyncio.create_task(bench.request(b""), name="client of the frozen owner")
    reader, writer = await asyncio.open_connection("127.0.0.1", bench.number)
    writer.write(b"GET / HTTP/1.1\r\n")
    async with asyncio.timeout(20):
        await held.wait()
    bench.announce(2, new_address)
    with pytest.raises(ConnectionResetError):
        async with asyncio.timeout(20):
            await reader.read()
    writer.close()
    await asyncio.gather(waiting, return_exceptions=True)
    assert await bench.request(b"again") == b"new again"
    await bench.port.close()
    frozen.close()
    new.close()


_ANNOUNCEMENTS = st.lists(st.tuples(st.integers(0, 6), st.integers(1, 3)), max_size=30)


@given(_ANNOUNCEMENTS)
def test_fencing_token_never_decreases(announcements: list[tuple[int, int]]) -> None:
    routes = Routes(["D1"])
    seen: list[int] = []
    for fencing_token, node in announcements:
        routes.update("D1", fencing_token, node, f"10.0.0.{node}:80")
        owner = routes.owner("D1")
        assert owner is not None
        seen.append(owner.fencing_token)
    assert all(a <= b for a, b in itertools.pairwise(seen))
    assert not announcements or seen[-1] == max(fencing_token for fencing_token, _ in announcements)


@pytest.mark.parametrize("text", ["", "host", "host:", ":80", "host:0", "host:65536", "host:8o"])
def test_invalid_announcement_changes_no_route(text: str) -> None:
    routes = Routes(["D1"])
    assert split_address(text) is None
    assert routes.update("D1", 1, 1, text) is RouteChange.BAD_ADDRESS
    assert routes.update("D2", 1, 1, "h:1") is RouteChange.UNKNOWN_VM
    assert routes.owner("D1") is None
    assert routes.update("D1", 1, 1, "[::1]:80") is RouteChange.NEW
    assert routes.owner("D1") == Backend(1, 1, "::1", 80)


@contextlib.asynccontextmanager
async def relaying(server: asyncio.Server, limit: int = 64) -> AsyncIterator[Bench]:
    """Yield a port that forwards to `server`, and close both afterwards."""
    bench = Bench(limit)
    await bench.start()
    bench.announce(1, f"127.0.0.1:{server.sockets[0].getsockname()[1]}")
    try:
        async with asyncio.timeout(20):
            yield bench
    finally:
        await bench.port.close()
        server.close()


async def until_no_connections(bench: Bench) -> None:
    """Wait until the port has closed both sockets of every connection."""
    while bench.port.connections:  # noqa: ASYNC110 - the port has no event for this
        await asyncio.sleep(0.01)


@pytest.mark.parametrize("loop_name", ["asyncio", "uvloop"])
def test_connection_is_released_when_both_sides_have_closed(
    loop_name: loop.Loop, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The switch closes both sockets of a finished connection without waiting for a timeout."""
    monkeypatch.setattr(relay, "LINGER_S", 3600.0)

    async def run() -> None:
        async with relaying((await echo(b""))[0]) as bench:
            for _ in range(20):
                assert await bench.request(b"hello") == b"hello"
            await until_no_connections(bench)

    loop.run(run(), loop_name)


async def test_client_that_never_closes_is_released_after_the_owner_closed(monkeypatch: pytest.MonkeyPatch) -> None:
    """The client gets the whole reply, although it reads only after the switch has given up on it."""
    monkeypatch.setattr(relay, "LINGER_S", 0.05)

    def greet(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"goodbye")
        writer.close()

    async with relaying(await asyncio.start_server(greet, "127.0.0.1", 0)) as bench:
        reader, writer = await asyncio.open_connection("127.0.0.1", bench.number)
        assert await reader.readexactly(4) == b"good"
        await until_no_connections(bench)
        assert await reader.read() == b"bye"
        writer.close()


async def test_half_closed_client_is_reset_when_the_owner_stays_silent(monkeypatch: pytest.MonkeyPatch) -> None:
    """An owner that neither replies nor closes does not hold a slot forever."""
    monkeypatch.setattr(relay, "REPLY_S", 0.05)
    writers: list[asyncio.StreamWriter] = []
    async with relaying(await asyncio.start_server(lambda _, writer: writers.append(writer), "127.0.0.1", 0)) as bench:
        with pytest.raises(ConnectionResetError):
            await bench.request(b"hello")
        await until_no_connections(bench)
    for writer in writers:
        writer.close()


async def test_idle_clients_do_not_lock_out_a_new_client() -> None:
    """A full port resets its least recently used connection."""
    writers: list[asyncio.StreamWriter] = []

    def greet(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writers.append(writer)
        writer.write(b"hello")

    async with relaying(await asyncio.start_server(greet, "127.0.0.1", 0), limit=2) as bench:
        readers = []
        for _ in range(3):
            reader, writer = await asyncio.open_connection("127.0.0.1", bench.number)
            writers.append(writer)
            readers.append(reader)
            assert await reader.readexactly(5) == b"hello"
        with pytest.raises(ConnectionResetError):
            await readers[0].read()
        assert bench.port.connections == 2
    for writer in writers:
        writer.close()
