"""The faults of LUNs and of the paths to them. The array's own are those of the process `san`."""

from collections.abc import Iterator
from typing import Annotated, TypeAlias

from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import MAX_LUNS
from model.links.table import Direction
from model.operations.definition import Between, Ref

from .definition import Chance, Fault, FaultImpact, FaultLoss, TargetedFault, Weighted

LunField: TypeAlias = Annotated[int, Ref.LUN, Between(0, MAX_LUNS - 1), "The number of its LUN."]


class HoldPath(TargetedFault, kw_only=True):
    """Deliver a node's commands to the array late, in their order."""

    direction: Annotated[Direction, "`both` also delays new logins."] = "both"
    link: Annotated[str, Ref.PATH, "One path to the array. Default: all paths."] = ""
    delay_s: Annotated[float, Between(0.001, 600), "The delay in seconds."]

    NAME = "hold-path"
    SIMULATED_ONLY = "a stalled real connection is closed, and its queued data is lost"

    def takes_away(self, cluster: ClusterDefinition) -> FaultLoss:
        return FaultLoss(FaultImpact.LASTING)

    @classmethod
    def for_campaigns(cls, chance: Chance) -> Iterator[Weighted]:
        direction: Direction = "both" if chance.happens(0.5) else "out"
        link = chance.choice(chance.cluster.paths or ("",))
        delay_s = float(chance.number(1, 40))  # some stalls outlast the command timeout
        yield 4, cls(chance.node_or_role(), direction=direction, link=link, delay_s=delay_s)


class HideLun(Fault):
    """Hide a volume, a disk or the disk witness from every node."""

    lun: LunField

    NAME = "mask-lun"
    IN_CAMPAIGNS = False

    def repair(self) -> Fault:
        return PresentLun(self.lun)

    def takes_away(self, cluster: ClusterDefinition) -> FaultLoss:
        if self.lun == cluster.witness_lun:
            return FaultLoss(FaultImpact.NONE, witness=True)
        return FaultLoss(FaultImpact.LASTING, irreplaceable="it takes away the only copy of a disk", lun=self.lun)


class PresentLun(Fault):
    """Present a hidden LUN to every node again."""

    lun: LunField

    NAME = "unmask-lun"
    IS_REPAIR = True
    IN_CAMPAIGNS = False
