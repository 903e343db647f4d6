"""Runs `hvc` for the tests in a fork of a process that has already imported its modules.

Most of the CPU time of a short command goes into imports, and the tests run about a thousand commands. Each command
still gets its own process, working directory, environment and exit status. This module is also the server's program.
"""

import asyncio
import contextlib
import functools
import gc
import importlib
import json
import os
import pkgutil
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path

from hvcluster import bootstrap
from hvcluster.__main__ import main

PROGRAM = str(Path(sys.executable).with_name("hvc"))
PACKAGES = ("frontends.cli", "orchestrator")
MESSAGE_BYTES = 128 * 1024


def run(
    arguments: Sequence[str], cwd: Path, environment: Mapping[str, str], timeout: float
) -> subprocess.CompletedProcess[str]:
    """Run `hvc` without input and capture its output. Raises TimeoutExpired after `timeout` seconds."""
    argv = [PROGRAM, *map(os.fspath, arguments)]
    request = json.dumps([argv, str(cwd), dict(environment)]).encode()
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with ours, tempfile.TemporaryFile("w+") as stdout, tempfile.TemporaryFile("w+") as stderr:
        with theirs:
            socket.send_fds(_server()[0], [request], [theirs.fileno(), stdout.fileno(), stderr.fileno()])
        pid = _receive_number(ours)
        ours.settimeout(timeout)
        try:
            status = _receive_number(ours)
        except BaseException as error:  # also the timeout of the test, and Ctrl-C
            os.kill(pid, signal.SIGKILL)
            if isinstance(error, TimeoutError):
                raise subprocess.TimeoutExpired(argv, timeout) from None
            raise
        stdout.seek(0)
        stderr.seek(0)
        return subprocess.CompletedProcess(argv, status, stdout.read(), stderr.read())


def _receive_number(connection: socket.socket) -> int:
    message = connection.recv(MESSAGE_BYTES)
    assert message, "the server of tests/frontends/cli/preloaded.py has exited; see the captured standard error"
    return int(message)


@functools.cache
def _server() -> tuple[socket.socket, subprocess.Popen[bytes]]:
    """Start the server. It exits when this process closes the returned socket, at the latest on exit."""
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with theirs:
        command = [sys.executable, "-P", __file__]
        # In its own session, the server outlives a Ctrl-C and can stop the labs of the interrupted tests.
        return ours, subprocess.Popen(command, stdin=theirs.fileno(), stdout=subprocess.DEVNULL, start_new_session=True)


def _preload() -> None:
    bootstrap.activate()
    for package in PACKAGES:
        for module in pkgutil.walk_packages(importlib.import_module(package).__path__, f"{package}."):
            if not module.name.endswith(".__main__"):
                importlib.import_module(module.name)
    importlib.import_module("tests.system_marker").enforce()
    gc.freeze()  # a collection would write to shared pages


def _stop_labs(folders: set[Path]) -> None:
    """Stop the labs that still run in the folders of `Hvc`, because a teardown was interrupted or never began."""
    from orchestrator.driver.state import labs
    from orchestrator.launch import launcher

    for folder in folders:
        for lab in labs(folder / "state" / "hvcluster"):
            if lab.is_started:
                asyncio.run(launcher.down(lab))


def _serve(requests: socket.socket) -> None:
    """Fork a process for each request, and a parent that reports its exit status. Return only in that process."""
    folders: set[Path] = set()
    while True:
        request, fds, _, _ = socket.recv_fds(requests, MESSAGE_BYTES, 3)
        if not request:
            _stop_labs(folders)
            os._exit(0)
        folders.add(Path(json.loads(request)[1]))
        if not os.fork():
            break
        for fd in fds:
            os.close(fd)
        with contextlib.suppress(ChildProcessError):
            while os.waitpid(-1, os.WNOHANG)[0]:
                pass
    reply, stdout, stderr = fds
    if pid := os.fork():
        try:
            os.write(reply, b"%d" % pid)
            os.write(reply, b"%d" % os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
        finally:
            os._exit(0)
    requests.detach()
    for number, fd in enumerate((os.open(os.devnull, os.O_RDONLY), stdout, stderr)):
        os.dup2(fd, number)
        os.close(fd)
    os.close(reply)
    sys.argv, cwd, environment = json.loads(request)
    os.chdir(cwd)
    os.environ.clear()
    os.environ.update(environment)


if __name__ == "__main__":
    _preload()
    _serve(socket.socket(fileno=0))
    main()
