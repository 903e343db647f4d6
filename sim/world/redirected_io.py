"""The paths of a simulated machine to the array, including redirected ones that another machine carries.

A redirected path behaves like any other, with one more wire and the carrier's process in between. A frozen carrier
passes on what it has taken once it thaws, in order and however late. When a carrier dies, the stream breaks on both
sides.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, ClassVar

from model.cluster.vocabulary import NodeId, PathName
from model.storage.scsi import Result
from node.core.interface import effects as ef
from node.core.interface import events as ev

from .array import LINK_HIGH_US, Batch, Link
from .network import PEER_HIGH_US, PEER_LOW_US
from .vm import Datacenter, Host

LOOK_EVERY_US = 20_000
"""How soon a frozen carrier is looked at again."""


class RedirectedLink(Link):
    """One node's path through a carrier."""

    redirected: ClassVar[bool] = True

    def __init__(self, world: Datacenter, machine: Host, path: PathName, carrier: NodeId) -> None:
        super().__init__(world, world.array, machine, path)
        self._datacenter = world
        self._carrier = carrier
        self._way: Link | None = None  # the carrier's own path that this session goes over
        self._stuck: list[tuple[int, Batch | None]] = []  # what a frozen carrier has taken

    def _lets_in(self) -> bool:
        own = (link for link in self._via.links.values() if not link.redirected and link.works)
        self._way = next(own, None)
        return super()._lets_in() and not self._via.frozen and self._passes(out=True, back=True)

    @property
    def _via(self) -> Host:
        return self._datacenter.hosts[self._carrier]

    def _passes(self, *, out: bool = False, back: bool = False) -> bool:
        """Whether the carrier lets through what is sent to the array (`out`) and what it answers (`back`)."""
        cut, carrier = self._datacenter.network.peer_cut, self._via
        if (out and (self.node, self._carrier) in cut) or (back and (self._carrier, self.node) in cut):
            return False
        return carrier.alive and self._way is not None and self._way.works

    def _detour(self) -> int:
        low, high = PEER_LOW_US, PEER_HIGH_US
        return int((low + self._world.random.random() * (high - low)) * self._datacenter.network.slowness)

    def _arrives(self, session: int, batch: Batch | None) -> None:
        if self._via.frozen or self._stuck:
            self._stuck.append((session, batch))
            if len(self._stuck) == 1:
                self._world.after(LOOK_EVERY_US, self._pass_on)
        elif self._passes(out=True):
            super()._arrives(session, batch)

    def _pass_on(self) -> None:
        """Pass on what a frozen carrier has taken, or look again later if it is still frozen."""
        if self._via.frozen and self._stuck:
            self._world.after(LOOK_EVERY_US, self._pass_on)
            return
        stuck, self._stuck = self._stuck, []
        for session, batch in stuck:
            self._arrives(session, batch)

    def _answers_arrive(self, session: int | None, answers: list[tuple[int, Result]]) -> None:
        if self._via.frozen:
            self._world.after(LOOK_EVERY_US, self._answers_arrive, session, answers)
        elif self._passes(back=True):
            super()._answers_arrive(session, answers)

    def carrier_died(self, node: NodeId) -> None:
        """The stream breaks on both sides; what the carrier had taken dies with it."""
        if node != self._carrier:
            return
        self._stuck = []
        if self.session is not None:
            self._world.after(LINK_HIGH_US, self._array.logout, self.session)
            self._world.after(1, self._breaks, self.session)

    def _breaks(self, session: int) -> None:
        if session == self.session:
            self.broken()


class Ways:
    """All paths of one machine, its own and those that others carry."""

    def __init__(self, world: Datacenter, machine: Host) -> None:
        self._world = world
        self._machine = machine

    def performs(self) -> dict[type, Callable[[Any], None]]:
        """What to do for each kind of effect."""
        return {
            ef.OpenRedirection: self._open,
            ef.CloseRedirection: self._close,
            ef.UsePath: self._use,
        }

    def _use(self, effect: ef.UsePath) -> None:
        sim, link = self._machine.guests.get(effect.group), self._machine.links.get(effect.path)
        if (
            sim is not None
            and link is not None
            and sim.generation == effect.generation
            and link.session == effect.login
        ):
            sim.deliver(ev.PathChanged(effect.path, True))

    def _open(self, effect: ef.OpenRedirection) -> None:
        self._give_up(effect.path)
        link = RedirectedLink(self._world, self._machine, effect.path, effect.carrier)
        self._machine.links[effect.path] = link
        self._world.after(1000, link.connect)

    def _close(self, effect: ef.CloseRedirection) -> None:
        if self._give_up(effect.path):
            self._world.after(1, self._tell, self._machine.life, effect.path)

    def end(self) -> None:
        """Give up all redirected paths: the cluster service starts anew and knows of none."""
        for path in [path for path, link in self._machine.links.items() if link.redirected]:
            self._give_up(path)

    def carrier_died(self) -> None:
        """The process of this machine is gone, and with it what it carries for others."""
        for machine in self._world.hosts.values():
            for link in machine.links.values():
                link.carrier_died(self._machine.node)

    def _give_up(self, path: PathName) -> bool:
        link = self._machine.links.pop(path, None)
        if link is not None:
            link.give_up()
        return link is not None

    def _tell(self, life: int, path: PathName) -> None:
        """Tell the VMs that the path is gone; the cluster service knows already."""
        machine = self._machine
        if life == machine.life and path not in machine.links:
            for sim in tuple(machine.guests.values()):
                sim.deliver(ev.PathChanged(path, False))
