"""The console: the pages, on top of the API and the metrics that `service` serves."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

from fastapi import FastAPI
from nicegui import Client, ui
from starlette.responses import RedirectResponse
from starlette.types import ASGIApp, Receive, Scope, Send

from frontends.api import guard, service
from frontends.api.feed.watch import Watch
from frontends.console.feed.lessons import Lessons
from frontends.console.feed.recordings import Recording, Shelf
from frontends.console.feed.shown import Shown, Source
from frontends.console.pages import lessons, live, quorum, quorum_page, timeline, what_if
from orchestrator.driver.driver import Driver

ICON: Final = """<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 16 16"><path fill="#0b62d6"
 d="M1 1h6v6H1zM9 1h6v6H9zM4 7h1v3h6V7h1v4H8.5v1H12v3H4v-3h3.5v-1H4z"/></svg>"""

AWAY_S: Final = 20.0
"""A page that was without its server for so long, as on a busy machine, goes on where it was; later it begins anew."""
MAX_UNCONNECTED_PAGES: Final = 32
"""NiceGUI keeps each page that it served for a minute, waiting for a websocket that curl and wrk never open."""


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
    choose: Callable[[], Driver], home: Path, hosts: Sequence[str] = service.LOCAL, reaching: Callable[[str], str] = str
) -> FastAPI:
    """Everything that is served, on the lab that `choose` finds. `home`: where labs keep their state; `hosts`: by which
    names browsers come; `reaching` changes the commands in a text so that they reach that lab.
    """
    watch = Watch(choose, reaching)
    teaching = Lessons(home, lessons.visited)
    app = service.application(watch, teaching, hosts=hosts)
    live.add(watch)
    lessons.add(watch, teaching)
    return with_pages(app, watch)


def reading(recording: Recording, hosts: Sequence[str] = service.LOCAL) -> FastAPI:
    """What is served of a history or an incident: the pages that need no running lab."""
    app = FastAPI(title="hvcluster", docs_url=None, redoc_url=None, openapi_url=None)
    guard.protect(app, hosts)
    app.add_api_route("/", lambda: RedirectResponse("/timeline"))
    return with_pages(app, Shelf(recording))


def with_pages(app: FastAPI, source: Source[Shown]) -> FastAPI:
    """The application, with the pages that show a lab or a history alike."""
    timeline.add(source)
    what_if.add(source)
    quorum.add(source)
    quorum_page.add(app)
    app.add_middleware(_LimitUnconnectedPages)
    ui.run_with(
        app, title="hvcluster", dark=None, tailwind=False, show_welcome_message=False, favicon=ICON,
        reconnect_timeout=AWAY_S,
    )  # fmt: skip
    return app
