"""Runs the `hvc` command with its own working directory and state."""

import json
import os
import subprocess
import time
from pathlib import Path
from typing import TypedDict, cast

from orchestrator.driver.state import marked
from tests.frontends.cli import preloaded
from tests.support.timing import TIMEOUT_S
from tests.system_marker import UNMARKED_VARIABLE


class Seen(TypedDict):
    """The fields of `hvc probe --json` that tests use."""

    acknowledged: int
    records: int
    longest_gap_ms: float | None
    problems: list[str]


def until_gone(folder: Path) -> None:
    """Wait until all processes of a lab have exited. Even a killed process needs CPU time to exit."""
    end = time.monotonic() + TIMEOUT_S
    while left := marked(folder):
        assert time.monotonic() < end, left
        time.sleep(0.05)


class Hvc:
    """Runs `hvc` with its own working directory and state.

    If `cold` is set, each command starts the installed program in a new interpreter.
    """

    def __init__(self, folder: Path, *, cold: bool = False) -> None:
        self.folder = folder
        self._cold = cold
        self.environment = {**os.environ, "XDG_STATE_HOME": str(folder / "state"), "NO_COLOR": "1"}
        for name in ("HVC_LAB", "HVC_STATE", "HVC_COMPOSE", "HVC_INSIDE"):
            self.environment.pop(name, None)
        self._last: tuple[str, ...] = ()

    def __call__(self, *arguments: str, timeout: float = 120) -> subprocess.CompletedProcess[str]:
        if arguments == self._last:  # throttle polling, which would take a whole core from the lab
            time.sleep(0.15)
        self._last = arguments
        if not self._cold:
            marker = {UNMARKED_VARIABLE: os.environ.get(UNMARKED_VARIABLE, "")}  # a fixture outlives its first test
            return preloaded.run(arguments, self.folder, self.environment | marker, timeout)
        return subprocess.run(
            [preloaded.PROGRAM, *arguments],
            cwd=self.folder,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=timeout,
            check=False,
        )

    def probe(self, vm: str, lab: str, seconds: float = 0.5) -> Seen:
        """Probe a VM until it acknowledges a write, and assert that its journal is intact."""
        end = time.monotonic() + TIMEOUT_S
        while True:
            done = self("probe", vm, "--seconds", str(seconds), "--json", "--lab", lab)
            assert done.stdout, done.stderr
            seen = cast("Seen", json.loads(done.stdout))
            if seen["records"]:  # otherwise the journal could not be read
                assert seen["problems"] == []
                if seen["acknowledged"]:
                    return seen
            assert time.monotonic() < end, seen
