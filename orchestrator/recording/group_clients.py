"""Keeps one client on each group of a cluster while groups are added, renamed and removed, and addresses change."""

from collections.abc import Callable, Collection, Iterator

from aiohttp import ClientSession

from model.cluster.definition import Role
from orchestrator.clients.probe import Probe
from orchestrator.clients.services import ROLE_CLIENTS, JournalClient, JournalReader, RequestRefused, ServiceClient
from orchestrator.driver.driver import Addresses
from orchestrator.observe.client_check import request_errors
from orchestrator.observe.readiness import probe_error
from orchestrator.observe.snapshot import Snapshot
from runs.recording.groups import ClientChoice, FollowedGroup, FollowedGroups, disk_identity, free_name
from runs.verdict import records as rec
from runs.verdict.history import HistoryFile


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

    def __init__(self, why_unserved: Callable[[], str], *, is_guest_node: bool) -> None:
        super().__init__(None)
        self.kind = rec.ClientKind.GUEST_NODE if is_guest_node else rec.ClientKind.STATE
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


class GroupClients(FollowedGroups):
    """The clients of one cluster."""

    def __init__(
        self,
        probe: Probe,
        history: HistoryFile,
        note: Callable[[str], None],
        *,
        choice: ClientChoice,
        guest_nodes: Collection[str],
    ) -> None:
        super().__init__(choice, guest_nodes)
        self.addresses = Addresses()
        self._probe = probe
        self._history = history
        self._note = note
        self._services: dict[str, ServiceClient] = {}
        self._snapshot: Snapshot | None = None

    async def follow(self, snapshot: Snapshot, addresses: Addresses) -> None:
        """Start, stop and redirect clients to match the lab."""
        is_first = self._snapshot is None
        self._snapshot = snapshot
        self.addresses = addresses
        for gone in self._removed(snapshot.definition):
            await self._probe.remove(gone.client)
            self._history.add(rec.GroupRemoved(gone.client))
            del self.groups[gone.role.key]
            del self._services[gone.role.key]
        for role in self._without_client(snapshot, is_first=is_first):
            self._add(role, self._service(snapshot, role))
        for role in snapshot.definition.groups:
            if role.key in self.groups:
                self.groups[role.key].role = role
                self._services[role.key].address = addresses.of(role.name)

    def _add(self, role: Role, service: ServiceClient) -> None:
        service.group_key = role.key
        service.disk = disk_identity(role)
        client = free_name(role.name, self._probe.stats)
        self.groups[role.key] = FollowedGroup(client, role, service.kind)
        self._services[role.key] = service
        self._probe.add(client, service)

    def _service(self, snapshot: Snapshot, role: Role) -> ServiceClient:
        key = role.key
        service = next((resource.type for resource in role.resources if resource.type in ROLE_CLIENTS), "")
        if service:
            return ROLE_CLIENTS[service](None)
        if role.resources:
            self._note(f"{role.name} has no service that a built-in client can use, so only its state is judged")
        elif not role.vm.adapter_connected:
            self._note(f"{role.name} is not connected to a network, so only its state is judged")
        if role.resources or not role.vm.adapter_connected or role.name in self.guest_nodes:
            return _StateClient(lambda: self._why_unserved(key), is_guest_node=role.name in self.guest_nodes)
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
        group = self.groups[key]
        name = group.role.name
        reason = self._snapshot.why_unserved(name) or group.failed_provider(self._snapshot.group(name))
        if group.role.resources and not reason:
            return self._snapshot.why_out_of_reach(name)
        return reason

    def endpoints(self) -> Iterator[tuple[str, str]]:
        """Yield the name and HOST:PORT of each VM and role. Guests and floating addresses are named "NAME:PORT"."""
        addresses = self.addresses.for_commands()
        for group in self.groups.values():
            address = addresses.of(group.role.name)
            if address is not None and not group.role.vm.is_real:
                yield group.first_name, address
            for port, outside in addresses.ports_of(group.role.name).items():
                yield f"{group.first_name}:{port}", outside
        for floating in addresses.floating:
            for port, outside in addresses.ports_of(floating.address).items():
                yield f"{floating.name}:{port}", outside
