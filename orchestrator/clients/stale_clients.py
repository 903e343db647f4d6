"""Clients that stay connected to the VMs of a host while it is frozen, and hand them more writes before it wakes up.

A host that wakes has two fences, its own lease and the array, and may look at its lease before any write leaves. A
story about the array's fence makes sure with these clients that there is something to write. They connect straight to
the guest, past the switch; whether a write is carried out is for the array to decide.
"""

from __future__ import annotations

import asyncio
import contextlib
from types import TracebackType
from typing import Final

from model.cluster.vocabulary import NodeId
from orchestrator.driver.driver import Driver
from orchestrator.observe.observer import Observer
from orchestrator.switch.relay import split_address

CLIENTS: Final = 4
LATE: Final = 8
"""Requests each of them hands to the frozen owner: one is certain to be read before it learns what happened."""
ANSWER_S: Final = 2.0


class LateWriter:
    """A few keep-alive connections to one guest. Does nothing if its address is none."""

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
        """One acknowledged write on each connection, so that the guest has accepted them all."""
        for number, (reader, writer) in enumerate(self._streams):
            writer.write(_request(f"old-client-{number}"))
            with contextlib.suppress(OSError, TimeoutError, asyncio.IncompleteReadError):
                async with asyncio.timeout(ANSWER_S):
                    await reader.readuntil(b"}")

    async def replay_writes(self) -> None:
        """Hand the (frozen) owner more writes; they wait in its sockets."""
        for number, (_, writer) in enumerate(self._streams):
            for late in range(LATE):
                writer.write(_request(f"late-{number}-{late}"))
            with contextlib.suppress(OSError):
                await writer.drain()

    async def acknowledged(self) -> int:
        """How many of them it acknowledged in the end."""
        count = 0
        for reader, _ in self._streams:
            with contextlib.suppress(OSError, TimeoutError):
                async with asyncio.timeout(ANSWER_S):
                    count += (await reader.read()).count(b" 200 OK")
        return count


def _request(payload: str) -> bytes:
    return f"POST /append HTTP/1.1\r\nHost: vm\r\nContent-Length: {len(payload)}\r\n\r\n{payload}".encode()


class StaleClients:
    """The late writers of all frozen hosts. There are none unless `wanted`."""

    def __init__(self, driver: Driver, observer: Observer) -> None:
        self.enabled = False
        self._driver = driver
        self._observer = observer
        self._stack = contextlib.AsyncExitStack()
        self._of: dict[NodeId, list[LateWriter]] = {}

    async def connect(self, node: NodeId) -> None:
        """Connect to the VMs of a host that is about to freeze. Raises Failure if it does not say which it has."""
        if not self.enabled:
            return
        snapshot = await self._observer.until(lambda seen: node in seen.replies, "a reply from the host", ANSWER_S)
        answer = snapshot.replies[node]
        host = (await self._driver.addresses()).nodes.get(node)
        for vm in answer.vms if host is not None else ():
            place = split_address(vm.address)
            if host is not None and place is not None:  # its port where the host is reached from here
                writer = await self._stack.enter_async_context(LateWriter(f"{host.host}:{place[1]}"))
                await writer.warm()
                self._of.setdefault(node, []).append(writer)

    async def replay_writes(self, node: NodeId) -> None:
        """Hand more writes to a host that is about to wake up."""
        for writer in self._of.pop(node, ()):
            await writer.replay_writes()

    async def close(self) -> None:
        """Close all connections."""
        await self._stack.aclose()
