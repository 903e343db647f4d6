"""The injected faults of this node's links. Adapters check them before sending or delivering.

A cut is like a cable pulled at the switch: connections stay open, but traffic is dropped. Every node knows the whole
lab's table, so the sender of a message to a peer applies the faults of both ends. For a heartbeat or a frame between
two guests the receiver does, because only the broker or the switch knows where it goes.
"""

import asyncio
import random
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from enum import Flag
from functools import partial
from typing import Final, TypeAlias

from model.cluster.definition import ClusterDefinition
from model.cluster.networks import DEFAULT_NETWORKS, ClusterNetwork
from model.cluster.vocabulary import US_PER_S, NodeId
from model.links.carried import carried_faults, disconnected_buses
from model.links.impairment import Traffic
from model.links.table import Hop, LinkKind, LinkRule, LinkShaper, LinkTable, guest_hops
from model.vms.guest_network import portal_path
from runtime.process.link_store import wall_clock_us

ETHERNET_HEADER_BYTES: Final = 14
MAX_DELAYED: Final = 20_000
"""The most datagrams that wait in a node's impaired links. Further ones are lost."""


class Direction(Flag):
    """The direction in which a cut drops traffic, from this node's point of view."""

    OUT = 1
    IN = 2
    BOTH = 3


Observer: TypeAlias = Callable[[LinkKind, str, Direction], None]
"""Called with the link type, its name and the directions now cut (`Direction(0)` if healed)."""

_Deliver: TypeAlias = Callable[[Sequence[bytes]], object]

NOT_CUT = Direction(0)


class LinkFaults:
    """The lab's table of link faults, as it applies to one node. `networks` tell which links fail together."""

    def __init__(self, node: NodeId, networks: tuple[ClusterNetwork, ...] = DEFAULT_NETWORKS) -> None:
        self.node = node
        self.table = LinkTable()
        self.rules: tuple[LinkRule, ...] = ()
        """The table's rules, and the faults that follow from them, from a dead broker or from a pulled cable."""
        self._networks = networks
        self._dead_buses: set[str] = set()
        self._pulled_vm_links: tuple[str, ...] = ()
        self.shaper = LinkShaper(wall_clock_us, random.random)
        self._cut: dict[tuple[LinkKind, str], Direction] = {}
        self.cut_hops: set[Hop] = set()
        """The hops that the cuts of all nodes block."""
        self._observers: list[Observer] = []
        self._table_observers: list[Callable[[], None]] = []
        self._delayed = 0

    def observe(self, observer: Observer) -> None:
        """Call `observer` whenever a cut of this node's own links changes."""
        self._observers.append(observer)

    def observe_table(self, observer: Callable[[], None]) -> None:
        """Call `observer` whenever the faults of any node are replaced."""
        self._table_observers.append(observer)

    def apply(self, table: LinkTable) -> None:
        """Replace all faults."""
        self.table = table
        carried = carried_faults(self._networks, self.node, table.rules, self._dead_buses)
        for other in sorted({rule.node for rule in table.rules} - {self.node}):  # it may carry redirected I/O
            carried += carried_faults(self._networks, other, table.rules, self._dead_buses)
        if self._pulled_vm_links:
            carried.append(LinkRule(self.node, LinkKind.NETWORK, self._pulled_vm_links))
        self.rules = (*carried, *table.rules)  # a link's own impairment comes last, and so takes precedence
        self.shaper.set_rules(self.rules)
        before = self._cut
        self._cut = {}
        self.cut_hops = set()
        for rule in self.rules:
            if rule.impairment is None:
                self.cut_hops.update(rule.hops())
            if rule.node == self.node and rule.impairment is None:
                for end in rule.ends:
                    self._cut[rule.kind, end] = self.of(rule.kind, end) | Direction[rule.direction.upper()]
        for link in before | self._cut:
            if before.get(link) != self._cut.get(link):
                for observer in self._observers:
                    observer(*link, self.of(*link))
        for table_observer in self._table_observers:
            table_observer()

    def set_broker(self, bus: str, *, answers: bool) -> None:
        """Record whether a network's broker answers this node. If it does not, the node has no link to the network."""
        dead = self._dead_buses - {bus} if answers else self._dead_buses | {bus}
        if dead != self._dead_buses:
            self._dead_buses = dead
            self.apply(self.table)

    def set_pulled_vm_links(self, links: tuple[str, ...]) -> None:
        """Record the links to VM networks that are really down, whatever the table says."""
        if links != self._pulled_vm_links:
            self._pulled_vm_links = links
            self.apply(self.table)

    def disconnected_buses(self) -> tuple[str, ...]:
        """Return the cluster networks to which this node has no link."""
        return disconnected_buses(self.node, self.table.rules, self._dead_buses)

    def cuts_any(self, hops: Iterable[Hop]) -> bool:
        """Return True if one of these hops is cut, at whichever node."""
        return bool(self.cut_hops) and not self.cut_hops.isdisjoint(hops)

    def loses(self, link: LinkKind, name: str, direction: Direction) -> bool:
        """Return True if a cut drops traffic in `direction` (OUT or IN)."""
        return bool(self._cut) and bool(self._cut.get((link, name), NOT_CUT) & direction)

    def of(self, link: LinkKind, name: str) -> Direction:
        """Return the directions in which a link is cut."""
        return self._cut.get((link, name), NOT_CUT)

    def cut_ends(self, link: LinkKind) -> tuple[str, ...]:
        """Return the sorted names of the cut links of one kind."""
        return tuple(sorted(name for kind, name in self._cut if kind is link))

    def send_datagram(self, hops: Iterable[Hop], size: int, deliver: Callable[[], object]) -> None:
        """Call `deliver` for each copy of a datagram that crosses these links. Without a delay, call it at once."""
        for delay_us in self.shaper.datagram_delays(hops, size):
            if not delay_us:
                deliver()
            elif self._delayed < MAX_DELAYED:
                self._delayed += 1
                asyncio.get_running_loop().call_later(delay_us / US_PER_S, self._arrives, deliver)

    def _arrives(self, deliver: Callable[[], object]) -> None:
        self._delayed -= 1
        deliver()


async def cross(shaper: LinkShaper, hops: Sequence[Hop], size: int, traffic: Traffic = Traffic.STREAM) -> bool:
    """Wait while a message of a stream crosses these links. Return False at once if it will never arrive."""
    delay_us = shaper.stream_delay(hops, size, traffic) if shaper.rules else 0
    if delay_us:
        await asyncio.sleep(delay_us / US_PER_S)
    return delay_us is not None


class DelayLine:
    """One direction of a stream, which delivers messages late but in order. Its user limits their number."""

    def __init__(self, shaper: LinkShaper, hops: Sequence[Hop]) -> None:
        self.shaper = shaper
        self.hops = hops
        self.is_broken = False
        """A message was lost for good, so no later one arrives until `reset`."""
        self._waiting: deque[tuple[float, Callable[[], None]]] = deque()
        self._timer: asyncio.TimerHandle | None = None

    def is_needed(self) -> bool:
        """Return False if a message may bypass the line."""
        return bool(self.shaper.rules or self._waiting or self.is_broken)

    def put(self, size: int, deliver: Callable[[], None]) -> None:
        """Call `deliver` when a message of `size` bytes arrives, if ever."""
        delay_us = None if self.is_broken else self.shaper.stream_delay(self.hops, size)
        if delay_us is None:
            self.is_broken = True
        elif delay_us or self._waiting:
            self._waiting.append((asyncio.get_running_loop().time() + delay_us / US_PER_S, deliver))
            self._set_timer()
        else:
            deliver()

    def reset(self) -> None:
        """Drop the messages of a connection that has ended."""
        self.is_broken = False
        self._waiting.clear()
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _set_timer(self) -> None:
        if self._timer is None and self._waiting:
            due = self._waiting[0][0]
            self._timer = asyncio.get_running_loop().call_at(due, self._deliver_until, due)

    def _deliver_until(self, due: float) -> None:
        self._timer = None
        until = max(due, asyncio.get_running_loop().time())  # a timer may fire slightly early
        while self._waiting and self._waiting[0][0] <= until:
            self._waiting.popleft()[1]()
        self._set_timer()


class VmLinks:
    """Applies the faults of this node's links to the traffic of a VM."""

    def __init__(self, faults: LinkFaults, definition: Callable[[], ClusterDefinition]) -> None:
        self._faults = faults
        self._definition = definition
        self._indexed: ClusterDefinition | None = None
        self._networks: dict[str, str] = {}

    def network_of(self, vm: str) -> str:
        """Return the network that a VM is connected to now."""
        cluster = self._definition()
        if cluster is not self._indexed:
            self._indexed = cluster
            self._networks = {group.name: group.vm.network for group in cluster.groups}
        return self._networks.get(vm, "")

    def impaired_hop(self, vm: str, *, outward: bool) -> Hop | None:
        """Return the VM's link in one direction, or None if it is not impaired."""
        if not self._faults.shaper.rules:
            return None
        hop = Hop(LinkKind.NETWORK, self._faults.node, self._definition().link_of(self.network_of(vm)), outward)
        return hop if self._faults.shaper.impairs(hop) else None

    async def cross(self, vm: str, size: int, outward: bool) -> bool:
        """Wait while a client's request or its response crosses the link. Return False if it is lost."""
        hop = self.impaired_hop(vm, outward=outward)
        return hop is None or await cross(self._faults.shaper, (hop,), size)

    def are_separated(self, one: str, other: str) -> bool:
        """Return True if the network between the guests of two VMs is split."""
        return bool(self._faults.cut_hops) and self._faults.cuts_any(guest_hops(one, other))

    def send_frames(
        self, vm: str, frames: Sequence[bytes], deliver: _Deliver, *, outward: bool, source_node: int = 0
    ) -> None:
        """Call `deliver` with a real VM's Ethernet frames as they arrive.

        All frames cross the link of the VM's network. Those from a guest on another host, `source_node`, also cross
        the link between the hosts, and those to or from a portal cross this host's path to the array.
        """
        faults = self._faults
        if not faults.rules:
            deliver(frames)
            return
        hops: list[Hop] = []
        if source_node not in (0, faults.node):
            hops += [Hop(kind, NodeId(source_node), str(faults.node)) for kind in (LinkKind.ROUTE, LinkKind.PEERS)]
        if (network_hop := self.impaired_hop(vm, outward=outward)) is not None:
            hops.append(network_hop)
        unhindered = []
        for frame in frames:
            path = portal_path(frame, outward=outward)
            route = hops if path is None else [*hops, Hop(LinkKind.ARRAY, faults.node, path, outward)]
            if faults.cuts_any(route):
                continue
            if any(map(faults.shaper.impairs, route)):
                size = max(0, len(frame) - ETHERNET_HEADER_BYTES)
                faults.send_datagram(route, size, partial(deliver, (frame,)))
            else:
                unhindered.append(frame)
        if unhindered:
            deliver(unhindered)
