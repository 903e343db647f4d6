"""Every HTTP route needs a token, and the read-only link cannot act, through the API or through a page."""

import json
import re
import socket
import ssl
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import httpx2
import pytest
from playwright.sync_api import Locator, Page, expect

from frontends.console.pages import permission
from hvcluster_client import Lab, RefusedError
from model.errors import Exit
from runtime.security import access
from runtime.security.access import AccessRole
from runtime.security.http_access import HTTP_ROUTES, WEBSOCKET
from tests.frontends.console.conftest import Console, link_of, start_console, stop_console
from tests.frontends.console.prometheus import until
from tests.support.hvc import Hvc
from tests.support.lab import LAB
from tests.support.timing import patient
from tools.page_checks import log_in

pytestmark = pytest.mark.system

LIST_ROUTES = """
import asyncio, json, pathlib
from fastapi.routing import iter_route_contexts
from starlette.routing import Mount
from starlette.staticfiles import StaticFiles
from frontends.api import service
from frontends.console import server

def routes(app, prefix=""):
    for each in iter_route_contexts(app.routes):
        path = prefix + each.path
        if not isinstance(each.original_route, Mount):
            yield from ((method, path) for method in getattr(each, "methods", None) or ["WEBSOCKET"])
        elif hasattr(each.app, "routes"):
            yield from routes(each.app, path)
        else:
            methods = ["GET"] if isinstance(each.app, StaticFiles) else ["GET", "POST", "WEBSOCKET"]
            yield from ((method, path + "/{file:path}") for method in methods)

async def main():
    app = server.application(lambda: None, pathlib.Path("labs"), server.ServerAccess())
    async with app.router.lifespan_context(app):  # NiceGUI adds a route when it starts
        print(json.dumps(list(routes(app))), flush=True)

async def follow_no_lab(monitor):
    monitor.has_tried.set()

server.LabMonitor.run = follow_no_lab
asyncio.run(main())
"""
"""NiceGUI's state is global, so the application is built in a process of its own."""
NOT_FOUND = "/api/v1/{rest:path}"
"""This route only reports that no other route matches."""
UPGRADE = {
    "Connection": "Upgrade",
    "Upgrade": "websocket",
    "Sec-WebSocket-Version": "13",
    "Sec-WebSocket-Key": "dGhlIHNhbXBsZSBub25jZQ==",
}
ENABLE = """button => {
    const element = mounted_app.elements[parseHtmlId(button.id)];
    element.props = {...element.props, disable: false};
}"""


@dataclass(frozen=True, slots=True)
class Watched:
    """A second console for the shared lab, with its read-only link and its log."""

    owner: Console
    viewer: Console
    log: Path

    def refusals(self) -> list[str]:
        """Return the caller and the request of each logged refusal."""
        lines = [json.loads(line) for line in self.log.read_text().splitlines() if "access-denied" in line]
        return [line["sender"].replace(" at 127.0.0.1", "") for line in lines]


@pytest.fixture(scope="module")
def watched(console: Console, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Watched]:
    log = tmp_path_factory.mktemp("watched") / "console.log"
    with log.open("w") as errors:
        process = start_console(console.hvc, stderr=errors)
    try:
        owner, viewer = (Console(link_of(process), console.hvc, process) for _ in range(2))
        yield Watched(owner, viewer, log)
        assert not any(access.link.partition("#")[2] in log.read_text() for access in (owner, viewer))
    finally:
        stop_console(process)


@pytest.fixture(scope="module")
def routes() -> list[tuple[str, str]]:
    """The method and the path template of every route of the real application, including those of mounts."""
    done = subprocess.run([sys.executable, "-c", LIST_ROUTES], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return [(method, path) for method, path in json.loads(done.stdout)]


def key_of(method: str, path: str) -> str:
    """Return the name that a route must have in the access table. Lessons and NiceGUI's files have one entry each."""
    path = re.sub(r"^/lessons/[\w-]+$", "/lessons/{name}", path)
    return f"{'GET' if method == 'HEAD' else method} {re.sub(r'^/_nicegui/.*', '/_nicegui/{file:path}', path)}"


def is_refused(client: httpx2.Client, method: str, path: str, status: int) -> bool:
    """Request a route with made-up parameters, and return True if access is denied with this status."""
    path = re.sub(r"{.*?}", "x", path)
    if method != WEBSOCKET:
        response = client.request(method, path)
        return response.status_code == status and (method == "HEAD" or "access denied" in response.json()["detail"])
    url = f"{path.removesuffix('x')}socket.io/?EIO=4&transport=websocket"
    with client.stream("GET", url, headers=UPGRADE) as response:
        assert response.status_code in (101, 403)
        return response.status_code == 403


def test_the_access_table_lists_exactly_the_routes_of_the_application(routes: list[tuple[str, str]]) -> None:
    """If this fails for a new route, add it to HTTP_RULES and run `make generate`."""
    assert {key_of(*route) for route in routes if route[1] != NOT_FOUND} == HTTP_ROUTES.keys()


@pytest.mark.parametrize("headers", [{}, {"Authorization": "Bearer 0123456789abcdef0123456789abcdef"}])
def test_every_route_that_is_not_public_is_refused_and_logged_without_the_token(
    watched: Watched, routes: list[tuple[str, str]], headers: dict[str, str]
) -> None:
    with httpx2.Client(base_url=watched.owner.address, headers=headers, trust_env=False, timeout=60) as client:
        admitted = {key_of(*route) for route in routes if not is_refused(client, *route, 401)}
        problem = client.get("/api/v1/nodes")
    assert admitted == {route for route, callers in HTTP_ROUTES.items() if callers == access.PUBLIC}
    assert {f"anyone: {route}" for route in HTTP_ROUTES.keys() - admitted} <= set(watched.refusals())
    assert (problem.json()["exit_code"], problem.headers["content-type"]) == (Exit.REFUSED, "application/problem+json")
    assert "hvc console --token" in problem.json()["remedy"]


@pytest.mark.parametrize("sent", ["the read-only token", "the owner's cookie"])
def test_every_action_of_the_api_is_refused_for_a_viewer(
    watched: Watched, routes: list[tuple[str, str]], sent: str
) -> None:
    """A server on another port of this host receives the owner's cookie, so it must not be enough to act."""
    actions = [route for route in routes if HTTP_ROUTES.get(key_of(*route), access.OWNER) == access.OWNER]
    assert {route for route in routes if route[0] != "GET" and route[1].startswith("/api/")} < set(actions)
    with httpx2.Client(base_url=watched.owner.address, trust_env=False, timeout=60) as client:
        if "cookie" in sent:
            cookie = client.post("/login", headers=watched.owner.headers).headers["set-cookie"]
            assert watched.owner.link.partition("#")[2] not in cookie
        else:
            client.headers.update(watched.viewer.headers)
        assert client.get("/openapi.json").is_success
        assert [route for route in actions if not is_refused(client, *route, 403)] == []
    assert f"{AccessRole.VIEWER.value}: POST /api/v1/kill" in watched.refusals()


def test_websocket_opens_with_a_token(watched: Watched) -> None:
    """This shows that the refusals above are not caused by a wrong URL."""
    with httpx2.Client(base_url=watched.owner.address, headers=watched.viewer.headers) as client:
        assert not is_refused(client, WEBSOCKET, "/_nicegui_ws/{file:path}", 401)


def force(button: Locator) -> None:
    """Enable a disabled button in the browser, as a visitor could, and click it."""
    expect(button).to_be_disabled()
    expect(button).to_have_attribute("title", permission.REASON)
    button.evaluate(ENABLE)
    button.click()
    expect(button.page.get_by_text("Refused: this access is read-only").first).to_be_visible()


@pytest.mark.needs("chromium")
def test_read_only_link_cannot_act_even_if_the_browser_enables_the_buttons(watched: Watched, page: Page) -> None:
    """A browser with only the owner's cookie cannot act either. No process dies, and no lesson starts."""
    watched.owner.healthy()
    address, labs = watched.viewer.address, watched.viewer.hvc("labs", "--local").stdout
    page.goto(watched.viewer.link)
    expect(page.get_by_role("note", name="Read-only")).to_be_visible()
    assert page.url == address
    for path, name in (
        ("nodes/HyperV-1", "^Kill$"),
        ("lessons", "^Start"),
        ("what-if", "Simulate"),
        ("chaos", "Start a chaos run"),
        ("", "Start a watch"),
    ):
        page.goto(address + path)
        force(page.get_by_role("button", name=re.compile(name)).first)
    log_in(page, watched.owner.link)
    page.evaluate("localStorage.clear()")
    page.goto(f"{address}nodes/HyperV-2")
    page.get_by_role("button", name="Kill", exact=True).click()
    expect(page.get_by_text("Refused: this access is read-only")).to_be_visible()
    expected = {"hvc kill HyperV-1", "start a lesson", "start a prediction", "hvc kill HyperV-2"}
    expected |= {"start a chaos run", "start a watch"}
    assert {f"viewer: {text}" for text in expected} <= set(watched.refusals())
    assert '"dead"' not in watched.owner.hvc("status", "--json").stdout
    assert len(watched.viewer.hvc("labs", "--local").stdout.splitlines()) == len(labs.splitlines())


def test_browser_without_a_login_gets_a_page_with_the_remedy(watched: Watched) -> None:
    response = httpx2.get(f"{watched.owner.address}nodes", headers={"Accept": "text/html"}, trust_env=False)
    assert (response.status_code, response.headers["www-authenticate"]) == (401, 'Bearer realm="hvcluster"')
    assert "<code>hvc console --link</code>" in response.text


def test_owner_finds_the_token_and_a_read_only_client_cannot_act(
    console: Console, watched: Watched, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Both consoles of the lab use the lab's token."""
    port = str(httpx2.URL(watched.owner.address).port)
    assert console.hvc("console", "--port", port, "--token").stdout.strip() == console.link.partition("#")[2]
    assert "choose one with --port" in console.hvc("console", "--link").stderr
    monkeypatch.setenv("XDG_STATE_HOME", console.hvc.environment["XDG_STATE_HOME"])
    with Lab.attach(watched.owner.address) as lab:
        assert lab.heal("HyperV-1").message
    monkeypatch.setenv("HVC_TOKEN", watched.viewer.link.partition("#")[2])
    with Lab.attach(watched.owner.address) as lab, pytest.raises(RefusedError, match="read-only"):
        lab.heal("HyperV-1")


@pytest.mark.parametrize("option", ["--host", "--metrics-host"])
def test_default_lab_is_not_served_on_the_network(console: Console, option: str) -> None:
    done = console.hvc("console", "--port", "0", option, "0.0.0.0")
    assert done.returncode == Exit.REFUSED
    assert "hvc up --secure" in done.stderr


def test_empty_host_is_refused(console: Console) -> None:
    """An unset shell variable must not make the console listen on every address."""
    done = console.hvc("console", "--port", "0", "--host", "")
    assert (done.returncode, "give an address" in done.stderr) == (Exit.USAGE, True)


def test_secure_lab_is_served_over_https_and_follows_a_renewal(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The client trusts the lab's CA by itself. The metrics are public only on the address meant for them."""
    hvc = Hvc(tmp_path)
    (tmp_path / "lab.toml").write_text(patient(LAB.format(name="CLASS")))
    monkeypatch.setenv("XDG_STATE_HOME", hvc.environment["XDG_STATE_HOME"])
    assert hvc("up", "--secure").returncode == Exit.OK
    process = start_console(hvc, "--allow-host", "trainer.example", "--metrics-host", "127.0.0.2", "--public-read")
    try:
        url = httpx2.URL(link_of(process))
        ca = Path(json.loads(hvc("security", "show", "--json").stdout)["credentials"]) / "ca.pem"
        trust = ssl.create_default_context(cafile=ca)

        def certificate() -> bytes | None:
            connection = socket.create_connection((url.host, url.port or 0))
            with trust.wrap_socket(connection, server_hostname="trainer.example") as secured:
                return secured.getpeercert(binary_form=True)

        before = certificate()
        assert hvc("security", "renew").returncode == Exit.OK
        assert certificate() != before
        with httpx2.Client(verify=trust, trust_env=False) as client:
            until(lambda: "hvcluster_up 1" in client.get(f"http://127.0.0.2:{url.port}/metrics").text, 60, "the lab")
            assert client.get(f"http://127.0.0.2:{url.port}/api/v1/nodes").status_code == 403
            assert client.get(f"https://127.0.0.1:{url.port}/metrics").status_code == 401
            assert client.get(f"https://127.0.0.1:{url.port}/api/v1/nodes").status_code == 401
        with Lab.attach(f"http://localhost:{url.port}") as lab:
            assert (lab.api.partition(":")[0], lab.status().cluster) == ("https", "CLASS")
    finally:
        stop_console(process)
        hvc("down", "--purge")
