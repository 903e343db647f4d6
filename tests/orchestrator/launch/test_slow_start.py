"""A process that starts slowly, as on a busy machine, must not stay dead."""

import asyncio
import os
import signal
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from model.errors import Exit, Failure
from orchestrator.demos import lab_files
from orchestrator.driver import processes
from orchestrator.driver.local import Local
from orchestrator.driver.state import LabDir, marked
from orchestrator.launch import launcher
from orchestrator.observe.observer import Observer
from runtime.process import fork_server
from runtime.process.child import Child

NODE = "HyperV-3"

pytestmark = pytest.mark.system


@pytest.fixture
async def driver(tmp_path: Path) -> AsyncIterator[Local]:
    """A lab in which NODE is dead. It must be healthy after the test."""
    directory = LabDir(tmp_path / "SLOW")
    async with launcher.tied(lab_files.read(lab_files.HOST_CLUSTER), directory) as lab, Observer(lab) as observer:
        await observer.until_healthy(60)
        await lab.kill(NODE)
        yield lab
        await observer.until_healthy(60)
    assert marked(directory.path) == []


def starve_new_processes(monkeypatch: pytest.MonkeyPatch) -> asyncio.Event:
    """Start each process in a new interpreter and stop it at once. The event is set when that has happened."""
    spawn, stopped = processes.spawn, asyncio.Event()

    def spawn_stopped(*arguments: Any) -> Child:
        child = spawn(*arguments[:-1])
        os.kill(child.pid, signal.SIGSTOP)
        stopped.set()
        return child

    monkeypatch.setattr(processes, "spawn", spawn_stopped)
    return stopped


async def test_late_node_is_reported_and_joins_when_it_gets_to_run(driver: Local) -> None:
    with pytest.MonkeyPatch.context() as patch:
        starve_new_processes(patch)
        patch.setattr(processes, "READY_S", 0.2)
        with pytest.raises(Failure, match=f"{NODE} did not become ready within 0.2 s") as raised:
            await driver.start(NODE)
    assert raised.value.status is Exit.TIMEOUT
    assert f"{NODE} did not become ready within 0.2 s" in driver.directory.log(NODE).read_text()
    await driver.thaw(NODE)


async def test_node_joins_although_its_caller_stopped_waiting(driver: Local) -> None:
    with pytest.MonkeyPatch.context() as patch:
        stopped = starve_new_processes(patch)
        starting = asyncio.create_task(driver.start(NODE))
        await stopped.wait()
        starting.cancel()
        with pytest.raises(asyncio.CancelledError):
            await starting
    await driver.thaw(NODE)


async def test_node_starts_without_a_fork_server_that_is_late(driver: Local, monkeypatch: pytest.MonkeyPatch) -> None:
    (server,) = set(marked(driver.directory.path)) - {member.pid for member in await driver.members()}
    os.kill(server, signal.SIGSTOP)
    monkeypatch.setattr(fork_server, "_REPLY_TIMEOUT_S", 0.2)
    await driver.start(NODE)
    assert "did not reply within 0.2 s" in driver.directory.log(NODE).read_text()
    assert set(marked(driver.directory.path)) == {member.pid for member in await driver.members()}
