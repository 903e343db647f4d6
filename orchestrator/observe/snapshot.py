"""A snapshot of a lab: the views of its nodes, the states of its processes, and the LUNs of its array."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from hvcluster.v1 import san_pb2
from model.cluster.creation import unused_luns
from model.cluster.definition import initiator_name
from model.cluster.vocabulary import LunId, NodeId, PathName, ReservationKey
from model.links.names import describe_cut_links
from model.links.table import AttackRecord, LinkKind, LinkRule
from model.status import health, served
from model.status.cluster_view import ClusterView
from model.status.view import RunPhase
from model.storage.isid import path_of_port
from orchestrator.driver.driver import LabMember
from orchestrator.driver.state import ProcessState

READY: Final = "ready"
NOT_READY: Final = "not ready"
NOT_VERIFIED: Final = "running, not verified"
LOCAL_DISKS: Final = "hvcluster:local-disks"
"""The initiator name that marks a LUN for the disks on hosts' drives and shares. It outlasts every cluster."""


@dataclass(frozen=True)
class Snapshot(ClusterView):
    """The state of a lab at one moment.

    `luns` is None if the array did not reply. `client_errors` maps each group that failed the client check to its
    error. `probed` has the real VMs whose check included a readiness probe.
    """

    members: tuple[LabMember, ...] = ()
    luns: tuple[san_pb2.LunRow, ...] | None = None
    client_errors: Mapping[str, str] = field(default_factory=dict)
    probed: frozenset[str] = frozenset()
    link_faults: tuple[LinkRule, ...] = ()
    """The injected cuts and impairments. Health rests on what nodes and clients measure, except for guest nodes."""
    attack: AttackRecord | None = None
    is_complete: bool = True
    """False if `definition` may lack VMs, roles and disks; see `known_layout`."""
    nested_problems: tuple[health.HealthProblem, ...] = ()
    """Set by `orchestrator.operate.nested.lab_health`, because an `Observer` sees only one cluster."""
    nested: tuple[Snapshot, ...] = ()
    """The guest clusters, which are set together with `nested_problems`."""
    unused_data: tuple[str, ...] = ()
    """The remarks about `unread_luns`. Set by `orchestrator.operate.storage.unused_data`, which reads them."""

    @property
    def silent(self) -> frozenset[str]:
        """The nodes whose process is running but did not reply. What they run is unknown."""
        running = (m for m in self.members if m.node and m.state is ProcessState.RUNNING)
        return frozenset(m.name for m in running if m.node not in self.replies)

    def process_state(self, node: NodeId) -> str:
        """Return the `known_state` of a node's process."""
        return next((m.known_state for m in self.members if m.node == node), ProcessState.DEAD.value)

    def unconnected_guest_nodes(self) -> dict[str, str]:
        """Return why each running guest node has no network. Its client check does not pass the virtual switch."""
        found = {}
        for host, view in self.replies.items():
            for run in view.runs:
                if run.check_address != run.address and (reason := self._why_unconnected(host, run.group)):
                    found[run.group] = reason
        return found

    def _why_unconnected(self, host: NodeId, name: str) -> str:
        vm = next((group for group in self.definition.groups if group.name == name and not group.resources), None)
        if vm is None:
            return ""
        for member in self.members:
            if member.name == "switch" and (
                member.state is not ProcessState.RUNNING or "clients" in member.disconnected
            ):
                return "the virtual switch is down"
        link = self.definition.link_of(vm.vm.network)
        cuts = (rule for rule in self.link_faults if rule.kind is LinkKind.NETWORK and rule.impairment is None)
        is_cut = any(rule.node == host and link in rule.ends for rule in cuts)
        return f"{self.node_name(host)} has no link to its network" if is_cut or self._lacks_clients(host) else ""

    def _lacks_clients(self, host: NodeId) -> bool:
        return any(member.node == host and "clients" in member.disconnected for member in self.members)

    def why_out_of_reach(self, name: str) -> str:
        """Return why no client can reach the programs of a role, although they may run, or ""."""
        group = self.group(name)
        if group is None or not self._lacks_clients(group.owner):
            return ""
        return f"{self.node_name(group.owner)} is disconnected from clients"

    def readiness(self, vm: str) -> str | None:
        """Return READY, NOT_READY or NOT_VERIFIED for a real VM whose guest runs, and otherwise None."""
        if vm in self.probed:
            return NOT_READY if vm in self.client_errors else READY
        group = self.group(vm)
        run = None if group is None or group.paused else self.run(group)
        if run is None or run.guest_heartbeat is None or run.phase is not RunPhase.RUNNING:
            return None  # only a real VM reports the state of a guest heartbeat
        return NOT_READY if vm in self.client_errors else NOT_VERIFIED

    def unverified(self) -> list[str]:
        """Return the running real VMs about whose guests nothing is known."""
        return [vm for vm in sorted(self.definition.real_vms) if self.readiness(vm) == NOT_VERIFIED]

    def lun(self, number: int) -> san_pb2.LunRow | None:
        """Return the array's row for a LUN, or None."""
        return next((row for row in self.luns or () if row.lun == number), None)

    def local_luns(self) -> dict[LunId, int]:
        """Return the blocks of each LUN that is for disks on hosts' drives and shares, and so is no cluster storage."""
        return {LunId(row.lun): row.blocks for row in self.luns or () if LOCAL_DISKS in row.initiators}

    def addable_luns(self) -> list[san_pb2.LunRow]:
        """Return the unused LUNs that every host sees and no other machine has reserved (Get-ClusterAvailableDisk).

        The list is also empty if the array did not reply, or if it is unknown which LUNs the cluster uses.
        """
        if not self.is_complete:
            return []
        hosts = {initiator_name(node.name) for node in self.definition.nodes}
        rows = {}
        for row in self.luns or ():
            holders = {registration.nexus.initiator for registration in row.registrations if registration.holder}
            if holders <= hosts <= set(row.initiators) and LOCAL_DISKS not in row.initiators:
                rows[row.lun] = row
        return [rows[lun] for lun in unused_luns(self.definition, rows)]

    def unread_luns(self) -> list[int]:
        """Return the LUNs that hold data, although they are addable or in Available Storage. They may have VMs."""
        if not self.is_complete:
            return []
        unused = {row.lun for row in self.addable_luns()}.union(self.definition.available_disks)
        unused.difference_update(self.definition.former_witness_luns)
        return [row.lun for row in self.luns or () if row.has_data and row.lun in unused]

    def broker(self, bus: str) -> ProcessState:
        """Return the state of a network's broker. If the driver does not list it, assume that it is running."""
        return next((member.state for member in self.members if member.name == f"bus-{bus}"), ProcessState.RUNNING)

    def _has_link(self, node: NodeId, bus: str) -> bool:
        return super()._has_link(node, bus) and self.broker(bus) is ProcessState.RUNNING

    def lab_state(self) -> health.LabState:
        """Return the lab's state in the form that the health check takes."""
        stopped = {m.name: m.condition for m in self.members if m.state is not ProcessState.RUNNING and m.is_needed}
        disconnected = {m.name: m.disconnected for m in self.members if m.disconnected and m.is_needed}
        array_replies = self.luns is not None
        out_of_reach = frozenset(m.name for m in self.members if m.is_out_of_reach)
        split: set[str] = set()
        for rule in self.link_faults:
            for pair in rule.ends if rule.kind is LinkKind.GUESTS else ():
                split.update(pair.split("|"))
        return health.LabState(
            self,
            stopped,
            array_replies,
            self.client_errors,
            self.nested_problems,
            disconnected,
            out_of_reach,
            tuple(sorted(split)),
            describe_cut_links(self.definition, self.link_faults),
        )

    def why_unserved(self, name: str) -> str:
        """Return why a VM or role is not served, or "" if it is. The snapshot must include a client check."""
        return served.why_unserved(self, self.client_errors, name)

    def verdict(self) -> health.Health:
        """Return whether the lab is healthy, degraded or down."""
        return health.verdict(self.lab_state())

    def reported_problems(self) -> list[str]:
        """Return the reasons for the `verdict`, which include those that only an operator ends."""
        return [problem.text for problem in health.reported_problems(self.lab_state())]

    def unhealthy(self) -> list[str]:
        """Return the reasons why a wait for a healthy lab must go on; an empty list if there are none."""
        return [problem.text for problem in health.problems(self.lab_state())]


def unverified_note(vms: Sequence[str], separator: str = "") -> str:
    """Return `separator` and the remark that belongs next to a good result, or "" if `vms` is empty."""
    return f"{separator}{', '.join(vms)}: {NOT_VERIFIED} (no readiness probe)" if vms else ""


def key_text(key: int, shared: bool = False) -> str:
    """Format a reservation key in hexadecimal, followed by its decoded fields if it is an hvcluster key."""
    parts = ReservationKey.decode(key)
    if parts is None:
        return f"{key:016x}"
    if shared:  # keys on the witness and on shared volumes carry no fencing token
        return f"{key:016x} (node {parts.node})"
    return f"{key:016x} (fencing token {parts.fencing_token}, node {parts.node})"


def port_text(nexus: san_pb2.ScsiNexus) -> str:
    """Return the path name of an initiator port, decoding it from the ISID if necessary."""
    return path_of_port(PathName(nexus.port))
