"""Runs a user's client as a child process, and calls it as docs/reference/client.md describes."""

import asyncio
import contextlib
import itertools
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import msgspec

from model.errors import Exit, Failure

MAX_REPLY_BYTES: Final = 64 << 20
MAX_ERROR_CHARACTERS: Final = 300
LAST_OUTPUT_S: Final = 1.0
_PYTHON_CLIENT: Final = Path(__file__).with_name("python_client.py")


class ClientReply(msgspec.Struct, forbid_unknown_fields=True):
    """The reply to any request. With an `error`, the operation may or may not have happened."""

    id: int
    error: str | None = None
    operations: list[str] = msgspec.field(default_factory=list)
    port: int | None = None
    values: list[int] | None = None
    leader: bool | None = None


class ClientBroken(Exception):
    """The client does not follow the protocol, so none of its replies can be trusted."""


def client_command(client: str) -> list[str]:
    """Return the command line for the value of --client. A Python file runs in the first Python on PATH.

    Raises Failure NOT_FOUND if that file does not exist.
    """
    is_file = client.endswith(".py") and (Path(client).exists() or len(client.split()) == 1)
    if not is_file:
        return ["/bin/sh", "-c", client]
    if not Path(client).is_file():
        raise Failure(Exit.NOT_FOUND, f"the client {client} does not exist", "see `hvc chaos --help`")
    python = shutil.which("python3") or shutil.which("python") or sys.executable
    return [python, str(_PYTHON_CLIENT), client]


class ClientProcess:
    """Handles one request at a time. After a timeout or a crash, the next request starts a new process.

    Attributes:
        crashes: How often the process has exited by itself.
    """

    def __init__(self, command: list[str], variables: Mapping[str, str]) -> None:
        self.crashes = 0
        self._command = command
        self._variables = variables
        self._process: asyncio.subprocess.Process | None = None
        self._error_reader: asyncio.Task[None] | None = None
        self._last_errors = b""
        self._ids = itertools.count(1)
        self._turn = asyncio.Lock()

    async def call(self, operation: str, limit_s: float, **fields: object) -> ClientReply:
        """Return the reply to a request, or one with an error after a timeout or a crash. Raises ClientBroken."""
        async with self._turn:
            number = next(self._ids)
            try:
                async with asyncio.timeout(limit_s):
                    line = await self._exchange({"id": number, "op": operation, **fields})
            except TimeoutError:
                await self.close()
                return ClientReply(number, f"no reply within {limit_s:g} s")
            except BaseException:
                await self.close()  # its late reply would answer the next request
                raise
            if not line:
                self.crashes += 1
                last_line = await self._close_after_exit()
                return ClientReply(number, f"the client exited: {last_line or 'no message'}"[:MAX_ERROR_CHARACTERS])
            return _checked(line, number, operation)

    async def _exchange(self, request: Mapping[str, object]) -> bytes:
        process = self._process or await self._start()
        assert process.stdin is not None, "opened with PIPE"
        assert process.stdout is not None, "opened with PIPE"
        process.stdin.write(msgspec.json.encode(request) + b"\n")
        try:
            return await process.stdout.readline()
        except ValueError:
            raise ClientBroken(f"it printed a line of more than {MAX_REPLY_BYTES >> 20} MiB") from None

    async def _start(self) -> asyncio.subprocess.Process:
        self._process = await asyncio.create_subprocess_exec(
            *self._command,
            env={**os.environ, **self._variables},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            limit=MAX_REPLY_BYTES,
            start_new_session=True,  # Ctrl-C must not reach it, and its children must end with it
        )
        assert self._process.stderr is not None, "opened with PIPE"
        self._last_errors = b""
        self._error_reader = asyncio.create_task(self._read_errors(self._process.stderr), name="errors of the client")
        return self._process

    async def _read_errors(self, errors: asyncio.StreamReader) -> None:
        while received := await errors.read(1 << 16):
            self._last_errors = (self._last_errors + received)[-4096:]

    async def _close_after_exit(self) -> str:
        """Let a process that has closed its replies finish its error output, and return the last line of that."""
        assert self._error_reader is not None, "set with the process"
        try:
            await asyncio.wait([self._error_reader], timeout=LAST_OUTPUT_S)
        finally:
            await self.close()
        return self._last_errors.decode(errors="replace").strip().rpartition("\n")[2]

    async def close(self) -> None:
        """Kill the process and its children, if it runs."""
        process, self._process = self._process, None
        if process is None:
            return
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.killpg(process.pid, signal.SIGKILL)
        assert self._error_reader is not None, "set with the process"
        assert process.stdin is not None, "opened with PIPE"
        process.stdin.close()
        await asyncio.wait([self._error_reader], timeout=LAST_OUTPUT_S)  # a daemon may keep the pipes open
        self._error_reader.cancel()
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(process.communicate(), LAST_OUTPUT_S)


def _checked(line: bytes, number: int, operation: str) -> ClientReply:
    shown = line[:100].decode(errors="replace").strip()
    try:
        reply = msgspec.json.decode(line, type=ClientReply)
    except ValueError as error:
        raise ClientBroken(f"it answered {operation} with {shown!r}: {error}") from None
    if reply.id != number:
        raise ClientBroken(f"it answered request {number} with the id {reply.id}")
    if reply.error is not None:
        return ClientReply(number, " ".join(reply.error.split())[:MAX_ERROR_CHARACTERS] or "an error without a text")
    if (operation == "read" and reply.values is None) or (operation == "is_leader" and reply.leader is None):
        raise ClientBroken(f"it answered {operation} with {shown!r}, which lacks the result")
    return reply
