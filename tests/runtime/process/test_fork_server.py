"""Forked programs must behave like normally started child processes."""

import asyncio
import fcntl
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from runtime.process import ready
from runtime.process.fork_server import Forked, ForkServer

pytestmark = pytest.mark.system

DEADLINE_S = 20.0
PACKAGE = """\
import os, signal, sys, time
from runtime.process import parent, ready

def main(arguments):
    print("hello from", *arguments, flush=True)
    if arguments[0] == "exit":
        return int(arguments[1])
    if arguments[2:]:
        parent.tie(int(arguments[2]))
    ready.announce(int(arguments[1]))
    time.sleep(600)
"""


@pytest.fixture
def environment(tmp_path: Path) -> dict[str, str]:
    """An environment in which the package `small` is importable."""
    (tmp_path / "small").mkdir()
    (tmp_path / "small" / "__init__.py").touch()
    (tmp_path / "small" / "__main__.py").write_text(PACKAGE)
    here = str(Path(__file__).parents[3])
    return {**os.environ, "PYTHONPATH": os.pathsep.join([str(tmp_path), here]), "SMALL": "yes"}


async def test_forked_program_looks_like_a_normally_started_child(environment: dict[str, str], tmp_path: Path) -> None:
    """Compares its parent, session, files, environment and command line."""
    with ForkServer(["small"], environment) as server, (tmp_path / "log").open("wb") as log:
        assert await server.loaded()
        with ready.Announcement() as announcement:
            child = server.start("small", ["serve", str(announcement.fd)], log.fileno(), [announcement.fd])
            announcement.started()
            line = await announcement._line()
    assert b'"ready": true' in line
    try:
        status = Path(f"/proc/{child.pid}/stat").read_text().rpartition(")")[2].split()
        assert (int(status[1]), int(status[3])) == (os.getpid(), child.pid), "parent and session"
        argv = Path(f"/proc/{child.pid}/cmdline").read_bytes().rstrip(b"\0").split(b"\0")
        assert argv[1:7] == [b"-P", b"-m", b"hvcluster", b"--module", b"small", b"serve"]
        assert b"SMALL=yes" in Path(f"/proc/{child.pid}/environ").read_bytes().split(b"\0")
        assert (tmp_path / "log").read_text().startswith("hello from serve")
        assert child.poll() is None
    finally:
        os.kill(child.pid, signal.SIGKILL)
    assert child.wait() == -signal.SIGKILL


async def test_closing_one_server_does_not_affect_another(environment: dict[str, str], tmp_path: Path) -> None:
    with ForkServer(["small"], environment) as one, (tmp_path / "log").open("wb") as log:
        with ForkServer(["small"], environment) as other:
            assert await other.loaded()
        assert await one.loaded()
        assert one.start("small", ["exit", "3"], log.fileno(), []).wait() == 3


async def test_any_file_descriptor_number_is_preserved(environment: dict[str, str], tmp_path: Path) -> None:
    """A launcher can pass low or high numbers, depending on how many files it has open."""
    with ForkServer(["small"], environment) as server, (tmp_path / "log").open("wb") as log:
        assert await server.loaded()
        for number in (*range(3, 40), 100, 101):
            reading, writing = os.pipe()
            here = fcntl.fcntl(writing, fcntl.F_DUPFD, number)
            child = server.start("small", ["serve", str(here)], log.fileno(), [here])
            os.close(writing)
            os.close(here)
            assert b'"ready": true' in os.read(reading, 1000)
            os.close(reading)
            os.kill(child.pid, signal.SIGKILL)
            assert child.wait() == -signal.SIGKILL


async def test_each_child_reports_its_own_exit_status(environment: dict[str, str], tmp_path: Path) -> None:
    with ForkServer(["small"], environment) as server, (tmp_path / "log").open("wb") as log:
        assert await server.loaded()
        children: list[Forked] = [server.start("small", ["exit", str(n)], log.fileno(), []) for n in range(5)]
    assert [child.wait() for child in children] == list(range(5))


def test_program_that_is_not_a_child_never_reports_success() -> None:
    assert Forked(os.getppid()).poll() == 255


async def test_exited_children_are_reaped_when_another_starts(environment: dict[str, str], tmp_path: Path) -> None:
    """Callers do not wait for killed nodes, and one process may start hundreds of labs."""
    with ForkServer(["small"], environment) as server, (tmp_path / "log").open("wb") as log:
        assert await server.loaded()
        dead = server.start("small", ["exit", "0"], log.fileno(), [])
        await asyncio.to_thread(os.waitid, os.P_PID, dead.pid, os.WEXITED | os.WNOWAIT)
        server.start("small", ["exit", "0"], log.fileno(), []).wait()
        assert not Path(f"/proc/{dead.pid}").exists()
        assert dead.wait() == 0


async def test_import_failure_is_reported(environment: dict[str, str]) -> None:
    """The launcher then starts the programs normally, and their logs show the error."""
    with ForkServer(["no_such_package"], environment) as server:
        assert not await server.loaded()


def test_tied_program_dies_with_the_launcher(environment: dict[str, str], tmp_path: Path) -> None:
    """The tie is to the launcher, although the fork server created the process."""
    program = f"""
import asyncio, os, sys, time
from runtime.process import ready
from runtime.process.fork_server import ForkServer

async def main():
    with ForkServer(["small"], os.environ) as server, open({str(tmp_path / "log")!r}, "wb") as log:
        await server.loaded()
        with ready.Announcement() as announcement:
            argv = ["serve", str(announcement.fd), str(os.getpid())]
            child = server.start("small", argv, log.fileno(), [announcement.fd])
            announcement.started()
            await announcement._line()
    print(child.pid, flush=True)

asyncio.run(main())
time.sleep(600)
"""
    with subprocess.Popen([sys.executable, "-c", program], env=environment, stdout=subprocess.PIPE) as launcher:
        assert launcher.stdout is not None
        pid = int(launcher.stdout.readline())
        launcher.kill()
    end = time.monotonic() + DEADLINE_S
    while Path(f"/proc/{pid}").exists() and time.monotonic() < end:
        time.sleep(0.01)
    assert not Path(f"/proc/{pid}").exists()
