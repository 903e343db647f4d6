"""Expands a fault of a site or rack into faults of nodes, the witness and the array. Every back end uses `expand`.

A fault domain is written as `site:London` or `rack:R1`. If several sites have a rack of that name, it is
`rack:London/R1`. The rules are:

- A site contains its nodes, a file share or cloud witness with that site, and a copy of the array if the array lists
  it. A rack contains only nodes. A witness or array without a site is outside every site.
- The array works while one of its copies is left, and a node needs to reach only one copy. A disk witness is on the
  array.
- Clients and VM networks are not in any site, so a cut does not affect them.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, TypeAlias

from model.cluster.definition import ClusterDefinition, NodeDefinition
from model.values import Value

from .faults import (
    ARRAY_LINKS,
    WITNESS_LINK,
    CutArray,
    CutLinks,
    CutRoutes,
    CutWitness,
    Fault,
    HealLinks,
    KillArray,
    KillProcess,
    KillWitness,
    StartArray,
    StartProcess,
    StartWitness,
)

SITE: Final = "site:"
RACK: Final = "rack:"
DomainFault: TypeAlias = KillProcess | StartProcess | CutLinks | HealLinks
"""A fault whose target may be a site or rack."""


class Domain(Value):
    """The nodes of a site or rack. `site` is the site's name, or "" for a rack."""

    nodes: tuple[NodeDefinition, ...]
    site: str = ""


def is_domain(target: str) -> bool:
    """Return True if a target has the form of a site or rack, whether or not that exists."""
    return target.lower().startswith((SITE, RACK))


def rack_name(site: str, rack: str, racks: list[str]) -> str:
    """Return a rack's name, as "site/rack" if it occurs more than once in `racks`, the racks of all sites."""
    return f"{site}/{rack}" if site and racks.count(rack) > 1 else rack


def domains(cluster: ClusterDefinition) -> dict[str, Domain]:
    """Return the cluster's sites and racks by target name. A site may hold only the witness or the array."""
    nodes = cluster.nodes
    sites = dict.fromkeys((*(node.site for node in nodes), cluster.witness_site, *cluster.array_sites))
    found = {SITE + site: Domain(tuple(n for n in nodes if n.site == site), site) for site in sites if site}
    racks = list(dict.fromkeys((node.site, node.rack) for node in nodes if node.rack))
    for site, rack in racks:
        name = rack_name(site, rack, [other for _, other in racks])
        found[RACK + name] = Domain(tuple(n for n in nodes if (n.site, n.rack) == (site, rack)))
    return found


def expand(cluster: ClusterDefinition, fault: Fault) -> tuple[Fault, ...]:
    """Return the faults that make up a fault of a site or rack. Any other fault is returned as it is.

    The faults belong to one instant. Their targets are node names.

    - A kill and a start act on the nodes, on the witness if it is there, and on the array if that is its only site.
    - A cut separates the target from everything else. If `links` names a second site, only the link between the two
      sites is cut, and both still reach all other sites.
    - A heal restores every link of the nodes in the target and in `links`, and the links of other nodes to a witness
      or array there.

    Raises KeyError if a name is not in `domains(cluster)`.
    """
    if not isinstance(fault, DomainFault) or not is_domain(fault.target):
        return (fault,)
    known = domains(cluster)
    here = known[fault.target]
    if isinstance(fault, CutLinks):
        return tuple(_cut(cluster, here, known[fault.links[0]] if fault.links else None))
    if isinstance(fault, HealLinks):
        return tuple(heals_of(cluster, fault))
    kill = isinstance(fault, KillProcess)
    found: list[Fault] = [type(fault)(node.name) for node in here.nodes]
    if has_witness(cluster, here):
        found.append(KillWitness() if kill else StartWitness())
    if has_array(cluster, here):
        found.append(KillArray() if kill else StartArray())
    return tuple(found if kill else reversed(found))


def has_witness(cluster: ClusterDefinition, domain: Domain) -> bool:
    """Return True if the domain holds the file share or cloud witness."""
    return cluster.file_witness is not None and domain.site != "" and cluster.witness_site == domain.site


def has_array(cluster: ClusterDefinition, domain: Domain) -> bool:
    """Return True if the domain holds the only copy of the array."""
    return cluster.array_sites == (domain.site,)


def _cut(cluster: ClusterDefinition, here: Domain, there: Domain | None) -> Iterator[Fault]:
    """Yield the cuts between `here` and `there`, or between `here` and everything else if `there` is None."""
    beyond = tuple(node for node in cluster.nodes if node not in here.nodes) if there is None else there.nodes
    if beyond:
        peers = tuple(node.name for node in beyond)
        yield from (CutRoutes(node.name, side=peers) for node in here.nodes)
    if there is None:
        witness_beyond = cluster.file_witness is not None and not has_witness(cluster, here)
        array_beyond = here.site not in cluster.array_sites
    else:
        witness_beyond, array_beyond = has_witness(cluster, there), has_array(cluster, there)
    for node in beyond if has_witness(cluster, here) else here.nodes if witness_beyond else ():
        yield CutWitness(node.name)
    for node in beyond if has_array(cluster, here) else here.nodes if array_beyond else ():
        yield from (CutArray(node.name, link=path) for path in cluster.paths)


def heals_of(cluster: ClusterDefinition, fault: HealLinks) -> Iterator[HealLinks]:
    """Yield the parts of the heal of a site or rack. Each names one node, and at most one kind of link."""
    known = domains(cluster)
    healed = [known[name] for name in (fault.target, *fault.links)]
    links = [WITNESS_LINK] if any(has_witness(cluster, domain) for domain in healed) else []
    links += [ARRAY_LINKS] if any(has_array(cluster, domain) for domain in healed) else []
    for node in cluster.nodes:
        if any(node in domain.nodes for domain in healed):
            yield HealLinks(node.name)
        else:
            yield from (HealLinks(node.name, (link,)) for link in links)
