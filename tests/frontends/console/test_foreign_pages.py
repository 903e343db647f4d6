"""Pages of other sites cannot use the console, its WebSocket, the API or a VM's port."""

import functools
import http.server
import json
import threading
import urllib.error
import urllib.request
from collections.abc import Iterator
from http import HTTPStatus
from pathlib import Path

import pytest
from playwright.sync_api import Browser

from tests.frontends.console.conftest import Console
from tools.page_checks import log_in

pytestmark = pytest.mark.system

OPEN_WEBSOCKET = """url => new Promise(resolve => {
    const socket = new WebSocket(url);
    socket.onopen = () => resolve("open");
    socket.onerror = () => resolve("refused");
})"""
POST = """([url, body]) => fetch(url, {method: "POST", mode: "no-cors", body: new Blob([body])}).then(() => null)"""


@pytest.fixture
def other_site(tmp_path: Path) -> Iterator[str]:
    """The URL of a page at another port of this machine."""
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=tmp_path)
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}/"
        server.shutdown()


@pytest.mark.parametrize("origin", ["http://elsewhere.example", "http://127.0.0.1:1", "http://127.0.0.1", "null", ""])
@pytest.mark.parametrize("path", ["", "api/v1/nodes", "metrics", "_nicegui_ws/socket.io/?EIO=4&transport=polling"])
def test_foreign_origin_is_refused(console: Console, path: str, origin: str) -> None:
    """Another port of this machine is another origin too."""
    with pytest.raises(urllib.error.HTTPError) as raised:
        urllib.request.urlopen(urllib.request.Request(console.address + path, headers={"Origin": origin}), timeout=60)
    with raised.value as response:
        assert (response.code, json.load(response)["type"]) == (HTTPStatus.FORBIDDEN, "urn:hvcluster:refused")


@pytest.mark.needs("chromium")
def test_foreign_page_cannot_post_connect_or_frame(console: Console, browser: Browser, other_site: str) -> None:
    """In Chromium. The same WebSocket opens from the console's own page."""
    console.healthy()
    vm = json.loads(console.hvc("status", "--json").stdout)["groups"][0]["address"]
    websocket = f"ws{console.address.removeprefix('http')}_nicegui_ws/socket.io/?EIO=4&transport=websocket"
    with browser.new_page() as page:
        log_in(page, console.link)
        page.goto(f"{console.address}openapi.json")
        assert page.evaluate(OPEN_WEBSOCKET, websocket) == "open"
        page.goto(other_site)
        assert page.evaluate(OPEN_WEBSOCKET, websocket) == "refused"
        for url in (f"{console.address}api/v1/heal", f"http://{vm.removeprefix('http://').rstrip('/')}/append"):
            with page.expect_response(url) as response:
                page.evaluate(POST, [url, '{"name": "HyperV-1"}'])
            assert response.value.status == HTTPStatus.FORBIDDEN
        with page.expect_event("requestfailed", lambda request: request.url == console.address) as failed:
            page.set_content(f'<iframe src="{console.address}"></iframe>')
        assert failed.value.failure == "net::ERR_BLOCKED_BY_RESPONSE"
