"""Builds and serves the application with the HTTP API and the metrics. The console adds its pages to it."""

import asyncio
import contextlib
import socket
import ssl
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from typing import Final, Literal, Protocol

import uvicorn
from fastapi import APIRouter, FastAPI
from fastapi.exceptions import RequestValidationError
from fastapi_offline import FastAPIOffline
from starlette.exceptions import HTTPException
from starlette.types import ASGIApp

from frontends.api import guard, problems, routes
from frontends.api.http_protocol import LimitedApp
from frontends.api.live.monitor import LabMonitor
from frontends.api.metrics import route as metrics
from frontends.api.script_session import ScriptSessionMiddleware
from frontends.api.tokens import DEFAULT_PORT, ServerAccess
from model.errors import Failure
from orchestrator import waiting
from orchestrator.driver.driver import Driver
from runtime.process.connections import raise_open_file_limit
from runtime.security.credentials import Credentials

LOCAL: Final = ("localhost", "127.0.0.1", "[::1]")
"""The accepted Host headers. Refusing all other values prevents DNS rebinding."""
ANY_ADDRESS: Final = ("0.0.0.0", "::")
MAX_CONNECTIONS: Final = 1_024
DESCRIPTION: Final = """Inspect an emulated Hyper-V failover cluster, inject faults and operate it.

GET reads state; POST injects a fault or runs an operation. Errors are RFC 9457 problem documents with a `remedy`.
Every request needs the token that `hvc console --token` prints.
"""


class BackgroundTask(Protocol):
    """A task that runs for the lifetime of the server."""

    async def run(self) -> None: ...


def application(
    monitor: LabMonitor,
    access: ServerAccess,
    *background: BackgroundTask,
    hosts: Sequence[str] = LOCAL,
    api: APIRouter | None = None,
) -> FastAPI:
    """Return the application. The `background` tasks run with it; `hosts` are the accepted Host headers.

    `api` is the result of `routes.router(monitor)`, if the caller already has it.
    """

    @contextlib.asynccontextmanager
    async def lifespan(_: FastAPI) -> AsyncIterator[None]:
        tasks = [asyncio.create_task(worker.run(), name=type(worker).__name__) for worker in (monitor, *background)]
        try:
            await monitor.has_tried.wait()  # otherwise the first request could fail with "no lab"
            yield
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
            await monitor.runs.close()

    app: FastAPI = FastAPIOffline(
        title="hvcluster",
        version="1",
        description=DESCRIPTION,
        lifespan=lifespan,
        swagger_ui_parameters={"persistAuthorization": True, "docExpansion": "none"},
    )
    app.add_exception_handler(Failure, problems.on_failure)
    app.add_exception_handler(RequestValidationError, problems.on_invalid_request)
    app.add_exception_handler(HTTPException, problems.on_http_error)
    guard.protect(app, access, hosts)
    app.add_middleware(ScriptSessionMiddleware)
    api = api or routes.router(monitor)
    app.routes.extend(api.routes)  # `include_router` would build every route a second time
    app.include_router(metrics.router(monitor))
    return app


class ApplicationSeries:
    """Builds the applications of labs that run one after another. They share the routes, which are slow to build."""

    def __init__(self, first: Driver) -> None:
        self._monitor = LabMonitor(lambda: first)
        self._api = routes.router(self._monitor)

    def application(self, driver: Driver, access: ServerAccess) -> FastAPI:
        """Return the application of a lab. The previous application must have stopped."""
        self._monitor.reset(lambda: driver)
        return application(self._monitor, access, api=self._api)


class _Server(uvicorn.Server):
    """A uvicorn server that sets an event when it has started, and installs no signal handlers."""

    def __init__(self, config: uvicorn.Config) -> None:
        super().__init__(config)
        self.ready = asyncio.Event()

    async def startup(self, sockets: list[socket.socket] | None = None) -> None:
        await super().startup(sockets)
        self.ready.set()

    @contextlib.contextmanager
    def capture_signals(self) -> Iterator[None]:
        yield


def _listen(host: str, port: int | None) -> socket.socket:
    if port is None:
        with contextlib.suppress(OSError):
            return _listen(host, DEFAULT_PORT)
    listener = socket.create_server((host, port or 0), family=socket.AF_INET6 if ":" in host else socket.AF_INET)
    # Connections inherit this option, which asyncio sets only for its own listeners. Without it, the body of a reply
    # waits 40 ms for the client to acknowledge the headers.
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return listener


def _tls_context(credentials: Credentials) -> ssl.SSLContext:
    """Return a server context that follows renewals of the console's certificate. Raises OSError."""

    def load() -> ssl.SSLContext:
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        context.load_cert_chain(credentials.console_file)
        return context

    first = current = load()
    loaded = 0

    def choose(connection: ssl.SSLObject | ssl.SSLSocket, *_: object) -> None:
        nonlocal current, loaded
        with contextlib.suppress(OSError):  # the lab was removed, so its last certificate stays in use
            if (changed := credentials.console_file.stat().st_mtime_ns) != loaded:
                current, loaded = load(), changed
        connection.context = current

    first.sni_callback = choose
    return first


def _server(app: ASGIApp, tls: Credentials | None, lifespan: Literal["auto", "off"] = "auto") -> _Server:
    limited = LimitedApp(app, min(MAX_CONNECTIONS, raise_open_file_limit() // 2))
    config = uvicorn.Config(
        limited,
        http=limited.protocol_class(),
        lifespan=lifespan,
        log_level="warning",
        access_log=False,
        proxy_headers=False,
        timeout_graceful_shutdown=1,
        ssl_context_factory=None if tls is None else lambda *_: _tls_context(tls),
    )
    config.load()
    return _Server(config)


async def serve(
    app: FastAPI,
    host: str,
    port: int | None,
    ready: Callable[[str], None],
    metrics_host: str = "",
    tls: Credentials | None = None,
) -> None:
    """Serve until cancelled. Calls `ready` with the URL once the server is up. Raises OSError if the port is taken.

    A `port` of None means DEFAULT_PORT, or a free port if that one is taken.
    With `tls`, the credentials of a secure lab's owner, the server uses HTTPS. `metrics_host` is a second address that
    uses the same port and serves only /metrics, always over plain HTTP.
    """
    with contextlib.ExitStack() as stack:
        stack.enter_context(waiting.reporting(None))  # the callers are waiting, not the user of this terminal
        bound = stack.enter_context(_listen(host, port))
        port = bound.getsockname()[1]
        servers = {(server := _server(app, tls)): bound}
        if metrics_host:
            servers[_server(guard.MetricsOnly(app), None, "off")] = stack.enter_context(_listen(metrics_host, port))
        serving = [
            asyncio.create_task(http_server.serve([listener]), name="server")
            for http_server, listener in servers.items()
        ]
        starting = asyncio.create_task(server.ready.wait(), name="server started")
        try:
            await asyncio.wait((*serving, starting), return_when=asyncio.FIRST_COMPLETED)
            if server.ready.is_set():
                url_host = "127.0.0.1" if host in ANY_ADDRESS else f"[{host}]" if ":" in host else host
                ready(f"{'http' if tls is None else 'https'}://{url_host}:{port}/")
            await asyncio.shield(serving[0])
        finally:
            starting.cancel()
            for stopping in servers:
                stopping.should_exit = True
            await asyncio.wait(serving)
