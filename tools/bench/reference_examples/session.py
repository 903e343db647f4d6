"""A new lab with one PowerShell on its first node, in an unprivileged container without a network."""

import contextlib
import json
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import msgspec

from hvcluster_client import Lab
from model.errors import Exit, Failure
from tests.clients.powershell.sandbox import sandboxed

HERE: Final = Path(__file__).parent
LIMIT_S: Final = 60.0
_SERVE: Final = "Add-Type ([Console]::ReadLine() | ConvertFrom-Json); [ExampleHost]::Serve()"


class CodeResult(msgspec.Struct, frozen=True):
    """The strings that some code wrote, its errors, and its entries in the closing warning."""

    strings: tuple[str, ...] = ()
    errors: tuple[str, ...] = ()
    gaps: tuple[str, ...] = ()
    stopped: bool = False
    """Whether it was stopped at its time limit."""


class ExampleSession:
    """Runs code in the global scope of ExampleHost.cs."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process
        self._send((HERE / "ExampleHost.cs").read_text())
        self.run((HERE / "helpers.ps1").read_text())

    def run(self, code: str, limit_s: float = LIMIT_S) -> CodeResult:
        """Run code. Raises Failure if PowerShell has exited."""
        assert self._process.stdout is not None
        assert self._process.stderr is not None
        self._send({"code": code, "limit_s": limit_s})
        for line in self._process.stdout:
            if line.startswith("reply "):
                return msgspec.json.decode(line.removeprefix("reply "), type=CodeResult)
        raise Failure(Exit.FAILED, f"PowerShell exited: {self._process.stderr.read()}")

    def _send(self, value: object) -> None:
        print(json.dumps(value), file=self._process.stdin, flush=True)


@contextlib.contextmanager
def new_session(lab_file: str, folder: Path) -> Iterator[ExampleSession]:
    """Start a lab from a file in this package. Its copy is kept in `folder`."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    folder.mkdir(exist_ok=True)
    file = folder / lab_file
    file.write_text((HERE / lab_file).read_text().replace("FREE_PORT", str(port)))
    with Lab.up(file, trust=True, timeout=120) as lab, sandboxed(lab, "node1", "-Command", _SERVE) as process:
        yield ExampleSession(process)
