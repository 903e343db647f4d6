"""Reads and writes the names of links, such as `bus:A`, `route:HyperV-2` and `array`."""

from collections.abc import Iterable, Iterator
from typing import Final

from model.cluster.definition import DEFAULT_LINK, ClusterDefinition
from model.cluster.networks import buses_of, by_adapter, networks_named
from model.cluster.vocabulary import NodeId
from model.errors import Exit, Failure, find, not_emulated
from model.formats.suggestions import suggest
from model.formats.wording import listed

from .table import NODE_LINKS, WITNESS_END, LinkKind, LinkRule
from .units import describe_impairment

_ADAPTER: Final = "adapter"
_KINDS: Final = {kind.value: kind for kind in NODE_LINKS} | {
    "buses": LinkKind.BUS,
    _ADAPTER: LinkKind.BUS,
    "routes": LinkKind.ROUTE,
    "peer": LinkKind.PEERS,
    "san": LinkKind.ARRAY,
}
_STORAGE: Final = "storage"
_OF_CLIENTS: Final = ("clients", "switch")
_OF_BUSES: Final = ("heartbeat-", "bus-")
"""The names of Docker networks and services that stand for links, or how they begin."""
_SPELLINGS: Final = "bus[:NETWORK], adapter:NAME, route[:NODE], peers[:NODE], array[:PATH], network[:NAME] or witness"


def node_named(cluster: ClusterDefinition, name: str) -> NodeId:
    """Return the node with this name (in any case) or id. Raises Failure NOT_FOUND."""
    ids = {node.name: node.id for node in cluster.nodes}
    if name in map(str, ids.values()):
        return NodeId(int(name))
    return ids[find("node", name, ids)]


def _buses_named(cluster: ClusterDefinition, name: str) -> tuple[str, ...]:
    """Return the letters of the cluster networks that a name stands for. Raises Failure NOT_FOUND."""
    networks = cluster.cluster_networks
    if not networks_named(networks, name):
        name = find("bus", name, [*cluster.buses, *(network.name for network in networks)])
    return buses_of(networks_named(networks, name))


def without_docker_names(cluster: ClusterDefinition, links: Iterable[str]) -> Iterator[str]:
    """Yield links as `parse_link` reads them. A Docker network or a service stands for the links that need it."""
    for link in links:
        name = link.lower()
        if name == _STORAGE:
            yield from ("array",) if cluster.file_witness is None else ("array", "witness")
        elif name in _OF_CLIENTS:
            yield "network"
        elif name.startswith(_OF_BUSES):
            yield f"bus:{link}"
        else:
            yield link


def link_kind(text: str) -> LinkKind | None:
    """Return the kind of a node's link by its form, whether or not a cluster has it. Return None for other text."""
    name = text.partition(":")[0].lower()
    if name == _STORAGE:
        return LinkKind.ARRAY
    if name in _OF_CLIENTS:
        return LinkKind.NETWORK
    return LinkKind.BUS if name.startswith(_OF_BUSES) else _KINDS.get(name)


def all_ends(cluster: ClusterDefinition, node: NodeId, kind: LinkKind) -> tuple[str, ...]:
    """Return the far ends of a node's links of one kind."""
    match kind:
        case LinkKind.BUS:
            return cluster.buses
        case LinkKind.ROUTE | LinkKind.PEERS:
            return tuple(str(peer.id) for peer in cluster.nodes if peer.id != node)
        case LinkKind.ARRAY:
            return tuple(cluster.paths)
        case LinkKind.NETWORK:
            return tuple(cluster.vm_links)
        case LinkKind.WITNESS:
            return (WITNESS_END,)
        case LinkKind.GUESTS:
            return ()


def parse_link(cluster: ClusterDefinition, node: NodeId, text: str) -> LinkRule:
    """Return a cut of the node's links that `text` names, which may be none. Raises Failure USAGE or NOT_FOUND."""
    prefix, _, name = text.partition(":")
    kind = _KINDS.get(prefix.lower())
    if kind is None:
        remedy = suggest(prefix, _KINDS) or f"use {_SPELLINGS}"
        raise Failure(Exit.USAGE, f"unknown link {text!r}", remedy)
    ends = all_ends(cluster, node, kind)
    if not name:
        return LinkRule(node, kind, ends)
    if prefix.lower() == _ADAPTER:
        adapters = {adapter.name: networks for adapter, networks in by_adapter(cluster.cluster_networks).items()}
        return LinkRule(node, kind, buses_of(adapters[find(_ADAPTER, name, adapters)]))
    if kind is LinkKind.BUS:
        return LinkRule(node, kind, _buses_named(cluster, name))
    if kind.ends_at_peer:
        name = str(node_named(cluster, name))
    elif kind is LinkKind.NETWORK:
        name = find("network", name, sorted({*cluster.networks, DEFAULT_LINK}))
        if name not in ends:
            remedy = f"use network:{DEFAULT_LINK}, which carries it"
            raise not_emulated(f"a separate link for the added network {name!r}", remedy)
    else:
        name = find("path" if kind is LinkKind.ARRAY else kind.value, name, ends)
    return LinkRule(node, kind, (name,) if name in ends else ())


def require_link(cluster: ClusterDefinition, rule: LinkRule) -> None:
    """Raise Failure NOT_FOUND if the cluster does not have the link that a rule names."""
    node = cluster.node_name(rule.node)
    if rule.kind is LinkKind.WITNESS and cluster.file_witness is None:
        remedy = "its disk witness is on the array, so use `array`" if cluster.has_witness else "see `hvc get quorum`"
        raise Failure(Exit.NOT_FOUND, "the cluster has no file share or cloud witness", remedy)
    if rule.ends:
        return
    if rule.kind is LinkKind.ARRAY:
        raise Failure(Exit.NOT_FOUND, "the cluster has no array", "name another link")
    if len(cluster.nodes) == 1:
        raise Failure(Exit.NOT_FOUND, f"{node} is the only node, so it has no peers", "name another link")
    raise Failure(Exit.NOT_FOUND, f"{node} has no link to itself", "name another node")


def link_names(cluster: ClusterDefinition, rule: LinkRule) -> list[str]:
    """Return a rule's links as `parse_link` reads them."""
    if set(rule.ends) == set(all_ends(cluster, rule.node, rule.kind)):
        return [rule.kind.value]
    if rule.kind.ends_at_peer:
        return [f"{rule.kind.value}:{cluster.node_name(NodeId(int(end)))}" for end in rule.ends]
    return [f"{rule.kind.value}:{end}" for end in rule.ends]


def separated_guests(rules: Iterable[LinkRule]) -> list[tuple[str, str]]:
    """Return the pairs of guests between which some rules cut the network."""
    pairs = []
    for rule in rules:
        for end in rule.ends if rule.kind is LinkKind.GUESTS else ():
            one, _, other = end.partition("|")
            pairs.append((one, other))
    return pairs


def describe_effect(rule: LinkRule) -> str:
    """Return what a rule does, such as "cut (out)" or "delay 200 ms (each way)"."""
    if rule.impairment is None:
        return "cut" if rule.direction == "both" else f"cut ({rule.direction})"
    return f"{describe_impairment(rule.impairment)} ({'each way' if rule.direction == 'both' else rule.direction})"


def describe_cut_links(cluster: ClusterDefinition, rules: Iterable[LinkRule]) -> str:
    """Name the cut links that a member notices only when it needs them or after a timeout, or return ""."""
    slow_to_notice = (LinkKind.PEERS, LinkKind.NETWORK, LinkKind.WITNESS, LinkKind.ARRAY)
    members = {node.id for node in cluster.nodes if not node.outside}
    cuts = []
    for rule in rules:
        carries_heartbeats = rule.kind is LinkKind.BUS and not set(rule.ends).isdisjoint(cluster.enabled_buses)
        if rule.is_cut and rule.node in members and (rule.kind in slow_to_notice or carries_heartbeats):
            cuts.append(rule)
    return describe_links(cluster, cuts) if cuts else ""


def describe_links(cluster: ClusterDefinition, rules: Iterable[LinkRule]) -> str:
    """Name the links of some rules, such as "HyperV-1 to array and HyperV-2 to bus:A"."""
    links: list[str] = []
    for rule in rules:
        if rule.kind is LinkKind.GUESTS:
            links += [f"{one} to {other}" for one, other in separated_guests([rule])]
        else:
            links += [f"{cluster.node_name(rule.node)} to {name}" for name in link_names(cluster, rule)]
    return listed(list(dict.fromkeys(links)))
