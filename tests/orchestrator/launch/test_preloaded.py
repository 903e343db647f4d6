"""The process that has the commands loaded: what it carries out is what the command itself would have done."""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from tempfile import mkdtemp
from typing import Any

import pytest

from orchestrator.driver.state import start_time
from orchestrator.errors import Exit
from orchestrator.launch import hand_over, preloaded

WAIT_S = 120.0
HVC = "from orchestrator.entry.quick import main; main()"


@pytest.fixture(scope="module")
def lab() -> Iterator[dict[str, str]]:
    """The environment of a lab that `hvc up` has started, and the process with it, which ends with the lab.

    Its path is short, as a socket's must be.
    """
    folder = mkdtemp(prefix="hvc-")
    environment = {name: value for name, value in os.environ.items() if not name.startswith("HVC_")}
    environment |= {"XDG_STATE_HOME": folder, "NO_COLOR": "1"}
    path = Path(folder, "hvcluster", ".commands")
    try:
        for arguments in (("new", "lab", f"{folder}/lab.toml", "--name", "LOADED"), ("up", f"{folder}/lab.toml")):
            done = hvc(environment, *arguments)
            assert done.returncode == Exit.OK, done.stderr
        until(lambda: is_served(path))
        yield environment
    finally:
        hvc(environment, "down", "--purge")
        until(lambda: not path.exists())
        shutil.rmtree(folder)


def until(done: Callable[[], bool]) -> None:
    """Wait for something, for a while."""
    end = time.monotonic() + WAIT_S
    while not done():
        assert time.monotonic() < end
        time.sleep(0.05)


def is_served(path: Path) -> bool:
    """Whether somebody listens there. That costs the process a caller who asks nothing."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as caller:
        return caller.connect_ex(str(path)) == 0


def hvc(environment: Mapping[str, str], *arguments: str) -> subprocess.CompletedProcess[str]:
    """The command as people start it."""
    command = [sys.executable, "-c", HVC, *arguments]
    return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120, check=False)


@pytest.mark.parametrize(
    "arguments",
    [
        "labs",
        "get node -o json",
        "get node --lab nowhere",
        "status --lab nowhere",
        "kill",
        "get nodes",
        "why D1 --json",
    ],
)
def test_output_and_exit_status_are_those_of_the_command_itself(lab: dict[str, str], arguments: str) -> None:
    """Whoever carries it out; a variable of the caller's environment says who."""
    loaded, itself = hvc(lab, *arguments.split()), hvc(lab | {hand_over.OFF: "no"}, *arguments.split())
    assert (loaded.returncode, loaded.stdout, loaded.stderr) == (itself.returncode, itself.stdout, itself.stderr)


def test_who_interrupts_a_command_interrupts_what_carries_it_out(lab: dict[str, str]) -> None:
    """Ctrl-C reaches the process that asks the lab, and its exit status comes back."""
    command = [sys.executable, "-c", HVC, "probe", "D1", "--seconds", "60"]
    asked = subprocess.Popen(command, env=lab, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    until(lambda: bool(who_carries_out(asked)))
    asked.send_signal(signal.SIGINT)
    _, said = asked.communicate(timeout=20)
    assert (asked.returncode, said.strip()) == (130, "hvc: interrupted")


@pytest.mark.parametrize("function", ["new_event_loop", "set_debug", "_make_self_pipe", "create_task"])
def test_an_interrupt_while_the_event_loop_is_made_is_told_in_one_line(lab: dict[str, str], function: str) -> None:
    """What it leaves half made is nobody's mistake. Here it comes as asyncio calls one function or another."""
    interrupt = (
        "import signal, sys; sys.setprofile(lambda frame, event, _:"
        f" (event, frame.f_code.co_name) == ('call', {function!r}) and signal.raise_signal(signal.SIGINT))"
    )
    command = [sys.executable, "-c", f"import asyncio, grpc; {interrupt}; {HVC}", "status"]
    done = subprocess.run(
        command, env=lab | {hand_over.OFF: "no"}, capture_output=True, text=True, timeout=WAIT_S, check=False
    )
    assert (done.returncode, done.stderr.strip()) == (130, "hvc: interrupted")


def test_a_caller_that_has_gone_at_once_is_told_nothing(lab: dict[str, str]) -> None:
    """It was interrupted before it knew who carries its command out."""
    read, write = os.pipe()
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as server:
        server.connect(f"{lab['XDG_STATE_HOME']}/hvcluster/.commands")
        server.shutdown(socket.SHUT_RD)
        assert hand_over.asked(server, ["labs"], "/", lab, [write, write, write]) is None
        os.close(write)
        with os.fdopen(read) as said:
            assert said.read() == ""


def test_a_command_ends_with_its_caller(lab: dict[str, str]) -> None:
    """`timeout 5 hvc probe ...` probes no longer than that, whoever carries it out."""
    command = [sys.executable, "-c", HVC, "probe", "D1", "--seconds", "60"]
    with subprocess.Popen(command, env=lab, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as caller:
        until(lambda: bool(who_carries_out(caller)))
        (process,) = who_carries_out(caller)
        caller.kill()
    until(lambda: not Path("/proc", str(process)).exists())


def who_carries_out(asked: subprocess.Popen[Any]) -> list[int]:
    """The process that has the output of another one as its own."""
    assert asked.stdout is not None
    output = f"pipe:[{os.fstat(asked.stdout.fileno()).st_ino}]"
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):  # it has just ended
            if os.readlink(process / "fd" / "1") == output and process.name != str(asked.pid):
                found.append(int(process.name))
    return found


def test_a_command_line_that_does_not_fit_is_carried_out_by_the_command_itself(lab: dict[str, str]) -> None:
    """An environment may be larger than a message."""
    assert hvc(lab | {f"FILL_{at}": "x" * 100_000 for at in range(2)}, "labs").returncode == Exit.OK


def test_who_kills_the_process_leaves_none_behind() -> None:
    """The one that waits for the next command line ends as well."""
    folder = mkdtemp(prefix="hvc-")
    program = [sys.executable, "-m", "tests.orchestrator.loaded_hvc", f"{folder}/commands"]
    with subprocess.Popen(program, cwd=Path(__file__).parents[3]) as process:
        forked = Path(f"/proc/{process.pid}/task/{process.pid}/children")
        until(lambda: bool(forked.read_text()))
        (waiting,) = forked.read_text().split()
        process.kill()
    until(lambda: not start_time(int(waiting)))
    shutil.rmtree(folder)


def test_nothing_is_carried_out_by_sources_that_have_changed(tmp_path: Path) -> None:
    """The newest of them tells, and one that is gone."""
    files = [tmp_path / "a.py", tmp_path / "b.py"]
    for at, file in enumerate(files, 1):
        file.touch()
        os.utime(file, (at, at))
    text = "\n".join(map(str, files))
    assert preloaded._written(text) == 2
    os.utime(files[0], (3, 3))
    assert preloaded._written(text) == 3
    files[1].unlink()
    assert preloaded._written(text) > 3


def test_what_starts_processes_is_not_carried_out_elsewhere(monkeypatch: pytest.MonkeyPatch) -> None:
    """They would be children of a process that nobody sees."""
    monkeypatch.setenv("XDG_STATE_HOME", "/nowhere")
    assert {"up", "down", "start", "run", "demo", "console", "watch"}.isdisjoint(hand_over.COMMANDS)
    assert hand_over.carried_out(["status"]) is None
