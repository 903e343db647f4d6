"""Starts Python programs by forking a process that has already imported their modules.

All nodes of a lab import the same modules, which costs half a second and 50 MB per node. Forked nodes start in
milliseconds and share that memory. The launcher uses `ForkServer`, which runs this module as the server.

A forked program becomes a direct child of the launcher: the server forks twice, the intermediate process exits, and the
launcher adopts the orphan (PR_SET_CHILD_SUBREAPER). This works only on Linux; elsewhere programs are started normally.
"""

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
from collections.abc import Callable, Mapping, Sequence
from importlib import import_module
from pathlib import Path
from typing import Any, Final

from . import loop, python_child, system

_PR_SET_CHILD_SUBREAPER: Final = 36
_REQUEST_BYTES: Final = 64 * 1024
_MAX_FDS: Final = 9
_TITLE_BYTES: Final = 4_096
"""Space reserved for a forked program's command line, which replaces the server's in `ps`."""
_REPLY_TIMEOUT_S: Final = 5.0
UNKNOWN_STATUS: Final = 255
"""The exit status of a program that this process cannot wait for, as in asyncio."""


class Forked:
    """A forked program, with a subset of the `subprocess.Popen` interface."""

    def __init__(self, pid: int) -> None:
        self.pid = pid
        self.returncode: int | None = None

    def poll(self) -> int | None:
        """Return the exit status (negative for a signal), or None if the program is still running."""
        return self._reap(os.WNOHANG)

    def wait(self) -> int:
        """Wait for the program to exit and return its status."""
        status = self._reap(0)
        assert status is not None, "a blocking wait always returns a status"
        return status

    def _reap(self, flags: int) -> int | None:
        if self.returncode is None:
            try:
                pid, status = os.waitpid(self.pid, flags)
            except ChildProcessError:  # this process was itself forked, so the program is not its child
                self.returncode = UNKNOWN_STATUS
            else:
                self.returncode = os.waitstatus_to_exitcode(status) if pid else None
        return self.returncode


_running: list[Forked] = []
"""Programs that were running at the last check. They are reaped here because callers do not wait for the nodes they
kill, so a process that starts many labs would otherwise accumulate zombies.
"""


class ForkServer:
    """A server that preloads packages or modules that `python -m` can run. Close it when it is no longer needed."""

    def __init__(self, packages: Sequence[str], environment: Mapping[str, str]) -> None:
        """Start the server. Raises OSError outside Linux or if the process cannot be created."""
        if not system.is_linux():
            raise OSError("the fork server requires Linux")
        self.packages = frozenset(packages)
        self._socket, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with theirs:
            argv = python_child.command(__name__, str(theirs.fileno()), ",".join(packages), " " * _TITLE_BYTES)
            try:
                self._process = subprocess.Popen(
                    argv, stdin=subprocess.DEVNULL, pass_fds=[theirs.fileno()], env=environment, cwd="/",
                    start_new_session=True,
                )  # fmt: skip
            except OSError:
                self._socket.close()
                raise
        self._socket.setblocking(False)

    async def loaded(self) -> bool:
        """Wait until the server is ready. Return False if an import failed; the error is on standard error."""
        return bool(await asyncio.get_running_loop().sock_recv(self._socket, 1))

    @property
    def pid(self) -> int:
        """The server's process id."""
        return self._process.pid

    @property
    def running(self) -> bool:
        """False once the server has been closed or killed."""
        return self._process.poll() is None

    def start(self, package: str, arguments: Sequence[str], log: int, keep_fds: Sequence[int]) -> Forked:
        """Fork the equivalent of `python -m package arguments...`, keeping `keep_fds` open under the same numbers.

        Output goes to the file descriptor `log`. Raises OSError if the fork fails; the program then never runs.
        """
        request = json.dumps({"package": package, "arguments": arguments, "fds": [1, *keep_fds]}).encode()
        self._socket.settimeout(_REPLY_TIMEOUT_S)
        _adopt_orphans(True)
        adopted, adopting = os.pipe()
        try:
            socket.send_fds(self._socket, [request], [adopted, log, *keep_fds])
            if reply := self._reply():
                os.write(adopting, b"!")  # the server cannot do this: it may be closed as soon as it has replied
        finally:
            os.close(adopted)
            os.close(adopting)
            _adopt_orphans(False)  # otherwise the children of killed programs would become this process's zombies
        if not reply:
            raise OSError(f"the fork server has exited, or did not reply within {_REPLY_TIMEOUT_S:g} s")
        child = Forked(int(reply))
        _running[:] = [child, *(other for other in _running if other.poll() is None)]
        return child

    def _reply(self) -> bytes:
        """Return the server's reply, or b"". A late server is killed, or the next request would get this reply."""
        with contextlib.suppress(TimeoutError):
            return self._socket.recv(_REQUEST_BYTES)
        self._process.kill()
        self._process.wait()
        self._socket.setblocking(False)
        with contextlib.suppress(OSError):
            return self._socket.recv(_REQUEST_BYTES)  # it may have replied at the last moment
        return b""

    def close(self) -> None:
        """Stop the server, even while it is loading. Forked programs keep running."""
        self._process.kill()
        self._socket.close()
        self._process.wait()

    def __enter__(self) -> ForkServer:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def _adopt_orphans(enabled: bool) -> None:
    """Set whether this process becomes the parent of its orphaned descendants."""
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.prctl(_PR_SET_CHILD_SUBREAPER, int(enabled), 0, 0, 0) != 0:
        raise OSError(ctypes.get_errno(), "prctl(PR_SET_CHILD_SUBREAPER)")


# --- the server


def main(arguments: Sequence[str]) -> int:
    """Serve fork requests until the launcher disconnects. In a forked child, run its program instead."""
    packages = arguments[1].split(",")
    gc.disable()  # importing creates almost no garbage
    mains = {package: _main_of(package) for package in packages}
    loop.factory("auto")  # imports uvloop, which each program would otherwise do
    gc.freeze()  # a collection would write to shared pages
    gc.enable()
    with socket.socket(fileno=int(arguments[0])) as launcher:
        with contextlib.suppress(BrokenPipeError):  # the launcher has already exited
            launcher.send(b"!")
        request = _serve(launcher)
    if request is None:
        return 0
    _set_command_line(python_child.command(request["package"], *request["arguments"]))
    sys.argv = [request["package"], *request["arguments"]]
    return mains[request["package"]](request["arguments"])


def _main_of(name: str) -> Callable[[Sequence[str]], int]:
    """Import the module that `python -m name` runs, and return its function `main`."""
    module = import_module(name)
    if hasattr(module, "__path__"):
        module = import_module(f"{name}.__main__")
    function: Callable[[Sequence[str]], int] = module.main
    return function


def _serve(launcher: socket.socket) -> dict[str, Any] | None:
    """Fork a process for each request. In the child, return the request. In the server, return None at the end."""
    while True:
        data, fds, _, _ = socket.recv_fds(launcher, _REQUEST_BYTES, _MAX_FDS)
        if not data:
            return None
        request: dict[str, Any] = json.loads(data)
        reading, writing = os.pipe()
        adopted = fds.pop(0)
        intermediate = os.fork()
        if not intermediate:
            pid = os.fork()
            if pid:
                os.write(writing, str(pid).encode())
                os._exit(0)
            if not os.read(adopted, 1):  # the launcher never learned of this process
                os._exit(1)
            for fd in (reading, writing, adopted, launcher.detach()):  # free these numbers for the program
                os.close(fd)
            _set_up_child(fds, request["fds"])
            return request
        os.waitpid(intermediate, 0)  # the launcher adopts the grandchild at this point
        launcher.send(os.read(reading, _REQUEST_BYTES))
        for fd in (reading, writing, adopted, *fds):
            os.close(fd)


def _set_up_child(received: Sequence[int], numbers: Sequence[int]) -> None:
    """Start a new session, and move the received file descriptors to the requested numbers."""
    os.setsid()
    free = max(*numbers, *received) + 1  # move them out of the way first, so that none overwrites another
    moved = [fcntl.fcntl(fd, fcntl.F_DUPFD_CLOEXEC, free) for fd in received]
    for fd in received:
        os.close(fd)
    for fd, number in zip(moved, numbers, strict=True):
        os.dup2(fd, number, inheritable=True)
        os.close(fd)
    os.dup2(1, 2)


def _set_command_line(argv: Sequence[str]) -> None:
    """Overwrite this process's command line, as shown by `ps`."""
    with contextlib.suppress(OSError, ValueError, IndexError):
        fields = Path("/proc/self/stat").read_text(encoding="utf-8").rpartition(")")[2].split()
        start, end = int(fields[45]), int(fields[46])
        line = "\0".join(argv).encode()[: end - start - 1]
        if start:
            ctypes.memmove(start, line.ljust(end - start, b"\0"), end - start)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
