"""Builds and serves the application with the HTTP API and the metrics. The console adds its pages to it."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from typing import Final, Protocol

import uvicorn
from fastapi import FastAPI
from fastapi.exceptions import RequestValidationError
from fastapi_offline import FastAPIOffline
from starlette.exceptions import HTTPException

from frontends.api import guard, problems, routes
from frontends.api.http_protocol import limited_protocol
from frontends.api.live.monitor import LabMonitor
from frontends.api.metrics import route as metrics
from orchestrator.errors import Failure
from runtime.process.connections import raise_open_file_limit

LOCAL: Final = ("localhost", "127.0.0.1", "[::1]")
"""The accepted Host headers. Refusing all other values prevents DNS rebinding."""
MAX_CONNECTIONS: Final = 1_024
DESCRIPTION: Final = """Inspect an emulated Hyper-V failover cluster, inject faults and operate it.

GET reads state; POST injects a fault or runs an operation. Errors are RFC 9457 problem documents with a `remedy`.
"""


class BackgroundTask(Protocol):
    """A task that runs for the lifetime of the server."""

    async def run(self) -> None: ...


def application(monitor: LabMonitor, *background: BackgroundTask, hosts: Sequence[str] = LOCAL) -> FastAPI:
    """Return the application. The `background` tasks run with it; `hosts` are the accepted Host headers."""

    @contextlib.asynccontextmanager
    async def lifespan(_: FastAPI) -> AsyncIterator[None]:
        tasks = [asyncio.create_task(each.run(), name=type(each).__name__) for each in (monitor, *background)]
        try:
            yield
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)

    app: FastAPI = FastAPIOffline(title="hvcluster", version="1", description=DESCRIPTION, lifespan=lifespan)
    app.add_exception_handler(Failure, problems.on_failure)
    app.add_exception_handler(RequestValidationError, problems.on_invalid_request)
    app.add_exception_handler(HTTPException, problems.on_http_error)
    guard.protect(app, hosts)
    app.include_router(routes.router(monitor))
    app.include_router(metrics.router(monitor))
    return app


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


def _listen(host: str, port: int) -> socket.socket:
    return socket.create_server((host, port), family=socket.AF_INET6 if ":" in host else socket.AF_INET)


async def serve(app: FastAPI, host: str, port: int, ready: Callable[[str], None], metrics_host: str = "") -> None:
    """Serve until cancelled. Calls `ready` with the URL once the server is up. Raises OSError if the port is taken.

    `metrics_host` is a second address that uses the same port and serves only /metrics.
    """
    with contextlib.ExitStack() as stack:
        bound = stack.enter_context(_listen(host, port))
        listeners = [bound]
        if metrics_host:
            listeners.append(stack.enter_context(_listen(metrics_host, bound.getsockname()[1])))
            app.add_middleware(guard.MetricsOnly, address=listeners[1].getsockname()[0])
        http = limited_protocol(min(MAX_CONNECTIONS, raise_open_file_limit() // 2))
        config = uvicorn.Config(app, http=http, log_level="warning", access_log=False, timeout_graceful_shutdown=1)
        server = _Server(config)
        serving = asyncio.create_task(server.serve(listeners), name="server")
        starting = asyncio.create_task(server.ready.wait(), name="server started")
        try:
            await asyncio.wait((serving, starting), return_when=asyncio.FIRST_COMPLETED)
            if server.ready.is_set():
                url_host = "127.0.0.1" if host in ("0.0.0.0", "::") else f"[{host}]" if ":" in host else host
                ready(f"http://{url_host}:{bound.getsockname()[1]}/")
            await asyncio.shield(serving)
        finally:
            starting.cancel()
            server.should_exit = True
            await asyncio.wait((serving,))
