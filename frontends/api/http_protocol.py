"""Limits a uvicorn server's connections, and replies to clients that half-close.

uvicorn's own `limit_concurrency` never drops a silent client, so such clients could lock out all others.
"""

import asyncio
from typing import Any, Final

import uvicorn
from starlette.datastructures import Headers
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from runtime.process.connections import ConnectionLimit
from runtime.process.http_connection import HttpConnection

TRUNCATED_REQUEST_S: Final = 5.0
"""A half-closed connection is closed after this time, unless the application has read a complete request from it."""


class LimitedApp:
    """An ASGI middleware that tracks which connections are busy. Pass `protocol_class()` to uvicorn as `http`."""

    def __init__(self, app: ASGIApp, max_connections: int) -> None:
        self._app = app
        self._limit = ConnectionLimit(max_connections)
        self._by_addresses: dict[object, HttpConnection] = {}

    def protocol_class(self) -> type[asyncio.Protocol]:
        """Return a class that wraps uvicorn's h11 protocol."""
        config = uvicorn.Config(self._app, http="h11", ws="none", log_config=None)
        config.load()
        limit = self._limit
        by_addresses = self._by_addresses

        class LimitedProtocol(_UvicornConnection):
            def __init__(self, *arguments: Any, **options: Any) -> None:
                super().__init__(config.http_protocol_class(*arguments, **options), limit, by_addresses)

        return LimitedProtocol

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        connection = self._by_addresses.get(_addresses(scope.get("client"), scope.get("server")))
        if scope["type"] != "http" or connection is None:
            await self._app(scope, receive, send)
            return
        answered = False

        async def receive_request() -> Message:
            message = await receive()
            if message["type"] == "http.request" and not message.get("more_body") and not answered:
                connection.busy = True
            return message

        async def send_reply(message: Message) -> None:
            nonlocal answered
            await send(message)
            if message["type"] == "http.response.body" and not message.get("more_body"):
                answered = True
                connection.replied()

        # A client that withholds its body must remain evictable.
        connection.busy = not _has_body(Headers(scope=scope))
        await self._app(scope, receive_request, send_reply)


class _UvicornConnection(HttpConnection):
    """A connection that is listed under its two addresses, which are all that ASGI says about it."""

    def __init__(
        self, protocol: asyncio.Protocol, limit: ConnectionLimit, by_addresses: dict[object, HttpConnection]
    ) -> None:
        super().__init__(protocol, limit)
        self._by_addresses = by_addresses
        self._key: object = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._key = _addresses(transport.get_extra_info("peername"), transport.get_extra_info("sockname"))
        self._by_addresses[self._key] = self
        super().connection_made(transport)

    def release(self) -> None:
        super().release()
        if self._by_addresses.get(self._key) is self:
            del self._by_addresses[self._key]

    def data_received(self, data: bytes) -> None:
        super().data_received(data)
        if not self.transport.is_closing() and self.transport.get_protocol() is not self:
            self.release()  # the connection is now a WebSocket, whose pings detect a dead client

    def eof_received(self) -> bool:
        stays_open = super().eof_received()
        if stays_open:
            asyncio.get_running_loop().call_later(TRUNCATED_REQUEST_S, self._close_unless_busy)
        return stays_open

    def _close_unless_busy(self) -> None:
        if not self.busy:  # otherwise the keep-alive timeout closes it after the reply
            self.transport.close()


def _addresses(*ends: tuple[object, ...] | None) -> object:
    """Return the host and port of each end. A socket's IPv6 address has two more fields."""
    return tuple(end and tuple(end[:2]) for end in ends)


def _has_body(headers: Headers) -> bool:
    return "transfer-encoding" in headers or headers.get("content-length", "0") != "0"
