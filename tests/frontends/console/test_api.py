"""The HTTP API on a real lab: it says what `hvc` says, does what `hvc` does, and refuses as clearly."""

from __future__ import annotations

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

from frontends.api.feed.actions import ACTIONS
from hvcluster.v1 import node_pb2
from orchestrator.driver.state import marked
from orchestrator.errors import Exit
from tests.frontends.cli.test_cli import Hvc
from tests.frontends.console.conftest import Console, address_of, ended, started
from tests.frontends.console.prometheus import until

SOON_S = 60.0
NOT_OFFERED = {"stop_node"}
"""Requests of operators under another name: stop and shutdown are both this one."""


def ask(console: Console, path: str, body: object = None, host: str = "") -> tuple[int, Any]:
    """GET, or POST where there is a body: the status, and what was answered."""
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(f"{console.address}api/v1/{path}", data, {"Content-Type": "application/json"})
    if host:
        request.add_header("Host", host)
    try:
        with urllib.request.urlopen(request, timeout=60) as response:
            return response.status, json.load(response)
    except urllib.error.HTTPError as error:
        text = error.read().decode()
        return error.code, json.loads(text) if text.startswith("{") else text


def test_every_request_of_an_operator_is_an_action() -> None:
    """A: POST for every operator request that hvc has; each action's example is one that it takes."""
    asked = {field.name for field in node_pb2.OperatorRequest.DESCRIPTOR.fields} - NOT_OFFERED
    names = {
        "move_group": "move", "set_group_online": "online", "set_node_paused": "pause", "cancel_move": "cancel-move",
        "evict_node": "remove-node", "set_resource_online": "online", "set_node_weight": "set-node",
        "set_cluster_property": "set-cluster", "move_volume": "move-csv",
    }  # fmt: skip
    assert {names.get(name, name.replace("_", "-")) for name in asked} <= ACTIONS.keys()
    for action in ACTIONS.values():
        action.model.model_validate(dict(action.example))
        assert action.summary.endswith(".") or "." in action.description


def test_what_is_read_is_what_hvc_says(console: Console) -> None:
    """A: one set of models, also used by --json."""
    console.healthy()
    status, cluster = ask(console, "cluster")
    assert status == HTTPStatus.OK
    said = json.loads(console.hvc("status", "--json").stdout)
    assert cluster.pop("properties")["profile"] == "ws2012r2"
    assert cluster.keys() == said.keys()
    assert cluster["groups"] == said["groups"]
    for noun in ("nodes", "groups"):
        assert ask(console, noun) == (HTTPStatus.OK, said[noun])
    assert ask(console, "disks")[1][0]["use"] == "witness"
    assert ask(console, "quorum")[1]["held"]
    until(lambda: [network["state"] for network in ask(console, "networks")[1]] == ["Up", "Up"], SOON_S, "both buses")
    assert {row["group"] for row in ask(console, "resources")[1]} == {"D1"}


def test_a_kill_by_post_is_explained_by_get(console: Console) -> None:
    """A: faults are posted; the facts that follow are read, followed and explained."""
    console.healthy()
    owner = ask(console, "groups")[1][0]["owner"]
    before = time.time_ns() // 1000
    following = urllib.request.urlopen(f"{console.address}api/v1/facts?follow=true&kind=VM_ONLINE&since={before}")
    status, done = ask(console, "kill", {"name": owner.lower()})
    assert (status, done["command"]) == (HTTPStatus.OK, f"hvc start {owner}")
    with following:
        lines = [following.readline().decode() for _ in range(3)]
    fact = json.loads(lines[2].removeprefix("data: "))
    assert (fact["kind"], fact["attributes"]["group"]) == ("VM_ONLINE", "D1")
    why = ask(console, "why/d1")[1]
    assert (why["previous_owner"], why["trigger"]) == (owner, "node")
    until(lambda: 1135 in {event["id"] for event in ask(console, "events")[1]}, SOON_S, "what the leader has recorded")
    assert ask(console, "start", {"name": owner})[0] == HTTPStatus.OK


@pytest.mark.parametrize(
    ("path", "body", "status", "exit_status", "words"),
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
def test_what_is_refused_is_a_problem_with_a_remedy(
    console: Console, path: str, body: object, status: HTTPStatus, exit_status: Exit, words: str
) -> None:
    """A: RFC 9457 problems that say what to do, with the exit status that hvc would have had."""
    code, problem = ask(console, path, body)
    assert (code, problem["exit_code"], problem["status"]) == (status, exit_status, status)
    assert words in problem["remedy"]


def test_a_page_from_elsewhere_is_refused(console: Console) -> None:
    """It listens on loopback, and a name that somebody points there does not open it."""
    assert ask(console, "cluster", host="elsewhere.example")[0] == HTTPStatus.BAD_REQUEST


def test_its_documentation_needs_no_other_machine(console: Console) -> None:
    """A: OpenAPI at /docs, with examples, without internet access."""
    with urllib.request.urlopen(f"{console.address}docs") as response:
        page = response.read().decode()
    assert "://" not in page.replace(console.address, "")
    with urllib.request.urlopen(f"{console.address}openapi.json") as response:
        document = cast("dict[str, Any]", json.load(response))
    example = document["paths"]["/api/v1/move"]["post"]["requestBody"]["content"]["application/json"]["example"]
    assert example == {"vm": "D1", "to": "HyperV-2"}


def test_a_console_without_a_lab_waits_for_one(tmp_path: Path) -> None:
    """It may be started first; until there is a lab, the API says how to start one."""
    process = started(Hvc(tmp_path))
    try:
        console = Console(address_of(process), Hvc(tmp_path), process)
        code, problem = ask(console, "cluster")
        assert (code, problem["exit_code"]) == (HTTPStatus.NOT_FOUND, Exit.NOT_FOUND)
        assert "hvc up" in problem["remedy"]
    finally:
        assert ended(process) == 0


def test_a_demo_is_broken_in_the_browser_and_leaves_nothing(tmp_path: Path) -> None:
    """What must hold, 1: one command starts a lab with its console, and Ctrl-C ends both."""
    hvc = Hvc(tmp_path)
    command = [sys.executable, "-m", "hvcluster", "demo", "--console"]
    demo = subprocess.Popen(command, cwd=tmp_path, env=hvc.environment, stdout=subprocess.PIPE, text=True)
    assert demo.stdout is not None
    line = next(line for line in demo.stdout if "browser" in line)
    console = Console(line.split()[-1], hvc, demo)
    until(lambda: ask(console, "groups")[0] == HTTPStatus.OK, SOON_S, "a lab")
    assert ask(console, "groups")[1][0]["name"] == "D1"
    demo.send_signal(signal.SIGINT)
    assert demo.wait(30) == Exit.OK
    assert marked(tmp_path / "state" / "hvcluster" / f"demo.{demo.pid}") == []
    assert hvc("labs").stdout == ""
