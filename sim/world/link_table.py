"""The simulated lab's table of link faults. It follows the same rules as that of a running lab (decision 0056)."""

from collections.abc import Iterable

from model.cluster.vocabulary import NodeId
from model.links.carried import carried_faults, disconnected_buses
from model.links.table import WITNESS_END, Direction, Hop, LinkKind, LinkRule, unexpired
from model.scenario.faults import LinkFault
from model.scenario.link_changes import rules_after

from .network import BETWEEN_NODES
from .vm import Datacenter, SimulatedHost


class SimulatedLinkTable:
    """Holds the injected rules, and applies them to the networks, the paths, the witness and the VMs' cables."""

    def __init__(self, world: Datacenter) -> None:
        self._world = world
        self.rules: tuple[LinkRule, ...] = ()
        self.time_scale = 1.0
        """Multiplies the times of an impairment."""

    def inject(self, fault: LinkFault) -> None:
        """Cut, degrade or heal links. The fault names its nodes. Raises Failure for an unknown name."""
        self.rules = rules_after(self._world.definition, self.rules, fault, self._world.now, self.time_scale)
        self.apply()

    def cut(self, node: NodeId, kind: LinkKind, ends: Iterable[object], direction: Direction = "both") -> None:
        """Cut some links of a node. `ends` are letters, paths or node ids."""
        self.rules += (LinkRule(node, kind, tuple(map(str, ends)), direction),)
        self.apply()

    def heal(self) -> None:
        """End all cuts and impairments."""
        self.rules = ()
        self.apply()

    def set_brokers(self, buses: Iterable[str], *, alive: bool) -> None:
        """Kill or start the brokers of some networks."""
        self._world.network.buses.update(dict.fromkeys(buses, alive))
        self.apply()

    def apply(self) -> None:
        """Make every link follow the rules that have not expired."""
        world = self._world
        self.rules = unexpired(self.rules, world.now)
        dead_buses = [bus for bus, is_alive in world.network.buses.items() if not is_alive]
        rules: list[LinkRule] = []
        for node in world.hosts:
            rules += carried_faults(world.initial.cluster_networks, node, self.rules, dead_buses)
        rules += self.rules  # a link's own impairment comes last, and so takes precedence
        cuts: set[Hop] = set()
        for rule in rules:
            if rule.impairment is None:
                cuts.update(rule.hops())

        world.shaper.set_rules(rules)
        world.network.cuts = {hop for hop in cuts if hop.kind in BETWEEN_NODES}
        world.share.cut_out = {node for node in world.hosts if _witness_hop(node) in cuts}
        world.share.cut_in = {node for node in world.hosts if _witness_hop(node).reverse() in cuts}
        for node, machine in world.hosts.items():
            _cut_paths(machine, cuts)
            unplugged = {hop.end for hop in cuts if hop.kind is LinkKind.NETWORK and hop.node == node}
            machine.cables.update(unplugged=unplugged, disconnected=disconnected_buses(node, self.rules, dead_buses))


def _witness_hop(node: NodeId) -> Hop:
    return Hop(LinkKind.WITNESS, node, WITNESS_END)


def _cut_paths(machine: SimulatedHost, cuts: set[Hop]) -> None:
    for path, link in machine.links.items():
        if not link.redirected:
            outward = Hop(LinkKind.ARRAY, machine.node, path)
            link.cut_out = outward in cuts
            link.cut_in = outward.reverse() in cuts
