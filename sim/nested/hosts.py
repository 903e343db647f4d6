"""The host cluster of a nested lab, which reports the state of each guest node's VM to a `VmListener`.

Hosts and VMs behave as in any other lab. A guest node sees its host only through its VM, which runs, stalls, moves or
stops.
"""

from typing import Final

from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import NodeId, VmHealth
from model.storage.damage import Damage
from node.core.database.bootstrap import founded
from node.core.disk.interface import Frozen, Thawed
from node.core.interface import effects as ef
from node.core.quorum.force_quorum import Start
from node.core.vm import interface as gio
from node.core.vm.health import InjectedFaults
from sim.checkers.lab import CheckedWorld
from sim.world.interface import VmInstance
from sim.world.machine import Machine
from sim.world.vm import Clients, SimulatedHost, SimulatedVm

JOURNAL_BLOCKS: Final = 32_768
"""Size of each VM's disk, which holds the guest node's saves as well as client writes."""


class VmListener:
    """Receives VM state changes. Implemented by `NestedLab`; the defaults do nothing."""

    def has_guest_node(self, group: str) -> bool:
        """Return True if a guest node runs in this VM."""
        return False

    def came_up(self, sim: HostedVm, effect: gio.VmOnline) -> None:
        """Called when a VM has booted or resumed from its memory."""

    def held(self, sim: HostedVm, why: str) -> None:
        """Called when a VM stalls."""

    def released(self, sim: HostedVm, why: str) -> None:
        """Called when a stalled VM continues."""

    def left(self, sim: HostedVm) -> None:
        """Called when a VM has migrated away or been saved, keeping its memory."""

    def off(self, sim: HostedVm) -> None:
        """Called when a VM has stopped and lost its memory."""

    def service_failed(self, sim: HostedVm) -> None:
        """Called when the cluster service inside a VM has crashed."""

    def written(self, sim: VmInstance, ticket: int, sequence: int) -> bool:
        """Handle a completed write. Return True if it was a guest node's save."""
        return False

    def refused(self, ticket: int, code: str) -> bool:
        """Handle a refused write. Return True if it was a guest node's save."""
        return False


class SimulatedSystemDisk(InjectedFaults):
    """The faults injected into a guest node's VM. The node can save its state despite a failed application."""

    def filter_event(self, event: gio.VmEvent) -> tuple[gio.VmEvent | None, tuple[gio.Refuse, ...]]:
        """Filter events as usual, but refuse the node's saves only if the disk is full or the VM hangs."""
        own = isinstance(event, gio.Append) and event.ticket < 0 and self.health is not VmHealth.SILENT
        if own and not self.damage & Damage.DISK_FULL:
            return event, ()
        return super().filter_event(event)


class HostedVm(SimulatedVm):
    """A VM that contains a guest node."""

    def __init__(self, world: HostWorld, machine: Machine, effect: ef.StartVm) -> None:
        super().__init__(world, machine, effect)
        self.injected = SimulatedSystemDisk()
        self._is_suspended = False
        self._listener = world.vm_listener

    @property
    def machine(self) -> SimulatedHost:
        return self._machine

    @property
    def exists(self) -> bool:
        """True if the VM still exists on its host, which may be frozen."""
        return self._machine.alive and not self._over

    def handle(self, event: gio.VmEvent) -> None:
        """Handle an event, stalling the guest node while the VM is saved or paused."""
        if self._over:
            return
        if isinstance(event, gio.SaveState | gio.PauseForMigration):
            self._listener.held(self, "move")
        elif isinstance(event, gio.ShutDown):
            self._listener.off(self)
        elif isinstance(event, gio.Suspend):
            self._is_suspended = event.suspended
            self._pass_on_suspension()
        super().handle(event)
        if isinstance(event, gio.Continue) and not self._over:
            self._listener.released(self, "move")

    def _online(self, effect: gio.VmOnline) -> None:
        super()._online(effect)
        self._listener.came_up(self, effect)
        self._pass_on_suspension()  # a paused VM stays paused after a move

    def _pass_on_suspension(self) -> None:
        if self._is_suspended:
            self._listener.held(self, "pause")
        else:
            self._listener.released(self, "pause")

    def _stopped(self, effect: gio.Stopped) -> None:
        if effect.cause in ("moved", "saved"):
            self._listener.left(self)
        else:
            self._listener.off(self)
        super()._stopped(effect)

    def _damaged(self, effect: gio.Damaged) -> None:
        super()._damaged(effect)
        if self.injected.failed:
            self._listener.service_failed(self)

    def _frozen(self, effect: Frozen) -> None:
        super()._frozen(effect)
        self._listener.held(self, "disk")

    def _thawed(self, effect: Thawed) -> None:
        super()._thawed(effect)
        self._listener.released(self, "disk")


class HostMachine(Machine):
    """A host whose VMs may contain guest nodes."""

    def __init__(self, world: HostWorld, node: NodeId) -> None:
        self._listener = world.vm_listener
        self._hosts = world
        super().__init__(world, node, founded(world.definition, node, images_written=True))

    def _hosted(self) -> list[HostedVm]:
        return [sim for sim in self.vms.values() if isinstance(sim, HostedVm)]

    def _switch_on(self, effect: ef.StartVm) -> SimulatedVm:
        if effect.boots and self._listener.has_guest_node(effect.group):
            return HostedVm(self._hosts, self, effect)
        return super()._switch_on(effect)

    def kill(self) -> None:
        """Kill the host and the guest nodes in its VMs."""
        hosted = self._hosted()
        super().kill()
        for sim in hosted:
            self._listener.off(sim)

    def _begin(self, how: Start) -> None:
        for sim in self._hosted():
            self._listener.off(sim)
        super()._begin(how)

    def freeze(self, effects: int = 0) -> None:
        """Freeze the host and the guest nodes in its VMs."""
        super().freeze(effects)
        self._stall_vms()

    def _count_down(self) -> None:
        super()._count_down()
        self._stall_vms()

    def _stall_vms(self) -> None:
        if self.frozen:
            for sim in self._hosted():
                self._listener.held(sim, "host")

    def thaw(self) -> None:
        """Thaw the host and its guest nodes, in random order."""
        hosted = self._hosted() if self.frozen else []
        nested_first = bool(hosted) and self._hosts.random.random() < 0.5
        if nested_first:
            self._release_vms(hosted)
        super().thaw()
        if not nested_first and not self.frozen:
            self._release_vms(hosted)

    def _release_vms(self, hosted: list[HostedVm]) -> None:
        for sim in hosted:
            if sim.exists:
                self._listener.released(sim, "host")

    def break_vm(self, group: str, how: str) -> None:
        """Inject a VM fault, and stall or kill the guest node accordingly."""
        super().break_vm(group, how)
        sim = self.vms.get(group)
        if self.alive and isinstance(sim, HostedVm):
            if sim.injected.health is VmHealth.SILENT:
                self._listener.held(sim, "hang")
            elif sim.injected.failed:
                self._listener.service_failed(sim)


class HostClients(Clients):
    """Routes write results to the clients or, for saves, to the guest nodes."""

    def __init__(self, world: HostWorld, every_us: int) -> None:
        super().__init__(world, every_us)
        self._listener = world.vm_listener

    def acknowledged(self, sim: VmInstance, ticket: int, sequence: int) -> None:
        if not self._listener.written(sim, ticket, sequence):
            super().acknowledged(sim, ticket, sequence)

    def refused(self, group: str, refusal: gio.Refuse) -> None:
        if not self._listener.refused(refusal.ticket, refusal.code):
            super().refused(group, refusal)


class HostWorld(CheckedWorld):
    """A host cluster with guest nodes in its VMs."""

    def __init__(self, definition: ClusterDefinition, seed: int, listener: VmListener, append_every_us: int) -> None:
        super().__init__(definition, seed, append_every_us=append_every_us)
        self.vm_listener = listener
        self.lun_blocks = JOURNAL_BLOCKS
        for node in definition.nodes:
            self.machines[node.id] = HostMachine(self, node.id)
        self.clients = HostClients(self, append_every_us)
