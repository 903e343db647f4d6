"""The guest cluster of a nested lab, whose nodes run in VMs.

A guest node runs the same state machine (core) as a host. The node stalls while its VM is paused and dies with the VM.
Its store is on the VM's disk, so the effects after a `Save` wait until that write completes.

A stale node is the old copy of a guest node: it still exists on a frozen or isolated host after its VM has failed over.
"""

from collections.abc import Callable, Sequence
from typing import Any, Final

from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import NO_NODE, US_PER_MS, FencingToken, NodeId, PathName
from model.cluster.votes import Quorums
from model.storage.scsi import FullStatus, Nexus, Registration, Result
from node.core.database.bootstrap import founded
from node.core.interface import effects as ef
from node.core.interface import events as ev
from node.core.interface.effects import saved_after
from node.core.interface.messages import Heartbeat
from node.core.interface.saved_state import SavedState
from node.core.node import NodeCore
from node.core.quorum.force_quorum import Start
from node.core.vm.interface import Append, Check
from sim.checkers.lab import CheckedWorld
from sim.world.array import ArrayPath
from sim.world.interface import VmInstance
from sim.world.machine import Machine
from sim.world.network import SimulatedNetwork
from sim.world.vm import Cables

from .hosts import HostedVm, HostWorld

RUN_ID_OFFSET: Final = 1_000_000
"""Offset between the run ids of a stale node and its successor, so that they never collide."""
NOTICED_US: Final = 500 * US_PER_MS
"""A stall longer than this counts as a disturbance of the guest cluster."""

Write = Callable[["NestedNode", SavedState, ef.Save], None]
"""Starts a write to a guest node's VM disk and sets the node's `ticket`."""


class NestedCables(Cables):
    """Routes client requests to a guest node, or to its stale copy if only the copy has the requested fencing token."""

    def __init__(self, world: NestedWorld, node: NestedNode) -> None:
        super().__init__(world, node)
        self._world = world
        self._node = node

    def deliver(self, group: str, fencing_token: FencingToken, request: Append | Check) -> bool:
        if super().deliver(group, fencing_token, request):
            return True
        if self._node.stale:
            return False
        old = (stale for stale in self._world.stale_nodes if stale.node == self._node.node)
        return any(stale.cables.deliver(group, fencing_token, request) for stale in old)


class NestedNode(Machine):
    """A guest cluster node that runs in a VM of the host cluster."""

    def __init__(self, world: NestedWorld, node: NodeId, saved: SavedState, write: Write) -> None:
        super().__init__(world, node, saved)
        self._nested = world
        self._write = write
        self.core = NodeCore(world.definition, node, saved)  # placeholder until the VM boots
        self.vm: HostedVm | None = None
        self.ticket = 0
        """The ticket of the save in progress, or 0. The core is blocked until the save completes."""
        self._saving: tuple[SavedState, ef.Save] | None = None
        self._holds: dict[str, int] = {}  # reason the VM is stalled -> start time
        self._stuck = False  # the service itself is frozen
        self._wanted = False  # start the service when the VM resumes
        self.cables = NestedCables(world, self)

    # VM state

    @property
    def moving(self) -> bool:
        """True during a migration or save. The node then continues wherever the VM resumes."""
        return "move" in self._holds

    def boot(self, vm: HostedVm, saved: SavedState) -> None:
        """Start the service in a newly booted VM, from the state on its disk."""
        self.vm = vm
        self._holds = {}
        self._stuck = False
        self.saved = saved
        self.start()

    def resume(self, vm: HostedVm) -> None:
        """Continue in a VM that resumed from its memory, possibly on another host."""
        self.vm = vm
        if self._saving is not None:  # the VM moved before the save completed, so write it again
            self._write(self, *self._saving)
        since = min(self._holds.values(), default=self._world.now)
        self._holds = {}
        self._continue_after(since)

    def hold(self, why: str) -> None:
        """Stall the node because its VM is stalled."""
        self._holds.setdefault(why, self._world.now)
        self.frozen = self.alive

    def release(self, why: str) -> None:
        """Remove one reason for stalling, and continue if no other reason remains."""
        since = self._holds.pop(why, None)
        if since is not None:
            self._continue_after(since)

    def _continue_after(self, since: int) -> None:
        if self._holds:
            return
        if self._world.now - since > NOTICED_US:
            self._nested.disturbances.disturbed()
        self.frozen = self._stuck
        if self._wanted and not self.alive:
            self.start()
        self._process_queued()

    # Power

    def start(self, how: Start = Start.NORMAL) -> None:
        """Start the cluster service now, or as soon as the node's VM is running."""
        if self.alive:
            return
        self._wanted = True
        if self.vm is not None and self.vm.exists and not self._holds and not self.vm.injected.failed:
            self._wanted = self._stuck = False
            super().start(how)

    def _new_link(self, path: PathName) -> ArrayPath:
        """Give each VM instance its own initiator port, so that a stale node never shares its successor's nexus."""
        link = super()._new_link(path)
        assert self.vm is not None, "a guest node starts only inside a VM"
        link.nexus = Nexus(link.nexus.initiator, PathName(f"{path}@{self.vm.fencing_token}"))
        return link

    def scsi_completed(self, run_id: int, owner: VmInstance | None, token: int, result: Result) -> None:
        """Deliver a command's result, translating this node's port names back to plain path names."""
        status = result.payload
        if type(status) is FullStatus:
            own = {link.nexus: Nexus(link.nexus.initiator, path) for path, link in self.links.items()}
            rows = [
                Registration(own.get(row.nexus, row.nexus), row.key, row.holder, row.type)
                for row in status.registrations
            ]
            payload = FullStatus(status.pr_generation, tuple(sorted(rows, key=lambda row: row.nexus)))
            result = Result(result.status, result.sense, payload)
        super().scsi_completed(run_id, owner, token, result)

    def _begin(self, how: Start) -> None:
        self._forget_saving()
        super()._begin(how)

    def _forget_saving(self) -> None:
        self.ticket, self._saving = 0, None
        self._holds.pop("writing", None)

    def kill(self) -> None:
        """Kill the service and discard its unfinished save."""
        self._forget_saving()
        self._wanted = False
        super().kill()

    def freeze(self, effects: int = 0) -> None:
        """Freeze the service but not its VM."""
        super().freeze(effects)
        self._stuck = self._stuck or (self.alive and not effects)

    def _count_down(self) -> None:
        was = self.frozen
        super()._count_down()
        self._stuck = self._stuck or (self.frozen and not was)

    def thaw(self) -> None:
        """Thaw the service. It continues only if its VM is running."""
        self.freeze_in = None
        self._stuck = False
        self.frozen = bool(self._holds)
        self._process_queued()

    # Store

    def _save(self, effect: ef.Save) -> None:
        saved = saved_after(self.saved, effect)
        self._saving = saved, effect
        self._write(self, saved, effect)
        if self.ticket:
            self._world.after(NOTICED_US, self._hangs, self.ticket)

    def _hangs(self, ticket: int) -> None:
        """Stall the whole VM while a save is slow to complete, unless this is a stale node."""
        if ticket == self.ticket and not self.stale:
            self.hold("writing")

    def saved_now(self) -> None:
        """Complete the pending save and continue."""
        assert self._saving is not None, "no save is in progress"
        self.saved, effect = self._saving
        self.ticket, self._saving = 0, None
        self.has_saved(effect)
        if "writing" in self._holds:
            self.release("writing")
        else:
            self._process_queued()

    def has_saved(self, effect: ef.Save) -> None:
        """Report a completed save to the checker, even if the node never saw it complete."""
        self._as_this_copy(self._nested.checker.saved, self, effect)

    def _process_queued(self) -> None:
        """Process the queued events in order. Events for the node's groups do not wait for a pending save."""
        run_id, at = self.run_id, 0
        while at < len(self._waiting) and self.alive and self.run_id == run_id and not self.frozen:
            kind, event = self._waiting[at]
            if kind == "guest":
                del self._waiting[at]
                event[0].handle(event[1])
            elif self.ticket:
                at += 1
            else:
                del self._waiting[at]
                if kind == "rest":
                    self._finish(*event)
                else:
                    self._event(event)

    def _event(self, event: ev.Event) -> None:
        if self.ticket:
            self.wait("node", event)
        else:
            self._as_this_copy(super()._event, event)

    def _finish(self, core: NodeCore, effects: Sequence[ef.Effect], applied: int, votes: Quorums) -> None:
        if effects and isinstance(effects[-1], ef.Save):
            effects = (*effects, ef.CancelTimer(""))  # a no-op, so that the event finishes only after the save
        self._as_this_copy(super()._finish, core, effects, applied, votes)

    def _perform(self, core: NodeCore, effects: Sequence[ef.Effect]) -> int:
        """Execute effects like any other machine, but pause after each `Save` until the save has completed."""
        run_id = self.run_id
        for done, effect in enumerate(effects):
            if self.crash_in is not None or self.freeze_in is not None:
                self._count_down()
            if self.run_id != run_id:
                return len(effects)
            if self.frozen or self.ticket:
                if self.batching:
                    self.sent()
                return done
            self._effect(core, effect)
        if self.batching:
            self.sent()
        return len(effects)

    # Stale nodes

    @property
    def stale(self) -> bool:
        """True if the VM has failed over and this is the old copy of the node."""
        return self._nested.machines[self.node] is not self

    def _as_this_copy(self, act: Callable[..., None], *arguments: Any) -> None:
        """Call `act` with this copy registered as the node, so that checkers see a stale node's own state."""
        machines = self._nested.machines
        successor = machines[self.node]
        machines[self.node] = self
        try:
            act(*arguments)
        finally:
            machines[self.node] = successor

    def successor(self, saved: SavedState) -> NestedNode:
        """Create the node that runs in the failed-over VM while this copy may still exist."""
        successor = NestedNode(self._nested, self.node, saved, self._write)
        successor.run_id = self.run_id + RUN_ID_OFFSET
        successor.links = dict(self.links)  # keep the cuts
        return successor


class NestedNetwork(SimulatedNetwork):
    """The guest cluster's network. A message to a node may reach the node's stale copy, if that copy is running."""

    def __init__(self, world: NestedWorld) -> None:
        super().__init__(world, world.machines)
        self._nested = world

    def _awake(self, node: NodeId) -> list[NestedNode]:
        return [stale for stale in self._nested.stale_nodes if stale.node == node and stale.alive and not stale.frozen]

    def _received(self, bus: str, to: NodeId, event: ev.MessageReceived) -> None:
        awake = self._awake(to) if self._nested.stale_nodes else []
        if awake and self._nested.random.random() < 0.5:
            if self.passes_calls(bus, event.sender, to):
                awake[-1].deliver(event)
        else:
            super()._received(bus, to, event)

    def _heartbeat_arrives(self, bus: str, sender: NodeId, beat: Heartbeat, to: NodeId) -> None:
        super()._heartbeat_arrives(bus, sender, beat, to)
        for stale in tuple(self._nested.stale_nodes):
            if to not in (NO_NODE, stale.node):
                continue
            passes = self.passes_heartbeats(bus, sender, stale.node)
            if passes and stale.alive and not stale.frozen and stale.node != sender:
                stale.deliver(ev.HeartbeatReceived(bus, beat))


class NestedWorld(CheckedWorld):
    """A guest cluster. It uses the host cluster's clock and event queue."""

    def __init__(
        self, definition: ClusterDefinition, seed: int, hosts: HostWorld, write: Write, append_every_us: int
    ) -> None:
        self._hosts = hosts
        super().__init__(definition, seed, append_every_us=append_every_us)
        self.stale_nodes: list[NestedNode] = []
        self.nodes: dict[str, NestedNode] = {}
        """The guest nodes by VM name."""
        for node in definition.nodes:
            machine = NestedNode(self, node.id, founded(definition, node.id, images_written=True), write)
            self.machines[node.id] = self.nodes[node.name] = machine
        self.network = NestedNetwork(self)

    def at(self, when: int, run: Callable[..., None], *arguments: Any) -> None:
        self._hosts.at(when, self._run, run, arguments)

    def after(self, delay: int, run: Callable[..., None], *arguments: Any) -> None:
        self._hosts.after(delay, self._run, run, arguments)

    def _run(self, run: Callable[..., None], arguments: tuple[Any, ...]) -> None:
        self.now = self._hosts.now
        self.events += 1
        run(*arguments)

    def start(self) -> None:
        """Start the array and the clients. The nodes start when their VMs boot."""
        self.array.start()
        self.clients.start()

    def run_until(self, when: int) -> None:
        """Advance both clusters to time `when`."""
        self._hosts.run_until(max(when, self._hosts.now))
        self.now = self._hosts.now

    def take_over(self, old: NestedNode, saved: SavedState) -> NestedNode:
        """Replace a node whose VM has booted elsewhere, keeping the old copy as a stale node."""
        successor = old.successor(saved)
        self.stale_nodes.append(old)
        self.machines[old.node] = self.nodes[old.name] = successor
        return successor
