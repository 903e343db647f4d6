"""Runs commands in a guest through the QEMU guest agent that `hvc vhd build` puts into every image.

The guest is not trusted: a reply that is malformed, too long or unasked for is ignored.
Source: QEMU, "QEMU Guest Agent Protocol Reference".
"""

import asyncio
import base64
import contextlib
import itertools
import secrets
import socket
import time
from collections.abc import Mapping, Sequence
from typing import Final

import msgspec

PORT_NAME: Final = "org.hvcluster.agent"
REPLY_S: Final = 60.0
"""How long the agent may take to reply. A busy emulated guest can be silent for seconds."""
MAX_REPLY_BYTES: Final = 48 << 20
"""The agent captures 16 MiB of each of a command's two outputs, and sends them in Base64."""
FIRST_POLL_S: Final = 0.02
MAX_POLL_S: Final = 0.5
MIN_STEP_S: Final = 2
"""The clock is set in whole seconds, so a smaller step could turn it back."""

_BUSYBOX: Final = "/dev/busybox"
_RESET_PARSER: Final = b"\xff"
"""Makes the agent discard a request that an earlier host has sent only in part."""
_STEP_CLOCK: Final = f'[ $(($1 - $(date +%s))) -lt {MIN_STEP_S} ] || date -s "@$1"'


class AgentError(Exception):
    """The agent did not reply, or refused a request."""


class _Reply(msgspec.Struct):
    id: int
    result: object = msgspec.field(name="return", default=None)
    error: dict[str, str] | None = None


class _Started(msgspec.Struct):
    pid: int


class CommandStatus(msgspec.Struct, rename="kebab"):
    """The agent's reply to guest-exec-status. If a `signal` has ended the command, it has no `exitcode`."""

    exited: bool
    exitcode: int = 0
    signal: int = 0
    out_data: bytes = b""
    err_data: bytes = b""
    out_truncated: bool = False
    err_truncated: bool = False


class GuestCommands:
    """The host's end of the agent's serial port. It works while `serve` runs."""

    def __init__(self, port: socket.socket) -> None:
        self._port = port
        self._writer: asyncio.StreamWriter | None = None
        self._ids = itertools.count(secrets.randbits(48))  # a migrated guest may still reply to its earlier host
        self._pending: dict[int, asyncio.Future[_Reply]] = {}

    async def serve(self) -> None:
        """Read the agent's replies, until QEMU exits or the task is cancelled."""
        reader, self._writer = await asyncio.open_unix_connection(sock=self._port.dup(), limit=MAX_REPLY_BYTES)
        try:
            while not reader.at_eof():
                with contextlib.suppress(ValueError):  # too long, or not a reply to one of our requests
                    reply = msgspec.json.decode(await reader.readline(), type=_Reply)
                    waiting = self._pending.get(reply.id)
                    if waiting is not None and not waiting.done():
                        waiting.set_result(reply)
        except OSError:
            pass  # QEMU was killed
        finally:
            self._writer.transport.abort()
            self._writer = None
            self.interrupt("the VM has stopped or moved")

    def interrupt(self, reason: str) -> None:
        """Fail the requests that await a reply."""
        for waiting in self._pending.values():
            if not waiting.done():
                waiting.set_exception(AgentError(reason))

    async def run(self, command: Sequence[str], given: bytes = b"") -> CommandStatus:
        """Run a command with the application's environment, and wait for its end. Raises AgentError.

        If the caller is cancelled, the command is killed.
        """
        return await self._run(("sh", "/dev/hvcluster/run.sh", *command), given)

    async def step_clock(self) -> None:
        """Set the guest's clock to the host's if it is behind. Raises AgentError."""
        await self._call("guest-ping", {}, dict)  # the time must not age while the guest is still waking up
        await self._run(("sh", "-c", _STEP_CLOCK, "sh", str(round(time.time()))), b"")

    async def _run(self, arguments: Sequence[str], given: bytes) -> CommandStatus:
        request: dict[str, object] = {"path": _BUSYBOX, "arg": list(arguments), "capture-output": True}
        if given:
            request["input-data"] = base64.b64encode(given).decode()
        pid = (await self._call("guest-exec", request, _Started)).pid
        pause_s = FIRST_POLL_S
        try:
            while not (status := await self._call("guest-exec-status", {"pid": pid}, CommandStatus)).exited:
                await asyncio.sleep(pause_s)
                pause_s = min(2 * pause_s, MAX_POLL_S)
        except asyncio.CancelledError:
            self._send("guest-exec", {"path": _BUSYBOX, "arg": ["kill", "-KILL", str(pid)]})
            raise
        return status

    def _send(self, name: str, arguments: Mapping[str, object]) -> int:
        number = next(self._ids)
        if self._writer is not None:
            request = {"execute": name, "arguments": arguments, "id": number}
            self._writer.write(_RESET_PARSER + msgspec.json.encode(request) + b"\n")
        return number

    async def _call[Result](self, name: str, arguments: Mapping[str, object], result: type[Result]) -> Result:
        if self._writer is None:
            raise AgentError("the VM has stopped or moved")
        number = self._send(name, arguments)
        waiting = self._pending[number] = asyncio.get_running_loop().create_future()
        try:
            async with asyncio.timeout(REPLY_S):
                reply = await waiting
            if reply.error is not None:
                raise AgentError(f"its agent reports: {reply.error.get('desc', '')[:200]}")
            return msgspec.convert(reply.result, result)
        except TimeoutError:
            raise AgentError(f"its agent did not reply within {REPLY_S:g} s") from None
        except msgspec.ValidationError:
            raise AgentError("its agent sent a malformed reply") from None
        finally:
            del self._pending[number]
