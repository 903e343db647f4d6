"""Simulated VMs, their network cables and the clients that write to them.

A VM executes its guest's effects in order. A VM that has been removed from its machine receives no more events.
For each write of its client, a VM also overwrites sectors on all its disks that hold no journal.
"""

from abc import abstractmethod
from collections.abc import Callable, Iterable, Mapping, Set
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from model.cluster.vocabulary import US_PER_S, FencingToken, NodeId, PathName
from model.links.impairment import SMALL_REQUEST_BYTES
from model.links.table import Hop, LinkKind, way_back
from model.status.served import NO_REPLY
from model.storage.damage import infection_target
from model.values import replace
from node.core.disk import interface as disk_io
from node.core.interface import effects as ef
from node.core.interface import events as ev
from node.core.interface.disk_tasks import DiskFindings, DiskNews, DiskProgress, DiskTask
from node.core.interface.routes import RoutingTable
from node.core.vm import interface as gio
from node.core.vm.health import InjectedFaults
from node.core.vm.vm_core import VmCore

from .array import ArrayPath, SimArray
from .interface import ClientListener, NodeProcess, VmInstance
from .network import SimulatedNetwork
from .overwriter import Overwriter
from .simulation import Simulation
from .witness_file import SimShare

HOLD_US = 10 * US_PER_S
"""How long a host keeps the requests to a VM that has left, as `node.vm.forwarder` does."""
STALE = 0.1
"""Fraction of client requests sent to the VM's previous host, as if through a stale ARP entry."""
SLOW_WRITE_US = US_PER_S
BUSY_BURSTS = 40
BUSY_GAP_US = 4_000
"""A task on the disks takes milliseconds, so a guest sends up to BUSY_BURSTS then, at most this far apart."""


class OpenWrite(NamedTuple):
    """A client's write that has no reply yet."""

    group: str
    payload: bytes
    sent_at: int


class SlowWrite(NamedTuple):
    """A write whose reply took longer than SLOW_WRITE_US."""

    group: str
    sent_at: int
    replied_at: int
    acknowledged: bool


@dataclass(slots=True)
class ClientCheck:
    """A client check of several VMs. `waiting` has the VMs that have not replied, by ticket."""

    waiting: dict[int, str] = field(default_factory=dict)
    errors: dict[str, str] = field(default_factory=dict)


class SimulatedHost(NodeProcess):
    """A machine, as seen by its VMs and their clients."""

    vms: dict[str, SimulatedVm]
    links: dict[PathName, ArrayPath]
    cables: Cables
    routes: RoutingTable

    @abstractmethod
    def in_world(self, at: int) -> int:
        """Convert local time `at` to world time."""

    @abstractmethod
    def wait(self, kind: str, event: Any) -> None:
        """Queue an event until the machine thaws."""

    @abstractmethod
    def submit(self, effect: ef.SubmitScsi, owner: VmInstance | None) -> None:
        """Send a command to the array."""

    @abstractmethod
    def sent(self) -> None:
        """Close the current batch of commands."""

    @abstractmethod
    def break_vm(self, group: str, how: str) -> None:
        """Inject a fault into a VM, if it runs here."""


class Datacenter(Simulation):
    """A lab, as seen by its machines and VMs. Implemented by `world.World`."""

    network: SimulatedNetwork
    array: SimArray
    share: SimShare
    clients: Clients
    hosts: Mapping[NodeId, SimulatedHost]


def _core_of(machine: SimulatedHost, start: ef.StartVm) -> VmCore:
    """Create the guest for a `StartVm` effect, with the paths whose sessions are still valid."""
    sessions = {path: link.session for path, link in machine.links.items()}
    paths = tuple((lun, path, login) for lun, path, login in start.paths if sessions.get(path) == login)
    timing = machine.timing
    return VmCore(
        replace(start, paths=paths),
        machine.node,
        disk_timeout_us=timing.guest_disk,
        freeze_us=timing.storage_resiliency,
    )


def graceful_stop_event(effect: ef.StopVm) -> gio.SaveState | gio.ShutDown:
    """Return the event that asks a guest to save its state or shut down."""
    if effect.saving_us:
        return gio.SaveState(effect.reason, effect.saving_us)
    return gio.ShutDown(effect.reason, effect.forced)


class SimulatedVm(VmInstance):
    def __init__(self, world: Datacenter, machine: SimulatedHost, start: ef.StartVm) -> None:
        self._world = world
        self._machine = machine
        self.start = start
        self.group = start.group
        self.fencing_token = start.fencing_token
        self.node = machine.node
        self.core = _core_of(machine, start)
        self.injected = InjectedFaults(real=start.real is not None)
        self.timers: dict[str, int] = {}
        self.overwriter = Overwriter(start.group, start.fencing_token, world.random)
        self._drives: tuple[tuple[int, int], ...] = ()  # those that the guest overwrites while it runs
        self._saves_when_idle = False
        self._performs: dict[type, Callable[[Any], None]] = {
            ef.SubmitScsi: self._submit,
            ef.SetTimer: self._set_timer,
            ef.CancelTimer: self._cancel_timer,
            gio.Acknowledge: self._acknowledge,
            gio.Checked: self._checked,
            gio.Refuse: self._refuse,
            disk_io.Transferred: self._transferred,
            disk_io.DrivesChanged: self._drives_changed,
            DiskFindings: self._disk_news,
            DiskProgress: self._disk_news,
            gio.SaveMemory: self._save_memory,
            gio.VmOnline: self._online,
            gio.Paused: self._paused,
            gio.Stopped: self._stopped,
            disk_io.Frozen: self._frozen,
            disk_io.Thawed: self._thawed,
            gio.Damaged: self._damaged,
            gio.Infects: self._infects,
        }

    @property
    def progress(self) -> int:
        """A number that rises while the guest uses its disks."""
        return self.core.sequence + self.overwriter.sent

    @property
    def _over(self) -> bool:
        return self._machine.vms.get(self.group) is not self

    def deliver(self, event: gio.VmEvent) -> None:
        """Handle an event now, or queue it if the machine is frozen."""
        if self._machine.frozen:
            self._machine.wait("guest", (self, event))
        else:
            self.handle(event)

    def handle(self, event: gio.VmEvent) -> None:
        """Pass an event to the guest and execute the resulting effects."""
        if self._over:
            return
        if self._drives and isinstance(event, DiskTask):
            self._overwrite(self._world.random.randrange(BUSY_BURSTS))
        elif self._drives and isinstance(event, gio.Append | gio.PauseForMigration | gio.SaveState):
            self._overwrite()
        if self.start.real is not None and isinstance(event, gio.Append):
            event = gio.Check(event.ticket)  # a real VM has no journal; its client is served if its disks work
        taken, refusals = self.injected.filter_event(event)
        for refusal in refusals:
            self._refuse(refusal)
        for effect in self.core.handle(self._machine.clock(), taken) if taken is not None else ():
            self._performs[type(effect)](effect)
        if self._machine.batching:
            self._machine.sent()

    # Effects

    def _submit(self, effect: ef.SubmitScsi) -> None:
        self._machine.submit(effect, self)

    def _acknowledge(self, effect: gio.Acknowledge) -> None:
        self._world.clients.acknowledged(self, effect.ticket, effect.sequence)

    def _refuse(self, effect: gio.Refuse) -> None:
        self._world.clients.refused(self.group, effect)

    def _checked(self, effect: gio.Checked) -> None:
        self._world.clients.checked(effect.ticket, error="")

    def _transferred(self, effect: disk_io.Transferred) -> None:
        request = self.overwriter.finish(effect.ticket)
        if request.disk != disk_io.MEMORY:
            self._world.watcher.transferred(self, request, effect.data)
            self._save_if_idle()
        elif effect.data is None:
            raise self._world.violation(f"{self.group} got an I/O error for its saved state")
        elif isinstance(request, disk_io.WriteDisk):
            self._world.after(1, self.deliver, gio.MemorySaved(len(request.data)))
        else:
            self._run(gio.VmOnline(self.fencing_token, restored=True), effect.data)

    def _overwrite(self, more_bursts: int = 0) -> None:
        """Send a burst of reads and writes, unless the VM or its host is paused."""
        if self._over or not self._drives:
            return
        if more_bursts:
            self._world.after(self._world.random.randrange(BUSY_GAP_US), self._overwrite, more_bursts - 1)
        if not self.core.serves or self.core.halted or self._machine.frozen:
            return
        for request in self.overwriter.burst(self._world.now, self._drives):
            if isinstance(request, disk_io.WriteDisk):
                self._world.watcher.write_requested(self, request)
            self.deliver(request)

    def _drives_changed(self, effect: disk_io.DrivesChanged) -> None:
        self._drives = effect.drives[1:] if self.start.real is None else effect.drives

    def _disk_news(self, news: DiskNews) -> None:
        self._machine.deliver(ev.VmDisksChanged(self.group, self.fencing_token, news))

    def _save_memory(self, _: gio.SaveMemory) -> None:
        self._drives = ()
        self._saves_when_idle = True
        self._save_if_idle()

    def _save_if_idle(self) -> None:
        """Write the saved state once the guest's requests are answered, as QEMU does."""
        if self._saves_when_idle and self.overwriter.is_idle:
            self._saves_when_idle = False
            self._world.after(1, self.deliver, self.overwriter.save(self._world.now))

    def _online(self, effect: gio.VmOnline) -> None:
        if effect.saved_bytes:
            self._world.after(1, self.deliver, self.overwriter.load(self._world.now, effect.saved_bytes))
        else:
            self._run(effect, None)

    def _run(self, effect: gio.VmOnline, memory: bytes | None) -> None:
        self._world.watcher.vm_online(self, memory)
        self._drives_changed(disk_io.DrivesChanged(self.core.drives))
        name, resumed, restored = self._machine.name, effect.resumed, effect.restored
        self._machine.deliver(ev.VmStarted(self.group, self.fencing_token, resumed, name, restored))

    def _paused(self, effect: gio.Paused) -> None:
        self._world.watcher.vm_paused(self)
        self._machine.deliver(ev.VmPaused(self.group, self.fencing_token, effect.move, effect.image))

    def _stopped(self, effect: gio.Stopped) -> None:
        if not self._over:
            del self._machine.vms[self.group]
        if effect.cause == "moved":
            self._world.clients.departed(self.group, self.fencing_token)
        self._machine.deliver(ev.VmStopped(self.group, self.fencing_token, effect.cause, effect.reason))

    def _frozen(self, effect: disk_io.Frozen) -> None:
        self._machine.deliver(ev.VmFrozen(self.group, self.fencing_token, effect.reason))

    def _thawed(self, _: disk_io.Thawed) -> None:
        self._machine.deliver(ev.VmThawed(self.group, self.fencing_token))

    def _damaged(self, effect: gio.Damaged) -> None:
        self.injected.observe(effect)
        self._machine.deliver(ev.VmDamaged(self.group, self.fencing_token, effect.damage))

    def _infects(self, effect: gio.Infects) -> None:
        other = infection_target(self.group, effect.number, self._world.definition.groups)
        if other is not None and self._machine.cables.carries(self.group):
            for machine in self._world.hosts.values():
                if machine.cables.carries(other):
                    machine.break_vm(other, "virus")

    # Timers

    def _set_timer(self, effect: ef.SetTimer) -> None:
        self.timers[effect.name] = effect.at
        self._world.at(self._machine.in_world(effect.at), self._due, effect.name, effect.at)

    def _cancel_timer(self, effect: ef.CancelTimer) -> None:
        self.timers.pop(effect.name, None)

    def _due(self, name: str, at: int) -> None:
        if self.timers.get(name) != at or self._over:
            return
        if self._machine.clock() < at:
            self._world.at(self._machine.in_world(at), self._due, name, at)
            return
        del self.timers[name]
        self.deliver(ev.TimerFired(name))


class Cables:
    """A machine's cables to the VM and cluster networks. An unplugged cable stays unplugged across restarts."""

    def __init__(self, world: Datacenter, machine: SimulatedHost) -> None:
        self._machine = machine
        self._datacenter = world
        self._out: set[str] = set()
        self._disconnected: tuple[str, ...] = ()

    def begin(self) -> None:
        """Report the unplugged cables to a starting cluster service."""
        for network in sorted(self._out):
            self._machine.deliver(ev.LinkChanged(network, False))
        if self._disconnected:
            self._machine.deliver(ev.InterfacesChanged(self._disconnected))

    def update(self, *, unplugged: Set[str], disconnected: tuple[str, ...]) -> None:
        """Set the VM networks and the cluster networks to which the machine has no link."""
        changed = sorted(self._out.symmetric_difference(unplugged))
        self._out = set(unplugged)
        for network in changed:
            self._machine.deliver(ev.LinkChanged(network, network not in unplugged))
        if disconnected != self._disconnected:
            self._disconnected = disconnected
            self._machine.deliver(ev.InterfacesChanged(disconnected))

    def carries(self, group: str) -> bool:
        """Return True if the cable to the VM's network is connected."""
        if group in self._datacenter.disconnected:
            return False
        if not self._out:
            return True
        cluster = self._datacenter.definition
        return not any(role.name == group and cluster.link_of(role.vm.network) in self._out for role in cluster.groups)

    def deliver(self, group: str, fencing_token: FencingToken, request: gio.Append | gio.Check) -> bool:
        """Deliver a client's request to the VM. Return False if the VM is unreachable or not running here."""
        machine = self._machine
        sim = machine.vms.get(group)
        if not machine.alive or sim is None or sim.fencing_token != fencing_token or not self.carries(group):
            return False
        delay = self._round_trip_us(group) if self._datacenter.shaper.rules else 0
        if delay:
            self._datacenter.after(delay, self._arrives, group, fencing_token, request)
        elif delay is not None:
            sim.deliver(request)
        return delay is not None

    def _round_trip_us(self, group: str) -> int | None:
        """Return what an impaired network adds to a request and its reply. The request waits for both."""
        cluster = self._datacenter.definition
        links = [cluster.link_of(role.vm.network) for role in cluster.groups if role.name == group]
        outward = [Hop(LinkKind.NETWORK, self._machine.node, link) for link in links]
        return self._datacenter.shaper.stream_delay((*way_back(outward), *outward), SMALL_REQUEST_BYTES)

    def _arrives(self, group: str, fencing_token: FencingToken, request: gio.Append | gio.Check) -> None:
        sim = self._machine.vms.get(group)
        if self._machine.alive and sim is not None and sim.fencing_token == fencing_token:
            sim.deliver(request)


class Clients:
    """One client per VM, which appends records and reports acknowledgements to the watcher.

    Clients locate a VM only through its address announcements. They usually follow the newest announcement, but
    occasionally use the previous one.
    """

    def __init__(self, world: Datacenter, every_us: int) -> None:
        self._world = world
        self._every_us = every_us
        self.interval_s = every_us / US_PER_S
        self.listener = ClientListener()
        self.serving: dict[str, tuple[FencingToken, NodeId]] = {}
        self._before: dict[str, tuple[FencingToken, NodeId]] = {}
        self._open: dict[int, OpenWrite] = {}
        self.slow_writes: list[SlowWrite] = []
        self._held: dict[str, list[int]] = {}
        self._departed: dict[str, tuple[FencingToken, int]] = {}  # and until when the old host keeps requests
        self._checks: dict[int, ClientCheck] = {}
        self._unserved_since: dict[str, int] = {}
        self._tickets = 0
        self.request_count = 0
        self.acknowledged_count = 0
        self.has_filled_disk = False
        self._names = {group.name for group in world.initial.groups if not group.resources}

    def start(self) -> None:
        for group in (g for g in self._world.definition.groups if not g.resources):
            self._world.after(self._world.random.randrange(self._every_us), self._append, group.name)

    def announced(self, group: str, fencing_token: FencingToken, node: NodeId) -> None:
        """Record a VM's new location, unless a higher fencing token was already announced."""
        if group not in self._names:  # a VM that was added gets its own client
            self._names.add(group)
            self._world.after(self._every_us, self._append, group)
        if fencing_token > self.serving.get(group, (0, 0))[0]:
            if group in self.serving:
                self._before[group] = self.serving[group]
            self.serving[group] = (fencing_token, node)

    def _append(self, group: str) -> None:
        self._world.after(self._every_us, self._append, group)
        before = self._before.get(group)
        if before is not None and self._world.random.random() < STALE:
            self._send(group, *before, is_stale=True)
        else:
            self.write(group)

    def write(self, group: str, payload: bytes = b"") -> None:
        """Send one write to the VM's newest address, if it has announced one."""
        if group in self.serving:
            self._unserved_since.setdefault(group, self._world.now)
            self._send(group, *self.serving[group], payload)
        else:
            self.listener.not_sent(group)

    def unserved_us(self, group: str) -> int:
        """Return for how long the VM's client has been writing without any acknowledgement."""
        return self._world.now - self._unserved_since.get(group, self._world.now)

    def check(self, groups: Iterable[str]) -> ClientCheck:
        """Send a client check to each VM. The replies arrive as the simulation runs, until `end_check`."""
        check = ClientCheck()
        for group in groups:
            self._tickets += 1
            check.waiting[self._tickets] = group
            self._checks[self._tickets] = check
            self._send_check(group, self._tickets)
        return check

    def _send_check(self, group: str, ticket: int) -> None:
        if group not in self.serving:
            self.checked(ticket, error="its address is not announced")
            return
        fencing_token, node = self.serving[group]
        host = self._world.hosts[node]
        if not host.cables.carries(group):
            self.checked(ticket, error=f"its network is disconnected on {host.name}")
        elif not host.cables.deliver(group, fencing_token, gio.Check(ticket)):
            self.checked(ticket, error=f"the connection to {host.name} failed")

    def checked(self, ticket: int, *, error: str) -> None:
        """Record the result of one VM's check, unless the client has stopped waiting."""
        if (check := self._checks.pop(ticket, None)) is not None:
            group = check.waiting.pop(ticket)
            if error:
                check.errors[group] = error
        else:
            self.listener.succeeded(ticket, 0)  # a request to a real VM
            self._close(ticket, acknowledged=True)

    def end_check(self, check: ClientCheck) -> dict[str, str]:
        """Stop waiting, and return the error of each VM that has not passed the check."""
        for ticket in list(check.waiting):
            self.checked(ticket, error=NO_REPLY)
        return check.errors

    def _send(
        self, group: str, fencing_token: FencingToken, node: NodeId, payload: bytes = b"", *, is_stale: bool = False
    ) -> None:
        self._tickets += 1
        payload = payload or b"%d" % self._tickets
        self.request_count += 1
        self._open[self._tickets] = OpenWrite(group, payload, self._world.now)
        receiver = self._world.hosts[node].vms.get(group)
        self.listener.sent(self._tickets, group, payload, receiver, is_stale=is_stale)
        self._deliver(self._tickets, fencing_token, node)

    def _deliver(self, ticket: int, fencing_token: FencingToken, node: NodeId) -> None:
        request = self._open[ticket]
        host = self._world.hosts[node]
        if host.cables.deliver(request.group, fencing_token, gio.Append(ticket, request.payload)):
            return
        old_token, until = self._departed.get(request.group, (0, 0))
        awaits_address = old_token == fencing_token and self._world.now < until
        if awaits_address and host.alive and host.cables.carries(request.group):
            self._held.setdefault(request.group, []).append(ticket)
        else:
            del self._open[ticket]
            self.listener.failed(ticket, f"the connection to {host.name} failed")

    def acknowledged(self, sim: VmInstance, ticket: int, sequence: int) -> None:
        self.has_filled_disk |= sequence >= sim.core.max_sequence
        self.listener.succeeded(ticket, sequence)
        request = self._close(ticket, acknowledged=True)
        if request is not None:
            self._world.watcher.acknowledged(sim, sequence, request.payload)

    def refused(self, group: str, refusal: gio.Refuse) -> None:
        """End a refused request. If the VM is migrating, the old host keeps the request to forward it later."""
        ticket = refusal.ticket
        if refusal.code == "moved" and (ticket in self._open or ticket in self._checks):
            self._held.setdefault(group, []).append(ticket)
        elif ticket in self._checks:
            self.checked(ticket, error=refusal.reason)
        else:
            self.listener.failed(ticket, refusal.reason)
            self._close(ticket, acknowledged=False)

    def _close(self, ticket: int, *, acknowledged: bool) -> OpenWrite | None:
        request, now = self._open.pop(ticket, None), self._world.now
        if request is not None and acknowledged:
            self.acknowledged_count += 1
            self._unserved_since.pop(request.group, None)
        if request is not None and now - request.sent_at > SLOW_WRITE_US:
            self.slow_writes.append(SlowWrite(request.group, request.sent_at, now, acknowledged))
        return request

    def departed(self, group: str, fencing_token: FencingToken) -> None:
        """Note that a VM has left by live migration. The old host keeps new requests until it can forward them."""
        self._departed[group] = fencing_token, self._world.now + HOLD_US

    def redirected(self, group: str) -> None:
        """Forward the requests that the old host kept during a live migration."""
        where = self.serving.get(group)
        self._before.pop(group, None)  # the old host now forwards late requests too
        self._departed.pop(group, None)
        for ticket in self._held.pop(group, []):
            if ticket in self._checks:
                self._send_check(group, ticket)
            if ticket in self._open and where is not None:
                self._deliver(ticket, *where)
