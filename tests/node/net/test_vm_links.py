"""Which of a guest's frames the faults of its host's links affect. The guest runs on node 1."""

import pytest

from model.cluster.definition import DEFAULT_LINK
from model.cluster.vocabulary import NodeId
from model.links.impairment import Impairment
from model.links.table import Direction, LinkKind, LinkRule, LinkTable
from node.net.link_faults import LinkFaults, VmLinks
from sim.faults.labs import Plan

# The last byte of the source and destination addresses, and the node of the sending guest; None is our guest.
TRAFFIC = {
    "from this host": (16, 15, 1),
    "from node 2": (17, 15, 2),
    "from node 3": (18, 15, 3),
    "from a client": (2, 15, 0),
    "from portal A": (4, 15, 0),
    "from portal B": (5, 15, 0),
    "to a client": (15, 2, None),
    "to portal A": (15, 4, None),
    "to portal B": (15, 5, None),
}


def lost_with(rule: LinkRule) -> set[str]:
    faults = LinkFaults(NodeId(1))
    faults.apply(LinkTable(1, (rule,)))
    links = VmLinks(faults, Plan(3, 1).definition)
    lost = set()
    for name, (source, destination, node) in TRAFFIC.items():
        frame = bytes(12) + b"\x08\x00" + bytes(12) + bytes([10, 0, 2, source, 10, 0, 2, destination])
        arrived: list[bytes] = []
        links.send_frames("D1", [frame], arrived.extend, outward=node is None, source_node=node or 0)
        if not arrived:
            lost.add(name)
    return lost


@pytest.mark.parametrize("impairment", [None, Impairment(loss=1)], ids=["cut", "degraded"])
@pytest.mark.parametrize(
    ("node", "kind", "end", "direction", "lost"),
    [
        (1, LinkKind.PEERS, "2", "both", {"from node 2"}),
        (2, LinkKind.PEERS, "1", "out", {"from node 2"}),
        (2, LinkKind.PEERS, "1", "in", set()),
        (2, LinkKind.PEERS, "3", "both", set()),
        (1, LinkKind.ARRAY, "A", "both", {"from portal A", "to portal A"}),
        (1, LinkKind.ARRAY, "B", "out", {"to portal B"}),
        (2, LinkKind.ARRAY, "A", "both", set()),
        (1, LinkKind.BUS, "A", "both", set()),
    ],
)
def test_fault_affects_only_the_frames_that_cross_its_link(
    node: NodeId, kind: LinkKind, end: str, direction: Direction, lost: set[str], impairment: Impairment | None
) -> None:
    assert lost_with(LinkRule(node, kind, (end,), direction, impairment)) == lost


@pytest.mark.parametrize(("mtu", "lost"), [(19, set(TRAFFIC)), (20, set())])
def test_degraded_vm_network_affects_all_frames(mtu: int, lost: set[str]) -> None:
    assert lost_with(LinkRule(NodeId(1), LinkKind.NETWORK, (DEFAULT_LINK,), "both", Impairment(max_bytes=mtu))) == lost
