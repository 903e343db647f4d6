"""What a site or rack contains. `Fault.parts` turns its faults into those of nodes, the witness and the array.

A fault domain is written as `site:London` or `rack:R1`. If several sites have a rack of that name, it is
`rack:London/R1`. The rules are:

- A site contains its nodes, a file share or cloud witness with that site, and a copy of the array if the array lists
  it. A rack contains only nodes. A witness or array without a site is outside every site.
- The array works while one of its copies is left, and a node needs to reach only one copy. A disk witness is on the
  array.
- Clients and VM networks are not in any site, so a cut does not affect them.
"""

from model.cluster.definition import ClusterDefinition, NodeDefinition
from model.errors import Exit, Failure
from model.values import Value

from .targets import RACK, SITE


class Domain(Value):
    """The nodes of a site or rack. `site` is the site's name, or "" for a rack."""

    nodes: tuple[NodeDefinition, ...]
    site: str = ""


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


def find_domain(cluster: ClusterDefinition, target: str) -> Domain:
    """Return the site or rack with exactly this name. Raises Failure NOT_FOUND."""
    known = domains(cluster)
    if target not in known:
        raise Failure(Exit.NOT_FOUND, f"there is no {target}", "set `site` or `rack` on its nodes")
    return known[target]


def has_witness(cluster: ClusterDefinition, domain: Domain) -> bool:
    """Return True if the domain holds the file share or cloud witness."""
    return cluster.file_witness is not None and domain.site != "" and cluster.witness_site == domain.site


def has_array(cluster: ClusterDefinition, domain: Domain) -> bool:
    """Return True if the domain holds the only copy of the array."""
    return cluster.array_sites == (domain.site,)
