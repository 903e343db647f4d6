"""Builds the console application by adding the pages to the API application."""

import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

from fastapi import FastAPI
from nicegui import Client, ui
from nicegui import app as nicegui_app
from starlette.responses import RedirectResponse
from starlette.types import ASGIApp, Receive, Scope, Send

from frontends.api import guard, service
from frontends.api.live.monitor import LabMonitor
from frontends.api.tokens import ServerAccess
from frontends.console.pages import assess, chaos, lessons, overview, quorum, tables, timeline, what_if
from frontends.console.state.clients import LiveClients
from frontends.console.state.lessons import LessonRunner
from frontends.console.state.recordings import Recording, RecordingSource
from frontends.console.state.simulations import Simulations
from frontends.console.state.viewable import Viewable, ViewSource
from orchestrator.driver.driver import Driver

ICON: Final = """<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 16 16"><path fill="#0b62d6"
 d="M1 1h6v6H1zM9 1h6v6H9zM4 7h1v3h6V7h1v4H8.5v1H12v3H4v-3h3.5v-1H4z"/></svg>"""

RECONNECT_TIMEOUT_S: Final = 20.0
"""A page that reconnects within this time keeps its state. A page that takes longer is reloaded."""
MAX_UNCONNECTED_PAGES: Final = 32
"""Limits the pages that NiceGUI keeps (for a minute each) while it waits for a WebSocket. curl never opens one."""


class _LimitUnconnectedPages:
    """Middleware that deletes the oldest pages without a websocket, so that memory does not grow with the load."""

    def __init__(self, app: ASGIApp) -> None:
        self._app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        created = sorted(page.created for page in Client.instances.values() if not page.has_socket_connection)
        if len(created) > MAX_UNCONNECTED_PAGES:
            Client.prune_instances(client_age_threshold=time.time() - created[-MAX_UNCONNECTED_PAGES - 1])
        await self._app(scope, receive, send)


def application(
    choose: Callable[[], Driver],
    home: Path,
    access: ServerAccess,
    hosts: Sequence[str] = service.LOCAL,
    retarget: Callable[[str], str] = str,
) -> FastAPI:
    """Return the console for the lab that `choose` finds.

    `home` is the labs directory, and `hosts` are the accepted Host headers. See `LabMonitor` for `retarget`.
    """
    monitor = LabMonitor(choose, retarget)
    runner = LessonRunner(home, lessons.has_visitors)
    clients = LiveClients(monitor)
    app = service.application(monitor, access, runner, clients, hosts=hosts)
    overview.add(monitor, clients)
    tables.add(monitor)
    chaos.add(monitor, clients, app)
    lessons.add(monitor, runner)
    return with_pages(app, monitor)


def recording_application(recording: Recording, access: ServerAccess, hosts: Sequence[str] = service.LOCAL) -> FastAPI:
    """Return the console for a recording, with only the pages that need no running lab."""
    app = FastAPI(title="hvcluster", docs_url=None, redoc_url=None, openapi_url=None)
    guard.protect(app, access, hosts)
    app.add_api_route("/", lambda: RedirectResponse("/timeline"))
    return with_pages(app, RecordingSource(recording))


def with_pages(app: FastAPI, source: ViewSource[Viewable]) -> FastAPI:
    """Add the pages that work for both labs and recordings."""
    timeline.add(source)
    simulations = Simulations()
    assess.add(source, simulations)
    what_if.add(source, simulations)
    quorum.add(source)
    app.add_middleware(_LimitUnconnectedPages)
    # Quasar shows a progress bar without a label during any XHR, and Socket.IO's polling uses XHR.
    nicegui_app.config.quasar_config["loadingBar"] = {"skipHijack": True}
    ui.run_with(
        app, title="hvcluster", dark=None, tailwind=False, show_welcome_message=False, favicon=ICON,
        reconnect_timeout=RECONNECT_TIMEOUT_S, language="en-US",
        gzip_middleware_factory=None,  # compressing the scripts for each new browser takes longer than sending them
    )  # fmt: skip
    return app
