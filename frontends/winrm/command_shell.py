"""The `cmd` shell, which pywinrm, Ruby, OpenTofu and Ansible use. Each command is a process of the package `cmd`."""

import asyncio
import re
import signal
from asyncio.subprocess import Process
from typing import Final

from runtime.process import python_child

from . import wsman
from .cmd.exit_code import ExitCodeFile
from .shell import Launch, Shell, signal_group, write
from .wsman import WsmanRequest

RESOURCE: Final = f"{wsman.SHELL}/cmd"
_CHUNK_BYTES: Final = 32 << 10
_ESCAPED_NEWLINE: Final = re.compile(rb"(?:_x000D_)?_x000A_")


class CommandShell(Shell):
    """A shell that relays the standard streams and the exit code of each command."""

    def __init__(self, launch: Launch) -> None:
        super().__init__(launch)
        self._running: dict[str, Process] = {}

    async def open(self, request: WsmanRequest) -> None:
        """Do nothing: the shell has no process of its own."""

    async def command(self, request: WsmanRequest) -> str:
        parts = [request.element("rsp:CommandLine/rsp:Command"), *request.elements("rsp:CommandLine/rsp:Arguments")]
        mode = "--program" if request.options.get("WINRS_SKIP_CMD_SHELL", "").lower() == "true" else "/C"
        program = python_child.command("frontends.winrm.cmd", mode, " ".join(part.text or "" for part in parts).strip())
        command_id = wsman.guid()
        output, code = self._add_command(command_id), ExitCodeFile()

        async def read(process: Process) -> None:
            with code:
                await asyncio.gather(
                    self._relay(command_id, "stdout", process.stdout), self._relay(command_id, "stderr", process.stderr)
                )
                status = await process.wait()
                self._running.pop(command_id, None)
                self._finish(output, code.read(status) % (1 << 32))

        try:
            argv = [*self._launch.wrapper, *program]
            self._running[command_id] = await self._start(argv, read, code.environment, [code.descriptor])
        except BaseException:
            with code:
                self._drop_command(command_id)
            raise
        return command_id

    async def _relay(self, command_id: str, stream: str, pipe: asyncio.StreamReader | None) -> None:
        assert pipe is not None, "both output streams are pipes"
        while data := await pipe.read(_CHUNK_BYTES):
            if stream == "stderr":  # pywinrm decodes serialized errors only if they have Windows line endings
                data = _ESCAPED_NEWLINE.sub(b"_x000D__x000A_", data.replace(b"#< CLIXML\n", b"#< CLIXML\r\n"))
            await self._append(command_id, stream, data)

    async def send(self, command_id: str, stream: str, data: bytes, *, end: bool) -> None:
        self._output(command_id)
        if (process := self._running.get(command_id)) is not None:
            await write(process, data)
            if end and process.stdin is not None:
                process.stdin.close()

    async def interrupt(self, command_id: str, code: str) -> None:
        if (process := self._running.get(command_id)) is not None:
            signal_group(process, signal.SIGKILL if code == "terminate" else signal.SIGINT)
        if code == "terminate":
            self._drop_command(command_id)
