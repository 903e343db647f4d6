"""Reads what the programs of roles have printed on the hosts of a local lab."""

import contextlib
import errno
import os
from typing import Final

from orchestrator.driver.state import LabDir

MAX_READ_BYTES: Final = 256 * 1024
_PORT_IN_USE: Final = os.strerror(errno.EADDRINUSE).lower().encode()
"""The C library's text, which servers in Python, Go, Java and Node.js print too."""


class HostLogs:
    """The lines that the hosts of one cluster log from now on."""

    def __init__(self, directory: LabDir) -> None:
        self._directory = directory
        self._earlier_bytes = {}
        for log in directory.logs.glob("*.log"):
            with contextlib.suppress(FileNotFoundError):
                self._earlier_bytes[log] = log.stat().st_size

    def shows_port_in_use(self, host: str) -> bool:
        """Return True if a program on this host has recently said that it cannot bind its port."""
        log = self._directory.log(host)
        try:
            with log.open("rb") as file:
                size = file.seek(0, os.SEEK_END)
                earlier = self._earlier_bytes.get(log, 0)
                if size < earlier:  # the log was rotated
                    earlier = self._earlier_bytes[log] = 0
                file.seek(max(earlier, size - MAX_READ_BYTES))
                return _PORT_IN_USE in file.read(MAX_READ_BYTES).lower()
        except FileNotFoundError:
            return False
