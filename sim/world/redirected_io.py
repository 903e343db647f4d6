"""Simulated redirected I/O: paths to the array that go through another node, called the carrier.

A redirected path adds a cluster network and the carrier's process to a normal path. A frozen carrier queues commands
and forwards them in order whenever it resumes. If the carrier dies, both ends lose the session.
"""

from collections.abc import Callable
from typing import Any, ClassVar

from model.cluster.vocabulary import NodeId, PathName
from model.links.table import Hop, LinkKind, call_hops
from model.storage.scsi import Result
from node.core.disk.interface import PathAllowed
from node.core.interface import effects as ef
from node.core.interface import events as ev

from .array import LINK_HIGH_US, ArrayPath, Batch
from .network import PEER_HIGH_US, PEER_LOW_US
from .vm import Datacenter, SimulatedHost

POLL_US = 20_000
"""Polling interval while the carrier is frozen."""


class RedirectedLink(ArrayPath):
    redirected: ClassVar[bool] = True

    def __init__(self, world: Datacenter, machine: SimulatedHost, effect: ef.OpenRedirection) -> None:
        super().__init__(world, world.array, machine, effect.path)
        self._datacenter = world
        self._carrier = effect.carrier
        self.bus = effect.network
        self._way: ArrayPath | None = None  # the carrier's direct path that this session uses
        self._stuck: list[tuple[int, Batch | None]] = []  # batches queued at a frozen carrier

    def _can_log_in(self) -> bool:
        own = (link for link in self._via.links.values() if not link.redirected and link.works)
        self._way = next(own, None)
        if self._way is not None:
            to_carrier = call_hops(self.node, self._carrier, self.bus)
            self._hops = (*to_carrier, Hop(LinkKind.ARRAY, self._carrier, self._way.path))
        return super()._can_log_in() and not self._via.frozen and self._passes(out=True, back=True)

    @property
    def _via(self) -> SimulatedHost:
        return self._datacenter.hosts[self._carrier]

    def _passes(self, *, out: bool = False, back: bool = False) -> bool:
        """Return True if the carrier forwards commands (`out`) and results (`back`)."""
        network = self._datacenter.network
        if out and not network.passes_calls(self.bus, self.node, self._carrier):
            return False
        if back and not network.passes_calls(self.bus, self._carrier, self.node):
            return False
        return self._via.alive and self._way is not None and self._way.works

    def _answers_ping(self) -> bool:
        return super()._answers_ping() and not self._via.frozen and self._passes(out=True, back=True)

    def _detour(self) -> int:
        low, high = PEER_LOW_US, PEER_HIGH_US
        return int(low + self._world.random.random() * (high - low))

    def _arrives(self, session: int, batch: Batch | None) -> None:
        if self._via.frozen or self._stuck:
            self._stuck.append((session, batch))
            if len(self._stuck) == 1:
                self._world.after(POLL_US, self._forward_queued)
        elif self._passes(out=True):
            super()._arrives(session, batch)
        else:
            self._drop(session)

    def _forward_queued(self) -> None:
        """Forward the queued batches, or retry later if the carrier is still frozen."""
        if self._via.frozen and self._stuck:
            self._world.after(POLL_US, self._forward_queued)
            return
        stuck, self._stuck = self._stuck, []
        for session, batch in stuck:
            self._arrives(session, batch)

    def _results_arrive(self, session: int | None, results: list[tuple[int, Result]]) -> None:
        if self._via.frozen:
            self._world.after(POLL_US, self._results_arrive, session, results)
        elif self._passes(back=True):
            super()._results_arrive(session, results)
        else:
            self._drop(session)

    def carrier_died(self, node: NodeId) -> None:
        """Break the session at both ends and drop the queued batches."""
        if node != self._carrier:
            return
        self._stuck = []
        if self.session is not None:
            self._world.after(LINK_HIGH_US, self._array.logout, self.session)
            self._world.after(1, self._breaks, self.session)

    def _breaks(self, session: int) -> None:
        if session == self.session:
            self.broken()


class RedirectedPaths:
    """Executes a machine's effects that open, close and select storage paths."""

    def __init__(self, world: Datacenter, machine: SimulatedHost) -> None:
        self._world = world
        self._machine = machine

    def performs(self) -> dict[type, Callable[[Any], None]]:
        """Return the handler for each effect type."""
        return {
            ef.OpenRedirection: self._open,
            ef.CloseRedirection: self._close,
            ef.UsePath: self._use,
        }

    def _use(self, effect: ef.UsePath) -> None:
        sim, link = self._machine.vms.get(effect.group), self._machine.links.get(effect.path)
        if (
            sim is not None
            and link is not None
            and sim.fencing_token == effect.fencing_token
            and link.session == effect.login
        ):
            sim.deliver(PathAllowed(effect.lun, effect.path, effect.allowed))

    def _open(self, effect: ef.OpenRedirection) -> None:
        self._give_up(effect.path)
        link = RedirectedLink(self._world, self._machine, effect)
        self._machine.links[effect.path] = link
        self._world.after(1000, link.connect)

    def _close(self, effect: ef.CloseRedirection) -> None:
        if self._give_up(effect.path):
            self._world.after(1, self._notify_vms, self._machine.run_id, effect.path)

    def end(self) -> None:
        """Abandon all redirected paths, because a restarted cluster service does not know about them."""
        for path in [path for path, link in self._machine.links.items() if link.redirected]:
            self._give_up(path)

    def carrier_died(self) -> None:
        """Break the paths that this machine carried for other nodes."""
        for machine in self._world.hosts.values():
            for link in machine.links.values():
                link.carrier_died(self._machine.node)

    def _give_up(self, path: PathName) -> bool:
        link = self._machine.links.pop(path, None)
        if link is not None:
            link.give_up()
        return link is not None

    def _notify_vms(self, run_id: int, path: PathName) -> None:
        """Notify the VMs that the path is gone. The cluster service already knows."""
        machine = self._machine
        if run_id == machine.run_id and path not in machine.links:
            for sim in tuple(machine.vms.values()):
                sim.deliver(ev.PathChanged(path, False))
