"""A lab does not depend on the command that started it."""

import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from orchestrator.driver.state import LabDir, marked
from orchestrator.launch import launcher
from tests.support.hvc import Hvc
from tests.support.lab import Lab

pytestmark = pytest.mark.system

STARTED_S = 30.0
PROCESSES = 7


def recorded(folder: Path) -> int:
    """Return the number of recorded processes that are alive."""
    return len(launcher.alive(LabDir(folder).load())) if folder.is_dir() else 0


def test_lab_forms_and_fails_over_after_orchestrator_is_killed(tmp_path: Path) -> None:
    """`hvc down` still finds and stops every process."""
    lab = Lab(Hvc(tmp_path), "ORPHAN")
    folder = lab.folder
    program = "from frontends.cli import main; main()"
    starter = subprocess.Popen(
        [sys.executable, "-c", program, "up", "ORPHAN.toml"],
        cwd=tmp_path,
        env=lab.hvc.environment,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )
    try:
        end = time.monotonic() + STARTED_S
        # Wait until all are started: nothing else would start the remaining ones.
        while recorded(folder) < PROCESSES and starter.poll() is None and time.monotonic() < end:
            time.sleep(0.02)
        starter.send_signal(signal.SIGKILL)
        starter.wait(10)
        end = time.monotonic() + STARTED_S
        while len(marked(folder)) > PROCESSES and time.monotonic() < end:  # wait for the fork server to exit
            time.sleep(0.02)
        assert len(marked(folder)) == PROCESSES, "all lab processes should still be running"
        owner = lab.healthy()["owner"]
        lab.ok("kill", owner)
        lab.until(lambda d1: d1["owner"] != owner and d1["state"] == "ONLINE")
        lab.probe()
    finally:
        starter.kill()
        starter.wait()
        lab.run("down", "--purge")
    assert marked(folder) == []
