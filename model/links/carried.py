"""The links that lie on cluster networks: array paths, VM networks and the way to the witness (decision 0076).

Such a link takes the first of its networks to which the node is connected, and has that network's impairments. Without
one, it is cut. The nodes, the simulator and the assessment all add these faults to the injected ones.
"""

from collections.abc import Collection, Iterable, Sequence
from functools import lru_cache
from typing import NamedTuple

from model.cluster.networks import ClusterNetwork
from model.cluster.vocabulary import NodeId
from model.values import replace

from .table import WITNESS_END, LinkKind, LinkRule


class CarriedLink(NamedTuple):
    """A link, and the letters of the networks that it lies on."""

    kind: LinkKind
    end: str
    buses: tuple[str, ...]


@lru_cache
def carried_links(networks: tuple[ClusterNetwork, ...]) -> tuple[CarriedLink, ...]:
    """Return every link that lies on one of these networks."""
    buses: dict[str, list[str]] = {}
    for network in networks:
        for link in network.carries:
            buses.setdefault(link, []).append(network.bus)
    found = []
    for link, carriers in buses.items():
        kind, _, end = link.partition(":")
        found.append(CarriedLink(LinkKind(kind), end or WITNESS_END, tuple(carriers)))
    return tuple(found)


def lost_links(networks: tuple[ClusterNetwork, ...], lost_buses: Collection[str]) -> list[CarriedLink]:
    """Return the links that lie only on `lost_buses`."""
    return [link for link in carried_links(networks) if set(link.buses).issubset(lost_buses)]


def disconnected_buses(node: NodeId, rules: Iterable[LinkRule], dead_buses: Iterable[str]) -> tuple[str, ...]:
    """Return the networks that a node is cut from in either direction, and those whose broker is dead, sorted."""
    found = set(dead_buses)
    for rule in rules:
        if rule.kind is LinkKind.BUS and rule.node == node and rule.impairment is None:
            found.update(rule.ends)
    return tuple(sorted(found))


def carried_faults(
    networks: tuple[ClusterNetwork, ...], node: NodeId, rules: Sequence[LinkRule], dead_buses: Iterable[str]
) -> list[LinkRule]:
    """Return the faults of a node's links that follow from those of the networks under them."""
    disconnected = disconnected_buses(node, rules, dead_buses)
    on_buses = [rule for rule in rules if rule.kind is LinkKind.BUS and rule.node == node]
    found = []
    for link in carried_links(networks):
        bus = next((bus for bus in link.buses if bus not in disconnected), None)
        if bus is None:
            found.append(LinkRule(node, link.kind, (link.end,)))
            continue
        found += [replace(rule, kind=link.kind, ends=(link.end,)) for rule in on_buses if bus in rule.ends]
    return found


def with_witness_link(networks: tuple[ClusterNetwork, ...]) -> tuple[ClusterNetwork, ...]:
    """Put the way to the witness on the networks for clients, which have a gateway, unless some network has it."""
    witness = LinkKind.WITNESS.value
    if any(witness in network.carries for network in networks):
        return networks
    return tuple(
        replace(network, carries=(*network.carries, witness)) if network.allows_clients else network
        for network in networks
    )


def with_witness_link_only(networks: Iterable[ClusterNetwork]) -> tuple[ClusterNetwork, ...]:
    """Return the networks for a cluster that has other array paths and VM networks than the hosts."""
    witness = LinkKind.WITNESS.value
    return tuple(replace(network, carries=(witness,) if witness in network.carries else ()) for network in networks)
