"""aiohttp servers that limit connections, time out idle ones, and still reply after a client half-closes its socket."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, Final

from aiohttp import web

from . import connections, ports
from .connections import ConnectionLimit

IDLE_S: Final = 75.0
"""An idle connection is closed after this time, as in nginx."""
MAX_CONNECTIONS: Final = 1_024


class HttpConnection(web.RequestHandler):
    """One client connection that counts towards `limit`. `options` are those of aiohttp's RequestHandler."""

    def __init__(self, server: web.Server, limit: ConnectionLimit, **options: Any) -> None:
        options = {"access_log": None, "keepalive_timeout": IDLE_S, **options}
        super().__init__(server, loop=asyncio.get_running_loop(), **options)
        self._server = server
        self._limit = limit
        self._reply_count = 0
        self._half_closed = False
        self._socket_transport: asyncio.BaseTransport | None = None  # aiohttp drops its reference too early

    @property
    def busy(self) -> bool:
        """True while a request waits for its reply."""
        return self._request_count > self._reply_count

    def evict(self) -> None:
        if self._socket_transport is not None:
            connections.reset(self._socket_transport)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self._socket_transport = transport
        if not self._limit.admit(self, self._server):
            self.evict()

    def connection_lost(self, exc: BaseException | None) -> None:
        self._limit.release(self, self._server)
        self._socket_transport = None
        super().connection_lost(exc)

    def eof_received(self) -> bool:  # type: ignore[override]  # aiohttp closes here, which loses pending replies
        self._half_closed = True
        return self.busy

    async def finish_response(
        self, request: web.BaseRequest, resp: web.StreamResponse, start_time: float | None
    ) -> tuple[web.StreamResponse, bool]:
        self._reply_count += 1  # counted before the write, so that a client that never reads can be evicted
        self._limit.touch(self, self._server)
        result = await super().finish_response(request, resp, start_time)
        if self._half_closed and not self.busy:
            self.close()
        return result


async def serve(
    application: web.Application, host: str, port: int, max_connections: int = MAX_CONNECTIONS
) -> tuple[int, Callable[[], Awaitable[None]]]:
    """Serve an application on `host:port` (0: any free port). Return the port and a function that stops the server.

    Raises `ports.PortBusy` if the port is in use, and `OSError` if the address cannot be bound.
    """
    runner = web.AppRunner(application)
    await runner.setup()
    server = runner.server
    assert server is not None, "setup() creates it"
    limit = ConnectionLimit(min(max_connections, connections.raise_open_file_limit() // 4))
    try:
        listener = await asyncio.get_running_loop().create_server(lambda: HttpConnection(server, limit), host, port)
    except OSError as error:
        await runner.cleanup()
        raise (ports.busy(host, port) if ports.is_busy(error) else error) from None

    async def stop() -> None:
        listener.close()
        await runner.cleanup()

    return int(listener.sockets[0].getsockname()[1]), stop
