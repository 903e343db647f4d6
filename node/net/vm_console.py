"""The VmConsole gRPC service, with the serial consoles, the guest agents and the power buttons of real VMs."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Final

import grpc
import grpc.aio

from hvcluster.v1 import console_pb2, console_pb2_grpc
from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import FencingToken
from node.vm.qemu.guest_commands import AgentError
from node.vm.qemu.process import QemuProgram
from runtime.process import console_log

SERVICE: Final = console_pb2.DESCRIPTOR.services_by_name["VmConsole"].full_name
CHUNK_BYTES: Final = 1 << 20


class VmConsole(console_pb2_grpc.VmConsoleServicer):
    """The consoles of this node's VMs. `data` is the node's data directory."""

    def __init__(
        self,
        data: Path,
        definition: Callable[[], ClusterDefinition],
        find_qemu: Callable[[str, FencingToken], QemuProgram | None],
        stop_guest: Callable[[str, FencingToken], Awaitable[None]],
    ) -> None:
        self._data = data
        self._definition = definition
        self._find_qemu = find_qemu
        self._stop_guest = stop_guest

    async def Read(
        self,
        request: console_pb2.ConsoleReadRequest,
        context: grpc.aio.ServicerContext[console_pb2.ConsoleReadRequest, console_pb2.ConsoleOutput],
    ) -> AsyncIterator[console_pb2.ConsoleOutput]:
        """Stream the recorded output of a VM."""
        if request.vm not in self._definition().real_vms:  # the name becomes part of a path
            await context.abort(grpc.StatusCode.NOT_FOUND, "the cluster has no real VM with this name")
        since = console_log.Position(request.since.fencing_token, request.since.part, request.since.offset)
        for start, data in console_log.read(self._data, request.vm, since):
            yield console_pb2.ConsoleOutput(start=console_pb2.ConsolePosition(**start._asdict()), data=data)

    async def Write(
        self,
        request: console_pb2.ConsoleWriteRequest,
        context: grpc.aio.ServicerContext[console_pb2.ConsoleWriteRequest, console_pb2.ConsoleWriteReply],
    ) -> console_pb2.ConsoleWriteReply:
        """Send input to one instance of a VM."""
        qemu = self._find_qemu(request.vm, FencingToken(request.fencing_token))
        if qemu is None:
            await context.abort(grpc.StatusCode.NOT_FOUND, "the VM does not run here with this fencing token")
        return console_pb2.ConsoleWriteReply(accepted=qemu.type(request.keys))

    async def ShutDown(
        self,
        request: console_pb2.GuestShutdownRequest,
        context: grpc.aio.ServicerContext[console_pb2.GuestShutdownRequest, console_pb2.GuestShutdownReply],
    ) -> console_pb2.GuestShutdownReply:
        """Shut down a guest, if it runs here. A pressed power button cannot be taken back, even if the caller left."""
        await asyncio.shield(self._stop_guest(request.vm, FencingToken(request.fencing_token)))
        return console_pb2.GuestShutdownReply()

    async def Execute(
        self,
        request: console_pb2.GuestCommand,
        context: grpc.aio.ServicerContext[console_pb2.GuestCommand, console_pb2.GuestCommandOutput],
    ) -> AsyncIterator[console_pb2.GuestCommandOutput]:
        """Run a command in the guest of one instance of a VM."""
        qemu = self._find_qemu(request.vm, FencingToken(request.fencing_token))
        if qemu is None:
            await context.abort(grpc.StatusCode.NOT_FOUND, "the VM does not run here with this fencing token")
        try:
            ended = await qemu.run_in_guest(request.command, request.input)
        except AgentError as error:
            await context.abort(grpc.StatusCode.FAILED_PRECONDITION, str(error))
        for start in range(0, max(len(ended.out_data), len(ended.err_data)), CHUNK_BYTES):
            part = slice(start, start + CHUNK_BYTES)
            yield console_pb2.GuestCommandOutput(output=ended.out_data[part], errors=ended.err_data[part])
        status = 128 + ended.signal if ended.signal else ended.exitcode
        yield console_pb2.GuestCommandOutput(status=status % 256, truncated=ended.out_truncated or ended.err_truncated)
