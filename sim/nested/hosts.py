"""The host cluster of a nested lab: its hosts and VMs tell `VmListener` what becomes of each VM that is a guest node.

Hosts and VMs behave as everywhere else. What runs inside a VM learns of its host only through the VM, which runs,
stands still, goes on elsewhere, or is off.
"""

from __future__ import annotations

from typing import Final

from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import NodeId, VmHealth
from model.storage.damage import Damage
from node.core.database.bootstrap import founded
from node.core.guest import interface as gio
from node.core.guest.health import InjectedFaults
from node.core.interface import effects as ef
from node.core.quorum.force_quorum import Start
from sim.checkers.lab import Lab
from sim.world.machine import Machine
from sim.world.vm import Clients, Host, SimGuest, guest_of

JOURNAL_BLOCKS: Final = 32_768
"""Size of each VM's disk: a guest node saves all that it must remember there, next to what clients write."""


class VmListener:
    """Is told what becomes of the VMs. Does nothing with it; `NestedLab` overrides that."""

    def lives_in(self, group: str) -> bool:
        """Whether a guest node runs in this VM."""
        return False

    def came_up(self, sim: HostedVm, effect: gio.Online) -> None:
        """A VM serves: it has booted, or goes on from its memory."""

    def held(self, sim: HostedVm, why: str) -> None:
        """A VM stands still."""

    def released(self, sim: HostedVm, why: str) -> None:
        """A VM goes on where it was."""

    def left(self, sim: HostedVm) -> None:
        """A VM is off here, and its memory is kept: it goes on from there."""

    def off(self, sim: HostedVm) -> None:
        """A VM is off, and what was in its memory is gone."""

    def service_failed(self, sim: HostedVm) -> None:
        """What a VM serves its clients with has crashed."""

    def written(self, ticket: int, sequence: int) -> bool:
        """A record is on the disk of a VM; whether it was a guest node's."""
        return False

    def refused(self, ticket: int, code: str) -> bool:
        """A record will not be written; whether it was a guest node's."""
        return False


class SystemDisk(InjectedFaults):
    """What is wrong in the VM of a guest node: a failed application or a virus does not keep the node from saving."""

    def filtered(self, event: gio.GuestEvent) -> tuple[gio.GuestEvent | None, tuple[gio.Refuse, ...]]:
        """As for every VM, but what the node itself saves is refused only if the disk is full or the VM hangs."""
        own = isinstance(event, gio.Append) and event.ticket < 0 and self.health is not VmHealth.SILENT
        if own and not self.damage & Damage.DISK_FULL:
            return event, ()
        return super().filtered(event)


class HostedVm(SimGuest):
    """A VM in which a guest node runs."""

    __slots__ = ("_listener",)

    def __init__(self, world: HostWorld, machine: Machine, effect: ef.StartVm) -> None:
        super().__init__(world, machine, effect.group, effect.generation, guest_of(machine, effect))
        self.injected = SystemDisk()
        self._listener = world.listener

    @property
    def machine(self) -> Host:
        """The host that it runs on."""
        return self._machine

    @property
    def lives(self) -> bool:
        """Whether it is still there on its host, which may be frozen."""
        return self._machine.alive and not self._over

    def handle(self, event: gio.GuestEvent) -> None:
        """As every VM does; from the moment it is saved or paused, what runs in it stands still too."""
        if self._over:
            return
        if isinstance(event, gio.Save | gio.Pause):
            self._listener.held(self, "move")
        elif isinstance(event, gio.ShutDown):
            self._listener.off(self)
        super().handle(event)
        if isinstance(event, gio.Continue) and not self._over:
            self._listener.released(self, "move")

    def _online(self, effect: gio.Online) -> None:
        super()._online(effect)
        self._listener.came_up(self, effect)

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

    def _frozen(self, effect: gio.Frozen) -> None:
        super()._frozen(effect)
        self._listener.held(self, "disk")

    def _thawed(self, effect: gio.Thawed) -> None:
        super()._thawed(effect)
        self._listener.released(self, "disk")


class HostMachine(Machine):
    """A host some of whose VMs are guest nodes."""

    def __init__(self, world: HostWorld, node: NodeId) -> None:
        self._listener = world.listener
        self._hosts = world
        super().__init__(world, node, founded(world.definition, node))

    def _hosted(self) -> list[HostedVm]:
        return [sim for sim in self.guests.values() if isinstance(sim, HostedVm)]

    def _switch_on(self, effect: ef.StartVm) -> SimGuest:
        if self._listener.lives_in(effect.group):
            return HostedVm(self._hosts, self, effect)
        return super()._switch_on(effect)

    def kill(self) -> None:
        """SIGKILL: all that runs in its VMs dies with it."""
        hosted = self._hosted()
        super().kill()
        for sim in hosted:
            self._listener.off(sim)

    def _begin(self, how: Start) -> None:
        for sim in self._hosted():
            self._listener.off(sim)
        super()._begin(how)

    def freeze(self, effects: int = 0) -> None:
        """SIGSTOP, and whatever runs in its VMs stands still as well."""
        super().freeze(effects)
        self._stand_still()

    def _count_down(self) -> None:
        super()._count_down()
        self._stand_still()

    def _stand_still(self) -> None:
        if self.frozen:
            for sim in self._hosted():
                self._listener.held(sim, "host")

    def thaw(self) -> None:
        """SIGCONT: the host and what runs in its VMs go on, in either order."""
        hosted = self._hosted() if self.frozen else []
        guests_first = bool(hosted) and self._hosts.random.random() < 0.5
        if guests_first:
            self._go_on(hosted)
        super().thaw()
        if not guests_first and not self.frozen:
            self._go_on(hosted)

    def _go_on(self, hosted: list[HostedVm]) -> None:
        for sim in hosted:
            if sim.lives:
                self._listener.released(sim, "host")

    def break_vm(self, group: str, how: str) -> None:
        """A VM hangs, and what runs in it with it; or what it serves its clients with crashes."""
        super().break_vm(group, how)
        sim = self.guests.get(group)
        if self.alive and isinstance(sim, HostedVm):
            if sim.injected.health is VmHealth.SILENT:
                self._listener.held(sim, "hang")
            elif sim.injected.failed:
                self._listener.service_failed(sim)


class HostClients(Clients):
    """Clients, and guest nodes that save what they must remember on the disks of their VMs."""

    def __init__(self, world: HostWorld, every_us: int) -> None:
        super().__init__(world, every_us)
        self._listener = world.listener

    def acknowledged(self, group: str, ticket: int, sequence: int) -> None:
        """A record is on the LUN."""
        if not self._listener.written(ticket, sequence):
            super().acknowledged(group, ticket, sequence)

    def refused(self, group: str, ticket: int, code: str) -> None:
        """A record will not be written, or perhaps has been."""
        if not self._listener.refused(ticket, code):
            super().refused(group, ticket, code)


class HostWorld(Lab):
    """A host cluster with guest nodes in its VMs."""

    def __init__(self, definition: ClusterDefinition, seed: int, listener: VmListener, append_every_us: int) -> None:
        super().__init__(definition, seed, append_every_us=append_every_us)
        self.listener = listener
        self.lun_blocks = JOURNAL_BLOCKS
        for node in definition.nodes:
            self.machines[node.id] = HostMachine(self, node.id)
        self.clients = HostClients(self, append_every_us)
