"""The host cluster model of `hvc study`: how failures of hosts, paths, the array and guests affect each VM.

Quorum follows `quorum.Membership`, owners are chosen by the cluster's own placement rules, and recovery times are drawn
from the samples taken by `measure`. docs/how-to/studies.md lists the approximations.
"""

from __future__ import annotations

from enum import Enum
from random import Random
from typing import Final

from model.cluster.definition import GroupDefinition
from model.cluster.properties import Timing
from model.cluster.vocabulary import NO_NODE, US_PER_S, NodeId
from node.core.placement.placement import Candidates, PlacementCause, choose

from .measure import Incident, IncidentKind, Samples
from .monte_carlo import Part, Simulation
from .quorum import Membership
from .study_file import Component, Study, Topology

QUORUM: Final = "quorum"
CAUSES: Final = (
    Component.HOST.value, QUORUM, Component.ARRAY.value, Component.PATH.value, Component.GUEST_OS.value,
    Component.APPLICATION.value,
)  # fmt: skip


class VmPhase(Enum):
    """A VM's state as the cluster sees it. The guest OS of a running VM may nevertheless be down."""

    RUNNING = "running on its owner"
    STARTING = "being brought online"
    WAITING = "waiting for a host that can run it"


class Vm:
    """One VM. Each scheduled event records one of two counters, and is ignored if that counter has since changed.

    The counter `epoch` increases on every phase change, and `boot` increases whenever the guest starts or stops.
    """

    def __init__(
        self, definition: GroupDefinition, owner: NodeId, guest_os: Part[Component], application: Part[Component]
    ) -> None:
        self.definition = definition
        self.guest_os = guest_os
        self.application = application
        self.owner = owner
        self.phase = VmPhase.RUNNING
        self.epoch = 0
        self.boot = 0
        self.stalled_since: float | None = None
        """The time at which the owner lost access to the array, if the guest is still waiting for its disk."""


class ClusterModel(Simulation[Component]):
    """A host cluster and its VMs."""

    def __init__(self, study: Study, topology: Topology, samples: Samples, seed: str, years: float) -> None:
        super().__init__(CAUSES, topology.vms, years)
        self._seed = seed
        self._rates = study.rates
        self._topology = topology
        self._samples = samples
        self._random = Random(f"{seed}/waits")
        timing = Timing.of(topology.properties)
        self._guest_timeout = timing.guest_disk / US_PER_S
        self._detection = timing.detection / US_PER_S
        self._group_wait = timing.group_wait / US_PER_S
        self._idle_crews = study.repair_crews if study.repair_crews is not None else 1 << 30
        self._broken: list[Part[Component]] = []
        """Failed parts waiting for a repair crew, oldest first."""
        self._members = Membership(topology.hosts, topology.witness, topology.properties)
        self._nodes = sorted(self._members.up)
        self._paths = dict.fromkeys(self._nodes, topology.paths)
        self._buses = topology.buses
        self._array = True
        self._reaching = set(self._nodes)
        groups = topology.definition(topology.vms).groups
        self._vms = [
            Vm(
                group,
                self._nodes[at % len(self._nodes)],
                self._part(Component.GUEST_OS, NO_NODE, at),
                self._part(Component.APPLICATION, NO_NODE, at),
            )
            for at, group in enumerate(groups)
        ]
        for node in self._nodes:
            self._schedule_failure(self._part(Component.HOST, node))
            for number in range(self._topology.paths):
                self._schedule_failure(self._part(Component.PATH, node, number))
        self._schedule_failure(self._part(Component.ARRAY))
        for number in range(self._topology.buses):
            self._schedule_failure(self._part(Component.BUS, NO_NODE, number))
        for vm in self._vms:
            self._booted(vm)

    def _part(self, component: Component, node: NodeId = NO_NODE, number: int = 0) -> Part[Component]:
        return Part(component, node, self._rates[component], Random(f"{self._seed}/{component.value}/{node}/{number}"))

    def _fails(self, part: Part[Component]) -> None:
        if self._idle_crews:
            self._idle_crews -= 1
            self._repair(part)
        else:
            self._broken.append(part)
        match part.kind:
            case Component.HOST:
                self._host_fails(NodeId(part.index))
            case Component.BUS:
                self._buses -= 1  # heartbeats use another network or direct calls, so no VM moves
            case Component.ARRAY:
                self._array = False
                self._access_changed()
            case _:
                self._paths[NodeId(part.index)] -= 1
                self._access_changed()

    def _repair(self, part: Part[Component]) -> None:
        self._after(part.rate.repair.draw(part.random), self._repaired, part)

    def _repaired(self, part: Part[Component]) -> None:
        if self._broken:
            self._repair(self._broken.pop(0))
        else:
            self._idle_crews += 1
        self._schedule_failure(part)
        match part.kind:
            case Component.HOST:
                self._host_returns(NodeId(part.index))
            case Component.BUS:
                self._buses += 1
            case Component.ARRAY:
                self._array = True
                self._access_changed()
            case _:
                self._paths[NodeId(part.index)] += 1
                self._access_changed()

    def _draw(self, kind: IncidentKind, up: int = 0, leader: bool = False) -> float:
        """Draw a recovery time in seconds. If this incident was not measured, use the most similar one that was."""
        wanted = Incident(kind, up, leader, buses=kind is not IncidentKind.FAILOVER or self._buses > 0)
        times = self._samples.get(wanted)
        if times is None:
            self.tally.substituted += 1
            similar = [incident for incident in self._samples if incident.kind is kind]
            if not similar:
                return self._unmeasured(kind)
            times = self._samples[
                min(similar, key=lambda s: (s.leader != leader, abs(s.up - up), s.buses != wanted.buses))
            ]
        return times[int(self._random.random() * len(times))]

    def _unmeasured(self, kind: IncidentKind) -> float:
        """Approximate the recovery time of a kind of incident that cannot occur in a healthy cluster."""
        if kind is IncidentKind.AWAY:
            return self._draw(IncidentKind.BACK) + self._group_wait
        if kind in (IncidentKind.FAILOVER, IncidentKind.PATH):
            return self._draw(IncidentKind.BACK)
        return 0.0 if kind is IncidentKind.RETURN else self._detection

    def _host_fails(self, node: NodeId) -> None:
        members = self._members
        up, led, had_quorum = len(members.up), members.leader == node, members.leader != NO_NODE
        members.fail(node)
        if had_quorum and members.leader == NO_NODE:
            self._quorum_lost()
        elif had_quorum:
            self._after(self._draw(IncidentKind.VOTES), self._notice, node)
        # Attribute the outage to quorum only if another host could otherwise have run the VM.
        votes = members.leader == NO_NODE and any(self._can_host(other) for other in self._nodes)
        for vm in self._vms:
            if vm.owner == node:
                vm.stalled_since = None
                if vm.phase is not VmPhase.WAITING:
                    self._stops(vm, QUORUM if votes else Component.HOST.value)
                    self._place(vm, PlacementCause.NODE_FAILURE, IncidentKind.FAILOVER, up, led)

    def _notice(self, node: NodeId) -> None:
        self._members.notice(node)

    def _quorum_lost(self) -> None:
        """Stop the VMs of the surviving hosts, each when its owner's quorum lease expires."""
        for vm in self._vms:
            if vm.phase is VmPhase.STARTING:
                self._stops(vm, QUORUM)
            elif vm.phase is VmPhase.RUNNING and self._can_host(vm.owner):
                self._after(self._draw(IncidentKind.STOP), self._lease_expires, vm, vm.epoch)

    def _lease_expires(self, vm: Vm, epoch: int) -> None:
        if vm.epoch == epoch and self._members.leader == NO_NODE:
            self._stops(vm, QUORUM)

    def _host_returns(self, node: NodeId) -> None:
        members, waiting = self._members, set(self._members.up)
        members.restore(node)
        if members.leader != NO_NODE:
            self._after(self._draw(IncidentKind.VOTES), self._notice, node)
            disturbed_s = self._draw(IncidentKind.RETURN, len(waiting))
            for vm in self._vms:
                if vm.phase is VmPhase.RUNNING and disturbed_s:
                    self._stops(vm, QUORUM)
                    self._starts(vm, vm.owner, disturbed_s)
                self._place(vm, PlacementCause.NODE_FAILURE, IncidentKind.BACK)
        else:
            self._form(waiting)

    def _form(self, waiting: set[NodeId]) -> None:
        if self._members.try_form(waiting):
            for vm in self._vms:
                back = self._can_host(vm.owner)
                self._place(vm, PlacementCause.START, IncidentKind.BACK if back else IncidentKind.AWAY)

    def _access_changed(self) -> None:
        """Handle the failure or repair of the array or of a path to it."""
        members = self._members
        reaching = {node for node in self._nodes if self._array and self._paths[node]}
        if reaching == self._reaching:
            return
        self._reaching = reaching
        had_quorum = members.leader != NO_NODE
        members.reach(reaching)
        cause = Component.PATH.value if self._array else Component.ARRAY.value
        if had_quorum and members.leader == NO_NODE:
            self._quorum_lost()
        elif had_quorum:
            self._after(self._detection, members.settle)
        for vm in self._vms:
            if vm.phase is not VmPhase.WAITING and not self._can_host(vm.owner):
                since = self._now if vm.phase is VmPhase.RUNNING else None
                self._stops(vm, cause)
                vm.stalled_since = since
                self._place(vm, PlacementCause.RESOURCE_FAILURE, IncidentKind.PATH)
        if not had_quorum:
            self._form(set(members.up))
        for vm in self._vms:
            self._regain(vm)

    def _regain(self, vm: Vm) -> None:
        """Resume a waiting VM whose disk came back within the guest's timeout, or else try to place it."""
        if vm.phase is not VmPhase.WAITING or self._members.leader == NO_NODE:
            return
        since = vm.stalled_since
        if since is not None and self._can_host(vm.owner) and self._now - since < self._guest_timeout:
            self._starts(vm, vm.owner, self._draw(IncidentKind.STALL))
        else:
            self._place(vm, PlacementCause.NODE_FAILURE, IncidentKind.ACCESS)

    def _can_host(self, node: NodeId) -> bool:
        return node in self._members.up and self._array and self._paths[node] > 0

    def _place(self, vm: Vm, why: PlacementCause, kind: IncidentKind, up: int = 0, leader: bool = False) -> None:
        """Start a waiting VM on the host that the placement rules choose, if any host can run it."""
        if vm.phase is not VmPhase.WAITING or self._members.leader == NO_NODE:
            return
        counts = {node: 0 for node in self._nodes if self._can_host(node)}
        for other in self._vms:
            if other.phase is not VmPhase.WAITING and other.owner in counts:
                counts[other.owner] += 1
        choice = choose(vm.definition, vm.owner, why, Candidates.plain(counts), leave=False)
        if choice is not None:
            self._starts(vm, choice.owner, self._draw(kind, up, leader))

    def _starts(self, vm: Vm, owner: NodeId, wait_s: float) -> None:
        vm.owner = owner
        vm.phase = VmPhase.STARTING
        vm.stalled_since = None
        vm.epoch += 1
        self._after(wait_s, self._online, vm, vm.epoch)

    def _online(self, vm: Vm, epoch: int) -> None:
        if vm.epoch == epoch:
            vm.phase = VmPhase.RUNNING
            vm.epoch += 1
            self._booted(vm)

    def _stops(self, vm: Vm, cause: str) -> None:
        vm.phase = VmPhase.WAITING
        vm.epoch += 1
        vm.boot += 1
        self._begin_outage(vm, cause)

    def _booted(self, vm: Vm) -> None:
        vm.boot += 1
        self._end_outage(vm)
        self._after(vm.guest_os.rate.failure.draw(vm.guest_os.random), self._guest_fails, vm, vm.boot)
        self._application_works(vm)

    def _guest_fails(self, vm: Vm, boot: int) -> None:
        if vm.boot == boot:
            vm.boot += 1
            self._begin_outage(vm, Component.GUEST_OS.value)
            self._after(vm.guest_os.rate.repair.draw(vm.guest_os.random), self._rebooted, vm, vm.boot)

    def _rebooted(self, vm: Vm, boot: int) -> None:
        if vm.boot == boot:
            self._booted(vm)

    def _application_works(self, vm: Vm) -> None:
        self._after(vm.application.rate.failure.draw(vm.application.random), self._application_fails, vm, vm.boot)

    def _application_fails(self, vm: Vm, boot: int) -> None:
        if vm.boot == boot:
            self._begin_outage(vm, Component.APPLICATION.value)
            self._after(vm.application.rate.repair.draw(vm.application.random), self._restarted, vm, boot)

    def _restarted(self, vm: Vm, boot: int) -> None:
        if vm.boot == boot:
            self._end_outage(vm)
            self._application_works(vm)
