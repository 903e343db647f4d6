"""Roles that keep their data on the group's disk, through two failovers on real processes."""

import asyncio
import json
import subprocess
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import pytest

from model.errors import Exit
from orchestrator.clients.probe import Probe
from orchestrator.clients.services import ROLE_CLIENTS
from tests.support.hvc import Hvc, until_gone
from tests.support.timing import TIMEOUT_S, patient

pytestmark = pytest.mark.system

NODES = ("HyperV-1", "HyperV-2", "HyperV-3")
HEAD = """[cluster]
name = "SHOP"
timing = "lab"
[[lun]]
id = 1
size = "16 MiB"
[witness]
lun = 1
"""
NODE = """[[node]]
name = "{name}"
transport = "iscsi"
"""
ROLE = """[[lun]]
id = {lun}
size = "16 MiB"
[[group]]
name = "{name}"
lun = {lun}
owner = "HyperV-1"
[[group.resource]]
name = "{name} service"
type = "{type}"
properties = {{ {properties} }}
"""


class Shop:
    """Runs `hvc` against the lab."""

    def __init__(self, hvc: Hvc) -> None:
        self.hvc = hvc
        self.folder = hvc.folder / "state" / "hvcluster" / "SHOP"
        role = ROLE.format(name="Orders", type="Database", properties="", lun=2)
        (hvc.folder / "lab.toml").write_text(patient(HEAD + "".join(NODE.format(name=name) for name in NODES) + role))

    def ok(self, *arguments: str) -> str:
        """Run a command, assert that it succeeds, and return its output."""
        done: subprocess.CompletedProcess[str] = self.hvc(*arguments, "--lab", "SHOP")
        assert done.returncode == Exit.OK, f"{arguments}: {done.stderr}{done.stdout}"
        return done.stdout

    def groups(self) -> dict[str, dict[str, str]]:
        """Return the rows of `hvc get group` by name."""
        return {row["name"]: row for row in json.loads(self.ok("get", "group", "-o", "json"))}

    def until(self, holds: Callable[[], bool]) -> None:
        """Poll until `holds` returns True."""
        end = time.monotonic() + TIMEOUT_S
        while not holds():
            assert time.monotonic() < end, self.groups()
            time.sleep(0.1)

    def away_from(self, node: str) -> bool:
        """Return True if all roles are online on nodes other than `node`."""
        return all(row["effective_state"] == "ONLINE" and row["owner"] != node for row in self.groups().values())


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Shop]:
    """A lab with all roles online on HyperV-1, removed after the test."""
    made = Shop(Hvc(tmp_path))
    up = made.hvc("up", "lab.toml", "--trust")
    assert up.returncode == Exit.OK, up.stderr
    yield made
    made.hvc("down", "--purge", "--lab", "SHOP")
    until_gone(made.folder)


async def test_role_loses_no_write_when_owners_are_frozen_and_killed(shop: Shop) -> None:
    address = shop.groups()["Orders"]["address"]
    async with Probe({}) as probe:
        probe.add("Orders", ROLE_CLIENTS["Database"](address))
        assert await probe.until_written("Orders", 10, TIMEOUT_S)
        for break_it, node in (("freeze", NODES[0]), ("kill", "")):
            owner = node or shop.groups()["Orders"]["owner"]
            await asyncio.to_thread(shop.ok, break_it, owner)
            await asyncio.to_thread(shop.until, partial(shop.away_from, owner))
            assert await probe.until_written("Orders", 10, TIMEOUT_S)
            if break_it == "freeze":
                await asyncio.to_thread(shop.ok, "thaw", owner)
                # If the frozen node held the witness, only two votes count until the witness is won or the node votes
                # again. Killing one of those two would rightly end quorum.
                await asyncio.to_thread(shop.ok, "status", "--wait", str(TIMEOUT_S))
        await probe.pause()
        verdict = await probe.verify("Orders")
        assert verdict.problems == ()
        assert verdict.acknowledged >= 30


def test_second_user_of_a_disk_is_refused_before_anything_starts(tmp_path: Path) -> None:
    hvc = Hvc(tmp_path)
    role = ROLE.format(name="Orders", type="Database", properties="", lun=2)
    file = tmp_path / "lab.toml"
    second = '[[group.resource]]\nname = "Files"\ntype = "File Server"\n'
    file.write_text(HEAD + NODE.format(name="HyperV-1") + role + second)
    refused = hvc("check", "lab.toml")
    assert "'Orders service' already uses the disk; move 'Files' to its own group" in refused.stderr
    file.write_text(HEAD + NODE.format(name="HyperV-1") + role)
    assert hvc("check", "lab.toml").returncode == Exit.OK
