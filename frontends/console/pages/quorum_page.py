"""The quorum calculator as one file: for any web server, or for none. Nothing runs behind it."""

from __future__ import annotations

import asyncio
import html
import json
from pathlib import Path
from string import Template
from typing import Final

from fastapi import FastAPI
from fastapi.responses import HTMLResponse, PlainTextResponse, Response

from analysis.study.situation import Setup, replay
from analysis.study.situation_table import MAX_TABLE_NODES, table
from frontends.console.pages.frame import STYLE
from frontends.console.pages.widgets import VERSIONS

PAGE: Final = Path(__file__).with_name("quorum_page.html")
ADDRESS: Final = "/quorum.html"


def page(setup: Setup) -> str:
    """The whole page, of a megabyte and a half for four nodes. Takes some seconds."""
    made = table(setup)
    witness = "no witness" if setup.witness == "none" else f"a {setup.witness} witness"
    title = f"{setup.nodes} node{'s' if setup.nodes > 1 else ''} and {witness}, {VERSIONS[setup.version]}"
    values = {"looks": made.entries, "texts": made.texts, "witness": setup.witness != "none"}
    said = json.dumps(values, separators=(",", ":")).replace("<", "\\u003c")
    return Template(PAGE.read_text()).substitute(title=html.escape(title), style=STYLE.read_text(), table=said)


def add(app: FastAPI) -> None:
    """Serve it as a file to keep."""

    @app.get(ADDRESS, include_in_schema=False)
    async def exported(at: str = "") -> Response:
        situation = replay(at)
        setup = situation.setup
        if setup.nodes > MAX_TABLE_NODES:
            return PlainTextResponse(f"One page holds clusters of at most {MAX_TABLE_NODES} nodes.", 422)
        name = f"quorum-{setup.code()}.html"
        headers = {"Content-Disposition": f'attachment; filename="{name}"'}
        return HTMLResponse(await asyncio.to_thread(page, setup), headers=headers)
