"""Clients that stay connected to the VMs of a frozen host, and queue more writes before the host is thawed.

A thawed host is fenced both by its expired lease and by the array, and it may notice the expired lease before it issues
any write. A scenario that tests the array's fencing uses these clients to ensure that writes are pending. The clients
connect directly to the guest, bypassing the switch.
"""

import asyncio
import contextlib
from collections.abc import Callable, Collection
from types import TracebackType
from typing import Final

from model.cluster.vocabulary import NodeId
from orchestrator.driver.driver import Driver
from orchestrator.observe.observer import Observer
from orchestrator.switch.routes import split_address

MAX_VMS: Final = 3
CLIENTS: Final = 4
LATE: Final = 8
"""How many requests each client queues, so that the thawed host reads at least one before it stops the VM."""
TIMEOUT_S: Final = 2.0


class LateWriter:
    """A few keep-alive connections to one guest. Does nothing if `address` is not HOST:PORT."""

    def __init__(self, address: str) -> None:
        self._place = split_address(address)
        self._streams: list[tuple[asyncio.StreamReader, asyncio.StreamWriter]] = []

    async def __aenter__(self) -> LateWriter:
        if self._place is not None:
            for _ in range(CLIENTS):
                with contextlib.suppress(OSError):
                    self._streams.append(await asyncio.open_connection(*self._place))
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for _, writer in self._streams:
            writer.close()

    async def warm(self) -> None:
        """Complete one write on each connection, to ensure that the guest has accepted every connection."""
        for number, (reader, writer) in enumerate(self._streams):
            writer.write(_request(f"old-client-{number}"))
            with contextlib.suppress(OSError, TimeoutError, asyncio.IncompleteReadError):
                async with asyncio.timeout(TIMEOUT_S):
                    await reader.readuntil(b"}")

    async def replay_writes(self) -> None:
        """Send more writes, which wait in the frozen owner's socket buffers."""
        for number, (_, writer) in enumerate(self._streams):
            for late in range(LATE):
                writer.write(_request(f"late-{number}-{late}"))
            with contextlib.suppress(OSError):
                await writer.drain()

    async def acknowledged(self) -> int:
        """Return how many of the queued writes were acknowledged."""
        count = 0
        for reader, _ in self._streams:
            with contextlib.suppress(OSError, TimeoutError):
                async with asyncio.timeout(TIMEOUT_S):
                    count += (await reader.read()).count(b" 200 OK")
        return count


def _request(payload: str) -> bytes:
    return f"POST /append HTTP/1.1\r\nHost: vm\r\nContent-Length: {len(payload)}\r\n\r\n{payload}".encode()


class StaleClients:
    """Manages a `LateWriter` for the VMs of every frozen host. `vms`, if set, returns those that may get one."""

    def __init__(self, driver: Driver, observer: Observer) -> None:
        self.vms: Callable[[], Collection[str]] | None = None
        self._driver = driver
        self._observer = observer
        self._stack = contextlib.AsyncExitStack()
        self._writers: dict[NodeId, list[LateWriter]] = {}

    async def connect(self, node: NodeId) -> None:
        """Connect to the VMs of a host that is about to be frozen."""
        if self.vms is None:
            return
        if not self._writers:
            await self.close()  # the connections to hosts that were thawed earlier
        reply = (await self._observer.poll_all()).replies.get(node)
        if reply is None:
            return
        host = (await self._driver.addresses()).nodes.get(node)
        allowed = self.vms()
        runs = [run for run in reply.runs if run.group in allowed]
        for vm in runs[:MAX_VMS]:
            place = split_address(vm.address)
            if host is not None and place is not None:  # use the address at which this process reaches the host
                writer = await self._stack.enter_async_context(LateWriter(f"{host.host}:{place[1]}"))
                await writer.warm()
                self._writers.setdefault(node, []).append(writer)

    async def replay_writes(self, node: NodeId) -> None:
        """Queue more writes at a host that is about to be thawed."""
        for writer in self._writers.pop(node, ()):
            await writer.replay_writes()

    async def close(self) -> None:
        """Close all connections."""
        await self._stack.aclose()
