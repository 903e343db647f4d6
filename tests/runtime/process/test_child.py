"""Waiting for a child process, with and without a pidfd."""

import asyncio
import errno
import os
import signal
import subprocess

import pytest

from runtime.process.child import Child


def unsupported(pid: int) -> int:
    raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))


@pytest.mark.parametrize("pidfd", ["as built", "missing in Python", "missing in the kernel"])
async def test_wait_returns_the_status_once_the_child_exits(pidfd: str, monkeypatch: pytest.MonkeyPatch) -> None:
    if pidfd == "missing in Python":
        monkeypatch.delattr(os, "pidfd_open", raising=False)
    elif pidfd == "missing in the kernel":
        monkeypatch.setattr(os, "pidfd_open", unsupported, raising=False)
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as process:  # noqa: ASYNC220 - `Child` wraps a Popen
        child = Child(process)
        waiting = asyncio.create_task(child.wait())
        await asyncio.sleep(0)
        assert not waiting.done()
        os.kill(child.pid, signal.SIGKILL)
        assert await waiting == -signal.SIGKILL
        assert await child.wait() == -signal.SIGKILL
