"""Exports the quorum calculator as a standalone HTML file that needs no server."""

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
    """Return the HTML. For four nodes, it is about 1.5 MB in size and takes a few seconds to generate."""
    computed = table(setup)
    witness = "no witness" if setup.witness == "none" else f"a {setup.witness} witness"
    title = f"{setup.nodes} node{'s' if setup.nodes > 1 else ''} and {witness}, {VERSIONS[setup.version]}"
    values = {"entries": computed.entries, "texts": computed.texts, "witness": setup.witness != "none"}
    encoded = json.dumps(values, separators=(",", ":")).replace("<", "\\u003c")
    return Template(PAGE.read_text()).substitute(title=html.escape(title), style=STYLE.read_text(), table=encoded)


def add(app: FastAPI) -> None:
    """Register the download route."""

    @app.get(ADDRESS, include_in_schema=False)
    async def exported(at: str = "") -> Response:
        situation = replay(at)
        setup = situation.setup
        if setup.nodes > MAX_TABLE_NODES:
            return PlainTextResponse(f"The exported page supports at most {MAX_TABLE_NODES} nodes.", 422)
        name = f"quorum-{setup.code()}.html"
        headers = {"Content-Disposition": f'attachment; filename="{name}"'}
        return HTMLResponse(await asyncio.to_thread(page, setup), headers=headers)
