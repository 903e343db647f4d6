"""aiohttp servers that limit connections, time out idle ones, and still reply after a client half-closes its socket."""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Final, cast

from aiohttp import web

from . import connections, ports
from .connections import ConnectionLimit
from .http_connection import HttpConnection

IDLE_S: Final = 75.0
"""An idle connection is closed after this time, as in nginx."""
MAX_CONNECTIONS: Final = 1_024


class HttpServer:
    """A protocol factory that passes every request to `handler`. `options` are those of aiohttp's `web.Server`."""

    def __init__(
        self,
        handler: Callable[[web.BaseRequest], Awaitable[web.StreamResponse]],
        limit: ConnectionLimit,
        **options: Any,
    ) -> None:
        options = {"access_log": None, "keepalive_timeout": IDLE_S, **options}
        self._server = web.Server(partial(_track_request, handler=handler), **options)
        self._limit = limit
        self.connections: set[HttpConnection] = set()
        self.closed = False
        """If True, new connections that the kernel has already accepted are dropped."""

    def __call__(self) -> HttpConnection:
        return _ListedConnection(self._server(), self._limit, self)

    async def shutdown(self, timeout_s: float) -> None:
        """Finish sending responses, then close all connections."""
        await self._server.shutdown(timeout_s)


class _ListedConnection(HttpConnection):
    """A connection that is among its server's `connections` while it is open."""

    def __init__(self, protocol: asyncio.Protocol, limit: ConnectionLimit, server: HttpServer) -> None:
        super().__init__(protocol, limit, server)
        self._server = server

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._server.connections.add(self)
        super().connection_made(transport)
        if self._server.closed:
            self.abort()

    def release(self) -> None:
        super().release()
        self._server.connections.discard(self)


def connection_of(request: web.BaseRequest) -> HttpConnection | None:
    """Return the connection that carried a request, or None if it has been closed."""
    if request.transport is None or request.transport.is_closing():
        return None
    return cast("HttpConnection", request.transport.get_protocol())


@web.middleware
async def _track_request(
    request: web.BaseRequest, handler: Callable[[Any], Awaitable[web.StreamResponse]]
) -> web.StreamResponse:
    """Keep the connection busy while the handler runs. A client that never reads the reply can thus be evicted."""
    connection = connection_of(request)
    if connection is None:
        return await handler(request)
    connection.busy = True
    response: web.StreamResponse | None = None
    try:
        response = await handler(request)
        return response
    except web.HTTPException as error:
        response = error
        raise
    finally:
        connection.replied()
        if response is not None and connection.half_closed and not connection.may_owe_reply:
            response.force_close()


async def serve(
    application: web.Application, host: str, port: int, max_connections: int = MAX_CONNECTIONS
) -> tuple[int, Callable[[], Awaitable[None]]]:
    """Serve an application on `host:port` (0: any free port). Return the port and a function that stops the server.

    Raises `ports.PortBusy` if the port is in use, and `OSError` if the address cannot be bound.
    """
    application.middlewares.insert(0, _track_request)
    runner = web.AppRunner(application, access_log=None, keepalive_timeout=IDLE_S)
    await runner.setup()
    server = runner.server
    assert server is not None, "setup() creates it"
    limit = ConnectionLimit(min(max_connections, connections.raise_open_file_limit() // 4))
    try:
        listener = await asyncio.get_running_loop().create_server(lambda: HttpConnection(server(), limit), host, port)
    except OSError as error:
        await runner.cleanup()
        raise (ports.busy(host, port) if ports.is_busy(error) else error) from None

    async def stop() -> None:
        listener.close()
        await runner.cleanup()

    return int(listener.sockets[0].getsockname()[1]), stop
