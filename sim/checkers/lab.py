"""A simulated lab with its invariant checkers attached, and two checks on quorum.

- No node loses quorum in a lab whose only faults are on a spare cluster network. Without this check, a cluster that
  stopped its VMs at random would count as safe.
- No partition keeps running VMs long after it lost quorum. Two nodes are in the same partition if heartbeats pass
  between them, even in one direction only.
"""

from collections.abc import Callable

from model.cluster.force_epochs import epoch_of
from model.cluster.vocabulary import US_PER_S, NodeId
from model.history.facts import Fact, FactKind
from model.links.table import LinkKind
from sim.world.interface import Watcher
from sim.world.network import BETWEEN_NODES

from .cluster import ClusterChecker
from .exemptions import ExcusingWorld, Exemption
from .time_limits import MARGIN_DELAYS, longest_delay_us, recovery_us, takeover_us, timings_since


class Disturbances:
    """Tracks when the lab was last disturbed. Starting a node does not count as a disturbance."""

    def __init__(self, world: CheckedWorld) -> None:
        self._world = world
        self._disturbed_at = 0
        self._watchers: list[Callable[[], None]] = []

    def watch(self, callback: Callable[[], None]) -> None:
        """Call `callback` before each fault or repair."""
        self._watchers.append(callback)

    def disturbed(self) -> None:
        """Record that a fault or repair is about to happen."""
        for callback in self._watchers:
            callback()
        self._disturbed_at = self._world.now

    def _since(self) -> int:
        """Return the time at which the lab last became fault-free, or the current time if a fault is still active."""
        world, network = self._world, self._world.network
        wrong = (
            not network.has_intact_bus()
            or world.shaper.worst_delay_us(*BETWEEN_NODES, LinkKind.ARRAY)
            or not world.array.alive
            or (world.definition.file_witness is not None and not world.share.healthy)
        )
        machines = world.machines.values()
        impaired = any(
            machine.frozen
            or any(link.session is None or link.lags for link in machine.links.values())
            or machine.crash_in is not None
            for machine in machines
            if machine.alive
        )
        if wrong or impaired:
            return world.now
        return max(self._disturbed_at, *(machine.died_at for machine in machines))

    def quorum_lost(self, fact: Fact) -> str:
        """Return a violation message if this loss of quorum was unnecessary, or "" otherwise."""
        world = self._world
        since = self._since()
        bound = recovery_us(world, since)
        if world.now - since < bound:
            return ""
        machine = world.machines[fact.node]
        configuration = machine.core.state.log.quorums[-1]  # during a change, the older configuration
        epoch = epoch_of(machine.saved.term)  # nodes in a later force epoch cannot vote in this one
        alive = [m for m in world.machines.values() if m.alive and epoch_of(m.saved.term) == epoch]
        here = [m for m in alive if configuration.has(m.node, m.saved.store)]
        has_witness = world.definition.witness_lun not in world.array.masked  # a lost disk has no vote to give
        if len(here) + (configuration.witness and has_witness) < configuration.quorum:
            return ""
        staying = {m.node for m in alive if world.now - m.started_at >= bound and m.core.may_vote()}
        # The current voters were down or had prevented quorum.
        is_outdated = not machine.core.state.leads and world.checker.votes_of(staying, witness=has_witness) is None
        if world.excuses(Exemption.OUTDATED_VOTER_SET, when=is_outdated):
            return ""
        return (
            f"node {fact.node} lost quorum although nothing has been wrong since {since / US_PER_S:.1f} s, "
            f"and {len(here)} of {len(configuration.voters)} voters are up: {fact.reason}"
        )


class CheckedWorld(ExcusingWorld):
    """A world that raises `InvariantViolation` as soon as an invariant is violated."""

    def watch(self) -> Watcher:
        """Create the checker. This is called before the network, array and machines exist."""
        self.checker = ClusterChecker(self)
        self.disturbances = Disturbances(self)
        self.quorum_loss_listeners: list[Callable[[Fact], None]] = []
        """Additional checks to run on each loss of quorum."""
        self.last_ticket = 0
        """The number of the latest request to any node."""
        return self.checker

    def record(self, fact: Fact) -> None:
        super().record(fact)
        if fact.kind is FactKind.QUORUM_LOST:
            needless = self.disturbances.quorum_lost(fact)
            if needless:
                raise self.violation(needless)
            for callback in self.quorum_loss_listeners:
                callback(fact)


EVERY_US = US_PER_S


class PartitionChecker:
    """Checks once a second that no partition without quorum still runs VMs."""

    def __init__(self, lab: CheckedWorld) -> None:
        self._world = lab
        self._since: dict[tuple[NodeId, ...], int] = {}
        self._stopped = False
        lab.disturbances.watch(self._update_partitions)  # a link may be up for less than one polling interval
        lab.after(EVERY_US, self._poll)

    def stop(self) -> None:
        """Stop checking, because all links have been repaired."""
        self._stopped = True

    def _update_partitions(self) -> None:
        sides = [] if self._world.network.has_intact_bus() else self._sides()
        self._since = {side: self._since.get(side, self._world.now) for side in sides if len(sides) > 1}

    def _poll(self) -> None:
        if self._stopped:
            return
        world = self._world
        world.after(EVERY_US, self._poll)
        self._update_partitions()
        for side, since in self._since.items():
            machines = [world.machines[node] for node in side]
            if any(not machine.alive or machine.frozen for machine in machines):
                self._since[side] = world.now
                continue
            bound = takeover_us(world, since) + MARGIN_DELAYS * longest_delay_us(world, since)
            if len(side) > 1:  # a leader on this side renews its followers' leases until its own has ended
                bound = max(bound, *(timing.longest_quorum_loss for timing in timings_since(world, since)))
            if world.now - since > bound:
                world.checker.cut_off(side, since, bound)

    def _sides(self) -> list[tuple[NodeId, ...]]:
        """Group the nodes into partitions. A link in either direction connects two nodes."""
        left = list(self._world.machines)
        found: list[tuple[NodeId, ...]] = []
        while left:
            side = [left.pop(0)]
            for node in side:
                reachable = [other for other in left if self._connected(node, other) or self._connected(other, node)]
                side += reachable
                left = [other for other in left if other not in reachable]
            found.append(tuple(sorted(side)))
        return found

    def _connected(self, sender: NodeId, receiver: NodeId) -> bool:
        network = self._world.network
        return any(network.passes_heartbeats(bus, sender, receiver) for bus in network.permitted_buses())
