"""Sets the routes and link faults of adapters that run without a node."""

from model.cluster.settings import ClusterSettings
from model.cluster.vocabulary import US_PER_S, NodeId
from model.links.impairment import Impairment
from model.links.table import Direction, LinkKind, LinkRule, LinkTable
from node.array.initiator import Initiator
from node.core.interface.effects import SetRoutes
from node.net.link_faults import LinkFaults
from node.net.routes import PeerRoutes
from runtime.process import ports


def routes_to(peer: NodeId, port: int) -> PeerRoutes:
    """Return routes on both networks to a peer on this machine."""
    routes = PeerRoutes({peer: (ports.LOOPBACK, port)})
    routes.set(SetRoutes(peer, ClusterSettings().network_order()))
    return routes


def set_fault(
    faults: LinkFaults, kind: LinkKind, end: str, direction: Direction, impairment: Impairment | None = None
) -> None:
    """Replace all faults with one cut or impairment."""
    faults.apply(LinkTable(1, (LinkRule(faults.node, kind, (end,), direction, impairment),)))


def delay_commands(initiator: Initiator, end: str, delay_s: float, kind: LinkKind = LinkKind.ARRAY) -> None:
    set_fault(initiator.faults, kind, end, "out", Impairment(delay_us=int(delay_s * US_PER_S)))
