"""Enumerates every placement that the rules allow."""

from collections.abc import Mapping, Sequence
from itertools import product

from model.cluster.policy import AffinityRule, FaultDomain
from model.cluster.vocabulary import NO_NODE, NodeId
from node.core.placement.search import Seeker

NODES = tuple(NodeId(n) for n in range(1, 5))
PLACES = {NODES[0]: ("Paris", "R1", ""), NODES[1]: ("Paris", "R2", ""), NODES[2]: ("Rome", "R1", "")}


def place(rule: AffinityRule, node: NodeId) -> object:
    """Return the node or fault domain that a rule compares."""
    if "domain" not in rule.kind.value:
        return node
    site, rack, _ = PLACES.get(node, ("", "", ""))
    return ((site, rack) if rule.level is FaultDomain.RACK else site) if site else node


def allowed(rule: AffinityRule, where: Mapping[str, NodeId], before: Mapping[str, NodeId]) -> bool:
    """Return True if a placement satisfies a rule. Two groups that both stay put do not violate it.

    If groups that belong together are already running apart, the others may join any of them.
    """
    members = [name for name in rule.groups if name in where]
    ran = {place(rule, before[name]) for name in members if name in before}
    if rule.kind.value.startswith("same") and len(ran) > 1:
        return all(before.get(name) == where[name] or place(rule, where[name]) in ran for name in members)
    for at, one in enumerate(members):
        for other in members[at + 1 :]:
            stay = all(before.get(name) == where[name] for name in (one, other))
            alike = place(rule, where[one]) == place(rule, where[other])
            if not stay and alike != rule.kind.value.startswith("same"):
                return False
    return True


def every_placement(
    seekers: Sequence[Seeker], found: Sequence[AffinityRule], where: Mapping[str, NodeId], room: Mapping[NodeId, int]
) -> list[dict[str, NodeId]]:
    """Enumerate the placements that satisfy the hard rules and memory limits."""
    good: list[dict[str, NodeId]] = []
    before = {**where, **{s.group.name: s.here for s in seekers if s.here != NO_NODE}}
    for nodes in product(*(seeker.nodes for seeker in seekers)):
        chosen = {seeker.group.name: node for seeker, node in zip(seekers, nodes, strict=True)}
        after = {**where, **chosen}
        used = dict.fromkeys(NODES, 0)
        for seeker in seekers:
            if chosen[seeker.group.name] != seeker.here:
                used[chosen[seeker.group.name]] += seeker.group.vm.memory_mb
        fits = all(not used[node] or used[node] <= room.get(node, used[node]) for node in NODES)
        if fits and all(rule.soft or allowed(rule, after, before) for rule in found):
            good.append(chosen)
    return good
