"""Passes a Windows exit code, which has 32 bits, from a process whose exit status has only eight."""

import os
import re
import tempfile
from typing import Final, Self

VARIABLE: Final = "HVC_EXIT_CODE_FD"
"""Names the descriptor to which cmd.exe and PowerShell (see NodeSession.cs) write their exit codes."""


class ExitCodeFile:
    """The parent's side. Start the child with `environment`, and let it inherit `descriptor`."""

    def __init__(self) -> None:
        self._file = tempfile.TemporaryFile()  # noqa: SIM115 - closed by __exit__
        self.descriptor = self._file.fileno()
        self.environment = {VARIABLE: str(self.descriptor)}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._file.close()

    def read(self, status: int) -> int:
        """Return the exit code of the child, which has ended with `status` (negative for a signal)."""
        written = os.pread(self.descriptor, 16, 0)
        if re.fullmatch(rb"-?\d+", written) and int(written) % 256 == status:
            return int(written)
        return status if status >= 0 else 128 - status


def report(code: int) -> int:
    """Write this process's exit code for its parent, and return the status with which to exit."""
    os.write(int(os.environ[VARIABLE]), str(code).encode())
    return code % 256
