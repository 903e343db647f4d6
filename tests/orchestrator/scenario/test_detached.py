"""A lab started by a separate orchestrator process survives that process and is always cleaned up."""

import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from model.errors import Exit, Failure
from model.lab.scenario_file import Scenario, parse
from orchestrator.driver.state import LabDir, ProcessState, marked
from orchestrator.scenario import detached
from orchestrator.scenario.lab import lab_for
from orchestrator.scenario.run import run
from runtime.process.process_table import start_time

pytestmark = pytest.mark.system

LAB = 'why = "the orchestrator is killed"\n[lab]\nvms = 1\n'
KILL = '[[step]]\ndo = "orchestrator_kill"\n'
PROCESSES = 7


def scenario(steps: str) -> Scenario:
    return parse("scenario.toml", LAB + steps)


async def test_lab_survives_orchestrator_kill_and_is_removed_after_error(tmp_path: Path) -> None:
    directory = LabDir(tmp_path / "ALONE")

    async def fail() -> None:
        async with detached.started(lab_for(scenario(KILL)), directory) as (driver, orchestrator):
            pid = orchestrator.pid
            assert start_time(pid), "the orchestrator keeps running after it starts the lab"
            assert driver.runtime.tied_to == 0, "the lab is not tied to any process"
            await orchestrator.kill()
            assert not start_time(pid)
            assert [member.state for member in await driver.members()] == [ProcessState.RUNNING] * PROCESSES
            with pytest.raises(Failure) as raised:
                await orchestrator.kill()
            assert raised.value.status is Exit.REFUSED
            raise LookupError

    with pytest.raises(LookupError):
        await fail()
    assert marked(tmp_path / "ALONE") == []
    assert not directory.path.exists()


async def test_start_failure_keeps_its_status_and_leaves_existing_lab_running(tmp_path: Path) -> None:
    directory = LabDir(tmp_path / "TAKEN")
    async with detached.started(lab_for(scenario(KILL)), directory) as (driver, _):
        with pytest.raises(Failure, match="is already running") as raised:
            async with detached.started(lab_for(scenario(KILL)), directory):
                pass
        assert raised.value.status is Exit.REFUSED
        assert [member.state for member in await driver.members()] == [ProcessState.RUNNING] * PROCESSES


async def test_unmet_expectation_after_orchestrator_kill_removes_lab(tmp_path: Path) -> None:
    impossible = '[[step]]\nexpect = { within_s = 1, hold = true, node = "HyperV-1", state = "PAUSED" }\n'
    outcome = await run(scenario(KILL + impossible), tmp_path)
    assert "not PAUSED" in outcome.broken
    assert not any(tmp_path.iterdir())


def test_ctrl_c_after_orchestrator_kill_removes_lab(tmp_path: Path) -> None:
    file = tmp_path / "scenario.toml"
    file.write_text(LAB + KILL + "[[step]]\nwait_s = 600\n")
    home = tmp_path / "state"
    program = "from frontends.cli import main; main()"
    command = [sys.executable, "-c", program, "run", "-v", "--state", str(home), str(file)]
    with subprocess.Popen(command, stderr=subprocess.PIPE, stdout=subprocess.DEVNULL, text=True) as runner:
        assert runner.stderr is not None
        assert runner.stderr.readline().strip() == "kill orchestrator"
        (folder,) = home.iterdir()
        orchestrator = Path(f"/proc/{runner.pid}/task/{runner.pid}/children")
        end = time.monotonic() + 30
        while orchestrator.read_text():  # the kill is announced before it happens
            assert time.monotonic() < end
            time.sleep(0.01)
        assert len(marked(folder)) == PROCESSES
        os.kill(runner.pid, signal.SIGINT)
        assert runner.wait(30) == 130
    assert marked(folder) == []
    assert not folder.exists()


def test_orchestrator_removes_lab_when_runner_is_killed(tmp_path: Path) -> None:
    file = tmp_path / "scenario.toml"
    file.write_text(LAB + "[[step]]\nwait_s = 600\n" + KILL)
    home = tmp_path / "state"
    program = "from frontends.cli import main; main()"
    with subprocess.Popen([sys.executable, "-c", program, "run", "--state", str(home), str(file)]) as runner:
        end = time.monotonic() + 30
        while not (folders := list(home.glob("*"))) or len(marked(folders[0])) < PROCESSES:
            assert time.monotonic() < end
            time.sleep(0.05)
        (folder,) = folders
        runner.kill()
        runner.wait(10)
    end = time.monotonic() + 30
    while folder.exists():
        assert time.monotonic() < end
        time.sleep(0.05)
    assert marked(folder) == []
