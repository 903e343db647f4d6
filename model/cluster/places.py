"""The tree of a cluster's sites, racks and chassis.

A fault domain is identified by its path: ("Paris",) is a site, ("Paris", "R1") is a rack in it, and ("", "R1") is a
rack outside every site. It exists while a node is in it, or if an operator has added it.
"""

from collections.abc import Iterator
from typing import TypeAlias

from .definition import ClusterDefinition
from .policy import FaultDomain

DomainPath: TypeAlias = tuple[str, ...]


def domains_of(place: DomainPath) -> Iterator[DomainPath]:
    """Yield the fault domains that a path or a node's `place` names, widest first."""
    for level in FaultDomain:
        if domain := level.of(place):
            yield domain


def all_domains(cluster: ClusterDefinition) -> list[DomainPath]:
    """Return the sites, then the racks and then the chassis."""
    found = {stored.path for stored in cluster.settings.fault_domains}
    for node in cluster.nodes:
        found.update(domains_of(node.place))
    return sorted(found, key=lambda domain: (len(domain), domain))


def innermost(place: DomainPath) -> DomainPath:
    """Return the narrowest of the `domains_of` a place, or () if there is none."""
    return max(domains_of(place), key=len, default=())


def level_of(domain: DomainPath) -> FaultDomain:
    """Return whether a fault domain is a site, a rack or a chassis."""
    return tuple(FaultDomain)[len(domain) - 1]


def padded(path: DomainPath, length: int) -> DomainPath:
    """Return a path with "" for each level that it lacks."""
    return path + ("",) * (length - len(path))
