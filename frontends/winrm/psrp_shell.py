"""The PowerShell shell, which pypsrp and Ansible's `psrp` connection use. It relays PSRP to `pwsh -ServerMode`.

In server mode, PowerShell reads and writes one XML packet per line. A Data packet carries the same PSRP fragments as
WinRM does (MS-PSRP 2.2.4). PowerShell acknowledges each packet, and the next one must wait for that.
"""

import asyncio
import base64
import re
import struct
import uuid
from asyncio.subprocess import Process
from collections.abc import Iterator
from typing import Final

from . import wsman
from .shell import Launch, Shell, write
from .wsman import WsmanRequest

RESOURCE: Final = re.compile(
    r"http://schemas\.microsoft\.com/powershell/(Microsoft\.PowerShell|PowerShell\.7[.\d]*)", re.IGNORECASE
)
_POOL: Final = str(uuid.UUID(int=0))
_PACKET: Final = re.compile(rb"<(?P<kind>\w+) [^>]*?PSGuid='(?P<guid>[-\w]+)' ?/?>(?P<data>[^<]*)")
_FRAGMENT: Final = struct.Struct(">QQBI")
_START, _END = 1, 2
_PIPELINE_STATE: Final = struct.pack("<I", 0x00041006)
_ERROR_BYTES: Final = 2048


class PsrpShell(Shell):
    """A runspace pool in one PowerShell process. Each command is a pipeline."""

    def __init__(self, launch: Launch) -> None:
        super().__init__(launch)
        self._process: Process | None = None
        self._unacknowledged: set[str] = set()
        self._to_close: set[str] = set()
        self._state_messages: set[int] = set()
        """The object ids of the PIPELINE_STATE messages whose last fragment is still to come."""

    async def open(self, request: WsmanRequest) -> None:
        creation = wsman.content(request.element("rsp:Shell/ps:creationXml"))
        self._add_command("")
        self._process = await self._start([*self._launch.argv, "-ServerMode"], self._read)
        await self.send("", "stdin", creation, end=False)

    async def command(self, request: WsmanRequest) -> str:
        command_id = wsman.guid(request.element("rsp:CommandLine").get("CommandId", ""))
        first = wsman.content(request.element("rsp:CommandLine/rsp:Arguments"))
        self._add_command(command_id)
        await self._write("Command", command_id)
        await self.send(command_id, "stdin", first, end=False)
        return command_id

    async def send(self, command_id: str, stream: str, data: bytes, *, end: bool) -> None:
        if self._output(command_id).exit_code is None:
            priority = "PromptResponse" if stream == "pr" else "Default"
            await self._write("Data", command_id, f" Stream='{priority}'", data)

    async def interrupt(self, command_id: str, code: str) -> None:
        output = self._outputs.get(command_id) if command_id else None
        if output is not None:
            running = output.exit_code is None
            self._drop_command(command_id)
            if running:
                await self._write("Signal", command_id)

    async def _write(self, kind: str, command_id: str, attributes: str = "", data: bytes = b"") -> None:
        """Send a packet as soon as PowerShell has acknowledged the previous one for the same command."""
        await self._until(lambda: self._process is not None and command_id not in self._unacknowledged)
        assert self._process is not None
        head = f"<{kind}{attributes} PSGuid='{command_id or _POOL}'"
        packet = f"{head}>{base64.b64encode(data).decode()}</{kind}>\n" if kind == "Data" else f"{head} />\n"
        await write(self._process, packet.encode())
        self._unacknowledged.add(command_id)

    async def _read(self, process: Process) -> None:
        assert process.stdout is not None, "standard output is a pipe"
        errors = asyncio.create_task(_error_text(process.stderr), name="PowerShell errors")
        try:
            async for line in process.stdout:
                if (packet := _PACKET.search(line)) is not None:  # scripts can write other text to the console
                    await self._handle(process, packet)
        except (ValueError, struct.error) as error:
            self.abort(f"PowerShell sent an invalid packet: {error}")
            await process.stdout.read()
        self.abort(f"The PowerShell process has exited. {await errors}".strip())
        await process.wait()

    async def _handle(self, process: Process, packet: re.Match[bytes]) -> None:
        command_id = packet["guid"].decode().upper().replace(_POOL, "")
        if packet["kind"] != b"Data":
            self._unacknowledged.discard(command_id)
            self._close_finished(process)
            self._notify()
            return
        data = base64.b64decode(packet["data"])
        await self._append(command_id, "stdout", data)
        for object_id, flags, blob in _fragments(data):
            if flags & _START and blob[4:8] == _PIPELINE_STATE:
                self._state_messages.add(object_id)
            if flags & _END and object_id in self._state_messages:
                self._state_messages.remove(object_id)
                if command_id in self._outputs:
                    self._finish(self._outputs[command_id], 0)
                self._to_close.add(command_id)
                self._close_finished(process)

    def _close_finished(self, process: Process) -> None:
        """Free the pipelines that have ended. Like any packet, Close waits until the previous one is acknowledged."""
        assert process.stdin is not None, "standard input is a pipe"
        for command_id in sorted(self._to_close - self._unacknowledged):
            self._to_close.remove(command_id)
            process.stdin.write(f"<Close PSGuid='{command_id}' />\n".encode())


def _fragments(data: bytes) -> Iterator[tuple[int, int, bytes]]:
    """Yield the object id, the flags and the content of each fragment."""
    at = 0
    while at < len(data):
        object_id, _, flags, length = _FRAGMENT.unpack_from(data, at)
        at += _FRAGMENT.size + length
        yield object_id, flags, data[at - length : at]


async def _error_text(pipe: asyncio.StreamReader | None) -> str:
    """Read a pipe to its end, and return its printable start and end. .NET names a crash before its long stack."""
    assert pipe is not None, "standard error is a pipe"
    kept = b""
    while data := await pipe.read(_ERROR_BYTES):
        kept += data
        if len(kept) > 2 * _ERROR_BYTES:
            kept = kept[:_ERROR_BYTES] + b" ... " + kept[-_ERROR_BYTES:]
    return "".join(character if character.isprintable() else " " for character in kept.decode(errors="replace"))
