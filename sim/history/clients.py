"""Records the requests of one simulated cluster's clients.

A simulated client differs from a real one: it does not wait for a reply before its next request, and it sends some
requests to the VM's previous host on purpose. A failure of such a request, or of one that a later request has
overtaken, says nothing about the service. So it is recorded as abandoned. If a VM acknowledges a request that its
client has given up, that is recorded too, and the write must not be lost.
"""

import math
from collections.abc import Collection
from dataclasses import dataclass
from typing import Final

from model.cluster.definition import Role
from model.status import served
from model.status.cluster_view import ClusterView
from runs.clock import Clock
from runs.recording.groups import ClientChoice, FollowedGroup, FollowedGroups, disk_identity, free_name
from runs.recording.limits import STALL_S
from runs.verdict import records as rec
from runs.verdict.history import RunHistory
from runs.verdict.timeline import RunTimeline
from sim.world.interface import ClientListener, VmInstance
from sim.world.world import World

STATE_INTERVAL_S: Final = 1.0
"""How often the state of a group is recorded if it takes no requests."""


@dataclass(slots=True)
class _Request:
    client: str
    value: str
    sent_s: float


def _takes_no_requests(role: Role) -> bool:
    return bool(role.resources) or not role.vm.adapter_connected


def _is_instance_of(vm: VmInstance, role: Role) -> bool:
    return vm.group == role.name and vm.start.disks[0].known.disk == role.disk.id


class RecordedClients(FollowedGroups, ClientListener):
    """The clients of one cluster. `values` has the value of each payload that they have sent."""

    def __init__(
        self,
        world: World,
        history: RunHistory,
        timeline: RunTimeline,
        clock: Clock,
        *,
        cluster: int,
        choice: ClientChoice,
        guest_nodes: Collection[str],
        request_s: float,
    ) -> None:
        super().__init__(choice, guest_nodes)
        self.values: dict[bytes, str] = {}
        self._world = world
        self._history = history
        self._timeline = timeline
        self._clock = clock
        self._cluster = cluster
        self._request_s = request_s
        self._by_name: dict[str, FollowedGroup] = {}
        self._open: dict[int, _Request] = {}
        self._given_up: dict[int, _Request] = {}
        self._states_due_s = 0.0

    # Groups

    def follow_layout(self) -> list[FollowedGroup]:
        """Follow the groups that were renamed. End the clients of removed groups, and return those groups."""
        definition = self._world.definition
        removed = self._removed(definition)
        for gone in removed:
            self._stop(gone.client)
            self._history.add(rec.GroupRemoved(gone.client, at_s=self._clock.now_s()))
            del self.groups[gone.role.key]
        for role in definition.groups:
            if role.key in self.groups:
                self.groups[role.key].role = role
        self._by_name = {group.role.name: group for group in self.groups.values()}
        return removed

    def start_new(self, cluster: ClusterView, *, is_first: bool) -> None:
        """Start a client for each group that needs one."""
        for role in self._without_client(cluster, is_first=is_first):
            self._add(role)

    def _add(self, role: Role) -> FollowedGroup:
        kind = rec.ClientKind.WRITER
        if _takes_no_requests(role):
            # The state of a role stands for the replies of its service, so that the limits apply as in a real run.
            kind = rec.ClientKind.READER if role.service else rec.ClientKind.STATE
        elif role.vm.is_real:
            kind = rec.ClientKind.READER
        group = FollowedGroup(free_name(role.name, self._timeline.clients), role, kind)
        self.groups[role.key] = group
        self._by_name[role.name] = group
        self._start(group)
        return group

    def _start(self, group: FollowedGroup) -> None:
        interval_s = STATE_INTERVAL_S if _takes_no_requests(group.role) else self._world.clients.interval_s
        disk = f"{disk_identity(group.role)} of cluster {self._cluster}"
        self._history.add(
            rec.ClientStarted(group.client, group.kind, interval_s, STALL_S, disk, at_s=self._clock.now_s())
        )

    def _stop(self, client: str) -> None:
        self._abandon(client)
        self._given_up = {ticket: request for ticket, request in self._given_up.items() if request.client != client}
        self._history.add(rec.ClientStopped(client, at_s=self._clock.now_s()))

    def stop(self) -> None:
        """Stop all clients."""
        for group in self.groups.values():
            self._stop(group.client)

    # Requests

    def sent(self, ticket: int, name: str, payload: bytes, receiver: VmInstance | None, *, is_stale: bool) -> None:
        group = self._by_name.get(name) or self._add_running(receiver)
        if group is None or _takes_no_requests(group.role):
            return
        request = _Request(group.client, "", self._clock.now_s())
        if receiver is not None and not _is_instance_of(receiver, group.role):
            # A real client names its group in each request, and any other VM refuses that.
            self._record(request, rec.RequestOutcome.FAILED, error="a removed VM still has its address")
            return
        if group.kind is rec.ClientKind.WRITER:
            request.value = self.values[payload] = f"write-{self._cluster}-{ticket}"
        self._open[ticket] = request
        if is_stale:
            self._give_up(ticket, rec.RequestOutcome.ABANDONED)
            self._start(group)  # it has not asked the VM since its last turn, so a gap cannot begin before now

    def _add_running(self, vm: VmInstance | None) -> FollowedGroup | None:
        """Follow a VM that takes a request before the next poll has seen it online, so that no write is left out."""
        if vm is None:
            return None
        for role in self._world.definition.groups:
            if _is_instance_of(vm, role) and role.key not in self.groups and self._may_have_client(role):
                return self._add(role)
        return None

    def not_sent(self, name: str) -> None:
        group = self._by_name.get(name)
        if group is not None and not _takes_no_requests(group.role):
            request = _Request(group.client, "", self._clock.now_s())
            self._record(request, rec.RequestOutcome.FAILED, error="its address is not announced")

    def succeeded(self, ticket: int, sequence: int) -> None:
        request = self._open.pop(ticket, None) or self._given_up.pop(ticket, None)
        if request is not None:
            self._abandon(request.client, before=ticket)
            self._record(request, rec.RequestOutcome.ACKNOWLEDGED, sequence)

    def failed(self, ticket: int, error: str) -> None:
        self._given_up.pop(ticket, None)
        if (request := self._open.pop(ticket, None)) is not None:
            self._record(request, rec.RequestOutcome.UNKNOWN, error=error)

    def end_overdue(self) -> None:
        """End the requests on which a real client would time out."""
        deadline_s = self._clock.now_s() - self._request_s
        for ticket, request in list(self._open.items()):
            if request.sent_s <= deadline_s:
                self._give_up(ticket, rec.RequestOutcome.UNKNOWN, "no reply")

    def _abandon(self, client: str, before: float = math.inf) -> None:
        for ticket, request in list(self._open.items()):
            if request.client == client and ticket < before:
                self._give_up(ticket, rec.RequestOutcome.ABANDONED)

    def _give_up(self, ticket: int, outcome: rec.RequestOutcome, error: str = "") -> None:
        self._given_up[ticket] = self._open.pop(ticket)
        self._record(self._given_up[ticket], outcome, error=error)

    def record_states(self, cluster: ClusterView) -> None:
        """Stand in for the clients of the groups that take no requests."""
        now_s = self._clock.now_s()
        if now_s < self._states_due_s:
            return
        self._states_due_s = now_s + STATE_INTERVAL_S
        for group in self.groups.values():
            if _takes_no_requests(group.role):
                name = group.role.name
                error = served.why_unserved(cluster, {}, name) or group.failed_provider(cluster.group(name))
                outcome = rec.RequestOutcome.FAILED if error else rec.RequestOutcome.ACKNOWLEDGED
                self._history.add(rec.RequestEnded(group.client, now_s, outcome, error=error, at_s=now_s))

    def _record(self, request: _Request, outcome: rec.RequestOutcome, sequence: int = 0, error: str = "") -> None:
        now_s = self._clock.now_s()
        ended = rec.RequestEnded(request.client, request.sent_s, outcome, request.value, sequence, error, at_s=now_s)
        self._history.add(ended)
