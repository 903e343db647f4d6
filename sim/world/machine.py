"""A simulated machine: one node's process, with its clock, timers, VMs, storage paths and store.

The node's I/O-free state machine (core) returns effects. The simulated machine executes them in order, and can crash or
freeze before any of them. Only state written by `Save` effects survives a crash.
"""

from collections.abc import Callable, Sequence
from typing import Any

from model.cluster.vocabulary import Incarnation, Instant, NodeId, PathName, StoreId
from model.cluster.votes import Quorums
from model.history.facts import Fact
from model.status.view import View
from model.storage.scsi import UNKNOWN, Result
from model.values import replace
from node.core.database.bootstrap import wiped
from node.core.interface import effects as ef
from node.core.interface import events as ev
from node.core.interface.disk_tasks import NewLeaves
from node.core.interface.effects import saved_after
from node.core.interface.routes import RoutingTable
from node.core.interface.saved_state import SavedState
from node.core.node import NodeCore
from node.core.quorum.force_quorum import Start
from node.core.vm import interface as gio

from .array import ArrayPath
from .interface import VmInstance
from .migration_stream import MigrationStreams
from .redirected_io import RedirectedPaths
from .resource_monitor import SimMonitor
from .vm import Cables, Datacenter, SimulatedHost, SimulatedVm, graceful_stop_event

CLOCK_OFFSET_US = (
    1_000_003_000  # offset between the machines' clocks, so that comparing instants across machines fails visibly
)


class Machine(SimulatedHost):
    """One node's machine. `run_id` increases whenever the process starts or dies, so that stale events are ignored."""

    def __init__(self, world: Datacenter, node: NodeId, saved: SavedState) -> None:
        self._world = world
        self.node = node
        self.name = world.initial.node_name(node)
        self.saved = saved
        self._initial = world.initial
        self.timing = world.definition.timing()
        self._followed = replace(self.timing)  # a copy, because the core changes `timing`
        self.past_timings = []
        self.alive = self.frozen = False
        self.run_id = 0
        self.exited = False
        self.forced_in = set()  # runs started with forced quorum
        self.started_at = self.died_at = -1_000_000
        self.crash_in: int | None = None
        self.freeze_in: int | None = None
        self.off_us = 0
        """Upper bound on the time it takes to turn off a VM."""
        self._timers: dict[str, int] = {}
        self._pending: dict[str, int] = {}
        self._waiting: list[tuple[str, Any]] = []
        self._within = 0
        """The number of nested events interrupted by a freeze. They finish before the enclosing event does."""
        self.vms = {}
        self.links = {}
        self.routes = RoutingTable()
        self.redirection = RedirectedPaths(world, self)
        self.migrations = MigrationStreams(world, self)
        self.monitor = SimMonitor(world, self)
        self.cables = Cables(world, self)
        self.replies: dict[int, ef.Reply] = {}
        self._wipes = 0
        self.batching = False
        """True while the current event has submitted commands, which are sent as one batch."""
        self._rate = 1.0
        self._rate_since = (0, int(node) * CLOCK_OFFSET_US)  # world time and local time at the last rate change
        self._performs: dict[type, Callable[[Any], None]] = {
            ef.SetTimer: self._set_timer,
            ef.CancelTimer: self._cancel_timer,
            ef.Publish: self._publish,
            ef.SetRoutes: self.routes.set,
            ef.Send: self._send,
            ef.Save: self._save,
            ef.CallWitness: self._ask_witness,
            ef.RecordFact: self._record,
            ef.StartVm: self._start_vm,
            ef.StopVm: self._stop_vm,
            ef.SubmitScsi: self.submit,
            **self.migrations.performs(),
            **self.redirection.performs(),
            ef.CheckVm: self._check_vm,
            ef.InstructDisks: self._instruct_disks,
            ef.SuspendVm: self._suspend_vm,
            ef.CallResource: self.monitor.call,
            ef.RestartMonitor: self.monitor.restart,
            ef.Announce: self._announce,
            ef.ProbePeer: self._probe,
            ef.Reply: self._reply,
            ef.RestartService: self._restart,
            ef.EndProcess: self._end,
        }

    def view(self, *, brief: bool = False) -> View:
        """Return the core's view, with what only the shell measures."""
        oldest_us = max((link.oldest_command_us for link in self.links.values()), default=0)
        return replace(self.core.view(self.clock(), brief=brief), oldest_command_us=oldest_us)

    # Clock

    def clock(self) -> Instant:
        """Return this machine's monotonic time in microseconds. No two machines' clocks agree."""
        world, ours = self._rate_since
        passed = self._world.now - world
        return Instant(ours + (passed if self._rate == 1.0 else int(passed * self._rate)))

    def drift(self, share: float) -> None:
        """Make the clock run faster by the fraction `share`, or slower if it is negative."""
        self._rate_since = (self._world.now, self.clock())
        self._rate = 1.0 + share

    def in_world(self, at: int) -> int:
        """Convert local time `at` to world time. A time in the past becomes the current time."""
        world, ours = self._rate_since
        passed = at - ours
        due = world + (passed if self._rate == 1.0 else int(passed / self._rate) + 1)
        return max(due, self._world.now)

    # Power

    def start(self, how: Start = Start.NORMAL) -> None:
        """Start the process, unless it is already running."""
        if self.alive:
            return
        self.alive = True
        self._initial = self._world.initial  # a process reads the initial definition only when it starts
        self.started_at = self._world.now
        self.frozen = self.exited = False
        self.crash_in = self.freeze_in = None
        for path in self._world.definition.paths:
            old = self.links.get(path)
            link = self.links[path] = self._new_link(path)
            link._run_id = self.run_id + 1
            if old is not None:
                link.cut_out, link.cut_in = old.cut_out, old.cut_in
        if how is Start.FORCED:
            self.forced_in.add(self.run_id + 1)
        self._begin(how)

    def _new_link(self, path: PathName) -> ArrayPath:
        """Create a storage path for a starting process."""
        return ArrayPath(self._world, self._world.array, self, path)

    def _begin(self, how: Start) -> None:
        self.run_id += 1
        self._timers = {}
        self._pending = {}
        self._waiting = []
        self._within = 0
        self.vms = {}
        self.monitor.begin()
        self.migrations.streams = {}
        self.routes.clear()
        self.core = NodeCore(self._initial, self.node, self.saved, how)
        self._follow_timing()  # the previous core may have died before it sent a heartbeat
        self.timing = self.core.timing
        self.redirection.end()
        self._world.watcher.started(self)
        self._event(ev.Started())
        self.cables.begin()
        for link in self.links.values():
            link._run_id = self.run_id
            if link.session is None:
                self._world.after(1000, link.connect)
            else:
                self._event(ev.PathChanged(link.path, True, link.session))

    def kill(self) -> None:
        """Simulate SIGKILL."""
        if not self.alive:
            return
        self.alive = self.frozen = False
        self.died_at = self._world.now
        self.run_id += 1
        self.vms = {}
        self.monitor.begin()
        for link in self.links.values():
            link.close()
        self.redirection.carrier_died()
        self._world.network.will(self.node, self.core.incarnation)

    def wipe(self) -> None:
        """Erase the store and give it a new id. The machine must be down."""
        assert not self.alive, "cannot wipe a running node"
        self._wipes += 1
        store = StoreId((self.node << 40) + self._world.seed * 1000 + self._wipes)
        self.saved = wiped(store, Incarnation(self._wipes * 1_000_000))

    def freeze(self, effects: int = 0) -> None:
        """Simulate SIGSTOP. If `effects` is 0, freeze now. If it is n, freeze just before the nth upcoming effect."""
        if self.alive and effects:
            self.freeze_in = effects
        elif self.alive:
            self.frozen = True

    def thaw(self) -> None:
        """Simulate SIGCONT and process the queued events in order."""
        self.freeze_in = None
        if not self.frozen:
            return
        self.frozen = False
        run_id = self.run_id
        while self._waiting and self.alive and self.run_id == run_id and not self.frozen:
            kind, event = self._waiting.pop(0)
            if kind == "rest":
                self._finish(*event)
            elif kind == "node":
                self._event(event)
            elif kind == "guest":
                sim, event = event
                sim.handle(event)

    # Events

    def deliver(self, event: ev.Event) -> None:
        if not self.alive:
            return
        if self.frozen:
            self.wait("node", event)
            return
        self._event(event)

    def wait(self, kind: str, event: Any) -> None:
        """Queue an event until the machine thaws."""
        self._waiting.append((kind, event))

    def _event(self, event: ev.Event) -> None:
        core = self.core
        applied, votes = core.replica.applied, core.state.log.quorums
        effects = core.handle(self.clock(), event)
        if core.replica.applied != applied and not (effects and type(effects[0]) is ef.Save):
            self._world.follow_layout(core.replica.database.layout)  # otherwise once the state is saved
        if effects or self.batching or core.replica.applied != applied:
            self._finish(core, effects, applied, votes)

    def _finish(self, core: NodeCore, effects: Sequence[ef.Effect], applied: int, votes: Quorums) -> None:
        """Execute an event's effects, then notify the watcher of applied entries."""
        run_id = self.run_id
        around, self._within = self._within, 0
        done = self._perform(core, effects)
        within, self._within = self._within, self._within + around
        if done < len(effects):
            self._waiting.insert(within, ("rest", (core, effects[done:], applied, votes)))
            self._within += 1
        elif core.replica.applied == applied or self.run_id != run_id:
            return  # nothing was applied, or the process died or restarted and lost its unsaved state
        elif unfinished := [at for at, (kind, event) in enumerate(self._waiting) if kind == "rest" and event[1]]:
            # The machine froze during a nested event. Until that event finishes, the core has unsaved entries.
            self._waiting.insert(unfinished[-1] + 1, ("rest", (core, (), applied, votes)))
        else:
            self._world.watcher.entries_applied(self, core, votes)

    def _perform(self, core: NodeCore, effects: Sequence[ef.Effect]) -> int:
        """Execute effects until the process dies or freezes. Return how many were executed or discarded."""
        run_id = self.run_id
        for done, effect in enumerate(effects):
            if self.crash_in is not None or self.freeze_in is not None:
                self._count_down()
            if self.run_id != run_id:
                return len(effects)
            if self.frozen:
                return done
            self._effect(core, effect)
        if self.batching:
            self.sent()
        return len(effects)

    def _count_down(self) -> None:
        """Count one effect, and crash or freeze if a pending fault is due."""
        if self.crash_in is not None:
            self.crash_in -= 1
            if self.crash_in <= 0:
                self.kill()
        if self.freeze_in is not None:
            self.freeze_in -= 1
            if self.freeze_in <= 0:
                self.freeze_in = None
                self.frozen = self.alive

    def sent(self) -> None:
        """Close the current batch of commands on every path."""
        self.batching = False
        for link in self.links.values():
            link.sent()

    def _effect(self, core: NodeCore, effect: ef.Effect) -> None:
        self._performs[type(effect)](effect)

    def _follow_timing(self) -> None:
        if self.timing == self._followed:
            return
        self.past_timings.append((self._world.now, self._followed))
        self._followed = replace(self.timing)
        for sim in tuple(self.vms.values()):
            sim.handle(gio.SetDiskTimeouts(self.timing.guest_disk, self.timing.storage_resiliency))

    def _publish(self, effect: ef.Publish) -> None:
        self._follow_timing()  # the core sends a heartbeat when it starts, and whenever its timing changes
        self._world.watcher.published(self, effect.heartbeat)
        self._world.network.publish(self.node, effect.heartbeat, effect.to, effect.unused)

    def _send(self, effect: ef.Send) -> None:
        core = self.core
        self._world.watcher.message_sent(self, effect)
        if bus := self.routes.for_cluster(effect.to):
            event = ev.MessageReceived(self.node, core.state.store, core.incarnation, effect.message)
            self._world.network.send(bus, effect.to, event)

    def _save(self, effect: ef.Save) -> None:
        self.saved = saved_after(self.saved, effect)
        self._world.watcher.saved(self, effect)
        self._world.follow_layout(self.core.replica.database.layout)

    def _ask_witness(self, effect: ef.CallWitness) -> None:
        self._world.share.submit(self, effect.token, effect.request, effect.witness)

    def _record(self, effect: ef.RecordFact) -> None:
        fact = effect.fact
        self._world.record(Fact(fact.kind, self._world.now, fact.node, fact.reason, fact.about, fact.hidden))

    def _cancel_timer(self, effect: ef.CancelTimer) -> None:
        self._timers.pop(effect.name, None)

    def _announce(self, effect: ef.Announce) -> None:
        self._world.clients.announced(effect.group, effect.fencing_token, self.node)

    def _probe(self, effect: ef.ProbePeer) -> None:
        self._world.network.probe(self.routes.for_cluster(effect.node), self.node, effect.node)

    def _reply(self, effect: ef.Reply) -> None:
        self.replies[effect.ticket] = effect
        self._world.watcher.replied(self, effect)

    def _restart(self, _: ef.RestartService) -> None:
        self._begin(self.core.next_start)

    def _end(self, _: ef.EndProcess) -> None:
        self.exited = True
        self.kill()

    # Timers

    def _set_timer(self, effect: ef.SetTimer) -> None:
        name, at = effect.name, effect.at
        self._timers[name] = at
        pending = self._pending.get(name)
        if pending is None or pending > at:
            self._pending[name] = at
            self._world.at(self.in_world(at), self._due, self.run_id, name, at)

    def timer_due(self, name: str) -> int | None:
        """Return the world time at which the core's timer `name` fires, or None if it is not set."""
        at = self._timers.get(name)
        return None if at is None else self.in_world(at)

    def postpone(self, name: str, us: int) -> None:
        """Make a timer that is set fire `us` microseconds later."""
        self._timers[name] += us

    def _due(self, run_id: int, name: str, at: int) -> None:
        if run_id != self.run_id or self._pending.get(name) != at:
            return
        del self._pending[name]
        due = self._timers.get(name)
        if due is None:
            return
        if due > self.clock():
            self._pending[name] = due
            self._world.at(self.in_world(due), self._due, run_id, name, due)
            return
        del self._timers[name]
        self.deliver(ev.TimerFired(name))

    # Storage

    def submit(self, effect: ef.SubmitScsi, owner: VmInstance | None = None) -> None:
        """Send a command on its path. If the path was abandoned, the command completes as UNKNOWN."""
        link = self.links.get(effect.path)
        if link is None or effect.login not in (0, link.session):
            self._world.after(1, self.scsi_completed, self.run_id, owner, effect.token, UNKNOWN)
        else:
            link.submit(owner, effect.token, effect.lun, effect.command)

    def path_changed(self, path: PathName, up: bool) -> None:
        link = self.links.get(path)
        self.deliver(ev.PathChanged(path, up, link.session or 0 if link is not None else 0))
        if not up:
            has_session = any(other.session is not None and not other.redirected for other in self.links.values())
            if not has_session and self.array_lost_at is None:
                self.array_lost_at = self._world.now
            for sim in tuple(self.vms.values()):
                sim.deliver(ev.PathChanged(path, False))

    def scsi_completed(self, run_id: int, owner: VmInstance | None, token: int, result: Result) -> None:
        if run_id != self.run_id or not self.alive:
            return
        event = ev.ScsiCompleted(token, result)
        if owner is None:
            self.deliver(event)
        else:
            owner.deliver(event)

    # VMs

    def _start_vm(self, effect: ef.StartVm) -> None:
        assert effect.group not in self.vms, "an older VM of the group still runs here"
        sim = self.vms[effect.group] = self._switch_on(effect)
        if effect.restore is not None:
            self._world.listener.restoring(self, sim, effect.restore)
        self._world.watcher.vm_started(self, sim)
        sim.handle(gio.Boot())

    def _switch_on(self, effect: ef.StartVm) -> SimulatedVm:
        return SimulatedVm(self._world, self, effect)

    def _instruct_disks(self, effect: ef.InstructDisks) -> None:
        sim = self.vms.get(effect.group)
        if sim is not None and sim.fencing_token == effect.fencing_token:
            if isinstance(effect.instruction, NewLeaves) and effect.instruction.restores:
                self._world.listener.restoring(self, sim, effect.instruction)
            self._world.watcher.disks_instructed(self, sim, effect.instruction)
            sim.handle(effect.instruction)

    def _stop_vm(self, effect: ef.StopVm) -> None:
        sim = self.vms.get(effect.group)
        if sim is None or sim.fencing_token != effect.fencing_token:
            return
        off = gio.PowerOff(effect.reason, "moved" if effect.moved else "terminated")
        if self.off_us and not effect.graceful:
            delay = int(self.off_us * self._world.random.random())
            self._world.after(delay, sim.deliver, off)
            return
        sim.handle(graceful_stop_event(effect) if effect.graceful else off)

    def _check_vm(self, effect: ef.CheckVm) -> None:
        sim = self.vms.get(effect.group)
        if sim is not None and sim.fencing_token == effect.fencing_token:
            health, failed = sim.injected.health, sim.injected.failed
            self.deliver(ev.VmChecked(effect.group, effect.fencing_token, health, failed))

    def _suspend_vm(self, effect: ef.SuspendVm) -> None:
        sim = self.vms.get(effect.group)
        if sim is not None and sim.fencing_token == effect.fencing_token:
            sim.handle(gio.Suspend(effect.suspended))

    def break_vm(self, group: str, how: str) -> None:
        """Inject a fault into a VM, if the VM runs here. `how` is a fault name that `InjectedFaults` accepts."""
        sim = self.vms.get(group)
        event = sim.injected.inject_fault(how) if self.alive and sim is not None and sim.start.boots else None
        if sim is not None and event is not None:
            sim.deliver(event)
