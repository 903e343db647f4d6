"""Parent ties, readiness and stop signals, tested with real processes."""

import asyncio
import contextlib
import json
import os
import signal
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from runtime.broker import launch
from runtime.process import parent, ports, ready

pytestmark = pytest.mark.system

DEADLINE_S = 20.0

PARENT_OF_A_TIED_CHILD = """
import os, subprocess, sys, time
from runtime.process import parent
kind = sys.argv[1]
reading, writing = os.pipe()
if kind == "foreign":
    argv = parent.tied(["sleep", "600"])
elif kind == "pipe":
    argv = [sys.executable, "-c", sys.argv[2], "--parent-fd", str(reading)]
else:
    argv = [sys.executable, "-c", sys.argv[2], *parent.arguments()]
child = subprocess.Popen(argv, pass_fds=(reading,) if kind == "pipe" else (), stdout=subprocess.PIPE)
if kind == "foreign":
    while open(f"/proc/{child.pid}/comm").read().strip() != "sleep":
        time.sleep(0.01)
else:
    child.stdout.readline()
print(child.pid, flush=True)
time.sleep(600)
"""

TIED_CHILD = """
import argparse, time
from runtime.process import parent
parser = argparse.ArgumentParser()
parent.add_arguments(parser)
options = parser.parse_args()
parent.tie(options.die_with_parent, options.parent_fd)
print("tied", flush=True)
time.sleep(600)
"""

STOPPABLE = """
import asyncio, sys
from runtime.process import loop
async def work():
    try:
        await asyncio.Event().wait()
    finally:
        print("cleaning up", flush=True)
        if sys.argv[2] == "slow":
            await asyncio.Event().wait()
async def main():
    stop = loop.install()
    print("ready", flush=True)
    assert await loop.until_stopped(stop, work()) is None
    print(stop.reason, flush=True)
    return stop.exit_status
sys.exit(loop.run(main(), sys.argv[1]))
"""


@pytest.fixture
async def children() -> AsyncIterator[list[asyncio.subprocess.Process]]:
    """A list for the processes that a test starts. Any still running are killed afterwards."""
    started: list[asyncio.subprocess.Process] = []
    yield started
    for process in started:
        if process.returncode is None:
            process.kill()
            await process.wait()


async def python(
    children: list[asyncio.subprocess.Process], program: str, *arguments: str, fds: tuple[int, ...] = ()
) -> asyncio.subprocess.Process:
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-c", program, *arguments),
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        pass_fds=fds,
    )
    children.append(process)
    return process


async def line(process: asyncio.subprocess.Process) -> str:
    assert process.stdout is not None
    async with asyncio.timeout(DEADLINE_S):
        return (await process.stdout.readline()).decode().strip()


async def gone(pid: int) -> None:
    """Wait for a process that is not a child of this one to exit. It may remain as a zombie."""
    stat = Path(f"/proc/{pid}/stat")
    async with asyncio.timeout(DEADLINE_S):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            while stat.read_text().rpartition(")")[2].split()[0] != "Z":  # noqa: ASYNC110 - no event exists
                await asyncio.sleep(0.01)


# --- ties


@pytest.mark.parametrize("kind", ["kernel", "pipe", "foreign"])
async def test_tied_child_dies_when_its_parent_is_killed(kind: str, children: list[asyncio.subprocess.Process]) -> None:
    """`hvc demo` and the tests leave no processes behind, even after SIGKILL."""
    process = await python(children, PARENT_OF_A_TIED_CHILD, kind, TIED_CHILD)
    grandchild = int(await line(process))
    process.kill()
    await process.wait()
    await gone(grandchild)


async def test_child_exits_if_its_parent_died_before_the_tie(
    children: list[asyncio.subprocess.Process],
) -> None:
    """The PR_SET_PDEATHSIG race: the process named on the command line is no longer the parent."""
    process = await python(children, TIED_CHILD, "--die-with-parent", "1")
    async with asyncio.timeout(DEADLINE_S):
        assert await process.wait() == parent.ORPHAN_EXIT_STATUS


@pytest.mark.needs("mosquitto")
async def test_mosquitto_stays_tied_when_started_by_root(
    tmp_path: Path, children: list[asyncio.subprocess.Process]
) -> None:
    """By default it would switch to the user `mosquitto`, which clears the parent-death signal."""
    broker = launch.command("mosquitto", "A", ports.free(1)[0], tmp_path / "mosquitto.conf")
    assert broker.config_file is not None
    assert broker.config is not None
    broker.config_file.write_text(broker.config)
    launcher = (
        "import subprocess, sys, time\nfrom runtime.process import parent\n"
        "print(subprocess.Popen(parent.tied(sys.argv[1:])).pid, flush=True)\ntime.sleep(600)"
    )
    process = await python(children, launcher, *broker.argv)
    pid = int(await line(process))
    port = int(broker.config.split()[1])
    await ready.wait_listening(process, "mosquitto", ports.LOOPBACK, port, DEADLINE_S)
    process.kill()
    await process.wait()
    await gone(pid)


async def test_missing_program_exits_with_127_and_its_name(children: list[asyncio.subprocess.Process]) -> None:
    process = await asyncio.create_subprocess_exec(*parent.tied(["no-such-program"]), stderr=asyncio.subprocess.PIPE)
    children.append(process)
    _, errors = await process.communicate()
    assert (process.returncode, b"no-such-program" in errors) == (127, True)


# --- readiness

ANNOUNCING = "import sys; from runtime.process import ready; ready.announce(int(sys.argv[1]), ports={'grpc': 4711})"


async def test_ready_child_reports_its_ports(children: list[asyncio.subprocess.Process]) -> None:
    with ready.Announcement() as announcement:
        process = await python(children, ANNOUNCING, str(announcement.fd), fds=(announcement.fd,))
        result = await announcement.wait(process, "node 1", DEADLINE_S)
    assert (result.pid, result.ports) == (process.pid, {"grpc": 4711})


async def test_early_exit_is_reported_with_the_last_log_lines(
    tmp_path: Path, children: list[asyncio.subprocess.Process]
) -> None:
    """`hvc up` must show why a node failed to start."""
    log = tmp_path / "node-1.log"
    log.write_text("".join(f"line {number}\n" for number in range(100)) + "disk is full\n")
    with ready.Announcement() as announcement:
        process = await python(children, "import sys; sys.exit(7)", fds=(announcement.fd,))
        with pytest.raises(ready.NotReady, match="exited with status 7") as caught:
            await announcement.wait(process, "node 1", DEADLINE_S, log)
    assert caught.value.exit_status == 7
    assert caught.value.log_tail[-1] == "disk is full"
    assert len(caught.value.log_tail) == ready.LOG_TAIL_LINES


async def test_silent_child_times_out_and_is_left_running(children: list[asyncio.subprocess.Process]) -> None:
    with ready.Announcement() as announcement:
        process = await python(children, "import time; time.sleep(600)", fds=(announcement.fd,))
        with pytest.raises(ready.NotReady, match=r"within 0\.2 s"):
            await announcement.wait(process, "node 1", 0.2)
    assert process.returncode is None


async def test_invalid_readiness_line_is_rejected(
    children: list[asyncio.subprocess.Process],
) -> None:
    with ready.Announcement() as announcement:
        program = "import os, sys; os.write(int(sys.argv[1]), b'{\"ready\": 1}\\n')"
        process = await python(children, program, str(announcement.fd), fds=(announcement.fd,))
        with pytest.raises(ready.NotReady, match="invalid readiness line"):
            await announcement.wait(process, "node 1", DEADLINE_S)


def test_ready_file_contains_the_announcement(tmp_path: Path) -> None:
    """Compose health checks and `hvc up` from another terminal cannot use a pipe."""
    path = tmp_path / "ready.json"
    ready.announce(None, path, {"grpc": 1}, {"node": "HyperV-1"})
    announced = json.loads(path.read_text())
    assert announced == {"ready": True, "pid": os.getpid(), "ports": {"grpc": 1}, "details": {"node": "HyperV-1"}}


# --- signals


@pytest.mark.parametrize("loop", ["asyncio", "uvloop"])
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
async def test_first_signal_cancels_the_work_and_awaits_its_cleanup(
    loop: str, number: signal.Signals, children: list[asyncio.subprocess.Process]
) -> None:
    process = await python(children, STOPPABLE, loop, "quick")
    assert await line(process) == "ready"
    process.send_signal(number)
    assert await line(process) == "cleaning up"
    assert await line(process) == f"received {number.name}"
    async with asyncio.timeout(DEADLINE_S):
        assert await process.wait() == 0


@pytest.mark.parametrize("loop", ["asyncio", "uvloop"])
async def test_second_signal_exits_immediately(loop: str, children: list[asyncio.subprocess.Process]) -> None:
    process = await python(children, STOPPABLE, loop, "slow")
    assert await line(process) == "ready"
    process.send_signal(signal.SIGINT)
    assert await line(process) == "cleaning up"
    process.send_signal(signal.SIGINT)
    async with asyncio.timeout(DEADLINE_S):
        assert await process.wait() == 128 + signal.SIGINT
