"""A tied lab stops with its owner, and signals reach only the intended process."""

import asyncio
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from orchestrator.demos import lab_files
from orchestrator.driver import processes
from orchestrator.driver.state import (
    LabDir,
    ProcessRecord,
    ProcessRole,
    ProcessSpec,
    ProcessState,
    marked,
    process_state,
)
from orchestrator.launch import launcher
from runtime.process import ports
from runtime.process.process_table import start_time
from runtime.process.system import boot_id
from tests.analysis.assess.designs import SHARE, design

pytestmark = pytest.mark.system

RUNNER = Path(__file__).parent / "lab_runner.py"
SPEC = ProcessSpec("x", ProcessRole.NODE, (), "127.0.0.1", 1, "")


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGINT])
def test_tied_lab_releases_processes_and_ports_when_owner_exits(tmp_path: Path, number: signal.Signals) -> None:
    owner = subprocess.Popen(
        [sys.executable, str(RUNNER), str(tmp_path)], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True
    )
    assert owner.stdout is not None
    pids = [int(word) for word in owner.stdout.readline().split()]
    assert len(pids) == 7, "two buses, the array, three nodes and the switch"
    runtime = LabDir(tmp_path / "TIED").load()
    assert runtime is not None
    taken = [record.spec.port for record in runtime.processes]
    os.kill(pids[3], signal.SIGSTOP)  # a frozen child must exit too
    owner.send_signal(number)
    owner.wait(timeout=20)
    owner.stdout.close()
    end = time.monotonic() + 30
    while still := [pid for pid in pids if start_time(pid)]:
        assert time.monotonic() < end, f"still running: {still}"
        time.sleep(0.01)
    assert [port for port in taken if not ports.is_free(port)] == []


async def test_purged_tied_lab_removes_only_its_own_folder_from_a_witness_directory(tmp_path: Path) -> None:
    share = tmp_path / "share"
    (share / "other").mkdir(parents=True)
    lab = design(["", ""], [""], f'{SHARE}\ndirectory = "{share}"')
    async with launcher.tied(lab, LabDir(tmp_path / "lab")) as driver:
        assert (share / driver.runtime.definition.id).is_dir()
    assert list(share.iterdir()) == [share / "other"]


async def test_tied_lab_restarts_processes_with_and_without_its_fork_server(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A new interpreter is needed only after the fork server has died."""
    directory = LabDir(tmp_path / "TIED")
    async with launcher.tied(lab_files.read(lab_files.HOST_CLUSTER), directory) as driver:
        (server,) = set(marked(directory.path)) - {member.pid for member in await driver.members()}
        with monkeypatch.context() as patch:
            patch.delattr(subprocess, "Popen")
            for name in ("san", "HyperV-1"):
                await driver.kill(name)
                await driver.start(name)
        os.kill(server, signal.SIGKILL)
        await asyncio.to_thread(os.waitid, os.P_PID, server, os.WEXITED | os.WNOWAIT)
        await driver.kill("san")
        await driver.start("san")
        assert {member.state for member in await driver.members()} == {ProcessState.RUNNING}
    assert marked(directory.path) == []


def test_a_reused_pid_is_never_signalled() -> None:
    """A process matches its record only if the pid, start time and boot id all agree."""
    with subprocess.Popen([sys.executable, "-c", "input()"], stdin=subprocess.PIPE) as other:
        real = ProcessRecord(SPEC, other.pid, start_time(other.pid))
        assert process_state(real, boot_id()) is ProcessState.RUNNING
        reused = ProcessRecord(SPEC, other.pid, real.started - 1)
        assert process_state(reused, boot_id()) is ProcessState.DEAD
        assert process_state(real, "another boot") is ProcessState.DEAD
        assert not processes.send(reused, boot_id(), signal.SIGKILL)
        assert other.poll() is None
        assert processes.send(real, boot_id(), signal.SIGSTOP)
        end = time.monotonic() + 30
        while process_state(real, boot_id()) is not ProcessState.FROZEN:
            assert time.monotonic() < end
        assert processes.send(real, boot_id(), signal.SIGKILL)
    assert process_state(real, boot_id()) is ProcessState.DEAD


THREADS_AND_A_PORT = """
import socket, threading
server = socket.create_server(("127.0.0.1", 0))
for _ in range(40):
    threading.Thread(target=threading.Event().wait, daemon=True).start()
print(server.getsockname()[1], flush=True)
threading.Event().wait()
"""


def test_a_process_is_dead_only_when_its_port_is_free() -> None:
    """The main thread can be a zombie while other threads still hold the sockets, so a restart would fail."""
    for _ in range(25):
        with subprocess.Popen([sys.executable, "-c", THREADS_AND_A_PORT], stdout=subprocess.PIPE, text=True) as other:
            assert other.stdout is not None
            port = int(other.stdout.readline())
            record = ProcessRecord(SPEC, other.pid, start_time(other.pid))
            assert processes.send(record, boot_id(), signal.SIGKILL)
            end = time.monotonic() + 30
            while process_state(record, boot_id()) is not ProcessState.DEAD:
                assert time.monotonic() < end
            assert ports.is_free(port)
