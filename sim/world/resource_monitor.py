"""A simulated resource monitor (RHS).

Each call completes once, after a random delay, unless the monitor dies first. Dependencies and restart policies are
handled by the node core.
"""

from typing import Final

from model.cluster.resources import EntryPoint
from model.cluster.vocabulary import US_PER_MS, FencingToken
from node.core.interface import effects as ef
from node.core.interface import events as ev

from .interface import NodeProcess
from .simulation import Simulation

SLOWEST_US: Final = 200 * US_PER_MS
"""Maximum duration of a call, unless the monitor hangs."""
RESTART_US: Final = 20 * US_PER_MS
"""Delay between the death of a monitor and the start of its replacement."""


class Hosted:
    """The state of a resource that has been called at least once."""

    def __init__(self, fencing_token: FencingToken) -> None:
        self.fencing_token = fencing_token
        self.online = False
        self.dead = False
        """True if the resource is online but has silently failed."""
        self.call = 0
        """The token of the latest state-changing call. Earlier calls that are still pending have no effect."""


class SimMonitor:
    def __init__(self, world: Simulation, machine: NodeProcess) -> None:
        self._world = world
        self._machine = machine
        self.run_id = 0
        self._dead = False
        """True from the time the monitor crashes until the crash is detected. Calls are dropped during that time."""
        self.stuck = False
        """While True, no call returns."""
        self.hosted: dict[tuple[str, str], Hosted] = {}
        self.refuses: set[str] = set()
        """Resources that fail to come online on this machine."""

    def begin(self) -> None:
        """Reset the monitor, dropping all resources and pending calls."""
        self.run_id += 1
        self._dead = self.stuck = False
        self.hosted = {}

    def online(self, group: str) -> dict[str, FencingToken]:
        """Return the group's online resources with their fencing tokens."""
        found = self.hosted.items()
        return {name: resource.fencing_token for (of, name), resource in found if of == group and resource.online}

    def has_dead_resource(self, group: str) -> bool:
        """Return True if a resource of the group has failed, and the cluster has not yet noticed."""
        return any(hosted.dead for (owner, _), hosted in self.hosted.items() if owner == group)

    def groups(self) -> set[str]:
        """Return the groups that have an online resource here."""
        return {group for (group, _), resource in self.hosted.items() if resource.online}

    # Effects

    def call(self, effect: ef.CallResource) -> None:
        if self._dead:
            return
        self._world.watcher.resource_called(self._machine, effect, self.online(effect.group))
        key = (effect.group, effect.resource.name)
        hosted = self.hosted.setdefault(key, Hosted(effect.fencing_token))
        if effect.entry in (EntryPoint.ONLINE, EntryPoint.OFFLINE, EntryPoint.TERMINATE):
            hosted.call = effect.token
        delay = 1 + int(self._world.random.random() * SLOWEST_US)
        self._world.after(delay, self._done, self.run_id, effect, hosted)

    def restart(self, _: ef.RestartMonitor) -> None:
        self.crash()

    def crash(self) -> None:
        """Kill the monitor and its resources. The node starts a new one."""
        if self._machine.alive and not self._dead:
            self.begin()
            self._dead = True
            self._world.after(RESTART_US, self._restarted, self._machine.run_id)

    def _restarted(self, run_id: int) -> None:
        if self._machine.run_id == run_id and self._machine.frozen:
            self._world.after(RESTART_US, self._restarted, run_id)  # a frozen node cannot restart it
        elif self._machine.run_id == run_id:
            self._dead = False
            self._machine.deliver(ev.MonitorDied("its process exited"))

    def _done(self, run_id: int, effect: ef.CallResource, hosted: Hosted) -> None:
        if run_id != self.run_id:
            return
        if self.stuck:
            self._world.after(SLOWEST_US, self._done, run_id, effect, hosted)
            return
        entry, name = effect.entry, effect.resource.name
        ok, reason = True, ""
        changes = entry in (EntryPoint.ONLINE, EntryPoint.OFFLINE, EntryPoint.TERMINATE)
        if changes and hosted.call != effect.token:
            ok, reason = False, "a later call superseded this one"
        elif entry is EntryPoint.ONLINE and name in self.refuses:
            ok, reason = False, "the resource failed to come online"
        elif changes:
            hosted.online, hosted.dead = entry is EntryPoint.ONLINE, False
            hosted.fencing_token = effect.fencing_token
        else:
            ok = hosted.online and not hosted.dead
            reason = "" if ok else "the resource has stopped working"
        self._machine.deliver(ev.ResourceReplied(effect.token, ok, reason))

    # Faults

    def kill_resource(self, name: str) -> None:
        """Make a resource fail silently, if it is online here."""
        for (_, of), hosted in self.hosted.items():
            if of == name and hosted.online:
                hosted.dead = True
