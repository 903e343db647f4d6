"""Adds a connection limit, and replies after a half-close, to the protocol of any asyncio HTTP/1.1 server."""

import asyncio
from collections.abc import Hashable
from typing import Final, cast

from . import connections
from .connections import ConnectionLimit

_END_OF_HEADERS: Final = b"\r\n\r\n"


class HttpConnection(asyncio.Protocol):
    """A client connection that counts towards `limit`, and passes its events on to the library's `protocol`.

    The server's middleware must set `busy` while it works on a request, and then call `replied`.
    """

    transport: asyncio.BaseTransport

    def __init__(self, protocol: asyncio.Protocol, limit: ConnectionLimit, listener: Hashable = None) -> None:
        self.busy = False
        self.half_closed = False
        self._protocol = protocol
        self._limit = limit
        self._listener = listener
        self._unanswered = 0
        self._tail = b""

    @property
    def may_owe_reply(self) -> bool:
        """False if every request so far has been answered.

        A middleware does not see the requests that the library has queued, so this counts the blank lines that end
        their headers. One in a body counts too, which only leaves a half-closed connection to the idle timeout.
        """
        return self.busy or self._unanswered > 0

    def replied(self) -> None:
        """Record that the current request has its reply."""
        self.busy = False
        self._unanswered = max(0, self._unanswered - 1)
        self._limit.touch(self, self._listener)

    def evict(self) -> None:
        connections.reset(self.transport)

    def abort(self) -> None:
        """Close the connection, and discard what has not been sent."""
        cast("asyncio.Transport", self.transport).abort()

    def release(self) -> None:
        """Stop counting this connection."""
        self._limit.release(self, self._listener)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = transport
        self._protocol.connection_made(transport)
        if not self._limit.admit(self, self._listener):
            self.evict()

    def data_received(self, data: bytes) -> None:
        recent = self._tail + data  # the blank line may span two reads
        self._tail = recent[1 - len(_END_OF_HEADERS) :]
        self._unanswered += recent.count(_END_OF_HEADERS)
        if self._unanswered:
            self._limit.touch(self, self._listener)
        self._protocol.data_received(data)

    def eof_received(self) -> bool:
        """Keep the connection open for pending replies, which the libraries would drop."""
        is_plain = self.transport.get_extra_info("sslcontext") is None  # asyncio cannot half-close TLS
        self.half_closed = is_plain and self.may_owe_reply
        return self.half_closed

    def connection_lost(self, exc: Exception | None) -> None:
        self.release()
        self._protocol.connection_lost(exc)

    def pause_writing(self) -> None:
        self._protocol.pause_writing()

    def resume_writing(self) -> None:
        self._protocol.resume_writing()
