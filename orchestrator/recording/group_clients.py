"""Keeps one client on each group of a cluster while groups are added, renamed and removed, and addresses change."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Collection
from dataclasses import dataclass
from typing import Final

from aiohttp import ClientSession

from model.cluster.definition import Role
from model.cluster.vocabulary import GroupState
from orchestrator.clients.probe import Probe
from orchestrator.clients.services import ROLE_CLIENTS, JournalClient, JournalReader, RequestRefused, ServiceClient
from orchestrator.driver.driver import Addresses
from orchestrator.observe.client_check import request_errors
from orchestrator.observe.readiness import probe_error
from orchestrator.observe.snapshot import Snapshot
from runs.verdict import records as rec
from runs.verdict.history import HistoryFile

BLOCKS_PER_ROLE_VALUE: Final = 16
"""A generous estimate of the space that a role's service needs for one value."""


class _NestedClient(ServiceClient):
    """Sends a real VM the client check and its readiness probe. Nothing is known about its data."""

    MIN_INTERVAL_S = 0.5

    def __init__(self, locate: Callable[[], tuple[str, Addresses]], *, has_probe: bool) -> None:
        super().__init__(None)
        self.kind = rec.ClientKind.READER if has_probe else rec.ClientKind.HOST_ONLY
        self._locate = locate

    async def check(self, session: ClientSession) -> int:
        vm, addresses = self._locate()
        if vm not in addresses.vms:
            raise RequestRefused("it has no port on the switch")
        errors = await request_errors({vm: addresses.vms[vm]}, self.group_key)
        if error := errors.get(vm) or await probe_error(addresses, vm):
            raise RequestRefused(error)
        return 0


class _StateClient(ServiceClient):
    """Stands in for the client of a group that takes no requests, by reading the latest snapshot."""

    MIN_INTERVAL_S = 0.5
    kind = rec.ClientKind.STATE

    def __init__(self, why_unserved: Callable[[], str]) -> None:
        super().__init__(None)
        self._why_unserved = why_unserved

    async def check(self, session: ClientSession) -> int:
        if reason := self._why_unserved():
            raise RequestRefused(reason)
        return 0


def _share_of_volume(snapshot: Snapshot, role: Role) -> int | None:
    """Return a VM's share of the free blocks of its volume, or None if its writes take no new space there."""
    group = snapshot.group(role.name)
    if snapshot.best is None or group is None or not (role.disk.dynamic or group.checkpoints):
        return None
    volume = next((volume for volume in snapshot.best.volumes if volume.lun == role.disk.lun), None)
    neighbours = sum(other.disk.lun == role.disk.lun for other in snapshot.definition.groups)
    return None if volume is None else volume.space.free // neighbours


def _disk_identity(role: Role) -> str:
    """Return what stays the same when another group takes the disk. A role's disk gets a new id, but never moves."""
    return f"LUN {role.disk.lun}" if role.resources else f"virtual disk {role.disk.id}"


@dataclass(frozen=True, slots=True)
class ClientChoice:
    """Which groups get a client (None for all), and what the clients of built-in VMs do.

    A guest node's VM gets one only with `guest_nodes`.
    """

    only: Collection[str] | None = None
    guest_nodes: bool = True
    write: bool = True
    earlier_records: int = 0
    has_user_client: bool = False


@dataclass(slots=True)
class FollowedGroup:
    """A group and its client, which keeps its name if the group is renamed."""

    client: str
    role: Role
    service: ServiceClient


class GroupClients:
    """The clients of one cluster. `groups` has them by `Role.key`."""

    def __init__(
        self,
        probe: Probe,
        history: HistoryFile,
        note: Callable[[str], None],
        *,
        choice: ClientChoice,
        guest_nodes: Collection[str],
    ) -> None:
        self.groups: dict[str, FollowedGroup] = {}
        self.addresses = Addresses()
        self._probe = probe
        self._history = history
        self._note = note
        self._choice = choice
        self._guest_nodes = guest_nodes
        self._snapshot: Snapshot | None = None

    def named(self, name: str) -> FollowedGroup | None:
        """Return the group that has this name now, in any case, if it has a client."""
        return next((group for group in self.groups.values() if group.role.name.lower() == name.lower()), None)

    async def follow(self, snapshot: Snapshot, addresses: Addresses) -> None:
        """Start, stop and redirect clients to match the lab."""
        is_first = self._snapshot is None
        self._snapshot = snapshot
        self.addresses = addresses
        roles = {role.key: role for role in snapshot.definition.groups}
        for key, gone in tuple(self.groups.items()):
            if key in roles and roles[key].service == gone.role.service:  # another service needs another client
                continue
            await self._probe.remove(gone.client)
            self._history.add(rec.GroupRemoved(gone.client))
            del self.groups[key]
        for key, role in roles.items():
            if key not in self.groups and self._needs_client(snapshot, role, is_first=is_first):
                service = self._service(snapshot, role)
                service.group_key = key
                service.disk = _disk_identity(role)
                self.groups[key] = FollowedGroup(self._free_name(role.name), role, service)
                self._probe.add(self.groups[key].client, service)
            if key in self.groups:
                self.groups[key].role = role
                self.groups[key].service.address = addresses.of(role.name)

    def _needs_client(self, snapshot: Snapshot, role: Role, *, is_first: bool) -> bool:
        if self._choice.only is not None:
            return role.name in self._choice.only
        if role.name in self._guest_nodes and not self._choice.guest_nodes:
            return False
        group = snapshot.group(role.name)
        if group is None or not group.desired_online or group.paused:
            return False
        # One that is down at the start must not go unnoticed. A later one gets time for its first start.
        return is_first or group.state in (GroupState.ONLINE, GroupState.FAILED)

    def _free_name(self, name: str) -> str:
        numbered = (f"{name} ({number})" for number in itertools.count(2))
        return next(free for free in itertools.chain([name], numbered) if free not in self._probe.stats)

    def _service(self, snapshot: Snapshot, role: Role) -> ServiceClient:
        key = role.key
        service = next((resource.type for resource in role.resources if resource.type in ROLE_CLIENTS), "")
        if service:
            lun = snapshot.lun(role.disk.lun)
            return ROLE_CLIENTS[service](None, None if lun is None else lun.blocks // BLOCKS_PER_ROLE_VALUE)
        if role.resources:
            self._note(f"{role.name} has no service that a built-in client can use, so only its state is judged")
        elif not role.vm.adapter_connected:
            self._note(f"{role.name} is not connected to a network, so only its state is judged")
        if role.resources or not role.vm.adapter_connected or role.name in self._guest_nodes:
            return _StateClient(lambda: self._why_unserved(key))
        if role.vm.is_real:
            if not self._choice.has_user_client:
                self._note(
                    f"{role.name} runs its own operating system, so only --client or --verify can check its data"
                )
            has_probe = role.name in self.addresses.probes
            return _NestedClient(lambda: (self.groups[key].role.name, self.addresses), has_probe=has_probe)
        if not self._choice.write:
            return JournalReader(None)
        return JournalClient(None, self._choice.earlier_records, _share_of_volume(snapshot, role))

    def _why_unserved(self, key: str) -> str:
        assert self._snapshot is not None, "clients start with a snapshot"
        return self._snapshot.why_unserved(self.groups[key].role.name)

    def unmeasured(self, snapshot: Snapshot) -> list[str]:
        """Return the groups that have no client because they never ran."""
        if self._choice.only is not None:
            return []
        roles = [role for role in snapshot.definition.groups if role.name not in self._guest_nodes]
        return [role.name for role in roles if role.key not in self.groups]

    def endpoints(self) -> dict[str, str]:
        """Return HOST:PORT by the name of each VM and role, or by "NAME:PORT" for guests and floating addresses."""
        found = {}
        addresses = self.addresses.for_commands()
        for group in self.groups.values():
            address = addresses.of(group.role.name)
            if address is not None and not group.role.vm.is_real:
                found[group.client] = address
            for port, outside in addresses.ports_of(group.role.name).items():
                found[f"{group.client}:{port}"] = outside
        for floating in addresses.floating:
            for port, outside in addresses.ports_of(floating.address).items():
                found[f"{floating.name}:{port}"] = outside
        return found
