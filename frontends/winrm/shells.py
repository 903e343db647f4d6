"""The open shells of one node, and the six WS-Management actions on them."""

import asyncio
import signal
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Final

from runtime.process import logs

from . import command_shell, psrp_shell, wsman
from .shell import Launch, Shell
from .wsman import FaultCode, WsmanFault, WsmanRequest

MAX_SHELLS: Final = 16
MAX_IDLE_S: Final = 30 * 60.0
"""A shell is closed after this time without a request. A client can choose a shorter time."""
_ENVELOPE_OVERHEAD_BYTES: Final = 2048


@dataclass(slots=True)
class _OpenShell:
    shell: Shell
    idle_s: float
    last_used: float
    requests: int = 0


class Shells:
    """The shells of one node. `launch` receives the variables and the directory that a client requests for a shell."""

    def __init__(self, node: str, launch: Callable[[Mapping[str, str], str], Launch]) -> None:
        self._node = node
        self._launch = launch
        self._open: dict[str, _OpenShell] = {}
        self._clock = asyncio.get_running_loop().time

    async def handle(self, message: bytes) -> tuple[int, bytes]:
        """Execute a SOAP request, and return the HTTP status and the SOAP reply."""
        message_id = ""
        try:
            request = wsman.parse(message)
            message_id = request.message_id
            async with asyncio.timeout(request.timeout_s):
                return 200, wsman.reply(request, await self._execute(request))
        except TimeoutError:
            fault = WsmanFault(FaultCode.TIMED_OUT, "The operation did not complete within the OperationTimeout.")
        except WsmanFault as error:
            fault = error
        return 500, wsman.fault(fault, message_id, self._node)

    def send_signal(self, number: signal.Signals) -> None:
        """Send a signal to the processes of all shells."""
        for entry in self._open.values():
            entry.shell.send_signal(number)

    def close_all(self) -> None:
        """Close every shell and kill its processes."""
        for shell_id in list(self._open):
            self._close(shell_id, "The node has stopped.")

    def close_idle(self) -> None:
        """Close the shells whose idle time has run out."""
        for shell_id, entry in list(self._open.items()):
            if not entry.requests and self._clock() - entry.last_used > entry.idle_s:
                self._close(shell_id, "The shell was idle for too long.")

    def _close(self, shell_id: str, reason: str) -> None:
        if (entry := self._open.pop(shell_id, None)) is not None:
            entry.shell.abort(reason)
            logs.get().info("shell closed", node=self._node, shell=shell_id, reason=reason)

    async def _execute(self, request: WsmanRequest) -> str:
        action = request.action.rpartition("/")[2]
        if action == "Get" and request.resource.lower() == wsman.CONFIG:
            return wsman.configuration()
        if action not in ("Create", "Delete", "Command", "Send", "Receive", "Signal"):
            text = f"The action {action!r} is not emulated. Only remote shells are available."
            raise WsmanFault(FaultCode.UNSUPPORTED_ACTION, text)
        if action == "Create":
            return await self._create(request)
        entry = self._open.get(request.shell_id)
        if entry is None:
            text = f"The shell {request.shell_id!r} was not found. It was closed, or the node has restarted."
            raise WsmanFault(FaultCode.INVALID_SELECTORS, text)
        if action == "Delete":
            self._close(request.shell_id, "The client deleted the shell.")
            return ""
        entry.requests += 1
        try:
            return await _operate(entry.shell, action, request)
        finally:
            entry.requests -= 1
            entry.last_used = self._clock()

    async def _create(self, request: WsmanRequest) -> str:
        shell_id = wsman.guid(request.element("rsp:Shell").get("ShellId"))
        idle_s = wsman.seconds(request.text("rsp:Shell/rsp:IdleTimeOut"), MAX_IDLE_S)
        if shell_id in self._open:
            raise WsmanFault(FaultCode.INVALID_REQUEST, f"A shell with the id {shell_id} already exists.")
        if len(self._open) >= MAX_SHELLS:
            raise WsmanFault(
                FaultCode.TOO_MANY_SHELLS, f"A node allows {MAX_SHELLS} open shells. Close one and try again."
            )
        variables = request.elements("rsp:Shell/rsp:Environment/rsp:Variable")
        requested = {variable.get("Name", ""): variable.text or "" for variable in variables}
        launch = self._launch(requested, request.text("rsp:Shell/rsp:WorkingDirectory"))
        shell: Shell
        if request.resource.lower() == command_shell.RESOURCE:
            shell = command_shell.CommandShell(launch)
        elif psrp_shell.RESOURCE.fullmatch(request.resource):
            shell = psrp_shell.PsrpShell(launch)
        else:
            text = f"The resource {request.resource!r} is not emulated. Use the cmd or Microsoft.PowerShell shell."
            raise WsmanFault(FaultCode.UNKNOWN_RESOURCE, text)
        self._open[shell_id] = _OpenShell(shell, idle_s, self._clock())
        logs.get().info("shell opened", node=self._node, shell=shell_id, resource=request.resource)
        try:
            await shell.open(request)
        except BaseException:
            self._close(shell_id, "The shell did not start.")
            raise
        return wsman.created(shell_id, request.resource)


async def _operate(shell: Shell, action: str, request: WsmanRequest) -> str:
    """Execute Command, Send, Signal or Receive, and return the body of the reply."""
    if action == "Command":
        command_id = await shell.command(request)
        return f"<rsp:CommandResponse><rsp:CommandId>{command_id}</rsp:CommandId></rsp:CommandResponse>"
    if action == "Send":
        for stream in request.elements("rsp:Send/rsp:Stream"):
            command_id, end = stream.get("CommandId", "").upper(), stream.get("End", "").lower() in ("true", "1")
            await shell.send(command_id, stream.get("Name", ""), wsman.content(stream), end=end)
        return "<rsp:SendResponse/>"
    if action == "Signal":
        code = request.text("rsp:Signal/rsp:Code").strip().rpartition("/")[2].lower()
        await shell.interrupt(request.element("rsp:Signal").get("CommandId", "").upper(), code)
        return "<rsp:SignalResponse/>"
    command_id = request.element("rsp:Receive/rsp:DesiredStream").get("CommandId", "").upper()
    max_bytes = (request.max_reply_bytes - _ENVELOPE_OVERHEAD_BYTES) * 3 // 4  # Base64 adds a third
    chunks, exit_code = await shell.receive(command_id, max_bytes)
    if exit_code and not chunks and isinstance(shell, command_shell.CommandShell):
        chunks = [("stdout", b"")]  # Ruby's gem reads an exit code only from a reply that has a stream with text
    return wsman.received(command_id, chunks, exit_code)
