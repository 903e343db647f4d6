"""The parts of the definition of a fault."""

from collections.abc import Iterable, Mapping, Sequence
from enum import Enum
from typing import ClassVar, Final, Protocol, Self, TypeAlias

from model.cluster.definition import ClusterDefinition
from model.operations.definition import ActionValue, NodeName, Ref
from model.scenario.targets import TargetKind, target_kind
from model.values import Value, replace

NO_ARRAY: Final = "it takes away the only array"

FAULTS: Final[dict[str, type[Fault]]] = {}
"""Every fault, by `NAME`."""


class FaultImpact(Enum):
    """The outage that a fault accounts for: none, a failover at its start and at its end, or its whole duration."""

    NONE = "none"
    FAILOVER = "failover"
    LASTING = "lasting"


class FaultLoss(Value):
    """What a fault takes away from a healthy cluster.

    Attributes:
        impact: The outage that it accounts for. Losing one of two redundant parts accounts for none.
        nodes: The nodes whose votes the others lose.
        witness: Whether they lose the witness's vote.
        group: The VM or role, if the fault affects nothing else.
        lun: The LUN, if the fault affects only the groups that have a disk on it.
        irreplaceable: Why no cluster of this design keeps its VMs running, whatever the votes are, or "".
    """

    impact: FaultImpact = FaultImpact.FAILOVER
    nodes: tuple[str, ...] = ()
    witness: bool = False
    group: str = ""
    irreplaceable: str = ""
    lun: int | None = None


def worst_loss(losses: Iterable[FaultLoss]) -> FaultLoss:
    """Return the loss that accounts for the longest outage."""
    return max(losses, key=lambda loss: (list(FaultImpact).index(loss.impact), len(loss.nodes)))


class Chance(Protocol):
    """The random choices of a campaign in one lab."""

    @property
    def cluster(self) -> ClusterDefinition: ...

    def choice[T](self, items: Sequence[T]) -> T: ...

    def happens(self, probability: float) -> bool: ...

    def number(self, low: int, high: int) -> int:
        """Return an integer from `low` up to, but not including, `high`."""
        ...

    def node(self) -> str:
        """Return the name of a node."""
        ...

    def node_or_role(self) -> str:
        """Return the name of a node or, occasionally, a role such as "leader"."""
        ...


class Fault(ActionValue):
    """The base of all faults. A subclass that sets `NAME` is a fault."""

    CATEGORIES: ClassVar[Mapping[str, str]]
    """What each `category` that is drawn does. By default, that is `NAME` with the docstring's first line."""
    IS_REPAIR: ClassVar[bool] = False
    IS_WATCHED: ClassVar[bool] = False
    """True if it shows in the state of a process, a link or a VM. A run records any other fault as it injects it."""
    NEEDS_QUORUM: ClassVar[bool] = False
    TAKES_ROLES: ClassVar[bool] = True
    """False if a step must name the node, because a dead or frozen node has no role."""
    SIMULATED_ONLY: ClassVar[str] = ""
    """Why the fault cannot be injected into real processes, if it cannot."""
    IN_CAMPAIGNS: ClassVar[bool] = True
    """False if campaigns are not meant to cover it, because it needs an operator or is not simulated."""

    def __init_subclass__(cls) -> None:
        if "NAME" not in vars(cls):
            return
        FAULTS[cls.NAME] = cls
        if "CATEGORIES" not in vars(cls):
            summary = cls.description().partition("\n")[0].removesuffix(".")
            cls.CATEGORIES = {cls.NAME: summary[:1].lower() + summary[1:]}

    @property
    def kind(self) -> type[Fault]:
        return type(self)

    @property
    def category(self) -> str:
        """Its words without the names, such as "cut-array". `--kind`, the history and coverage tables use this."""
        return self.NAME

    def nodes(self) -> tuple[str, ...]:
        """Return the nodes that it names, by name or role. The target comes first."""
        return ()

    def renamed(self, names: Mapping[str, str]) -> Self:
        """Return the fault with other names for its nodes, roles or VM."""
        return self

    def parts(self, cluster: ClusterDefinition) -> tuple[Fault, ...]:
        """Return the simultaneous faults of single targets that it stands for. Raises Failure NOT_FOUND."""
        return (self,)

    def check_step(self, cluster: ClusterDefinition) -> None:
        """Raise Failure if a step cannot do this in a cluster. The target exists, but may be a role."""

    def repair(self) -> Fault | None:
        """Return what undoes it, or None if nothing has to. Its nodes must be given by name."""
        return None

    def takes_away(self, cluster: ClusterDefinition) -> FaultLoss:
        """Return what it takes away. Its nodes must be given by name. Raises Failure NOT_FOUND."""
        return FaultLoss()

    @property
    def not_simulated(self) -> str:
        """Why only a running lab can do this, or ""."""
        return ""

    @property
    def may_end_quorum(self) -> bool:
        """False if the simulator must report any loss of quorum that follows it."""
        return True

    @property
    def fits_nested_cluster(self) -> bool:
        """True if a step can do this to a node or role of a guest cluster, and not only to a node's VM."""
        return False

    @classmethod
    def for_chaos(cls, cluster: ClusterDefinition) -> Iterable[Fault]:
        """Return every fault of this kind that `hvc chaos` may inject into a cluster."""
        return ()

    @classmethod
    def for_campaigns(cls, chance: Chance) -> Iterable[Weighted]:
        """Return random faults of this kind, of which a campaign takes one by weight. Killing a node weighs 20."""
        return ()


Weighted: TypeAlias = tuple[int, Fault]


class TargetedFault(Fault):
    """A fault of one part of the lab, which by default is a node."""

    target: NodeName

    @classmethod
    def target_ref(cls) -> Ref | None:
        """Return what the target may be."""
        return cls.fields()[0].ref

    def nodes(self) -> tuple[str, ...]:
        is_node = self.target_ref() not in (Ref.VM, Ref.RESOURCE) and target_kind(self.target) is TargetKind.NODE
        return (self.target,) if self.target and is_node else ()

    def renamed(self, names: Mapping[str, str]) -> Self:
        return replace(self, target=names.get(self.target, self.target))


class RepairAll(Fault):
    """Restore all links and processes, resume or readmit all nodes, and make all volumes clean, online and direct."""

    NAME = "repair"
    IS_REPAIR = True
    IN_CAMPAIGNS = False


def hyphenated(*words: str) -> str:
    """Return a category from those of its words that are not empty."""
    return "-".join(filter(None, words))


def member_names(cluster: ClusterDefinition) -> list[str]:
    """Return the names of the nodes that belong to the cluster."""
    return [node.name for node in cluster.nodes if not node.outside]


def target_of(fault: Fault) -> str:
    """Return a fault's target, or "" if it has none."""
    return fault.target if isinstance(fault, TargetedFault) else ""


def request_key(kind: type[ActionValue], name: str) -> str:
    """Return the key of a field in an API request. There, as in operations, a fault's target is `vm` or `name`."""
    if name != "target" or not issubclass(kind, TargetedFault):
        return name
    return "vm" if kind.target_ref() is Ref.VM else "name"


def interactive_faults() -> dict[str, type[Fault]]:
    """Return the faults that have a command and an API route, by `NAME`."""
    return {name: kind for name, kind in FAULTS.items() if hasattr(kind, "SPEC")}
