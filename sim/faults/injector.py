"""Injects faults into a simulated world.

A fault takes effect immediately, or raises `NoSuchTarget`. Operator actions become requests to a node. Schedules and
scenario files decide which faults occur and when. Rules that also apply to real processes are in
`model.scenario.injection`.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final

from model import operations as op
from model.cluster.force_epochs import epoch_of
from model.cluster.vocabulary import (
    US_PER_MS,
    US_PER_S,
    LunId,
    NodeId,
)
from model.cluster.votes import Voter
from model.errors import Failure
from model.scenario.fault_domains import expand, is_domain
from model.scenario.faults import (
    ARRAY_LINKS,
    CHECKPOINT_FAULTS,
    HARDWARE_FAULTS,
    LAYOUT_FAULTS,
    LEADER,
    TARGETS,
    VM_FAULTS,
    WITNESS_LINK,
    Direction,
    Fault,
    FaultKind,
    Target,
)  # fmt: skip
from model.scenario.injection import (
    NODE_FAULTS,
    NodeRoles,
    no_such_role,
    operation_of,
    readmissions,
    witness_of,
)
from model.scenario.replies import PollReply, RequestReply
from model.scenario.scenario import OK
from node.core.interface import events as ev
from node.core.interface.requests import Request
from node.core.quorum.force_quorum import Start, refusal
from node.core.quorum.witness import HoldState
from node.core.requests.requests import outcome_of

from .checkpoints import Checkpoints, reply_to

if TYPE_CHECKING:
    from sim.checkers.lab import Lab
    from sim.world.machine import Machine


def _succeeded() -> RequestReply:
    return RequestReply(OK)


class NoSuchTarget(Exception):
    """The fault's target does not exist at the moment."""


class NotElected(NoSuchTarget):
    """No node has the role that the fault names ("leader", "owner of D1") yet, but a node may take it on later."""


class FaultInjector:
    def __init__(self, world: Lab) -> None:
        self._world = world
        self._tickets = 0
        self._stops: dict[NodeId, tuple[Machine, int, int]] = {}
        """For each node's last stop request: the node that received it, that node's `run_id`, and the ticket."""
        self._checkpoints = Checkpoints(world, self.send_request)
        self.other_side: tuple[str, ...] = ()
        """The nodes on the other side of the last partition."""
        self.last_reply: PollReply = _succeeded
        """Polls the reply to the latest fault that was a request."""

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
        """Return what the real-process injector would wait for before injecting `fault`, or "" if it would not wait.

        If `fault` is None, return what it would wait for before considering the previous fault finished.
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

    def machine(self, target: str, taken: Collection[str] = ()) -> Machine:
        """Return the machine for a node name or role, avoiding the names in `taken`. Raises NoSuchTarget."""
        machines = {machine.name: machine for machine in self._world.machines.values()}
        name = self._roles().resolve(target, taken)
        if not name:
            raise NotElected(no_such_role(target))
        if name not in machines:
            raise NoSuchTarget(f"there is no node '{target}'")
        return machines[name]

    def _roles(self) -> NodeRoles:
        machines, leader = self._world.machines, self.leader()
        running = [m for m in machines.values() if m.alive and not m.frozen]
        holders = (m.name for m in running if m.core.witness and m.core.witness.hold is HoldState.HELD)
        groups = leader.core.replica.database.groups.values() if leader is not None else ()
        return NodeRoles(
            nodes=[m.name for m in machines.values()],
            running=[m.name for m in running],
            leader=leader.name if leader is not None else "",
            witness_holder=next(holders, ""),
            owners={group.name: machines[group.owner].name for group in groups if group.owner in machines},
        )

    def resolve(self, fault: Fault) -> Fault:
        """Return the fault with a role in its target replaced by a node name. Raises NoSuchTarget."""
        of_node = TARGETS.get(fault.kind) in (Target.NODE, Target.NAMED_NODE, Target.NODE_OR_ALL)
        if not fault.target or not of_node or is_domain(fault.target):
            return fault
        return replace(fault, target=self.machine(fault.target).name)

    # Faults

    def inject(self, fault: Fault) -> None:
        """Inject one fault, which may be that of a site or rack. Raises NoSuchTarget."""
        try:
            parts = expand(self._world.definition, fault)
        except KeyError as error:
            raise NoSuchTarget(f"there is no {error.args[0]}") from None
        for part in parts:
            self._inject(part)

    def _inject(self, fault: Fault) -> None:
        world, kind = self._world, fault.kind
        if kind not in _HARMLESS:
            world.disturbances.disturbed()
        if kind in NODE_FAULTS:
            self._on_machine(self.machine(fault.target), fault)
            return
        if (operation := operation_of(fault)) is not None:
            self._submit(self.machine(fault.via or LEADER), operation)
            return
        match kind:
            case _ if kind in VM_FAULTS:
                self._break_vm(fault.target, VM_FAULTS[kind])
            case _ if kind in CHECKPOINT_FAULTS:
                if (poll := self._checkpoints.begin(fault, self.leader())) is None:
                    raise NoSuchTarget(f"{fault.target} has no checkpoint")
                self.last_reply = poll
            case FaultKind.CRASH_RESOURCE:
                for machine in world.machines.values():
                    machine.monitor.kill_resource(fault.target)
            case FaultKind.PARTITION:
                self._partition(fault.side)
            case FaultKind.HEAL:
                self._heal(fault.target, fault.link)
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
            case FaultKind.MASK_LUN:
                world.array.mask(LunId(int(fault.amount)))
            case FaultKind.SAN_SLOW:
                world.array.slow_us = int(fault.amount * US_PER_MS)
            case FaultKind.SAN_START:
                world.array.crash_in = None
                world.array.restart()
            case FaultKind.SET_WITNESS:
                self._set_witness(fault)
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
        if (operation := operation_of(replace(fault, target=machine.name))) is not None:
            self._submit(self.machine(fault.via or LEADER), operation)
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

    def _set_witness(self, fault: Fault) -> None:
        """Create the witness disk if it does not exist, then request the change."""
        world, found = self._world, witness_of(fault.target)
        if found is None:
            raise NoSuchTarget(f"there is no witness '{fault.target}'")
        resource, only = found
        via = self.machine(LEADER)
        if resource.lun is not None and resource.lun not in world.array.images and world.array.alive:
            world.array.create_lun(resource.lun, world.witness_blocks)
        self._submit(via, op.SetQuorum.of(resource, only=only))

    def _with_lun(self, operation: op.LunOperation) -> op.LunOperation:
        """Create the LUN that an operation needs, as the lab does. Raises Failure or NoSuchTarget."""
        array, cluster = self._world.array, self._world.definition
        operation = op.measured(operation, cluster, {lun: image.blocks for lun, image in array.images.items()})
        wanted = op.lun_wanted(operation, cluster)
        if wanted is None or wanted[0] in array.images:
            return operation
        if not array.alive or array.crash_in is not None:
            raise NoSuchTarget("the array cannot create a LUN now")
        lun = LunId(max(array.images, default=0) + 1) if wanted[0] is None else wanted[0]
        array.create_lun(lun, wanted[1])
        return op.on_lun(operation, lun)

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
        """Return True if the node is running and a request to stop it or shut it down is still in progress."""
        if not machine.alive:
            return False
        if machine.core.leaving.requested:
            return True
        if machine.node not in self._stops:
            return False
        via, run_id, ticket = self._stops[machine.node]
        return via.run_id == run_id and ticket not in via.replies

    def _stop(self, machine: Machine, via: Machine, *, shutdown: bool) -> None:
        """Stop a node as `hvc stop` does. Without quorum there is nothing to move, so the process simply exits."""
        if not shutdown and machine.alive and not machine.frozen and not machine.core.groups.runs and not self.quorum():
            machine.exited = True
            machine.kill()
            self.last_reply = _succeeded
            return
        self._submit(via, (op.Shutdown if shutdown else op.Stop)(machine.name))
        if via.alive:
            self._stops[machine.node] = (via, via.run_id, self._tickets)

    def _submit(self, machine: Machine, operation: op.Operation) -> None:
        try:
            operation = self._with_lun(operation) if isinstance(operation, op.LunOperation) else operation
        except Failure as error:
            self.last_reply = partial(RequestReply, outcome_of(error).code, str(error))
            return
        run_id = machine.run_id
        self.last_reply = partial(reply_to, machine, run_id, self.send_request(machine, operation))

    def send_request(self, machine: Machine, request: Request | op.Operation) -> int:
        """Deliver an operator's request to a node, and return its ticket."""
        self._tickets += 1
        machine.deliver(ev.Requested(self._tickets, request if isinstance(request, Request) else Request(request)))
        return self._tickets

    def _partition(self, side: tuple[str, ...]) -> None:
        chosen: list[Machine] = []
        for target in side:
            chosen.append(self.machine(target, [machine.name for machine in chosen]))
        inside = tuple(m.node for m in chosen)
        outside = tuple(node for node in self._world.machines if node not in inside)
        self._world.network.partition(inside, outside)
        self.other_side = tuple(self._world.definition.node_name(node) for node in outside)

    def _heal(self, target: str, only: str = "") -> None:
        """Restore the links of one node or of all nodes. `only` is WITNESS_LINK, ARRAY_LINKS or "" for all links."""
        machines = [self.machine(target)] if target else list(self._world.machines.values())
        if not target:
            self._world.network.heal()
        elif not only:
            self._world.network.heal_node(machines[0].node)
        for machine in machines:
            if only != ARRAY_LINKS:
                self._world.share.heal(machine.node)
            if not only:
                machine.cables.plug_in()
            for link in machine.links.values() if only != WITNESS_LINK else ():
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
        for lun in sorted(world.array.masked):
            world.array.mask(lun, masked=False)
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

        Only early Windows Server versions need this; in later ones, nodes rejoin automatically. A node that was started
        with `-PreventQuorum` and found no cluster is restarted normally.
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
        """Resume paused nodes, re-add evicted ones and clear quarantines, retrying until all nodes are up.

        Retries continue at least until time `until`, because the latest failures may not have been detected yet.
        """
        leader = self.leader()
        if leader is not None and leader.core.state.log.term_at(leader.core.state.commit) != leader.core.state.term:
            leader = None  # a new leader's database is stale until it commits an entry
        members = leader.core.replica.database.members.values() if leader is not None else ()
        requests = readmissions(
            paused=(m.name for m in members if m.paused),
            evicted=(m.name for m in members if m.outside),
            quarantined=(m.name for m in members if m.quarantined),
            filled=(v.name for v in leader.core.replica.database.volumes.values() if v.filler) if leader else (),
        )
        if leader is not None:
            for operation in requests:
                self.send_request(leader, operation)
        if leader is None or requests or not all(m.up for m in members) or self._world.now < until:
            self._world.after(US_PER_S, self._readmit_all, until)

    def wipe_is_survivable(self, node: NodeId) -> bool:
        """Return True if the other nodes would keep quorum if this node's store were wiped now.

        Losing a store during another failure can destroy the last copy of a vote or of a force epoch. The only way
        to recover is to force quorum.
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
        *LAYOUT_FAULTS,
        *CHECKPOINT_FAULTS, FaultKind.FILL_VOLUME, FaultKind.CLEAN_VOLUME, FaultKind.GROW_VOLUME,
        FaultKind.HANG_VM, FaultKind.CRASH_APP, FaultKind.FAIL_RESOURCE, FaultKind.CRASH_RESOURCE,
        FaultKind.OFFLINE_RESOURCE, FaultKind.ONLINE_RESOURCE, FaultKind.CRASH_MONITOR, FaultKind.HANG_MONITOR,
        FaultKind.PAUSE, FaultKind.DRAIN, FaultKind.RESUME, FaultKind.CANCEL_MOVE,
        FaultKind.SET_WEIGHT, FaultKind.USE_WITNESS, FaultKind.EVICT, FaultKind.ADD_NODE,
        FaultKind.SET_PROPERTY, FaultKind.SET_WITNESS, *HARDWARE_FAULTS,
    }
)  # fmt: skip
"""Routine operations and VM-level faults, which must never cause a loss of quorum."""
