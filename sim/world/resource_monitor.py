"""A simulated resource monitor: the resources that it hosts on one machine, how long calls take, and how it dies.

Carries out each call after a random time and answers it once; calls to a monitor that dies get no answer. It knows
nothing of dependencies or policies: `resource_control` in the core decides which calls are made.
"""

from __future__ import annotations

from typing import Final

from model.cluster.resources import EntryPoint
from model.cluster.vocabulary import US_PER_MS, Generation
from node.core.interface import effects as ef
from node.core.interface import events as ev

from .interface import NodeProcess
from .simulation import Simulation

SLOWEST_US: Final = 200 * US_PER_MS
"""The longest time that a call takes, unless the monitor is stuck."""
REBORN_US: Final = 20 * US_PER_MS
"""Time from the death of a monitor to the start of the next one."""


class Hosted:
    """One resource that was called at least once."""

    __slots__ = ("call", "dead", "generation", "online")

    def __init__(self, generation: Generation) -> None:
        self.generation = generation
        self.online = False
        self.dead = False
        """It is online and does not work any more."""
        self.call = 0
        """Token of the newest call that changes it: an older one takes no effect any more."""


class SimMonitor:
    """The resource monitor of one machine."""

    def __init__(self, world: Simulation, machine: NodeProcess) -> None:
        self._world = world
        self._machine = machine
        self.life = 0
        self._dead = False
        """It has died, and nobody has noticed: calls reach nobody."""
        self.stuck = False
        """No call returns, until the monitor is ended."""
        self.hosted: dict[tuple[str, str], Hosted] = {}
        self.refuses: set[str] = set()
        """Resources that do not come online here."""

    def begin(self) -> None:
        """A new life of the machine's service: nothing of the last one is left."""
        self.life += 1
        self._dead = self.stuck = False
        self.hosted = {}

    def online(self, group: str) -> dict[str, Generation]:
        """The resources of a group that are online here, each with its generation."""
        found = self.hosted.items()
        return {name: each.generation for (of, name), each in found if of == group and each.online}

    def groups(self) -> set[str]:
        """Groups of which anything is online here."""
        return {group for (group, _), each in self.hosted.items() if each.online}

    # effects

    def call(self, effect: ef.CallResource) -> None:
        """CallResource."""
        if self._dead:
            return
        self._world.watcher.resource_called(self._machine, effect, self.online(effect.group))
        key = (effect.group, effect.resource.name)
        hosted = self.hosted.setdefault(key, Hosted(effect.generation))
        if effect.entry in (EntryPoint.ONLINE, EntryPoint.OFFLINE, EntryPoint.TERMINATE):
            hosted.call = effect.token
        delay = 1 + int(self._world.random.random() * SLOWEST_US)
        self._world.after(delay, self._done, self.life, effect, hosted)

    def restart(self, _: ef.RestartMonitor) -> None:
        """RestartMonitor."""
        self.crash()

    def crash(self) -> None:
        """The monitor dies with all that it hosts; its node starts another one."""
        if self._machine.alive and not self._dead:
            self.begin()
            self._dead = True
            self._world.after(REBORN_US, self._reborn, self._machine.life)

    def _reborn(self, life: int) -> None:
        if self._machine.life == life and self._machine.frozen:
            self._world.after(REBORN_US, self._reborn, life)  # a frozen node starts no other monitor
        elif self._machine.life == life:
            self._dead = False
            self._machine.deliver(ev.MonitorDied("its process has ended"))

    def _done(self, life: int, effect: ef.CallResource, hosted: Hosted) -> None:
        if life != self.life:
            return
        if self.stuck:
            self._world.after(SLOWEST_US, self._done, life, effect, hosted)
            return
        entry, name = effect.entry, effect.resource.name
        ok, reason = True, ""
        changes = entry in (EntryPoint.ONLINE, EntryPoint.OFFLINE, EntryPoint.TERMINATE)
        if changes and hosted.call != effect.token:
            ok, reason = False, "it was overtaken"
        elif entry is EntryPoint.ONLINE and name in self.refuses:
            ok, reason = False, "it refuses"
        elif changes:
            hosted.online, hosted.dead = entry is EntryPoint.ONLINE, False
            hosted.generation = effect.generation
        else:
            ok = hosted.online and not hosted.dead
            reason = "" if ok else "it does not work any more"
        self._machine.deliver(ev.ResourceReplied(effect.token, ok, reason))

    # faults

    def kill_resource(self, name: str) -> bool:
        """A resource stops working without a word, if it is online here."""
        for (_, of), hosted in self.hosted.items():
            if of == name and hosted.online:
                hosted.dead = True
                return True
        return False
