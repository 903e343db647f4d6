"""Keeps one client on every VM and role of a lab, and records each request.

Built-in VMs and roles with a service get writes, which are read back at the end. A VM with an image gets its health
check and readiness probe instead, because nothing is known about its data.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Sequence
from typing import Final

from model.formats.wording import listed
from orchestrator.clients.journal_check import JournalVerdict
from orchestrator.clients.probe import STALL_S, ClientStats, Probe
from orchestrator.clients.role_probe import CLIENTS, RoleProbe
from orchestrator.driver.driver import Addresses
from orchestrator.observe.client_check import request_errors
from orchestrator.observe.readiness import probe_error
from orchestrator.observe.snapshot import Snapshot, unverified_note

MIN_INTERVAL_S: Final = 0.1
MAX_REQUESTS_PER_S: Final = 50
"""The default limit for all clients together, so that they do not starve a large lab."""
READINESS_INTERVAL_S: Final = 0.5


class LabClients:
    """The clients of all clusters in a lab. They run for the duration of an `async with` block.

    Attributes:
        stats: What each client observed, by the name of its VM or role.
        endpoints: HOST:PORT by that name, or by "NAME:PORT" for the ports of a VM with an image.
        notes: What the clients cannot verify.
    """

    def __init__(self, clusters: Sequence[tuple[Snapshot, Addresses]], interval_s: float | None = None) -> None:
        groups = sum(len(snapshot.groups) for snapshot, _ in clusters)
        self.interval_s = interval_s or max(MIN_INTERVAL_S, groups / MAX_REQUESTS_PER_S)
        self.stats: dict[str, ClientStats] = {}
        self.endpoints: dict[str, str] = {}
        self.notes: list[str] = []
        self._journals = Probe({}, self.interval_s, stall_s=STALL_S)
        self._roles: list[RoleProbe] = []
        self._real_vms: dict[str, Addresses] = {}
        self._tasks: list[asyncio.Task[None]] = []
        self._stack = contextlib.AsyncExitStack()
        guest_nodes: set[str] = set()
        for snapshot, _ in clusters[1:]:
            guest_nodes.update(node.name for node in snapshot.nodes)
        for snapshot, addresses in clusters:
            self._add_cluster(snapshot, addresses, guest_nodes)

    def _add_cluster(self, snapshot: Snapshot, addresses: Addresses, guest_nodes: set[str]) -> None:
        without_client = []
        for group in snapshot.definition.groups:
            if group.name in guest_nodes:
                continue
            address = addresses.of(group.name)
            service = next((resource.type for resource in group.resources if resource.type in CLIENTS), "")
            if address is None or snapshot.why_unserved(group.name) or (group.resources and not service):
                without_client.append(group.name)
                continue
            name = f"{snapshot.definition.name}/{group.name}" if group.name in self.stats else group.name
            if group.vm.is_real:
                self._real_vms[name] = addresses
                self.stats[name] = ClientStats(name)
                self.endpoints |= {f"{name}:{port}": outside for port, outside in addresses.ports_of(name).items()}
                self.notes.append(f"{name} runs its own operating system, so only --verify can check its data")
            elif service:
                self._roles.append(RoleProbe(name, service, address, self.interval_s, stall_s=STALL_S))
                self.stats[name] = self._roles[-1].stats
                self.endpoints[name] = address
            else:
                self._journals.add(name, addresses.vms[group.name])
                self.stats[name] = self._journals.stats[name]
                self.endpoints[name] = address
            self.stats[name].requests = []
        for floating in addresses.floating:
            for port, outside in addresses.ports_of(floating.address).items():
                self.endpoints[f"{floating.name}:{port}"] = outside
        if without_client:
            self.notes.append(f"{listed(without_client)}: not running or without a service, so not measured")
        if snapshot.unverified():
            self.notes.append(unverified_note(snapshot.unverified()))

    async def __aenter__(self) -> LabClients:
        await self._stack.enter_async_context(self._journals)
        for role in self._roles:
            await self._stack.enter_async_context(role)
        self._tasks = [asyncio.create_task(self._check_readiness(vm), name=f"client of {vm}") for vm in self._real_vms]
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.pause()
        await self._stack.aclose()

    def unserved_since(self, since_s: float) -> list[str]:
        """Return the VMs and roles whose last request failed, or that have not replied since a monotonic time."""
        return [name for name, stats in self.stats.items() if stats.failed_since or (stats.last_s or 0.0) <= since_s]

    async def pause(self) -> None:
        """Stop sending requests."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await asyncio.gather(self._journals.pause(), *(role.pause() for role in self._roles))

    async def verify(self) -> list[JournalVerdict]:
        """Read all acknowledged writes back through the VMs and roles."""
        journals = await asyncio.gather(*map(self._journals.verify, self._journals.stats))
        return journals + [await role.verify() for role in self._roles]

    async def _check_readiness(self, vm: str) -> None:
        stats = self.stats[vm]
        addresses = self._real_vms[vm]
        stats.started(time.monotonic())
        try:
            while True:
                stats.sent(time.monotonic())
                errors = await request_errors({vm: addresses.vms[vm]})
                if error := errors.get(vm) or await probe_error(addresses, vm):
                    stats.failure(error)
                else:
                    stats.success(time.monotonic())
                await asyncio.sleep(max(self.interval_s, READINESS_INTERVAL_S))
        finally:
            stats.stopped(time.monotonic())
