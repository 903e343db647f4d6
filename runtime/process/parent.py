"""Ties a child process to its parent, so that the child exits when the parent does, even if the parent gets SIGKILL.

A tied process calls `tie` at startup. With `--die-with-parent PID`, Linux sends it SIGKILL when the parent dies. On
macOS it watches the parent itself, so a frozen process exits only after it is thawed. With `--parent-fd FD`, the parent
holds the write end of a pipe, and the child exits at end of file. A lab that should outlive its orchestrator uses
neither.

`hvc --module runtime.process.parent [--parent PID] -- program arguments...` ties a program that cannot call `tie`,
such as Mosquitto. The command sets up the tie and then execs the program.

Linux treats the *thread* that started the child as its parent, so launchers must start children from a long-lived
thread, in practice the main thread. Changing user clears the signal (prctl(2)), which is why the Mosquitto
configuration in `runtime/broker/launch.py` keeps the current user.
"""

import argparse
import contextlib
import os
import signal
import sys
import threading
import time
from collections.abc import Sequence

from . import python_child, system
from .process_table import start_time

_POLL_S = 0.1
ORPHAN_EXIT_STATUS = 113
"""The exit status of a process whose parent is gone. Only tests can observe it."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Add `--die-with-parent PID` and `--parent-fd FD`; pass their values to `tie`."""
    parser.add_argument(
        "--die-with-parent",
        type=int,
        metavar="PID",
        help="exit when this parent process exits",
    )
    parser.add_argument(
        "--parent-fd",
        type=int,
        metavar="FD",
        help="exit when this inherited pipe reaches end of file",
    )


def arguments() -> list[str]:
    """Return the arguments that tie a child to the calling process."""
    return ["--die-with-parent", str(os.getpid())]


def tie(die_with_parent: int | None, parent_fd: int | None = None) -> None:
    """Tie this process to its parent, and exit immediately if the parent is already gone.

    Does nothing if both arguments are None.
    """
    if parent_fd is not None:
        os.set_inheritable(parent_fd, False)
        threading.Thread(target=_exit_at_eof, args=(parent_fd,), name="parent watch", daemon=True).start()
    if die_with_parent is not None:
        if not system.request_death_signal(signal.SIGKILL):
            threading.Thread(target=_exit_as_orphan, args=(die_with_parent,), name="parent watch", daemon=True).start()
        if os.getppid() != die_with_parent:  # checked after the request, to avoid a race
            os._exit(ORPHAN_EXIT_STATUS)


def _exit_as_orphan(parent_pid: int) -> None:
    while os.getppid() == parent_pid:
        time.sleep(_POLL_S)
    os._exit(ORPHAN_EXIT_STATUS)


def _fork_watcher(parent_pid: int) -> None:
    """Fork a process that kills this one when `parent_pid` exits. Unlike a thread, it survives exec."""
    program, started = os.getpid(), start_time(parent_pid)
    if os.fork():
        return
    try:
        os.closerange(0, max(map(int, os.listdir("/dev/fd"))) + 1)  # do not hold the program's pipes
        while os.getppid() == program:
            if not started or start_time(parent_pid) != started:
                os.kill(program, signal.SIGKILL)
                break
            time.sleep(_POLL_S)
    finally:
        os._exit(0)


def _exit_at_eof(fd: int) -> None:
    """Exit at end of file. This runs in its own thread, so a stuck event loop cannot keep an orphan alive."""
    with contextlib.suppress(OSError):
        while os.read(fd, 64):
            pass
    os._exit(ORPHAN_EXIT_STATUS)


USAGE_EXIT_STATUS = 2
NOT_FOUND_EXIT_STATUS = 127


def tied(program: Sequence[str], parent_pid: int | None = None) -> list[str]:
    """Return a command line that runs `program` tied to `parent_pid` (default: the calling process)."""
    pid = os.getpid() if parent_pid is None else parent_pid
    return list(python_child.command("runtime.process.parent", "--parent", str(pid), "--", *program))


def main(arguments: Sequence[str] | None = None) -> int:
    """Exec the program. Return an exit status only if that fails."""
    parser = argparse.ArgumentParser(
        prog="hvc --module runtime.process.parent", description="Tie a program to its parent."
    )
    parser.add_argument("--parent", type=int, default=None, metavar="PID", help="default: the current parent")
    parser.add_argument("program", nargs=argparse.REMAINDER, metavar="-- program argument...")
    options = parser.parse_args(arguments)
    program: list[str] = options.program[1:] if options.program[:1] == ["--"] else options.program
    if not program:
        print("parent: no program given", file=sys.stderr)
        return USAGE_EXIT_STATUS
    parent_pid = os.getppid() if options.parent is None else options.parent
    if not system.is_linux():
        _fork_watcher(parent_pid)
    tie(parent_pid)
    try:
        os.execvp(program[0], program)
    except OSError as error:
        print(f"parent: {program[0]}: {error.strerror}", file=sys.stderr)
        return NOT_FOUND_EXIT_STATUS


if __name__ == "__main__":
    sys.exit(main())
