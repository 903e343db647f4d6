"""A simulated lab with its judge: what everybody runs who wants to know whether an invariant breaks.

It also judges who has quorum and who has not. Nobody loses it while nothing is wrong: a cluster could stop its VMs
whenever it likes, and still be safe. And no side runs VMs that has long been cut off from the votes that it would
need: `Sides` looks once a second which nodes are cut off from which. Two nodes are on one side if any wire connects
them, even in one direction only.
"""

from __future__ import annotations

from collections.abc import Callable

from model.cluster.force_epochs import epoch_of
from model.cluster.vocabulary import US_PER_S, NodeId
from model.history.facts import Fact, FactKind
from sim.world.interface import Watcher
from sim.world.world import World

from .judge import Judge

MARGIN_US = 12 * US_PER_S
"""Time for what follows detection and arbitration: elections, restarts, votes that change one after another."""


class Disturbances:
    """Remembers when a lab was last disturbed. A node that starts or returns disturbs nobody."""

    def __init__(self, world: Lab) -> None:
        self._world = world
        self._disturbed_at = 0
        self._watchers: list[Callable[[], None]] = []

    def watch(self, look: Callable[[], None]) -> None:
        """Have somebody look at the lab each time before something is broken or mended."""
        self._watchers.append(look)

    def disturbed(self) -> None:
        """Something is broken or mended now."""
        for look in self._watchers:
            look()
        self._disturbed_at = self._world.now

    def _since(self) -> int:
        """Since when nothing has been wrong; now, if something is."""
        world, network = self._world, self._world.network
        wrong = (
            network.bus_cut
            or network.peer_cut
            or network.loss
            or network.slowness != 1.0
            or not any(network.buses.values())
            or not world.array.alive
            or world.array.slow_us
            or not world.share.well
        )
        machines = world.machines.values()
        ill = any(
            machine.frozen
            or any(link.session is None for link in machine.links.values())
            or machine.crash_in is not None
            for machine in machines
            if machine.alive
        )
        if wrong or ill:
            return world.now
        return max(self._disturbed_at, *(machine.died_at for machine in machines))

    def quorum_lost(self, fact: Fact) -> str:
        """Why nobody should have lost quorum now; empty when somebody may have."""
        world = self._world
        timing = world.machines[fact.node].timing
        bound = timing.detection + timing.regroup + timing.longest_arbitration + MARGIN_US
        since = self._since()
        if world.now - since < bound:
            return ""
        machine = world.machines[fact.node]
        configuration = machine.core.state.log.quorums[-1]  # while votes change, the older ones
        epoch = epoch_of(machine.saved.term)  # who has joined a side that was forced later is lost to this one
        alive = [m for m in world.machines.values() if m.alive and epoch_of(m.saved.term) == epoch]
        here = [m for m in alive if configuration.has(m.node, m.saved.store)]
        if len(here) + configuration.witness < configuration.quorum:
            return ""
        staying = {m.node for m in alive if world.now - m.started_at >= bound and m.core.may_vote()}
        if not machine.core.state.leads and world.judge.votes_of(staying, witness=True) is None:
            return ""  # it remembers votes of long ago: who has those that count was dead, or was told to form nothing
        return (
            f"node {fact.node} lost quorum although nothing has been wrong since {since / US_PER_S:.1f} s, "
            f"and {len(here)} of {len(configuration.voters)} voters are there: {fact.reason}"
        )


class Lab(World):
    """A world that raises `Broken` as soon as an invariant does not hold."""

    def watch(self) -> Watcher:
        """The judge, before anything that it watches is there."""
        self.judge = Judge(self)
        self.disturbances = Disturbances(self)
        self.told_of_losses: list[Callable[[Fact], None]] = []
        """Who looks at every loss of quorum as well."""
        return self.judge

    def record(self, fact: Fact) -> None:
        """A core recorded a fact."""
        super().record(fact)
        if fact.kind is FactKind.QUORUM_LOST:
            needless = self.disturbances.quorum_lost(fact)
            if needless:
                raise self.broken(needless)
            for look in self.told_of_losses:
                look(fact)


EVERY_US = US_PER_S


class Sides:
    """How long each side of one world has been cut off from all others."""

    def __init__(self, lab: Lab) -> None:
        self._world = lab
        self._since: dict[tuple[NodeId, ...], int] = {}
        self._resting = False
        lab.disturbances.watch(self._notice)  # a wire may be whole for less than the time between two looks
        lab.after(EVERY_US, self._look)

    def rest(self) -> None:
        """Look no more: every wire is mended."""
        self._resting = True

    def _notice(self) -> None:
        """See which sides there are now."""
        network = self._world.network
        sides = self._sides() if network.bus_cut or network.peer_cut else []
        self._since = {side: self._since.get(side, self._world.now) for side in sides if len(sides) > 1}

    def _look(self) -> None:
        if self._resting:
            return
        world = self._world
        world.after(EVERY_US, self._look)
        self._notice()
        for side, since in self._since.items():
            machines = [world.machines[node] for node in side]
            if any(not machine.alive or machine.frozen for machine in machines):
                self._since[side] = world.now
                continue
            timing = machines[0].timing
            bound = timing.detection + timing.regroup + timing.longest_arbitration + 12 * timing.delay
            if world.now - since > bound:
                world.judge.cut_off(side, since, bound)

    def _sides(self) -> list[tuple[NodeId, ...]]:
        """The nodes in groups that some wire holds together, whole or in one direction."""
        left = list(self._world.machines)
        found: list[tuple[NodeId, ...]] = []
        while left:
            side = [left.pop(0)]
            for node in side:
                near = [other for other in left if self._connected(node, other) or self._connected(other, node)]
                side += near
                left = [other for other in left if other not in near]
            found.append(tuple(sorted(side)))
        return found

    def _connected(self, sender: NodeId, hearer: NodeId) -> bool:
        network = self._world.network
        if (sender, hearer) not in network.peer_cut:
            return True
        cut = network.bus_cut
        return any(
            up and (bus, sender, "out") not in cut and (bus, hearer, "in") not in cut
            for bus, up in network.buses.items()
        )
