"""Ties a child process to its parent: the child ends when the parent does, however that ends.

Every process of a lab that was asked to be tied calls `tie` before anything else. There are two ways.
`--die-with-parent PID` asks the Linux kernel for SIGKILL when the parent dies (PR_SET_PDEATHSIG), also when the parent
is SIGKILLed. `--parent-fd FD` works everywhere: the parent keeps the writing end of a pipe, and its end of file ends
the process. A lab started to outlive its orchestrator uses neither.

`hvc --module runtime.process.parent [--parent PID] -- program arguments...` ties a program that cannot call
`tie` itself,
such as Mosquitto: it sets the tie, then becomes the program (same pid, same standard streams).

The kernel counts the *thread* that started the child as its parent: a launcher starts children from a thread that lives
as long as they should, in practice its main thread. A change of user clears the tie (prctl(2)), which is why the
Mosquitto configuration of `runtime/broker/launch.py` keeps the user it was started as.
"""

import argparse
import contextlib
import ctypes
import os
import signal
import sys
import threading
from collections.abc import Sequence

from . import python_child

_PR_SET_PDEATHSIG = 1
ORPHAN_EXIT_STATUS = 113
"""Exit status of a process that found its parent gone (only the parent could have read it: this is for
tests).
"""


class Orphaned(Exception):
    """The parent had died before the tie was made."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Add `--die-with-parent PID` and `--parent-fd FD`; hand their values to `tie`."""
    parser.add_argument(
        "--die-with-parent",
        type=int,
        metavar="PID",
        help="end as soon as this process, our parent, ends (Linux)",
    )
    parser.add_argument(
        "--parent-fd",
        type=int,
        metavar="FD",
        help="end as soon as this inherited pipe reaches its end of file",
    )


def arguments() -> list[str]:
    """The arguments with which the calling process ties a child it starts itself."""
    return ["--die-with-parent", str(os.getpid())]


def tie(die_with_parent: int | None, parent_fd: int | None = None) -> None:
    """Tie this process to its parent; with neither argument nothing happens. Exits at once if the parent is
    gone.

    Raises `OSError` where the kernel cannot do what `die_with_parent` asks (not Linux): use `parent_fd`
    there.
    """
    if parent_fd is not None:
        os.set_inheritable(parent_fd, False)
        threading.Thread(target=_die_at_end_of, args=(parent_fd,), name="parent watch", daemon=True).start()
    if die_with_parent is not None:
        try:
            set_death_signal(die_with_parent)
        except Orphaned:
            os._exit(ORPHAN_EXIT_STATUS)


def set_death_signal(parent_pid: int) -> None:
    """Ask for SIGKILL when `parent_pid` dies; survives exec, not a change of user.

    Raises `Orphaned` when it has died already: the order (ask first, then look) closes the race. Raises
    `OSError` outside Linux.
    """
    if sys.platform != "linux":
        raise OSError("--die-with-parent needs Linux; use --parent-fd")
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.prctl(_PR_SET_PDEATHSIG, int(signal.SIGKILL), 0, 0, 0) != 0:
        error = ctypes.get_errno()
        raise OSError(error, f"prctl(PR_SET_PDEATHSIG): {os.strerror(error)}")
    if os.getppid() != parent_pid:
        raise Orphaned(f"parent {parent_pid} is gone; the parent is {os.getppid()} now")


def _die_at_end_of(fd: int) -> None:
    """Runs in a thread of its own, so that a stuck event loop does not keep an orphan alive."""
    with contextlib.suppress(OSError):
        while os.read(fd, 64):
            pass
    os._exit(ORPHAN_EXIT_STATUS)


USAGE_EXIT_STATUS = 2
NOT_FOUND_EXIT_STATUS = 127


def tied(program: Sequence[str], parent_pid: int | None = None) -> list[str]:
    """The command line that runs `program` tied to `parent_pid` (default: the calling process)."""
    pid = os.getpid() if parent_pid is None else parent_pid
    return list(python_child.command("runtime.process.parent", "--parent", str(pid), "--", *program))


def main(arguments: Sequence[str] | None = None) -> int:
    """Returns an exit status only if the program could not be run."""
    parser = argparse.ArgumentParser(
        prog="hvc --module runtime.process.parent", description="Tie a program to its parent."
    )
    parser.add_argument("--parent", type=int, default=None, metavar="PID", help="default: whoever is the parent now")
    parser.add_argument("program", nargs=argparse.REMAINDER, metavar="-- program argument...")
    options = parser.parse_args(arguments)
    program: list[str] = options.program[1:] if options.program[:1] == ["--"] else options.program
    if not program:
        print("parent: no program given", file=sys.stderr)
        return USAGE_EXIT_STATUS
    tie(os.getppid() if options.parent is None else options.parent)
    try:
        os.execvp(program[0], program)
    except OSError as error:
        print(f"parent: {program[0]}: {error.strerror}", file=sys.stderr)
        return NOT_FOUND_EXIT_STATUS


if __name__ == "__main__":
    sys.exit(main())
