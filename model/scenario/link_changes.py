"""How a fault changes the table of link faults. Its targets are names, not roles."""

from collections.abc import Iterable, Sequence

from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import US_PER_MS, NodeId
from model.links.impairment import Impairment
from model.links.names import link_names, separated_guests
from model.links.table import Hop, LinkKind, LinkRule, unexpired
from model.values import replace

from .faults import CutLinks, DegradeLinks, HealLinks, LinkFault, SplitGuests
from .guest_aims import ALL


def rules_after(
    cluster: ClusterDefinition, rules: Sequence[LinkRule], fault: LinkFault, now: int, time_scale: float = 1.0
) -> tuple[LinkRule, ...]:
    """Return the rules after a fault at time `now`, in microseconds. Raises Failure for an unknown name.

    Cuts add up. An impairment replaces the one that the node had on the same link. A heal ends both, at either end.
    """
    rules = unexpired(rules, now)
    selected = affected_links(cluster, rules, fault)
    if isinstance(fault, HealLinks):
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


def affected_links(cluster: ClusterDefinition, rules: Sequence[LinkRule], fault: LinkFault) -> list[LinkRule]:
    """Return the links that a fault acts on. Only the rules tell which guests a heal joins. Raises Failure."""
    selected = fault.selected(cluster)
    if isinstance(fault, HealLinks) and not fault.target and (not fault.links or LinkKind.GUESTS.value in fault.links):
        selected += [rule for rule in rules if rule.kind is LinkKind.GUESTS]
    return selected


def with_links_restored(
    rules: Iterable[LinkRule], earlier: Iterable[LinkRule], links: Sequence[LinkRule]
) -> tuple[LinkRule, ...]:
    """Return the rules with these links as they were in `earlier`. All other links stay as they are."""
    hops = _hops(links)
    restored = []
    for rule in earlier:
        unaffected = _without(rule, hops).ends
        if ends := tuple(end for end in rule.ends if end not in unaffected):
            restored.append(replace(rule, ends=ends))
    return (*restored, *without_links(rules, links))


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


def fault_of(cluster: ClusterDefinition, rule: LinkRule) -> CutLinks | DegradeLinks | SplitGuests:
    """Return the step that puts a rule into the table."""
    if rule.kind is LinkKind.GUESTS:
        pairs = separated_guests([rule])
        side = tuple(dict.fromkeys(one for one, _ in pairs))
        is_each_alone = any(other in side for _, other in pairs)
        return SplitGuests((ALL,) if is_each_alone else side)
    node = cluster.node_name(rule.node)
    links = tuple(link_names(cluster, rule))
    if rule.impairment is None:
        return CutLinks(node, links, rule.direction)
    unscaled = rule.impairment.scaled(1 / cluster.properties.time_scale)
    return DegradeLinks(
        node,
        links,
        rule.direction,
        delay=_amount(unscaled.delay_us, "us"),
        jitter=_amount(unscaled.jitter_us, "us"),
        loss=_amount(100 * unscaled.loss, "%"),
        duplicate=_amount(100 * unscaled.duplication, "%"),
        rate=_amount(unscaled.bytes_per_s / 125, "kbit"),
        mtu=unscaled.max_bytes,
        duration=_amount(unscaled.lasts_us / US_PER_MS, "ms"),
        every=_amount(unscaled.every_us / US_PER_MS, "ms"),
    )


def _amount(value: float, unit: str) -> str:
    return f"{value:.12g}{unit}" if value else ""


def cuts_of(cluster: ClusterDefinition, rule: LinkRule) -> list[CutLinks]:
    """Return a cut for each of a node's links in a rule."""
    node = cluster.node_name(rule.node)
    ends = [cluster.node_name(NodeId(int(end))) for end in rule.ends] if rule.kind.ends_at_peer else rule.ends
    if rule.kind is LinkKind.WITNESS:
        ends = [""]
    return [CutLinks.of(node, rule.kind, end, direction=rule.direction) for end in ends]
