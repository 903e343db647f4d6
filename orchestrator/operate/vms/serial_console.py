"""The serial console of a real VM, on whichever node runs it."""

import asyncio
import contextlib
from typing import Final

import grpc.aio

from hvcluster.v1 import console_pb2
from model.cluster.definition import NodeDefinition
from model.errors import Exit, Failure
from orchestrator.driver.driver import Address
from orchestrator.observe.observer import Observer
from runtime.process import console_log
from runtime.process.console_log import ConsoleOutput, Position
from runtime.rpc import channels
from runtime.rpc.channels import CallOutcome

DEADLINE_S: Final = 5.0
FULL_S: Final = 0.05
"""How long to wait when the guest has not yet read the earlier input."""


class SerialConsole:
    """Reads a VM's output in the order of its instances, and sends input to the current one."""

    def __init__(self, observer: Observer, vm: str) -> None:
        """Find the VM. Raises Failure if it does not exist or is not real."""
        definition = observer.driver.definition
        self.vm = observer.driver.known_layout.find("VM", vm, [group.name for group in definition.groups])
        if self.vm not in definition.real_vms:
            raise Failure(Exit.REFUSED, f"{self.vm} has no image, and so no console", "see its history with `hvc log`")
        self._observer = observer
        self._position = Position()
        self._instance: tuple[Address, int] | None = None

    async def read(self) -> bytes:
        """Return the output since the previous call. In containers, that of nodes which are down is left out."""
        found = await asyncio.gather(*map(self._read_node, self._observer.driver.definition.nodes))
        outputs = sorted(output for piece in found for output in piece)
        if outputs:
            self._position = outputs[-1].end
        return b"".join(output.data for output in outputs)

    async def write(self, keys: bytes) -> None:
        """Send input, at most once. Raises Failure if the VM is not running or its node does not reply."""
        while keys:
            was_known = self._instance is not None
            address, fencing_token = self._instance = self._instance or await self._find_instance()
            request = console_pb2.ConsoleWriteRequest(vm=self.vm, fencing_token=fencing_token, keys=keys)
            result = await channels.unary(self._observer.console_stub(address).Write, request, DEADLINE_S)
            if result.reply is not None:
                if keys := keys[result.reply.accepted :]:
                    await asyncio.sleep(FULL_S)
                continue
            self._instance = None
            if result.outcome is not CallOutcome.REFUSED:
                raise Failure(Exit.UNREACHABLE, f"the node of {self.vm} did not reply, so the input may be lost")
            if not was_known:  # otherwise the VM has moved or restarted since the previous input
                raise self._not_running()

    async def _find_instance(self) -> tuple[Address, int]:
        group = (await self._observer.poll()).group(self.vm)
        address = None if group is None else (await self._observer.driver.addresses()).nodes.get(group.owner)
        if group is None or address is None:
            raise self._not_running()
        return address, group.fencing_token

    def _not_running(self) -> Failure:
        return Failure(Exit.REFUSED, f"{self.vm} is not running, so the input was dropped")

    async def _read_node(self, node: NodeDefinition) -> list[ConsoleOutput]:
        driver = self._observer.driver
        if (folder := driver.data_directory(node.name)) is not None:
            return console_log.read(folder, self.vm, self._position)
        found: list[ConsoleOutput] = []
        if (address := (await driver.addresses()).nodes.get(node.id)) is not None:
            since = console_pb2.ConsolePosition(**self._position._asdict())
            request = console_pb2.ConsoleReadRequest(vm=self.vm, since=since)
            with contextlib.suppress(grpc.aio.AioRpcError):
                async for piece in self._observer.console_stub(address).Read(request, timeout=DEADLINE_S):
                    start = Position(piece.start.fencing_token, piece.start.part, piece.start.offset)
                    found.append(ConsoleOutput(start, piece.data))
        return found
