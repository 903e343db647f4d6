"""Keeps the fork server of a lab, or of several labs that run one after another."""

from pathlib import Path
from typing import Final

from orchestrator.driver import processes
from orchestrator.driver.state import LabDir
from runtime.process.fork_server import ForkServer

FORKED: Final = ("node", "san", "orchestrator.switch", "runtime.broker", "runtime.process.parent")
"""The programs that the fork server preloads. The last one ties Mosquitto to the lab's owner."""


class Preloader:
    """The owner of at most one fork server. Close it when no more processes will be started.

    Forked processes inherit the server's MARK, so a server can be reused only by labs in the same directory.
    """

    def __init__(self) -> None:
        self._server: ForkServer | None = None
        self._path: Path | None = None

    @property
    def pid(self) -> int | None:
        """The pid of the fork server if it is running. It has a lab's MARK, but is not part of that lab."""
        return self._server.pid if self._server is not None and self._server.running else None

    async def server_for(self, directory: LabDir) -> ForkServer | None:
        """Return a loaded fork server for the lab in `directory`, or None if one cannot be started."""
        if self.pid is not None and self._path == directory.path:
            return self._server
        self.close()
        try:
            self._server = ForkServer(FORKED, processes.environment(directory))
        except OSError:
            return None
        if not await self._server.loaded():
            return None
        self._path = directory.path
        return self._server

    def close(self) -> None:
        """Stop the fork server. The processes that it has forked keep running."""
        if self._server is not None:
            self._server.close()
        self._server = None
        self._path = None
