"""Reads the operating system's table of processes, through psutil.

A process is identified by its pid and its start time, so that a reused pid is never mistaken for it.
"""

import contextlib
import os
import signal
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import psutil

from . import system

MONITOR_VARIABLE: Final = "HVC_MONITOR"
"""Marks a resource monitor and all that its resources start, which may leave its process group and its session."""
_GONE: Final = (psutil.Error, OSError)
"""Raised for a process that has just exited, or that belongs to another user."""
_TICKS_PER_S: Final = 100
_STARTTIME: Final = 19
"""The index of `starttime` among the fields after the command name; see proc_pid_stat(5)."""


@dataclass(frozen=True, slots=True)
class LiveProcess:
    """A process that has not exited. See `start_time` for `started`. `stopped` is True after SIGSTOP."""

    started: int
    stopped: bool


def find(pid: int) -> LiveProcess | None:
    """Return the process with this pid, or None if there is none or all its threads have exited.

    A zombie whose other threads are still exiting counts as alive, because its sockets are still open.
    """
    if pid <= 0:
        return None
    try:
        process = psutil.Process(pid)
        status = process.status()
        if status == psutil.STATUS_DEAD or (status == psutil.STATUS_ZOMBIE and process.num_threads() <= 1):
            return None
        started_s = _started_s(process)
    except _GONE:
        return None
    return LiveProcess(round(started_s * _TICKS_PER_S), status in (psutil.STATUS_STOPPED, psutil.STATUS_TRACING_STOP))


def _started_s(process: psutil.Process) -> float:
    if not system.is_linux():
        return process.create_time()
    # On Linux, `create_time` changes when the clock is set, as it is after a laptop has slept.
    fields = Path(f"/proc/{process.pid}/stat").read_bytes().rpartition(b")")[2].split()
    return int(fields[_STARTTIME]) / os.sysconf("SC_CLK_TCK")


def start_time(pid: int) -> int:
    """Return when a process started, in hundredths of a second from an arbitrary origin, or 0 if it has exited."""
    process = find(pid)
    return 0 if process is None else process.started


def environment_of(pid: int) -> dict[str, str]:
    """Return the environment that a process started with. It is empty if the process is exiting or is not ours."""
    try:
        return psutil.Process(pid).environ()
    except _GONE:
        return {}


def parent_with_argument(pid: int, argument: str) -> int:
    """Return the pid of a process's parent if its command line has this argument, and otherwise 0."""
    try:
        parent = psutil.Process(pid).parent()
        return parent.pid if parent is not None and argument in parent.cmdline() else 0
    except _GONE:
        return 0


def with_variable(name: str, value: str) -> list[int]:
    """Return the sorted pids of the other processes that started with this value in their environment."""
    return [pid for pid in psutil.pids() if pid != os.getpid() and environment_of(pid).get(name) == value]


def descendants(pid: int) -> list[int]:
    """Return the pids of a process's children, their children, and so on. An orphan is no longer among them."""
    try:
        return [child.pid for child in psutil.Process(pid).children(recursive=True)]
    except _GONE:
        return []


def send_all(pids: Iterable[int], number: signal.Signals) -> None:
    """Send a signal to each of these processes that still exists, and is ours."""
    for pid in pids:
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.kill(pid, number)


def session(leader: int) -> list[int]:
    """Return the pids of the other processes in the session that `leader` leads."""
    found = []
    for pid in psutil.pids():
        with contextlib.suppress(OSError):
            if pid not in (0, leader) and os.getsid(pid) == leader:
                found.append(pid)
    return found
