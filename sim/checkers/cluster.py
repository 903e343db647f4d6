"""The top-level invariant checker, which routes each observed event to the specialized checkers.

A violation raises `InvariantViolation` with the seed and the time; no node can catch it. This module also checks the
invariants of whole machines: no VMs run without quorum, and the cluster recovers once faults are repaired.
"""

from typing import TYPE_CHECKING

from model.cluster.definition import WitnessResource
from model.cluster.force_epochs import epoch_of
from model.cluster.policy import AffinityRule
from model.cluster.properties import resiliency_us, supports_priorities
from model.cluster.vocabulary import US_PER_S, FencingToken, GroupState, LunId, NodeId, PathName
from model.cluster.votes import Configuration, Quorums
from model.history.facts import Fact, FactKind
from model.storage.scsi import Nexus, Status
from node.core.database.database import Group
from node.core.disk.interface import ReadDisk, WriteDisk
from node.core.interface.disk_tasks import DiskInstruction
from node.core.interface.effects import CallResource, Reply, Save, Send
from node.core.interface.messages import Heartbeat
from node.core.node import NodeCore
from san.core.interface import JournalEntry
from sim.world.interface import MediumChange, Watcher
from sim.world.medium import SparseMedium

from . import hardware, storage_failovers
from .disks import DiskChecker
from .exemptions import ExcusingWorld, Exemption
from .raft import RaftChecker
from .resources import ResourceChecker
from .witness import WitnessCheckers

if TYPE_CHECKING:
    from sim.world.interface import NodeProcess, VmInstance
    from sim.world.machine import Machine


_OF_PATHS = (FactKind.PATH_UP, FactKind.PATH_DOWN, FactKind.SERVICE_STARTED)


class ClusterChecker(Watcher):
    """Checks all invariants of one world."""

    def __init__(self, world: ExcusingWorld) -> None:
        self._world = world
        self._violation = world.violation
        self.counts: dict[str, int] = {}
        self.refused_at_us: dict[str, int] = {}
        """Initiators that got RESERVATION CONFLICT for a write to a group's LUN."""
        self.witnesses = WitnessCheckers(world.definition.witness, self._violation)
        self._reused: set[LunId] = set()  # a cluster on wiped hosts does not know the witness of the previous one
        self.roles = ResourceChecker(world, self.counts)
        self._disks = DiskChecker(world, self.counts, self.refused_at_us, self.roles)
        self.records = self._disks.records
        self.sectors = self._disks.sectors
        self._raft = RaftChecker(world, self.counts, self.witnesses, self._disks, self.roles)
        self.requests = self._raft.requests

    # Watcher hooks

    def journal(self, entry: JournalEntry) -> None:
        if entry.status is Status.GOOD:
            self._one_session(entry.nexus)
        if not self._is_witness(entry.lun):
            self._disks.journal(entry)
        elif entry.status is Status.GOOD and entry.command == "WRITE":
            self.witnesses.disks[entry.lun].executed(self._world.now, entry.nexus)

    def powered_on(self) -> None:
        for lun in self._world.array.images:
            if not self._is_witness(lun):
                self._disks.powered_on(lun)

    def _one_session(self, nexus: Nexus) -> None:
        """Check that a new login on a nexus ended the older session, so that its commands cannot execute."""
        sessions = sum(1 for link in self._world.array.links.values() if link.nexus == nexus)
        if sessions > 1:
            raise self._violation(f"a command of {nexus} was executed while it has {sessions} active sessions")

    def written(self, lun: LunId, lba: int, data: bytes, medium: SparseMedium) -> None:
        if self._is_witness(lun):
            self.witnesses.disks[lun].written(lba, data, medium)

    def changed(self, change: MediumChange) -> None:
        if not self._is_witness(change.lun):
            self._disks.changed(change)

    def lost_cache(self) -> None:
        self.sectors.lost_cache()

    def layout_changed(self) -> None:
        self._disks.layout_changed()
        cluster = self._world.definition
        self._reused |= {disk.lun for _, disk in cluster.virtual_disks()} | {volume.lun for volume in cluster.volumes}
        self._reused -= {cluster.witness_lun, *cluster.former_witness_luns}

    def _is_witness(self, lun: LunId) -> bool:
        return lun in self.witnesses.disks and lun not in self._reused

    def tag_written(self, witness: WitnessResource, data: bytes) -> None:
        self.witnesses.file(witness).written(data)

    def acknowledged(self, sim: VmInstance, sequence: int, payload: bytes) -> None:
        self._disks.acknowledged(sim, sequence, payload)

    def write_requested(self, sim: VmInstance, request: WriteDisk) -> None:
        self.sectors.requested(sim, request)

    def transferred(self, sim: VmInstance, request: ReadDisk | WriteDisk, data: bytes | None) -> None:
        self.sectors.transferred(sim, request, data)

    def vm_started(self, machine: NodeProcess, sim: VmInstance) -> None:
        self._disks.vm_started(machine, sim)
        hardware.check_start(self._world, machine, sim.start)

    def vm_online(self, sim: VmInstance, memory: bytes | None) -> None:
        self._disks.vm_online(sim, memory)

    def disks_instructed(self, machine: NodeProcess, sim: VmInstance, instruction: DiskInstruction) -> None:
        self._disks.instructed(machine, sim, instruction)

    def vm_paused(self, sim: VmInstance) -> None:
        self._disks.paused(sim)

    def vm_continued(self, group: str, fencing_token: FencingToken) -> None:
        self._disks.continued(group, fencing_token)

    def resource_called(self, machine: NodeProcess, call: CallResource, online: dict[str, FencingToken]) -> None:
        self.roles.called(machine, call, online)

    def saved(self, machine: NodeProcess, save: Save) -> None:
        self._raft.saved(machine, save)
        storage_failovers.check_proposals(self._world, machine, save)

    def message_sent(self, machine: NodeProcess, send: Send) -> None:
        self._raft.message_sent(machine, send)

    def published(self, machine: NodeProcess, beat: Heartbeat) -> None:
        self._raft.published(machine, beat)

    def started(self, machine: NodeProcess) -> None:
        self._raft.started(machine)

    def entries_applied(self, machine: NodeProcess, core: NodeCore, votes: Quorums) -> None:
        self._raft.entries_applied(machine, core, votes)
        self.roles.applied[machine.node] = core.replica.applied

    def replied(self, machine: NodeProcess, reply: Reply) -> None:
        self.requests.replied(machine.node, reply)

    def fact(self, fact: Fact) -> None:
        kind = fact.kind
        if kind is FactKind.ROUTE_UP:
            self._raft.pre_votes.route_up(fact)
        elif kind is FactKind.DISK_ARBITRATING:
            self._disks.begun(fact)
        elif kind is FactKind.GROUP_ASSIGNED:
            self._disks.handed_over(fact)
        elif kind is FactKind.DISK_ONLINE:
            self._disks.online(fact)
            self.roles.disk_online(fact)
        elif kind is FactKind.VM_START_FAILED:
            hardware.check_failed_start(self._world, fact)
        elif kind in _OF_PATHS:
            self._paths(fact)
        elif kind is FactKind.LEADER_ELECTED:
            self._raft.elected(fact)
        elif kind is FactKind.WITNESS_CHALLENGED:
            self._raft.pre_votes.challenged(fact)
        self.counts[kind.name] = self.counts.get(kind.name, 0) + 1

    def _paths(self, fact: Fact) -> None:
        """Track path state. A service restart abandons the outstanding commands on all paths."""
        which = fact.get("path")
        links = self._world.machines[fact.node].links
        for path in self._world.definition.paths if which is None else (PathName(str(which)),):
            for witness in self.witnesses.disks.values() if path in links else ():
                witness.path(self._world.now, links[path].nexus, fact.kind is FactKind.PATH_UP)

    # No VMs without quorum

    def cut_off(self, side: tuple[NodeId, ...], since: int, bound: int) -> None:
        """Check that a partition without quorum runs no VMs once all leases and arbitrations have ended.

        A VM may run until its resiliency period ends, counted from `since + bound` (microseconds). The partition has
        quorum if it is a majority of any configuration that one of its nodes knows.
        """
        machines = [self._world.machines[node] for node in side]
        running = [(machine, names) for machine in machines if (names := self._outlived(machine, since + bound))]
        if not running or any(not machine.alive or machine.frozen for machine in machines):
            return
        for machine in machines:
            for configuration in machine.core.state.log.quorums:
                left = sum(1 for other in machines if configuration.has(other.node, other.core.state.store))
                if left + configuration.witness >= configuration.quorum:
                    return
        first, names = running[0]
        subject = (
            f"node {first.node} has been cut off"
            if len(side) == 1
            else f"nodes {', '.join(map(str, side))} have been cut off"
        )
        raise self._violation(f"{subject} since {since / US_PER_S:.1f} s and node {first.node} still runs {names}")

    def _outlived(self, machine: Machine, since: int) -> str:
        """List the VMs that the machine should have stopped, given that it lost quorum at `since`."""
        properties = machine.core.definition.properties  # a node that is cut off misses later changes
        # A new role may have the name of a removed VM, whose period is not known any more.
        groups = (
            group for group in self._world.definition.groups if not (group.resources and group.name in machine.vms)
        )
        own = {group.name: group.resiliency_period_ms for group in groups}
        alone = self._world.now - since
        names = sorted({*machine.vms, *machine.monitor.groups()})
        return ", ".join(n for n in names if alone > resiliency_us(properties, own.get(n)))

    # Liveness

    def leadership_transfer_pending(self) -> bool:
        """Return True if the cluster is briefly without a leader because of a leadership transfer."""
        return self._raft.transfer_pending()

    def votes_of(self, nodes: set[NodeId], *, witness: bool) -> Configuration | None:
        """Return the committed voter set if these nodes (and the witness) form a quorum and hold the newest entry."""
        return self._raft.votes.enough(nodes, witness=witness)

    def _lost_for_good(self) -> bool:
        """Return True if the stores that were not wiped are too few for a quorum of the newest configuration.

        This can happen when a store is lost during another failure. The only way to recover is to force quorum.
        """
        machines = self._world.machines.values()
        if not all(machine.run_id for machine in machines):
            return False  # some nodes have not started yet
        newest = max(machines, key=lambda m: (m.core.state.log.last_term, m.core.state.log.last_index))
        if epoch_of(newest.core.state.log.last_term) < max(epoch_of(m.saved.term) for m in machines):
            return True  # the only voter of the newest force epoch lost its store
        intact = {(m.node, m.saved.store) for m in machines}
        for configuration in newest.core.state.log.quorums:
            left = sum(1 for voter in configuration.voters if (voter.node, voter.store) in intact)
            if left + configuration.witness >= configuration.quorum:
                return False
        return True

    def _kept_apart(self, leader: Machine, group: Group) -> bool:
        """Return True if a group is offline because hard rules or memory exclude every node."""
        if group.state is not GroupState.OFFLINE:
            return False
        definition, database = self._world.definition, leader.core.replica.database
        enforced = leader.core.settings.now.cluster_enforced_anti_affinity
        classes = set(group.definition.policy.anti_affinity_class_names) if enforced else set()
        places = {node.id: node.place for node in definition.nodes}
        others = [g for g in database.groups.values() if g.runs and g.name != group.name]
        conflicting = {g.owner for g in others if classes & set(g.definition.policy.anti_affinity_class_names)}

        def forbidden(node: NodeId) -> bool:
            for rule in database.rules:
                there = {g.owner for g in others if g.name in rule.groups}

                def at(node: NodeId, rule: AffinityRule = rule) -> object:
                    return (rule.level.of(places[node]) if rule.kind.by_domain else ()) or node

                binds = there and not rule.soft and group.name in rule.groups
                if binds and (at(node) in {at(other) for other in there}) is not rule.kind.together:
                    return True
            return node in conflicting or not self._has_memory(group, node, others)

        return all(forbidden(m.id) for m in database.members.values() if m.up and group.definition.may_run_on(m.id))

    def _has_memory(self, group: Group, node: NodeId, others: list[Group]) -> bool:
        """Return True if a node has enough memory for a group, after preempting groups of lower priority."""
        memory = next(n.memory_mb for n in self._world.definition.nodes if n.id == node)
        mine = group.definition.policy.priority
        preempts = supports_priorities(self._world.definition.properties.profile) and group.definition.clustered
        used = sum(
            other.definition.vm.memory_mb
            for other in others
            if node in (other.owner, other.moving_to)
            and not (preempts and other.definition.clustered and other.definition.policy.priority < mine)
        )
        return not memory or memory - used >= group.definition.vm.memory_mb

    def _runs_anywhere(self, group: Group) -> bool:
        machines = self._world.machines.values()
        return any(group.name in machine.vms or machine.monitor.online(group.name) for machine in machines)

    def _may_stay_down(self, leader: Machine, group: Group) -> bool:
        """Return True if a group that should be online needs an operator."""
        excuses = self._world.excuses
        database = leader.core.replica.database
        if excuses(Exemption.GROUP_FAILED, when=group.state is GroupState.FAILED):
            return True
        able = group.definition.possible
        are_evicted = bool(able) and all(database.members[node].outside for node in able)
        if excuses(Exemption.OWNERS_EVICTED, when=are_evicted):
            return True
        lacks_volume = leader.core.definition.bare and bool(database.disks.volumes_problem(group.definition))
        if excuses(Exemption.VOLUME_WITHOUT_CLUSTER, when=lacks_volume):
            return True
        return excuses(Exemption.GROUP_FITS_NOWHERE, when=self._kept_apart(leader, group))

    def problems(self) -> list[str]:
        """Check liveness: return the problems that the cluster could have recovered from by itself, but has not.

        Dead nodes are ignored, and so is whatever an `Exemption` covers. For health, see `model.status.health`.
        """
        found: list[str] = []
        running: dict[str, list[NodeId]] = {}
        for machine in self._world.machines.values():
            for name in machine.vms:
                running.setdefault(name, []).append(machine.node)
        leaders = [m for m in self._world.machines.values() if m.alive and m.core.state.leads]
        leader = max(leaders, key=lambda m: m.core.state.term, default=None)
        if leader is None:
            is_excused = self._world.excuses(Exemption.QUORUM_LOST_FOR_GOOD, when=self._lost_for_good())
            return [] if is_excused else ["there is no leader"]
        members = leader.core.replica.database.members
        for group in leader.core.replica.database.groups.values():
            nodes = running.get(group.name, [])
            able = group.definition.possible
            if not group.desired:
                continue
            is_down = group.state is not GroupState.ONLINE and not self._runs_anywhere(group)
            if is_down and self._may_stay_down(leader, group):
                continue
            if group.state is GroupState.ONLINE:
                found.extend(self._disks.stale_registrations(group, members))
            if group.definition.resources:
                found.extend(self.roles.problems(group))
                continue
            if group.state is not GroupState.ONLINE or nodes != [group.owner] or (able and group.owner not in able):
                where = f"owner {group.owner}, fencing token {group.fencing_token}, runs on {nodes}"
                found.append(f"{group.name}: {group.state.name}, {where}")
        found.extend(self._disks.problems(leader.core.replica.database))
        inside = [m for m in self._world.machines.values() if m.alive and not members[m.node].outside]
        joining = (m for m in inside if not m.core.replica.member)
        found.extend(f"node {machine.node} has not joined" for machine in joining)
        if leader.core.replica.database.forced:
            found.append("quorum is still forced")
        epoch = epoch_of(leader.core.state.term)
        others = (m for m in self._world.machines.values() if m.alive and epoch_of(m.core.state.term) != epoch)
        found.extend(f"node {m.node} is not in the partition where quorum was last forced" for m in others)
        return found
