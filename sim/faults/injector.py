"""Injects faults into a simulated world.

A fault takes effect immediately, or raises `NoSuchTarget`. Operator actions become requests to a node. Schedules and
scenario files decide which faults occur and when; `model.scenario.injection` has the rules shared with the injector for
real processes.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Final

from model.cluster.force_epochs import epoch_of
from model.cluster.vocabulary import (
    BLOCK_BYTES,
    IMPORT_KEY,
    NO_NODE,
    US_PER_MS,
    US_PER_S,
    GroupState,
    LunId,
    NodeId,
    ReservationKey,
)
from model.cluster.votes import Voter
from model.formats.toml_groups import MOVE_KINDS
from model.scenario.faults import (
    A_FOLLOWER,
    HOLDER,
    LEADER,
    OWNER_OF,
    TARGETS,
    VM_FAULTS,
    Direction,
    Fault,
    FaultKind,
    Target,
)  # fmt: skip
from model.storage.scsi import PersistentReserveOut, ReserveOut
from model.storage.vhd import mark_restored
from node.core.interface import events as ev
from node.core.quorum.force_quorum import Start, refusal
from node.core.quorum.witness import HoldState

if TYPE_CHECKING:
    from sim.checkers.lab import Lab
    from sim.world.machine import Machine


def request_of(fault: Fault, node: NodeId = NO_NODE) -> ev.Request | None:
    """The operator's request that a fault stands for; None for other faults. `node`: the target, if it is a node."""
    kind, target = fault.kind, fault.target
    match kind:
        case FaultKind.MOVE:
            return ev.MoveGroup(target, NO_NODE, MOVE_KINDS[fault.type or "live"])
        case FaultKind.CANCEL_MOVE:
            return ev.CancelMigration(target)
        case FaultKind.OFFLINE | FaultKind.ONLINE:
            return ev.SetGroupOnline(target, kind is FaultKind.ONLINE)
        case FaultKind.OFFLINE_RESOURCE | FaultKind.ONLINE_RESOURCE:
            return ev.SetResourceOnline(target, kind is FaultKind.ONLINE_RESOURCE)
        case FaultKind.FAIL_RESOURCE:
            return ev.FailResource(target)
        case FaultKind.USE_WITNESS:
            return ev.SetQuorum(bool(fault.amount), fault.amount > 1)
        case FaultKind.SET_PROPERTY:
            return ev.SetClusterProperty(target, int(fault.amount))
        case FaultKind.PAUSE | FaultKind.DRAIN | FaultKind.RESUME:
            return ev.SetNodePaused(node, kind is not FaultKind.RESUME, drain=kind is FaultKind.DRAIN)
        case FaultKind.SET_WEIGHT:
            return ev.SetNodeWeight(node, int(fault.amount))
        case FaultKind.EVICT:
            return ev.EvictNode(node, force=True)
        case FaultKind.ADD_NODE:
            return ev.AddNode(node)
        case _:
            return None


RETRY_US: Final = US_PER_S // 2
MAX_RETRIES: Final = 1200
"""Retry limit for an operator's request: ten minutes."""


@dataclass(frozen=True, slots=True)
class Checkpoint:
    """A copy of a VM's disk and the number of records in its journal."""

    disk: bytes
    records: int


class Checkpoints:
    """Takes and restores checkpoints, keeping the latest one of each VM."""

    def __init__(
        self, world: Lab, leader: Callable[[], Machine | None], send_request: Callable[[Machine, ev.Request], None]
    ) -> None:
        self._world = world
        self._leader = leader
        self._send_request = send_request
        self._kept: dict[str, Checkpoint] = {}
        self.unfinished: set[str] = set()
        """VMs whose checkpoint or restore is still in progress."""

    def __contains__(self, vm: str) -> bool:
        return vm in self._kept

    def take(self, vm: str) -> None:
        """Start a checkpoint. The VM is offline while its disk is copied."""
        self.unfinished.add(vm)
        self._set_online(vm, False, self._keep, MAX_RETRIES)

    def restore(self, vm: str) -> None:
        """Start restoring the VM from its checkpoint."""
        self.unfinished.add(vm)
        self._set_online(vm, False, self._put_back, MAX_RETRIES)

    def _set_online(self, vm: str, online: bool, then: Callable[[str], None], left: int) -> None:
        """Request the state until the VM reaches it, then call `then`. A leader change can lose a request."""
        leader = self._leader()
        group = leader.core.replica.database.groups[vm] if leader is not None else None
        off = group is not None and not group.desired and group.state in (GroupState.OFFLINE, GroupState.FAILED)
        # An operator cannot see VMs on a frozen host, and so does not wait for them.
        off = off and not any(vm in machine.guests and not machine.frozen for machine in self._world.machines.values())
        if group is not None and (group.desired if online else off):
            then(vm)
            return
        if leader is not None and group is not None and group.desired is not online:
            self._send_request(leader, ev.SetGroupOnline(vm, online))
        if left:
            self._world.after(RETRY_US, self._set_online, vm, online, then, left - 1)

    def _where(self, vm: str) -> tuple[LunId, slice]:
        """Return the LUN and byte range of a VM's disk."""
        group = next(each for each in self._world.definition.groups if each.name == vm)
        if group.extent is None:
            return group.lun, slice(0, len(self._world.array.media[group.lun]))
        first = group.extent.disk_first
        return group.lun, slice(first * BLOCK_BYTES, (first + group.extent.disk_blocks) * BLOCK_BYTES)

    def _keep(self, vm: str) -> None:
        lun, where = self._where(vm)
        self._kept[vm] = Checkpoint(self._world.array.media[lun][where], self._world.checker.records(vm))
        self._set_online(vm, True, self.unfinished.discard, MAX_RETRIES)

    def _fenced(self, lun: LunId) -> bool:
        """Preempt the key of one host that is down, as an import does. Return True once none is left."""
        leader, array = self._leader(), self._world.array
        if leader is None or not array.alive:
            return False
        members = leader.core.replica.database.members
        shared = any(volume.lun == lun for volume in self._world.definition.volumes)
        for _, key in array.core.image_of(lun).registrations:
            parts = ReservationKey.decode(key)
            member = members.get(parts.node) if parts is not None else None
            if parts is None or member is None:
                continue
            if not member.up or (member.isolated and not (shared and parts.generation == member.admission)):
                register = PersistentReserveOut(ReserveOut.REGISTER_AND_IGNORE_EXISTING_KEY, service_key=IMPORT_KEY)
                array.from_operator(lun, register, PersistentReserveOut(ReserveOut.PREEMPT, IMPORT_KEY, key))
                return False
        return True

    def _put_back(self, vm: str) -> None:
        lun, where = self._where(vm)
        if not self._fenced(lun):
            self._world.after(RETRY_US, self.restore, vm)
            return
        kept = self._kept[vm]
        disk = kept.disk[:-BLOCK_BYTES] + mark_restored(kept.disk[-BLOCK_BYTES:])
        self._world.array.put(lun, where, disk)
        self._world.checker.restored(vm, kept.records)
        self._set_online(vm, True, self.unfinished.discard, MAX_RETRIES)


class NoSuchTarget(Exception):
    """The fault's target does not exist at the moment."""


class NotElected(NoSuchTarget):
    """No node has the role that the fault names ("leader", "owner of D1"), but one may have it later."""


class FaultInjector:
    def __init__(self, world: Lab) -> None:
        self._world = world
        self._tickets = 0
        self._stops: dict[NodeId, tuple[Machine, int, int]] = {}
        """For each node's last stop request: the node that received it, that node's `run_id`, and the ticket."""
        self._checkpoints = Checkpoints(world, self.leader, self.send_request)
        self.other_side: tuple[str, ...] = ()
        """The nodes on the other side of the last partition."""

    # Targets

    def leader(self) -> Machine | None:
        """Return the running leader with the highest term, if any."""
        leaders = [m for m in self._world.machines.values() if m.alive and not m.frozen and m.core.state.leads]
        return max(leaders, key=lambda m: m.core.state.term, default=None)

    def quorum(self) -> bool:
        """Return True if some running node has evidence of quorum."""
        return any(
            m.alive and not m.frozen and m.clock() < m.core.quorum.deadline() for m in self._world.machines.values()
        )

    def waits_for(self, fault: Fault | None) -> str:
        """Return what the injector for real processes would wait for before it makes `fault`; "" for nothing.

        With None, return what it would wait for before the last fault counts as finished.
        """
        if self._checkpoints.unfinished:
            return f"the checkpoint or restore of {', '.join(sorted(self._checkpoints.unfinished))}"
        if fault is None:
            return ""
        if fault.kind is FaultKind.STOP and self.leader() is None and self.quorum():
            return "a leader"
        everyone = fault.kind in (FaultKind.START_ALL, FaultKind.REPAIR)
        started = (
            m
            for m in self._world.machines.values()
            if everyone or (fault.kind in _START_MODES and m.name == fault.target)
        )
        return next((f"the stop of {machine.name}" for machine in started if self.is_stopping(machine)), "")

    def machine(self, target: str) -> Machine:
        """Return the machine for a node name or role. Raises NoSuchTarget."""
        machines = {machine.name: machine for machine in self._world.machines.values()}
        leader = self.leader()
        found: Machine | None = None
        if target.startswith(OWNER_OF):
            database = leader.core.replica.database if leader is not None else None
            group = database.groups.get(target.removeprefix(OWNER_OF)) if database is not None else None
            found = self._world.machines.get(group.owner) if group is not None else None
        elif target == LEADER:
            found = leader
        elif target == A_FOLLOWER:
            found = next((m for m in machines.values() if m.alive and not m.frozen and m is not leader), None)
        elif target == HOLDER:
            running = (m for m in machines.values() if m.alive and not m.frozen)
            held = (m for m in running if m.core.witness and m.core.witness.hold is HoldState.HELD)
            found = next(held, None)
        elif target in machines:
            found = machines[target]
        else:
            raise NoSuchTarget(f"there is no {target!r} now")
        if found is None:
            raise NotElected(f"there is no {target!r} now")
        return found

    def resolve(self, fault: Fault) -> Fault:
        """Return the fault with a role in its target replaced by a node name. Raises NoSuchTarget."""
        if not fault.target or TARGETS.get(fault.kind) in (Target.VM, Target.BUS, Target.RESOURCE, Target.PROPERTY):
            return fault
        return replace(fault, target=self.machine(fault.target).name)

    # Faults

    def inject(self, fault: Fault) -> None:
        """Inject one fault. Raises NoSuchTarget."""
        world, kind = self._world, fault.kind
        if kind not in _HARMLESS:
            world.disturbances.disturbed()
        if kind in _ON_A_MACHINE:
            self._on_machine(self.machine(fault.target), fault)
            return
        asked = request_of(fault)
        if asked is not None:
            self.send_request(self._asked(fault), asked)
            return
        match kind:
            case _ if kind in VM_FAULTS:
                self._break_vm(fault.target, VM_FAULTS[kind])
            case FaultKind.CHECKPOINT_VM:
                self._checkpoints.take(fault.target)
            case FaultKind.RESTORE_VM:
                if fault.target not in self._checkpoints:
                    raise NoSuchTarget(f"{fault.target} has no checkpoint")
                self._checkpoints.restore(fault.target)
            case FaultKind.CRASH_RESOURCE:
                for machine in world.machines.values():
                    machine.monitor.kill_resource(fault.target)
            case FaultKind.PARTITION:
                self._partition(fault.side)
            case FaultKind.HEAL:
                self._heal(fault.target)
            case FaultKind.LOSS:
                world.network.loss = fault.amount
            case FaultKind.DUPLICATION:
                world.network.duplication = fault.amount
            case FaultKind.SLOWDOWN:
                world.network.slowness = fault.amount
            case FaultKind.BUS_KILL | FaultKind.BUS_START:
                world.network.buses[fault.target] = kind is FaultKind.BUS_START
            case FaultKind.SAN_KILL:
                world.array.kill()
            case FaultKind.SAN_CRASH:
                world.array.crash_in = int(fault.amount)
            case FaultKind.SAN_POWER_LOSS:
                world.array.lose_power()
            case FaultKind.SAN_SLOW:
                world.array.slow_us = int(fault.amount * US_PER_MS)
            case FaultKind.SAN_START:
                world.array.crash_in = None
                world.array.restart()
            case FaultKind.WITNESS_KILL:
                world.share.kill()
            case FaultKind.WITNESS_START:
                world.share.start()
            case FaultKind.WITNESS_SLOW:
                world.share.slow_us = int(fault.amount * US_PER_MS)
            case FaultKind.KILL_ALL:
                for machine in world.machines.values():
                    machine.kill()
            case FaultKind.START_ALL:
                for machine in world.machines.values():
                    self._start(machine, Start.NORMAL)
            case FaultKind.REPAIR:
                self._repair_all()
            case FaultKind.ORCHESTRATOR_KILL:
                pass  # the simulator has no orchestrator
            case _:
                raise AssertionError(f"{kind} needs a target node")

    def _on_machine(self, machine: Machine, fault: Fault) -> None:
        network, way = self._world.network, fault.direction.name.lower()
        asked = request_of(fault, machine.node)
        if asked is not None:
            self.send_request(self._asked(fault), asked)
            return
        match fault.kind:
            case FaultKind.KILL:
                machine.kill()
            case kind if kind in _START_MODES:
                self._start(machine, _START_MODES[fault.kind])
            case FaultKind.FREEZE:
                machine.freeze(int(fault.amount))
            case FaultKind.THAW:
                machine.thaw()
            case FaultKind.CRASH:
                if machine.alive:
                    machine.crash_in = int(fault.amount)
            case FaultKind.WIPE:
                if machine.alive:
                    raise NoSuchTarget(f"cannot wipe {machine.name} while it is running")
                machine.wipe()
            case FaultKind.STOP:
                self._stop(machine, self.machine(fault.via) if fault.via else machine, shutdown=False)
            case FaultKind.SHUTDOWN:
                self._stop(machine, machine, shutdown=True)
            case FaultKind.DRIFT:
                machine.drift(fault.amount)
            case FaultKind.CUT_BUSES:
                for bus in network.buses if not fault.link else (fault.link,):
                    network.cut_bus(machine.node, bus, way)
            case FaultKind.CUT_PEERS:
                others = [self.machine(name).node for name in fault.side] or list(self._world.machines)
                network.cut_peers(machine.node, tuple(node for node in others if node != machine.node), way)
            case FaultKind.HOLD_PATH:
                for path, link in machine.links.items():
                    if fault.link in ("", path):
                        link.hold(int(fault.amount * US_PER_S), logins=fault.direction is Direction.BOTH)
            case FaultKind.CRASH_MONITOR | FaultKind.HANG_MONITOR if not machine.alive:
                raise NoSuchTarget(f"{machine.name} is dead, so it has no resource monitor")
            case FaultKind.CRASH_MONITOR:
                machine.monitor.crash()
            case FaultKind.HANG_MONITOR:
                machine.monitor.stuck = True
            case FaultKind.SLOW_OFF:
                machine.off_us = int(fault.amount * US_PER_S)
            case FaultKind.CUT_WITNESS:
                if fault.direction is not Direction.IN:
                    self._world.share.cut_out.add(machine.node)
                if fault.direction is not Direction.OUT:
                    self._world.share.cut_in.add(machine.node)
            case FaultKind.CUT_NETWORK:
                machine.cables.pull((fault.link,) if fault.link else self._world.definition.networks)
            case FaultKind.CUT_ARRAY:
                for path, link in machine.links.items():
                    if fault.link in ("", path) and not link.redirected:
                        link.cut_out = link.cut_out or fault.direction is not Direction.IN
                        link.cut_in = link.cut_in or fault.direction is not Direction.OUT
            case _:
                raise AssertionError(f"{fault.kind} does not apply to a node")

    def _break_vm(self, vm: str, how: str) -> None:
        hosts = [machine for machine in self._world.machines.values() if vm in machine.guests]
        if not hosts:
            raise NoSuchTarget(f"VM {vm} is not running on any node")
        for machine in hosts:
            machine.break_vm(vm, how)

    def _start(self, machine: Machine, how: Start) -> None:
        if machine.alive:
            machine.crash_in = None
            if self.is_stopping(machine):
                self._start_after_stop(machine, how)
            return
        why = refusal(machine.node, machine.saved) if how is Start.FORCED else None
        if why is not None:
            raise NoSuchTarget(f"cannot force quorum on {machine.name}: {why}")
        machine.crash_in = None
        machine.start(how)

    def _start_after_stop(self, machine: Machine, how: Start) -> None:
        """Start a node once its stop has finished. If the stop is refused, or a fault kills the node, do nothing."""
        if self.is_stopping(machine):
            self._world.after(US_PER_S, self._start_after_stop, machine, how)
        elif machine.exited and (how is not Start.FORCED or refusal(machine.node, machine.saved) is None):
            machine.start(how)

    def is_stopping(self, machine: Machine) -> bool:
        """Return True if a node runs, and a request to stop it or to shut it down has not finished."""
        if not machine.alive:
            return False
        if machine.core.leaving.requested:
            return True
        if machine.node not in self._stops:
            return False
        via, run_id, ticket = self._stops[machine.node]
        return via.run_id == run_id and ticket not in via.replies

    def _stop(self, machine: Machine, via: Machine, *, shutdown: bool) -> None:
        """Stop a node as `hvc stop` does: without quorum there is nothing to move, and its process simply ends."""
        if not shutdown and machine.alive and not machine.frozen and not machine.core.groups.runs and not self.quorum():
            machine.exited = True
            machine.kill()
            return
        self.send_request(via, ev.StopNode(machine.node, shutdown=shutdown))
        if via.alive:
            self._stops[machine.node] = (via, via.run_id, self._tickets)

    def send_request(self, machine: Machine, request: ev.Request) -> None:
        """Deliver an operator's request to a node."""
        self._tickets += 1
        machine.deliver(ev.Requested(self._tickets, request))

    def _asked(self, fault: Fault) -> Machine:
        return self.machine(fault.via or LEADER)

    def _partition(self, side: tuple[str, ...]) -> None:
        chosen: list[Machine] = []
        for target in side:
            machine = self.machine(target)
            if machine in chosen:
                others = [m for m in self._world.machines.values() if m not in chosen]
                machine = min(others, key=lambda m: m.frozen or not m.alive, default=machine)
            chosen.append(machine)
        inside = tuple(m.node for m in chosen)
        outside = tuple(node for node in self._world.machines if node not in inside)
        self._world.network.partition(inside, outside)
        self.other_side = tuple(self._world.definition.node_name(node) for node in outside)

    def _heal(self, target: str) -> None:
        if target:
            machines = [self.machine(target)]
            self._world.network.heal_node(machines[0].node)
        else:
            machines = list(self._world.machines.values())
            self._world.network.heal()
        for machine in machines:
            self._world.share.heal(machine.node)
            machine.cables.plug_in()
            for link in machine.links.values():
                link.cut_in = link.cut_out = False

    def _repair_all(self) -> None:
        world = self._world
        self._heal("")
        world.network.restore()
        for bus in world.network.buses:
            world.network.buses[bus] = True
        world.array.slow_us = 0
        world.array.crash_in = None
        world.array.restart()
        world.share.slow_us = 0
        world.share.start()
        for machine in world.machines.values():
            machine.crash_in = None
            machine.off_us = 0
            machine.thaw()
            self._start(machine, Start.NORMAL)
        self._readmit_all(self._world.now + DETECTION_MARGIN_US)
        world.after(30 * US_PER_S, self._join_all)

    def _join_all(self) -> None:
        """Restart the nodes left in an old force epoch, as an administrator would, until all nodes are in one cluster.

        Only early Windows Server versions need this; later ones rejoin automatically. A node that was started with
        prevented quorum and found no cluster is restarted normally.
        """
        world = self._world
        machines = world.machines.values()
        epoch = max(epoch_of(machine.saved.term) for machine in machines)
        again: dict[NodeId, Start] = {}
        for machine in machines:
            if machine.core.start is Start.PREVENTED and not machine.core.joined:
                again[machine.node] = Start.NORMAL
            elif epoch_of(machine.saved.term) < epoch and not world.definition.properties.force_quorum_resiliency:
                again[machine.node] = Start.PREVENTED
        for node, how in again.items():
            world.disturbances.disturbed()
            world.machines[node].kill()
            world.machines[node].start(how)
        if again:
            world.after(60 * US_PER_S, self._join_all)

    def _readmit_all(self, until: int) -> None:
        """Resume, re-add and release nodes from quarantine, retrying until all of them are up.

        Retries continue at least until time `until`, because the latest failures may not have been detected yet.
        """
        leader = self.leader()
        if leader is not None and leader.core.state.log.term_at(leader.core.state.commit) != leader.core.state.term:
            leader = None  # a new leader's database is stale until it commits an entry
        members = leader.core.replica.database.members.values() if leader is not None else ()
        requests: list[ev.Request] = [ev.SetNodePaused(m.id, False) for m in members if m.paused]
        requests += [ev.AddNode(m.id) for m in members if m.outside]
        requests += [ev.ClearQuarantine(m.id) for m in members if m.quarantined]
        for asked in requests:
            if leader is not None:
                self.send_request(leader, asked)
        if leader is None or requests or not all(m.up for m in members) or self._world.now < until:
            self._world.after(US_PER_S, self._readmit_all, until)

    def wipe_is_survivable(self, node: NodeId) -> bool:
        """Return True if the other nodes would keep quorum if this node's store were wiped now.

        Losing a store during another failure can destroy the last copy of a vote or of a force epoch. Only forcing
        quorum recovers from that.
        """
        machines, leader = self._world.machines, self.leader()
        if leader is None or not leader.core.quorum.has_lease(leader.clock()):
            return False
        others = [m for m in machines.values() if m.node != node]
        if epoch_of(machines[node].saved.term) > max((epoch_of(m.saved.term) for m in others), default=0):
            return False
        state = leader.core.state
        configuration = state.log.configuration
        if not any(voter.node == node for voter in configuration.voters):
            configuration = configuration.with_voter(Voter(node, machines[node].saved.store))
        intact = {Voter(m.node, m.saved.store) for m in others}
        survives = configuration.is_quorum(lambda voter: voter in intact, witness=False)
        return survives and state.commit == state.log.last_index and len(state.log.quorums) == 1


DETECTION_MARGIN_US: Final = 30 * US_PER_S
_START_MODES: Final = {
    FaultKind.START: Start.NORMAL,
    FaultKind.START_FORCED: Start.FORCED,
    FaultKind.START_PREVENTED: Start.PREVENTED,
    FaultKind.START_IGNORING: Start.IGNORING,
}
_HARMLESS = frozenset(
    {
        FaultKind.START, FaultKind.START_IGNORING, FaultKind.START_ALL, FaultKind.MOVE, FaultKind.OFFLINE,
        FaultKind.ONLINE, FaultKind.CRASH_VM,
        FaultKind.CORRUPT_OS, FaultKind.CORRUPT_APP, FaultKind.INFECT, FaultKind.FILL_DISK,
        FaultKind.CHECKPOINT_VM, FaultKind.RESTORE_VM,
        FaultKind.HANG_VM, FaultKind.CRASH_APP, FaultKind.FAIL_RESOURCE, FaultKind.CRASH_RESOURCE,
        FaultKind.OFFLINE_RESOURCE, FaultKind.ONLINE_RESOURCE, FaultKind.CRASH_MONITOR, FaultKind.HANG_MONITOR,
        FaultKind.PAUSE, FaultKind.DRAIN, FaultKind.RESUME, FaultKind.CANCEL_MOVE,
        FaultKind.SET_WEIGHT, FaultKind.USE_WITNESS, FaultKind.EVICT, FaultKind.ADD_NODE,
        FaultKind.SET_PROPERTY,
    }
)  # fmt: skip
"""Routine operations and VM-level faults, which must never cause a loss of quorum."""
_ON_A_MACHINE = frozenset(
    {
        FaultKind.KILL, FaultKind.START, FaultKind.START_FORCED, FaultKind.START_PREVENTED,
        FaultKind.START_IGNORING, FaultKind.FREEZE,
        FaultKind.THAW, FaultKind.CRASH, FaultKind.WIPE,
        FaultKind.STOP, FaultKind.SHUTDOWN, FaultKind.PAUSE, FaultKind.DRAIN, FaultKind.RESUME,
        FaultKind.SET_WEIGHT, FaultKind.EVICT, FaultKind.ADD_NODE, FaultKind.DRIFT,
        FaultKind.CUT_BUSES, FaultKind.CUT_PEERS, FaultKind.CUT_ARRAY, FaultKind.CUT_WITNESS,
        FaultKind.CUT_NETWORK, FaultKind.HOLD_PATH, FaultKind.SLOW_OFF, FaultKind.CRASH_MONITOR, FaultKind.HANG_MONITOR,
    }
)  # fmt: skip
