"""A role with several resources on real processes: start order, restart policy, failover and cleanup."""

import contextlib
import json
import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from model.errors import Exit
from orchestrator.driver.state import marked
from tests.support.hvc import Hvc, until_gone
from tests.support.timing import TIMEOUT_S, patient

pytestmark = pytest.mark.system

LAB = """[cluster]
name = "SHOP"
timing = "lab"
[[node]]
name = "HyperV-1"
[[node]]
name = "HyperV-2"
[[node]]
name = "HyperV-3"
[[lun]]
id = 1
size = "16 MiB"
[[lun]]
id = 2
size = "16 MiB"
[witness]
lun = 1
[[group]]
name = "Shop"
lun = 2
owner = "HyperV-1"
[[group.resource]]
name = "Shop name"
type = "Network Name"
depends = "[Cluster Disk 2]"
[[group.resource]]
name = "Shop script"
type = "Generic Script"
depends = "[Shop name]"
properties = {{ script_file = "{folder}/shop.py", journal = "{folder}/journal" }}
[[group.resource]]
name = "Shop service"
type = "Generic Application"
depends = "[Shop script] AND [Shop name]"
properties = {{ command_line = "sleep 86400" }}
"""
SCRIPT = """
def _note(properties, word):
    with open(properties["journal"], "a") as journal:
        print(word, file=journal)
def online(properties):
    _note(properties, "online")
def offline(properties):
    _note(properties, "offline")
"""
NODES = ("HyperV-1", "HyperV-2", "HyperV-3")
SERVICE = "sleep 86400"


class Shop:
    """Runs `hvc` against the lab."""

    def __init__(self, hvc: Hvc) -> None:
        self.hvc = hvc
        (hvc.folder / "shop.py").write_text(SCRIPT)
        (hvc.folder / "lab.toml").write_text(patient(LAB.format(folder=hvc.folder)))
        self.folder = hvc.folder / "state" / "hvcluster" / "SHOP"

    def run(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        return self.hvc(*arguments, "--lab", "SHOP")

    def ok(self, *arguments: str) -> str:
        """Run a command, assert that it succeeds, and return its output."""
        done = self.run(*arguments)
        assert done.returncode == Exit.OK, f"{arguments}: {done.stderr}{done.stdout}"
        return done.stdout

    def journal(self) -> list[str]:
        """Return the entry points of the script that have been called, in order."""
        return (self.hvc.folder / "journal").read_text().split()

    def states(self) -> dict[str, str]:
        """Return the state of each of the role's resources."""
        rows = json.loads(self.ok("get", "resource", "-o", "json"))
        return {row["name"]: row["effective_state"] for row in rows if row["group"] == "Shop"}

    def group(self) -> tuple[str, str, int]:
        """Return the role's owner, state and fencing token."""
        row = json.loads(self.ok("get", "group", "Shop", "-o", "json"))[0]
        return row["owner"], row["effective_state"], row["fencing_token"]

    def until(self, holds: Callable[[], bool]) -> None:
        """Poll until `holds` returns True."""
        end = time.monotonic() + TIMEOUT_S
        while not holds():
            assert time.monotonic() < end, (self.group(), self.states())
            time.sleep(0.1)

    def online(self, *nodes: str) -> Callable[[], bool]:
        """Return a predicate that is true when the whole role is online on one of `nodes`."""
        return lambda: (
            self.group()[:2] in [(node, "ONLINE") for node in nodes] and set(self.states().values()) == {"ONLINE"}
        )

    def running(self, text: str) -> list[int]:
        """Return the pids of lab processes whose command line contains `text`."""
        found = []
        for pid in marked(self.folder):
            with contextlib.suppress(OSError):  # it has just exited
                if text in Path(f"/proc/{pid}/cmdline").read_bytes().replace(b"\0", b" ").decode():
                    found.append(pid)
        return found


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Shop]:
    """A lab with the role online on HyperV-1, removed after the test."""
    made = Shop(Hvc(tmp_path))
    up = made.hvc("up", "lab.toml", "--trust")
    assert up.returncode == Exit.OK, up.stderr
    yield made
    made.run("down", "--purge")
    until_gone(made.folder)


@pytest.mark.conforms("dependencies")
def test_role_restarts_fails_over_and_survives_kills(shop: Shop) -> None:
    """Covers a local restart, failover at the restart limit, a killed resource monitor and a killed node."""
    home, _, fencing_token = shop.group()
    others = [node for node in NODES if node != home]
    assert shop.online(home)()
    rows = json.loads(shop.ok("get", "resourcedependency", "-o", "json"))
    assert {row["name"]: row["depends"] for row in rows}["Shop service"] == "[Shop script] AND [Shop name]"
    before = shop.journal()
    shop.ok("break", "resource", "shop name")
    shop.until(lambda: shop.journal() == [*before, "offline", "online"])
    shop.until(shop.online(home))
    assert shop.group()[2] == fencing_token
    shop.ok("break", "resource", "Shop name")
    shop.until(shop.online(*others))

    (service,) = shop.running(SERVICE)
    (monitor,) = [pid for pid in shop.running("node.rhs") if os.getpgid(pid) in _groups(shop)]
    os.kill(monitor, signal.SIGKILL)
    shop.until(lambda: len(now := shop.running(SERVICE)) == 1 and now != [service])  # restarted along with its monitor
    shop.until(shop.online(*NODES))
    assert "1146" in shop.ok("get", "event", "--id", "1146")

    owner = shop.group()[0]
    shop.ok("kill", owner)
    shop.until(shop.online(*(node for node in NODES if node != owner)))
    shop.until(lambda: len(shop.running(SERVICE)) == 1)
    assert shop.run("offline", "Cluster Disk 2").returncode != Exit.OK
    shop.ok("offline", "Shop script")
    assert shop.states() == {
        "Cluster Disk 2": "ONLINE", "Shop name": "ONLINE", "Shop script": "OFFLINE", "Shop service": "OFFLINE",
    }  # fmt: skip
    assert shop.group()[1] == "PARTIAL_ONLINE"
    assert shop.run("status", "--wait=60").returncode == Exit.REFUSED, "only an operator can end that state"
    shop.ok("online", "Shop service")
    shop.until(shop.online(*NODES))


def _groups(shop: Shop) -> set[int]:
    """Return the process groups of the role's service, which are those of its resource monitor."""
    return {os.getpgid(pid) for pid in shop.running(SERVICE)}
