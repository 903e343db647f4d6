"""The HTTP API against a real lab. Its data, actions and errors match those of `hvc`."""

import json
import signal
import subprocess
import sys
import time
import urllib.error
import urllib.request
from http import HTTPStatus
from pathlib import Path
from typing import Any, cast

import pytest

from frontends.api.live.actions import ACTIONS
from frontends.api.reference import example_body
from model.errors import Exit
from orchestrator.driver.state import marked
from tests.frontends.console.api_calls import call_api
from tests.frontends.console.conftest import Console, link_of, start_console, stop_console
from tests.frontends.console.prometheus import until
from tests.support.hvc import Hvc

pytestmark = pytest.mark.system

SOON_S = 60.0


def open_url(console: Console, path: str) -> Any:
    """Send a GET as the owner, and return the open response."""
    return urllib.request.urlopen(urllib.request.Request(console.address + path, headers=console.headers))


def test_every_action_has_a_valid_example() -> None:
    for action in ACTIONS.values():
        action.model.model_validate(example_body(action.name, action.model))
        assert action.summary.endswith(".") or "." in action.description


def test_get_returns_the_same_documents_as_hvc_json(console: Console) -> None:
    console.healthy()
    status, cluster = call_api(console, "cluster")
    assert status == HTTPStatus.OK
    cli_status = json.loads(console.hvc("status", "--json").stdout)
    assert cluster.pop("properties")["profile"] == "ws2012r2"
    assert cluster.keys() == cli_status.keys()
    assert cluster["groups"] == cli_status["groups"]
    for noun in ("nodes", "groups"):
        assert call_api(console, noun) == (HTTPStatus.OK, cli_status[noun])
    assert call_api(console, "disks")[1][0]["use"] == "witness"
    assert call_api(console, "quorum")[1]["held"]
    until(
        lambda: [network["state"] for network in call_api(console, "networks")[1]] == ["UP", "UP"], SOON_S, "both buses"
    )
    assert {row["group"] for row in call_api(console, "resources")[1]} == {"D1"}


def test_posted_kill_appears_in_stream_explanation_and_events(console: Console) -> None:
    console.healthy()
    owner = call_api(console, "groups")[1][0]["owner"]
    before = time.time_ns() // 1000
    following = open_url(console, f"api/v1/facts?follow=true&kind=VM_ONLINE&since={before}")
    status, done = call_api(console, "kill", {"name": owner.lower()})
    assert (status, done["command"]) == (HTTPStatus.OK, f"hvc start {owner}")
    with following:
        lines = [following.readline().decode() for _ in range(3)]
    fact = json.loads(lines[2].removeprefix("data: "))
    assert (fact["kind"], fact["attributes"]["group"]) == ("VM_ONLINE", "D1")
    why = call_api(console, "why/d1")[1]
    assert (why["previous_owner"], why["trigger"]) == (owner, "node")
    until(lambda: 1135 in {event["id"] for event in call_api(console, "events")[1]}, SOON_S, "event 1135")
    assert call_api(console, "start", {"name": owner})[0] == HTTPStatus.OK


@pytest.mark.parametrize(
    ("path", "body", "status", "exit_status", "remedy"),
    [
        ("kill", {"name": "HyperV-9"}, HTTPStatus.NOT_FOUND, Exit.NOT_FOUND, "did you mean"),
        ("kill", {"nam": "HyperV-1"}, HTTPStatus.UNPROCESSABLE_ENTITY, Exit.USAGE, "/docs"),
        ("thaw", {"name": "san"}, HTTPStatus.CONFLICT, Exit.REFUSED, "frozen"),
        ("move", {"vm": "D1", "type": "by hand"}, HTTPStatus.UNPROCESSABLE_ENTITY, Exit.USAGE, "/docs"),
        ("set-cluster", {"settings": {"QuarantineThreshold": 10**30}}, HTTPStatus.UNPROCESSABLE_ENTITY, Exit.USAGE, ""),
        ("why/D7", None, HTTPStatus.NOT_FOUND, Exit.NOT_FOUND, "choose from: D1"),
        ("facts?kind=VM_ONLIN", None, HTTPStatus.NOT_FOUND, Exit.NOT_FOUND, "VM_ONLINE"),
        ("nothing", None, HTTPStatus.NOT_FOUND, Exit.NOT_FOUND, ""),
    ],
)
def test_errors_are_problem_documents_with_remedy_and_exit_code(
    console: Console, path: str, body: object, status: HTTPStatus, exit_status: Exit, remedy: str
) -> None:
    code, problem = call_api(console, path, body)
    assert (code, problem["exit_code"], problem["status"]) == (status, exit_status, status)
    assert remedy in problem["remedy"]


def test_foreign_host_header_is_refused(console: Console) -> None:
    """This prevents DNS rebinding."""
    assert call_api(console, "cluster", host="elsewhere.example")[0] == HTTPStatus.BAD_REQUEST


def test_openapi_page_works_offline_and_has_examples(console: Console) -> None:
    with open_url(console, "docs") as response:
        page = response.read().decode()
    assert "://" not in page.replace(console.address, "")
    with open_url(console, "openapi.json") as response:
        document = cast("dict[str, Any]", json.load(response))
    example = document["paths"]["/api/v1/move"]["post"]["requestBody"]["content"]["application/json"]["example"]
    assert example == {"vm": "D1", "to": "HyperV-2"}


def test_api_without_a_lab_suggests_hvc_up(tmp_path: Path) -> None:
    process = start_console(Hvc(tmp_path))
    try:
        console = Console(link_of(process), Hvc(tmp_path), process)
        code, problem = call_api(console, "cluster")
        assert (code, problem["exit_code"]) == (HTTPStatus.NOT_FOUND, Exit.NOT_FOUND)
        assert "hvc up" in problem["remedy"]
    finally:
        assert stop_console(process) == 0


def test_demo_with_console_serves_the_api_and_cleans_up_on_interrupt(tmp_path: Path) -> None:
    hvc = Hvc(tmp_path)
    command = [sys.executable, "-m", "hvcluster", "demo", "--console"]
    demo = subprocess.Popen(command, cwd=tmp_path, env=hvc.environment, stdout=subprocess.PIPE, text=True)
    console = Console(link_of(demo), hvc, demo)
    until(lambda: call_api(console, "groups")[0] == HTTPStatus.OK, SOON_S, "a lab")
    assert call_api(console, "groups")[1][0]["name"] == "D1"
    demo.send_signal(signal.SIGINT)
    assert demo.wait(30) == Exit.OK
    assert marked(tmp_path / "state" / "hvcluster" / f"demo.{demo.pid}") == []
    assert hvc("labs", "--local").stdout == ""
