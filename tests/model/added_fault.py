"""A fault that the product lacks, written as CONTRIBUTING.md says. Import it before the rest of the product."""

from collections.abc import Iterator

from model.cluster.definition import ClusterDefinition
from model.links.table import LinkRule
from model.scenario.faults import (
    Chance,
    CutLinks,
    Fault,
    FaultLoss,
    HealLinks,
    LinkFault,
    TargetedFault,
    Weighted,
    member_names,
)

LINKS = ("bus", "array")


class UnplugHost(TargetedFault, LinkFault):
    """Pull a host's cables to the other hosts and to the array."""

    NAME = "unplug"

    def selected(self, cluster: ClusterDefinition) -> list[LinkRule]:
        return CutLinks(self.target, LINKS).selected(cluster)

    def repair(self) -> Fault:
        return HealLinks(self.target, LINKS)

    def takes_away(self, cluster: ClusterDefinition) -> FaultLoss:
        return FaultLoss(nodes=(self.target,))

    @classmethod
    def for_chaos(cls, cluster: ClusterDefinition) -> Iterator[Fault]:
        return map(cls, member_names(cluster))

    @classmethod
    def for_campaigns(cls, chance: Chance) -> Iterator[Weighted]:
        yield 100, cls(chance.node_or_role())
