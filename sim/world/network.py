"""The simulated cluster networks, which carry the nodes' heartbeats and their calls.

Messages can be lost, delayed, duplicated or reordered. A cut applies to one link in one direction, and also drops
messages already in flight. A dead broker stands for a failed switch, so its network carries nothing.
"""

from collections.abc import Iterable, Mapping, Sequence

from model.cluster.vocabulary import NO_NODE, Incarnation, NodeId
from model.links.impairment import HEADER_BYTES
from model.links.table import Hop, LinkKind, call_hops, heartbeat_hops
from node.core.interface import events as ev
from node.core.interface.messages import Heartbeat, Message

from .interface import NodeProcess
from .simulation import Simulation

BUS_LOW_US, BUS_HIGH_US = 300, 3_000
PEER_LOW_US, PEER_HIGH_US = 200, 2_000
LINGER_US = 15_000  # how long a killed process may keep its port open after losing its bus connections
WILL_LOW_US, WILL_HIGH_US = 500, 20_000
HEARTBEAT_BYTES = 128
AT_ONCE = (0,)
BETWEEN_NODES = (LinkKind.BUS, LinkKind.ROUTE, LinkKind.PEERS)


def _estimated_bytes(message: Message) -> int:
    """Return a rough size for a message, which the simulator never encodes."""
    return HEADER_BYTES + len(repr(message)) // 4


class SimulatedNetwork:
    def __init__(self, world: Simulation, machines: Mapping[NodeId, NodeProcess]) -> None:
        self._machines = machines
        self._world = world
        self.buses = dict.fromkeys(world.initial.buses, True)
        self.cuts: set[Hop] = set()
        self._shaper = world.shaper

    def _delay(self, low: int, high: int) -> int:
        return int(low + self._world.random.random() * (high - low))

    # What passes

    def passes_heartbeats(self, bus: str, sender: NodeId, receiver: NodeId) -> bool:
        return self.buses[bus] and (not self.cuts or self.cuts.isdisjoint(heartbeat_hops(sender, receiver, bus)))

    def passes_calls(self, bus: str, sender: NodeId, receiver: NodeId) -> bool:
        return self.buses[bus] and (not self.cuts or self.cuts.isdisjoint(call_hops(sender, receiver, bus)))

    def connects(self, bus: str, one: NodeId, other: NodeId) -> bool:
        """Return True if a network carries calls between two nodes in both directions."""
        return self.passes_calls(bus, one, other) and self.passes_calls(bus, other, one)

    def _enabled_buses(self) -> list[set[str]]:
        running = (machine.core for machine in self._machines.values() if machine.alive)
        return [set(core.definition.settings.network_order().cluster) for core in running]

    def agreed_buses(self) -> list[str]:
        """Return the networks that every running node has enabled. The nodes must be able to rely on these."""
        return sorted(set(self.buses).intersection(*self._enabled_buses()))

    def permitted_buses(self) -> list[str]:
        """Return the networks that some running node has enabled. The nodes must use no other."""
        return sorted(set[str]().union(*self._enabled_buses()))

    def are_connected(self, one: NodeId, other: NodeId) -> bool:
        return any(self.connects(bus, one, other) for bus in self.agreed_buses())

    def has_intact_bus(self) -> bool:
        """Return True if one network connects all nodes, whatever has happened to the others."""
        if any(hop.kind.ends_at_peer for hop in self.cuts):
            return False
        cut = {hop.end for hop in self.cuts}
        return any(self.buses[bus] and bus not in cut for bus in self.agreed_buses())

    # Heartbeats

    def publish(self, sender: NodeId, beat: Heartbeat, to: NodeId = NO_NODE, unused: tuple[str, ...] = ()) -> None:
        """Publish a heartbeat on every working bus but the `unused` ones, to one node or to all (NO_NODE)."""
        for bus, is_up in self.buses.items():
            if not is_up or bus in unused or (self.cuts and Hop(LinkKind.BUS, sender, bus) in self.cuts):
                continue
            delays: Sequence[int] = AT_ONCE
            if self._shaper.rules:
                delays = self._shaper.datagram_delays((Hop(LinkKind.BUS, sender, bus),), HEARTBEAT_BYTES)
            for added in delays:
                delay = self._delay(BUS_LOW_US, BUS_HIGH_US) + added
                self._world.after(delay, self._heartbeat_arrives, bus, sender, beat, to)

    def _heartbeat_arrives(self, bus: str, sender: NodeId, beat: Heartbeat, to: NodeId) -> None:
        self._forward(bus, sender, ev.HeartbeatReceived(bus, beat), list(self._machines) if to == NO_NODE else [to])

    def will(self, node: NodeId, incarnation: Incarnation) -> None:
        """Publish a dead process's MQTT last will on every bus."""
        for bus in self.buses:
            self._world.after(self._delay(WILL_LOW_US, WILL_HIGH_US), self._will_arrives, bus, node, incarnation)

    def _will_arrives(self, bus: str, gone: NodeId, incarnation: Incarnation) -> None:
        self._forward(bus, gone, ev.LastWillReceived(bus, gone, incarnation), list(self._machines))

    def _forward(self, bus: str, sender: NodeId, event: ev.Event, receivers: Iterable[NodeId]) -> None:
        """Send a message from a broker to its subscribers."""
        for node in receivers:
            if node == sender or not self._machines[node].alive or not self.passes_heartbeats(bus, sender, node):
                continue
            if not self._shaper.rules:
                self._machines[node].deliver(event)
                continue
            for delay in self._shaper.datagram_delays(heartbeat_hops(sender, node, bus)[1:], HEARTBEAT_BYTES):
                self._world.after(delay, self._leaves_bus, bus, sender, node, event)

    def _leaves_bus(self, bus: str, sender: NodeId, node: NodeId, event: ev.Event) -> None:
        if self.passes_heartbeats(bus, sender, node):
            self._machines[node].deliver(event)

    # Calls

    def send(self, bus: str, to: NodeId, event: ev.MessageReceived) -> None:
        """Send a message on one network. It may be lost, duplicated or reordered."""
        if not self.passes_calls(bus, event.sender, to):
            return
        delays: Sequence[int] = AT_ONCE
        hops = call_hops(event.sender, to, bus)
        if self._shaper.rules and any(map(self._shaper.impairs, hops)):
            delays = self._shaper.datagram_delays(hops, _estimated_bytes(event.message))
        for added in delays:
            self._world.after(self._delay(PEER_LOW_US, PEER_HIGH_US) + added, self._received, bus, to, event)

    def _received(self, bus: str, to: NodeId, event: ev.MessageReceived) -> None:
        if self.passes_calls(bus, event.sender, to):
            self._machines[to].deliver(event)

    def probe(self, bus: str, prober: NodeId, target: NodeId) -> None:
        """Try to connect to a peer's port. `bus` is "" if there is no route."""
        delay = self._delay(PEER_LOW_US, PEER_HIGH_US)
        is_connected = bool(bus) and self.connects(bus, prober, target)
        if is_connected and not self._shaper.blocks(call_hops(prober, target, bus), HEADER_BYTES):
            self._world.after(delay, self._probe_arrives, prober, target)
        else:
            self._world.after(200_000, self._probed, prober, target, ev.ProbeOutcome.UNKNOWN)

    def _probe_arrives(self, prober: NodeId, target: NodeId) -> None:
        machine = self._machines[target]
        alive = machine.alive or self._world.now - machine.died_at < LINGER_US
        self._probed(prober, target, ev.ProbeOutcome.ANSWERED if alive else ev.ProbeOutcome.REFUSED)

    def _probed(self, prober: NodeId, target: NodeId, outcome: ev.ProbeOutcome) -> None:
        self._machines[prober].deliver(ev.PeerProbed(target, outcome))
