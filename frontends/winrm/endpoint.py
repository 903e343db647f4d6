"""The HTTP listener of one node. It dies, freezes and returns with the node's process."""

import asyncio
import signal
import ssl
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Final
from weakref import WeakKeyDictionary

from aiohttp import web

from orchestrator.driver.driver import LabMember
from orchestrator.driver.state import ProcessState
from runtime.process.connections import ConnectionLimit
from runtime.process.http_connection import HttpConnection
from runtime.process.http_server import HttpServer, connection_of

from .authentication import Account, Authenticator
from .shells import MAX_IDLE_S, Shells

PATH: Final = "/wsman"
MAX_CONNECTIONS: Final = 64
MAX_REQUEST_BYTES: Final = 1 << 20
REQUEST_TIMEOUT_S: Final = 30.0
"""The time in which a client must send the body of a request."""


@dataclass(frozen=True, slots=True)
class WinrmListener:
    """Where an endpoint listens, and who may use it. `tls` is None for HTTP."""

    node: str
    host: str
    port: int
    account: Account
    tls: ssl.SSLContext | None


class Endpoint:
    """One node's endpoint. `refresh` must look up the node's state and pass it to `follow`."""

    def __init__(self, listener: WinrmListener, shells: Shells, refresh: Callable[[], Awaitable[object]]) -> None:
        self._listener = listener
        self._shells = shells
        self._refresh = refresh
        # Clients keep sealing with the old keys after a reconnect, so a connection must last as long as its shells.
        self._http = HttpServer(self._handle, ConnectionLimit(MAX_CONNECTIONS), keepalive_timeout=MAX_IDLE_S)
        self._authenticators = WeakKeyDictionary[HttpConnection, Authenticator]()
        self._server: asyncio.Server | None = None
        self._pid = 0
        self._thawed = asyncio.Event()
        self._thawed.set()

    async def follow(self, node: LabMember) -> None:
        """Match the endpoint to the state of its node. Raises OSError if the port cannot be opened."""
        if node.state is ProcessState.DEAD or node.pid != self._pid:
            self.close()
        self._pid = node.pid
        if node.state is ProcessState.FROZEN:
            self._thawed.clear()
            self._shells.send_signal(signal.SIGSTOP)
        elif not self._thawed.is_set():
            self._thawed.set()
            self._shells.send_signal(signal.SIGCONT)
        else:
            self._shells.close_idle()
        if node.state is not ProcessState.DEAD and self._server is None:
            listener = self._listener
            self._server = await asyncio.get_running_loop().create_server(
                self._http, listener.host, listener.port, ssl=listener.tls
            )

    def close(self) -> None:
        """Close the port, reset every connection and kill every shell."""
        if self._server is not None:
            self._server.close()
            self._server = None
        for connection in list(self._http.connections):
            connection.evict()
        self._shells.close_all()

    async def _wait_for_node(self, request: web.BaseRequest) -> None:
        """Wait while the node is frozen. Raises HTTPServiceUnavailable, which no client receives, if it has died."""
        await self._refresh()
        await self._thawed.wait()
        if connection_of(request) is None:
            raise web.HTTPServiceUnavailable

    def _authenticator(self, request: web.BaseRequest) -> Authenticator:
        """Return the security context of the request's connection. Raises HTTPServiceUnavailable if that is closed."""
        connection = connection_of(request)
        if connection is None:
            raise web.HTTPServiceUnavailable
        if connection not in self._authenticators:
            https = self._listener.tls is not None
            self._authenticators[connection] = Authenticator(self._listener.account, self._listener.node, https=https)
        return self._authenticators[connection]

    async def _handle(self, request: web.BaseRequest) -> web.Response:
        authenticator = self._authenticator(request)
        body = await _read_body(request)
        await self._wait_for_node(request)
        if "Origin" in request.headers:
            raise web.HTTPForbidden(text="Web pages cannot use WinRM.")
        if request.method != "POST" or request.path.lower() != PATH:
            raise web.HTTPNotFound(text=f"WinRM accepts only POST {PATH}.")
        headers = authenticator.authenticate(request.headers.get("Authorization", ""))
        if not body:  # clients authenticate with an empty request before they seal the first message
            return web.Response(headers={**headers, "Content-Type": "application/soap+xml"})
        sealed = request.content_type == "multipart/encrypted"
        status, reply = await self._shells.handle(authenticator.unseal(body, sealed=sealed))
        await self._wait_for_node(request)
        content_type, reply = authenticator.seal(reply, sealed=sealed)
        return web.Response(status=status, body=reply, headers={**headers, "Content-Type": content_type})


async def _read_body(request: web.BaseRequest) -> bytes:
    try:
        async with asyncio.timeout(REQUEST_TIMEOUT_S):
            return await request.clone(client_max_size=MAX_REQUEST_BYTES).read()
    except TimeoutError, ConnectionError:
        raise web.HTTPRequestTimeout from None
