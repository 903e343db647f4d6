"""Builds voters and electorates."""

from model.cluster.vocabulary import NO_NODE, NodeId, StoreId
from model.cluster.votes import Electorate, Voter
from model.values import field_names, replace

LEADER = NodeId(1)


def voter(node: int, disk: int = 0) -> Voter:
    """Return a voter whose store has been wiped `disk` times."""
    return Voter(NodeId(node), StoreId(node * 10 + disk))


def electorate(entitled: tuple[Voter, ...], ready: tuple[Voter, ...], **more: object) -> Electorate:
    """Return an Electorate; by default with dynamic quorum and no witness."""
    nothing = dict.fromkeys(field_names(Electorate), False)
    known = {
        "leader": LEADER,
        "entitled": entitled,
        "ready": ready,
        "lower_priority": NO_NODE,
        "configured": (),
        "weightless": (),
        "outside": (),
        "unreachable": (),
    }
    plain = Electorate(**{**nothing, **known, "dynamic_quorum": True, "dynamic_witness": True})  # type: ignore[arg-type]
    return replace(plain, **more)  # type: ignore[arg-type]
