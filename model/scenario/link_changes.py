"""How a fault changes the table of link faults. Its targets are names, not roles."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import combinations, product
from typing import Final, TypeAlias

from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import NO_NODE, NodeId
from model.links.impairment import Impairment
from model.links.names import node_named, parse_link, require_link, separated_guests, without_docker_names
from model.links.table import NODE_LINKS, Hop, LinkKind, LinkRule, guest_pair, unexpired
from model.values import replace

from .fault_domains import expand, heals_of, is_domain
from .faults import (
    CutArray,
    CutBuses,
    CutLinks,
    CutNetwork,
    CutPeers,
    CutRoutes,
    CutWitness,
    DegradeLinks,
    HealLinks,
    LinkCut,
    PartitionNodes,
    SplitGuests,
)
from .guest_aims import ALL

LinkFault: TypeAlias = LinkCut | CutLinks | DegradeLinks | HealLinks | PartitionNodes | SplitGuests
_ALL_LINKS: Final = tuple(kind.value for kind in NODE_LINKS)
HEAL_GUESTS: Final = HealLinks(links=(LinkKind.GUESTS.value,))


def rules_after(
    cluster: ClusterDefinition, rules: Sequence[LinkRule], fault: LinkFault, now: int, time_scale: float = 1.0
) -> tuple[LinkRule, ...]:
    """Return the rules after a fault at time `now`, in microseconds. Raises Failure for an unknown name.

    Cuts add up. An impairment replaces the one that the node had on the same link. A heal ends both, at either end.
    """
    rules = unexpired(rules, now)
    selected = selected_links(cluster, fault)
    if isinstance(fault, HealLinks):
        if not fault.target and (not fault.links or LinkKind.GUESTS.value in fault.links):
            selected += [rule for rule in rules if rule.kind is LinkKind.GUESTS]
        return without_links(rules, selected)
    cuts = [rule for rule in rules if rule.impairment is None]
    impaired = [rule for rule in rules if rule.impairment is not None]
    if isinstance(fault, DegradeLinks):
        impairment = fault.impairment(now, time_scale)
        added = [replace(rule, impairment=impairment) for rule in selected]
        if _impairments(impaired) == _impairments([*impaired, *added]):
            return rules
        replaced = _hops(added)
        impaired = [*(_without(rule, replaced) for rule in impaired), *added]
    else:
        already_cut = _hops(cuts)
        cuts += [_without(rule, already_cut) for rule in selected]
    return tuple(rule for rule in dict.fromkeys((*cuts, *impaired)) if rule.ends)


def without_links(rules: Iterable[LinkRule], links: Iterable[LinkRule]) -> tuple[LinkRule, ...]:
    """Return the rules that are left when these links are healed."""
    healed = _hops(links)
    left = (_without(rule, healed) for rule in rules)
    return tuple(rule for rule in left if rule.ends)


def _hops(rules: Iterable[LinkRule]) -> set[Hop]:
    hops: set[Hop] = set()
    for rule in rules:
        hops.update(rule.hops())
    return hops


def _impairments(rules: Iterable[LinkRule]) -> dict[Hop, Impairment | None]:
    latest: dict[Hop, Impairment | None] = {}
    for rule in rules:
        latest |= dict.fromkeys(rule.hops(), rule.impairment)
    return latest


def _without(rule: LinkRule, hops: set[Hop]) -> LinkRule:
    """Return the rule without the links on which all of its directions are in `hops`."""
    ends = (end for end in rule.ends if not hops.issuperset(replace(rule, ends=(end,)).hops()))
    return replace(rule, ends=tuple(ends))


def selected_links(cluster: ClusterDefinition, fault: LinkFault) -> list[LinkRule]:
    """Return the links that a fault acts on, as cuts. Raises Failure for an unknown name."""
    if isinstance(fault, SplitGuests):
        return [_split(cluster, fault.vms)]
    if isinstance(fault, LinkCut):
        fault = _as_cut_links(fault)
    found: list[LinkRule] = []
    if isinstance(fault, PartitionNodes) or is_domain(fault.target):
        for part in _parts(cluster, fault):
            found += selected_links(cluster, part)
        return found
    direction = "both" if isinstance(fault, HealLinks) else fault.direction
    for node in [node_named(cluster, fault.target)] if fault.target else [node.id for node in cluster.nodes]:
        ends: dict[LinkKind, tuple[str, ...]] = {}
        for text in without_docker_names(cluster, fault.links or _ALL_LINKS):
            if text == LinkKind.GUESTS.value and isinstance(fault, HealLinks) and not fault.target:
                continue  # `rules_after` heals these, whichever VMs they name
            link = parse_link(cluster, node, text)
            ends[link.kind] = tuple(dict.fromkeys((*ends.get(link.kind, ()), *link.ends)))
        found += [LinkRule(node, kind, names, direction) for kind, names in ends.items()]
    return found


def _split(cluster: ClusterDefinition, side: Sequence[str]) -> LinkRule:
    """Return the cut between some guests and all others. If there are no others, it is between each two of them."""
    others = sorted(cluster.real_vms.difference(side))
    pairs = product(side, others) if others else combinations(side, 2)
    return LinkRule(NO_NODE, LinkKind.GUESTS, tuple(guest_pair(one, other) for one, other in pairs))


def require_links(cluster: ClusterDefinition, fault: CutLinks | DegradeLinks) -> None:
    """Raise Failure unless each link that the fault names exists at its node, or without a target at some node."""
    for text in fault.links:
        selected = selected_links(cluster, CutLinks(fault.target, (text,)))
        require_link(cluster, max(selected, key=lambda rule: len(rule.ends)))


def _parts(cluster: ClusterDefinition, fault: PartitionNodes | CutLinks | DegradeLinks | HealLinks) -> list[LinkFault]:
    """Return the faults of single nodes that select the links of a partition, site or rack."""
    if isinstance(fault, HealLinks):
        return list(heals_of(cluster, fault))
    if isinstance(fault, PartitionNodes):
        others = tuple(node.name for node in cluster.nodes if node.name not in fault.side)
        return [CutRoutes(name, side=others) for name in fault.side] if others else []
    return [part for part in expand(cluster, CutLinks(fault.target, fault.links)) if isinstance(part, LinkCut)]


def _as_cut_links(fault: LinkCut) -> CutLinks:
    match fault:
        case CutBuses():
            return CutLinks(fault.target, (f"bus:{fault.link}",), fault.direction)
        case CutRoutes():
            return CutLinks(fault.target, tuple(f"route:{peer}" for peer in fault.side or ("",)), fault.direction)
        case CutPeers():
            return CutLinks(fault.target, tuple(f"peers:{peer}" for peer in fault.side or ("",)), fault.direction)
        case CutArray():
            return CutLinks(fault.target, (f"array:{fault.link}",), fault.direction)
        case CutWitness():
            return CutLinks(fault.target, ("witness",), fault.direction)
        case CutNetwork():
            return CutLinks(fault.target, (f"network:{fault.link}",))


def cuts_of(cluster: ClusterDefinition, rule: LinkRule) -> list[LinkCut | SplitGuests]:
    """Return the steps that cut a rule's links."""
    node = cluster.node_name(rule.node)
    match rule.kind:
        case LinkKind.BUS:
            return [CutBuses(node, rule.direction, end) for end in rule.ends]
        case LinkKind.ROUTE | LinkKind.PEERS:
            step = CutRoutes if rule.kind is LinkKind.ROUTE else CutPeers
            return [step(node, rule.direction, (cluster.node_name(NodeId(int(end))),)) for end in rule.ends]
        case LinkKind.ARRAY:
            return [CutArray(node, rule.direction, end) for end in rule.ends]
        case LinkKind.WITNESS:
            return [CutWitness(node, rule.direction)]
        case LinkKind.NETWORK:
            return [CutNetwork(node, end) for end in rule.ends]
        case LinkKind.GUESTS:
            pairs = separated_guests([rule])
            side = tuple(dict.fromkeys(one for one, _ in pairs))
            is_each_alone = any(other in side for _, other in pairs)
            return [SplitGuests((ALL,) if is_each_alone else side)]
