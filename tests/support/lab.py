"""A lab of local processes that a test operates with `hvc`."""

import contextlib
import json
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TypedDict, cast

import pytest

from model.errors import Exit
from orchestrator.driver.state import marked
from tests.support.hvc import Hvc, Seen
from tests.support.timing import DETECTION_S, TIMEOUT_S, patient

LAB = """[cluster]
name = "{name}"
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
[[vm]]
name = "D1"
lun = 2
owner = "HyperV-1"
boot_delay_ms = 500
"""


class Group(TypedDict):
    """A group in `hvc status --json`."""

    name: str
    state: str
    desired_online: bool
    owner: str
    fencing_token: int
    address: str


class Lab:
    """Runs `hvc` against one lab. `text` is its lab file; the default has three nodes and the VM D1."""

    detection_s = DETECTION_S

    def __init__(self, hvc: Hvc, name: str, text: str | None = None) -> None:
        self.hvc = hvc
        self.name = name
        self.write_file(text or LAB.format(name=name))

    def write_file(self, text: str) -> Path:
        """Write the lab file with the tests' timing, and return its path."""
        file = self.hvc.folder / f"{self.name}.toml"
        file.write_text(patient(text, self.detection_s))
        return file

    @property
    def folder(self) -> Path:
        return self.hvc.folder / "state" / "hvcluster" / self.name

    def run(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        return self.hvc(*arguments, "--lab", self.name)

    def ok(self, *arguments: str) -> str:
        done = self.run(*arguments)
        assert done.returncode == Exit.OK, f"{arguments}: {done.stderr}{done.stdout}"
        return done.stdout

    def up(self) -> None:
        done = self.hvc("up", f"{self.name}.toml")
        assert done.returncode == Exit.OK, done.stderr

    def d1(self) -> Group:
        groups = cast("list[Group]", json.loads(self.ok("status", "--json"))["groups"])
        return groups[0]

    def healthy(self) -> Group:
        self.ok("status", "--wait", str(TIMEOUT_S))
        return self.d1()

    def until(self, holds: Callable[[Group], bool]) -> Group:
        """Poll until D1 satisfies `holds`, and return its status."""
        end = time.monotonic() + TIMEOUT_S
        while not holds(d1 := self.d1()):
            assert time.monotonic() < end, d1
        return d1

    def probe(self, seconds: float = 0.5) -> Seen:
        return self.hvc.probe("D1", self.name, seconds)


@contextlib.contextmanager
def running[AnyLab: Lab](lab: AnyLab) -> Iterator[AnyLab]:
    """Start a lab. Afterwards remove it, even if it did not start, and check that no process is left."""
    try:
        lab.up()
        yield lab
    finally:
        lab.run("down", "--purge")
    assert marked(lab.folder) == []


@pytest.fixture
def fresh(tmp_path: Path) -> Iterator[Lab]:
    """A new, healthy three-node lab, removed after the test."""
    with running(Lab(Hvc(tmp_path), "ONE")) as made:
        yield made
