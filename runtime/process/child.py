"""Waits for a child process in the event loop, without a thread."""

import asyncio
import os
import subprocess
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from .fork_server import Forked

_POLL_S: Final = 0.01


class Child:
    """A child process that may outlive its parent. Unlike an asyncio subprocess, it is not killed with its handle."""

    def __init__(self, popen: subprocess.Popen[bytes] | Forked) -> None:
        self._popen = popen

    @property
    def pid(self) -> int:
        """The process id."""
        return self._popen.pid

    async def wait(self) -> int:
        """Wait for the child to exit and return its exit status, which is negative if a signal killed it."""
        if (status := self.reap()) is not None:  # the pid of a reaped child may belong to another process
            return status
        try:
            fd = os.pidfd_open(self.pid)
        except OSError, AttributeError:  # Linux before 5.3, or a Python built for it, such as conda-forge's
            while (status := self.reap()) is None:  # noqa: ASYNC110 - without a pidfd, polling is the only option
                await asyncio.sleep(_POLL_S)
            return status
        loop = asyncio.get_running_loop()
        ended = asyncio.Event()
        loop.add_reader(fd, ended.set)
        try:
            await ended.wait()
        finally:
            loop.remove_reader(fd)
            os.close(fd)
        return self._popen.wait()

    def reap(self) -> int | None:
        """Return the exit status, or None if the child is still running."""
        return self._popen.poll()
