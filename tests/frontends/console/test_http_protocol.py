"""The console's HTTP server with clients that idle or half-close."""

import asyncio
import socket
import subprocess
import sys

import pytest
from fastapi import FastAPI, Request

from frontends.api import service
from runtime.process import ports

REQUEST = b"GET / HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"


async def test_silent_clients_are_evicted_and_a_half_closed_client_gets_its_reply(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Clients that never send a request cannot use up the console's connections."""
    monkeypatch.setattr(service, "MAX_CONNECTIONS", 2)
    app = FastAPI()

    @app.get("/")
    async def slow() -> str:
        await asyncio.sleep(0.05)
        return "done"

    address: asyncio.Future[str] = asyncio.get_running_loop().create_future()
    server = asyncio.create_task(service.serve(app, "127.0.0.1", 0, address.set_result))
    try:
        async with asyncio.timeout(20):
            port = int((await address).rstrip("/").rpartition(":")[2])
            clients = [await asyncio.open_connection("127.0.0.1", port) for _ in range(3)]
            reader, writer = clients[-1]
            writer.write(REQUEST)
            writer.write_eof()
            assert (await reader.read()).endswith(b'"done"')
            with pytest.raises(ConnectionResetError):
                await clients[0][0].read()
            for _, writer in clients:
                writer.close()
    finally:
        server.cancel()
        await asyncio.wait((server,))


async def test_full_server_evicts_a_client_that_withholds_its_body_but_none_that_awaits_a_reply(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(service, "MAX_CONNECTIONS", 3)
    app = FastAPI()
    started = asyncio.Semaphore(0)
    finish = asyncio.Event()

    @app.post("/")
    async def held(request: Request) -> str:
        if "content-length" in request.headers:
            await request.receive()
        started.release()
        await finish.wait()
        return "done"

    address: asyncio.Future[str] = asyncio.get_running_loop().create_future()
    server = asyncio.create_task(service.serve(app, "127.0.0.1", 0, address.set_result))
    clients = []
    try:
        async with asyncio.timeout(20):
            port = int((await address).rstrip("/").rpartition(":")[2])
            for rest in (b"\r\n", b"Content-Length: 1\r\n\r\nx", b"Content-Length: 2\r\n\r\nx", b"\r\n"):
                reader, writer = await asyncio.open_connection("127.0.0.1", port)
                clients.append((reader, writer))
                writer.write(b"POST / HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n" + rest)
                await started.acquire()
            finish.set()
            without_body, complete, withheld, newest = (reader for reader, _ in clients)
            with pytest.raises(ConnectionResetError):
                await withheld.read()
            for reader in (without_body, complete, newest):
                assert (await reader.read()).endswith(b'"done"')
    finally:
        for _, writer in clients:
            writer.close()
        server.cancel()
        await asyncio.wait((server,))


async def test_servers_that_start_together_get_different_ports(monkeypatch: pytest.MonkeyPatch) -> None:
    """One gets the default port and the other a free one. A port that the user chose is never replaced."""
    (default,) = ports.free(1)
    monkeypatch.setattr(service, "DEFAULT_PORT", default)
    urls: asyncio.Queue[str] = asyncio.Queue()
    servers = [asyncio.create_task(service.serve(FastAPI(), "127.0.0.1", None, urls.put_nowait)) for _ in range(2)]
    try:
        async with asyncio.timeout(20):
            found = [await urls.get() for _ in servers]
            assert found.count(f"http://127.0.0.1:{default}/") == 1
            with pytest.raises(OSError, match="in use"):
                await service.serve(FastAPI(), "127.0.0.1", default, urls.put_nowait)
    finally:
        for server in servers:
            server.cancel()
        await asyncio.wait(servers)


PAGES = """
import asyncio, aiohttp, fastapi, nicegui
from frontends.api import service
from frontends.console import server

async def main():
    app = server.with_pages(fastapi.FastAPI(), server.LabMonitor(lambda: None))
    server.guard.protect(app, server.ServerAccess(public_read=True), service.LOCAL)
    address = asyncio.get_running_loop().create_future()
    serving = asyncio.create_task(service.serve(app, "127.0.0.1", 0, address.set_result))
    async with aiohttp.ClientSession(await address, raise_for_status=True) as session:
        for _ in range(10):
            await (await session.get("/timeline")).read()
    print(len(nicegui.Client.instances))
    serving.cancel()

server.MAX_UNCONNECTED_PAGES = 3
asyncio.run(main())
"""


@pytest.mark.system
def test_pages_that_no_browser_connects_to_do_not_accumulate() -> None:
    """After ten requests, only the limit and the newest page remain. NiceGUI's state is global, hence the process."""
    done = subprocess.run([sys.executable, "-c", PAGES], capture_output=True, text=True, check=False)
    assert done.stdout.split() == ["4"], done.stderr


def test_connections_send_small_writes_immediately() -> None:
    """With Nagle's algorithm, every request after a connection's first would take 40 ms."""
    with (
        service._listen(ports.LOOPBACK, 0) as listener,
        socket.create_connection(listener.getsockname()),
        listener.accept()[0] as accepted,
    ):
        assert accepted.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)
