"""Starts Python programs by forking a process that has loaded their modules already.

The nodes of a lab load the same modules: half a second of work and 50 MB for each. Forked, they start in milliseconds
and share that memory. `ForkServer` is the launcher's side. Run as a program, this module is the process that is forked.

A forked program becomes the launcher's own child, as if the launcher had started it: the server's child forks once more
and ends, and the kernel gives what is left to the launcher, which has asked for that (PR_SET_CHILD_SUBREAPER). That is
Linux only; elsewhere programs are started one by one.
"""

from __future__ import annotations

import asyncio
import contextlib
import ctypes
import fcntl
import gc
import json
import os
import socket
import subprocess
import sys
from collections.abc import Mapping, Sequence
from importlib import import_module
from pathlib import Path
from typing import Any, Final

from . import python_child

_PR_SET_CHILD_SUBREAPER: Final = 36
_REQUEST_BYTES: Final = 64 * 1024
_MOST_FDS: Final = 8
_TITLE_BYTES: Final = 4_096
"""Room for the command line of a forked program, which `ps` shows in the place of the server's."""
_ANSWER_S: Final = 5.0


class Forked:
    """A forked program, as `subprocess.Popen` shows a started one."""

    def __init__(self, pid: int) -> None:
        self.pid = pid
        self.returncode: int | None = None

    def poll(self) -> int | None:
        """The exit status if it has ended, negative for a signal."""
        return self._collected(os.WNOHANG)

    def wait(self) -> int:
        """Wait until it has ended."""
        status = self._collected(0)
        assert status is not None, "without WNOHANG there is an answer"
        return status

    def _collected(self, how: int) -> int | None:
        if self.returncode is None:
            try:
                pid, status = os.waitpid(self.pid, how)
            except ChildProcessError:  # it is no child of this process, which was forked itself
                pid, status = self.pid, 0
            if pid:
                self.returncode = os.waitstatus_to_exitcode(status)
        return self.returncode


_running: list[Forked] = []
"""Those that had not ended when we last looked. Who kills a node asks no more for its status, and a process that starts
lab after lab would keep the dead of all."""


class ForkServer:
    """A server that has loaded, or is loading, the `__main__` of some packages. Close it when all are started."""

    def __init__(self, packages: Sequence[str], environment: Mapping[str, str]) -> None:
        """Raises OSError where there is no such server: not Linux, or no more processes."""
        self.packages = frozenset(packages)
        self._socket, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with theirs:
            words = python_child.command(__name__, str(theirs.fileno()), ",".join(packages), " " * _TITLE_BYTES)
            _adopt(1)
            try:
                self._process = subprocess.Popen(
                    words, stdin=subprocess.DEVNULL, pass_fds=[theirs.fileno()], env=environment, cwd="/",
                    start_new_session=True,
                )  # fmt: skip
            except OSError:
                self._socket.close()
                _adopt(-1)
                raise
        self._socket.setblocking(False)

    async def loaded(self) -> bool:
        """Wait until it can fork; False when it could not load the packages, and said why on standard error."""
        return bool(await asyncio.get_running_loop().sock_recv(self._socket, 1))

    def start(self, package: str, arguments: Sequence[str], log: int, keep_fds: Sequence[int]) -> Forked:
        """Run a package as `python -m package arguments...`; it has `keep_fds` under the same numbers.

        Its output goes to the file `log`. Raises OSError if it cannot be forked.
        """
        request = json.dumps({"package": package, "arguments": arguments, "fds": [1, *keep_fds]}).encode()
        self._socket.settimeout(_ANSWER_S)
        socket.send_fds(self._socket, [request], [log, *keep_fds])
        answer = self._socket.recv(_REQUEST_BYTES)
        if not answer:
            raise OSError("the process that forks others has ended")
        child = Forked(int(answer))
        _running[:] = [child, *(other for other in _running if other.poll() is None)]
        return child

    def close(self) -> None:
        """End the server, also while it is loading. What it forked goes on."""
        self._process.kill()
        self._socket.close()
        self._process.wait()
        _adopt(-1)

    def __enter__(self) -> ForkServer:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


_servers = 0
"""How many of this process are open: labs may be started side by side."""


def _adopt(more: int) -> None:
    """Processes that our children leave behind become ours as long as there is a server."""
    global _servers
    if sys.platform != "linux":
        raise OSError("processes are adopted on Linux only")
    _servers += more
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.prctl(_PR_SET_CHILD_SUBREAPER, int(_servers > 0), 0, 0, 0) != 0:
        raise OSError(ctypes.get_errno(), "prctl(PR_SET_CHILD_SUBREAPER)")


# --- the server


def main(arguments: Sequence[str]) -> int:
    """Fork until the launcher hangs up; in a forked process, run its program. Returns the exit status."""
    packages = arguments[1].split(",")
    gc.disable()  # loading makes next to no garbage
    mains = {package: import_module(f"{package}.__main__").main for package in packages}
    gc.freeze()  # collecting garbage would write to pages that are shared
    gc.enable()
    with socket.socket(fileno=int(arguments[0])) as launcher:
        with contextlib.suppress(BrokenPipeError):  # the launcher has died meanwhile
            launcher.send(b"!")
        request = _served(launcher)
    if request is None:
        return 0
    _show(python_child.command(request["package"], *request["arguments"]))
    sys.argv = [request["package"], *request["arguments"]]
    status: int = mains[request["package"]](request["arguments"])
    return status


def _served(launcher: socket.socket) -> dict[str, Any] | None:
    """Fork a process for each request. Returns its request in each of them, and None in the server at the end."""
    while True:
        data, fds, _, _ = socket.recv_fds(launcher, _REQUEST_BYTES, _MOST_FDS)
        if not data:
            return None
        request: dict[str, Any] = json.loads(data)
        reading, writing = os.pipe()
        adopted, adopting = os.pipe()
        between = os.fork()
        if not between:
            pid = os.fork()
            if pid:
                os.write(writing, str(pid).encode())
                os._exit(0)
            os.close(adopting)
            os.read(adopted, 1)  # its end says that the launcher is our parent now
            for fd in (reading, writing, adopted, launcher.detach()):  # a file of the program may have their numbers
                os.close(fd)
            _begin(fds, request["fds"])
            return request
        os.waitpid(between, 0)  # from now on it is the launcher's child
        os.close(adopting)
        launcher.send(os.read(reading, _REQUEST_BYTES))
        for fd in (reading, writing, adopted, *fds):
            os.close(fd)


def _begin(received: Sequence[int], numbers: Sequence[int]) -> None:
    """Become a process like any that is started: a session of its own, its files under their numbers."""
    os.setsid()
    free = max(*numbers, *received) + 1  # from there on none is in the way of another
    moved = [fcntl.fcntl(fd, fcntl.F_DUPFD_CLOEXEC, free) for fd in received]
    for fd in received:
        os.close(fd)
    for fd, number in zip(moved, numbers, strict=True):
        os.dup2(fd, number, inheritable=True)
        os.close(fd)
    os.dup2(1, 2)


def _show(words: Sequence[str]) -> None:
    """Write a command line where the kernel finds that of this process."""
    with contextlib.suppress(OSError, ValueError, IndexError):
        fields = Path("/proc/self/stat").read_text(encoding="utf-8").rpartition(")")[2].split()
        start, end = int(fields[45]), int(fields[46])
        line = "\0".join(words).encode()[: end - start - 1]
        if start:
            ctypes.memmove(start, line.ljust(end - start, b"\0"), end - start)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
