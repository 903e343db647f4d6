"""The faults of processes: nodes, the array, brokers and the witness, alone or with their site or rack."""

from collections.abc import Iterator
from typing import Annotated, ClassVar, Literal, TypeAlias

from model.cluster.definition import ClusterDefinition
from model.cluster.properties import MAX_CLOCK_DRIFT
from model.operations.definition import Between, Ref, Spec, usage
from model.scenario.fault_domains import domains, find_domain, has_array, has_witness
from model.scenario.targets import ARRAY, BUS, ORCHESTRATOR, WITNESS, TargetKind, target_kind
from model.values import replace

from .definition import (
    NO_ARRAY,
    Chance,
    Fault,
    FaultImpact,
    FaultLoss,
    TargetedFault,
    Weighted,
    hyphenated,
    member_names,
)
from .losses import loss_of_buses, loss_of_domain

StartOption: TypeAlias = Literal["normal", "rejoin-empty", "force-quorum", "prevent-quorum", "ignore-persistent-state"]
ProcessField: TypeAlias = Annotated[
    str, Ref.PROCESS, "A node's name or id, san, witness, switch, or a broker such as bus-A (case-insensitive)."
]
ProcessesField: TypeAlias = Annotated[
    str,
    Ref.PROCESS_OR_DOMAIN,
    "A node's name or id, san, witness, switch, a broker such as bus-A, site:NAME or rack:NAME (case-insensitive), or "
    "`all` for all nodes.",
]
EffectField: TypeAlias = Annotated[
    int,
    Between(0, 1000),
    "Act in the middle of the work, just before this message, write or timer, counted from now. 0 is at once, and a "
    "running lab always acts at once.",
]


class ProcessFault(TargetedFault):
    """A change of the state of a process, which is "running", "frozen" or "dead"."""

    STATES_BEFORE: ClassVar[tuple[str, ...]]
    """The states in which the fault has an effect."""
    STATE_AFTER: ClassVar[str]
    IS_WATCHED = True

    @property
    def target_kind(self) -> TargetKind:
        return target_kind(self.target)

    @property
    def category(self) -> str:
        return hyphenated(self.NAME, self.target_kind.value)

    @property
    def fits_nested_cluster(self) -> bool:
        return True

    @property
    def not_simulated(self) -> str:
        freezes = "frozen" in (self.STATE_AFTER, self.STATES_BEFORE[0])
        if self.target_kind is TargetKind.SWITCH or (freezes and self.target_kind is not TargetKind.NODE):
            return f"the simulator cannot {self.NAME} {self.target}"
        return ""

    def parts(self, cluster: ClusterDefinition) -> tuple[ProcessFault, ...]:
        """Return a fault for each process. `fault_domains` says when a site has the witness or the array."""
        nodes = [node.name for node in cluster.nodes]
        if self.target_kind is TargetKind.ALL_NODES and self.target not in nodes:
            return tuple(replace(self, target=name) for name in nodes)
        if self.target_kind is not TargetKind.DOMAIN:
            return (self,)
        domain = find_domain(cluster, self.target)
        names = [node.name for node in domain.nodes]
        if has_witness(cluster, domain):
            names.append(WITNESS)
        if has_array(cluster, domain):
            names.append(ARRAY)
        if self.IS_REPAIR:  # the nodes need the others
            names.reverse()
        return tuple(replace(self, target=name) for name in names)

    def takes_away(self, cluster: ClusterDefinition) -> FaultLoss:
        match self.target_kind:
            case TargetKind.NODE:
                return FaultLoss(nodes=(self.target,))
            case TargetKind.ALL_NODES:
                return FaultLoss(FaultImpact.LASTING, nodes=tuple(member_names(cluster)))
            case TargetKind.DOMAIN:
                return loss_of_domain(cluster, self.target)
            case TargetKind.ARRAY:
                return FaultLoss(FaultImpact.LASTING, irreplaceable=NO_ARRAY)
            case TargetKind.BUS:
                return loss_of_buses(cluster, [self.target.removeprefix(BUS)], on_all_hosts=True)
            case TargetKind.WITNESS:
                return FaultLoss(FaultImpact.NONE, witness=True)
            case TargetKind.SWITCH:
                return FaultLoss(FaultImpact.LASTING, irreplaceable="it takes away the only way of the clients")
            case TargetKind.ORCHESTRATOR:
                return FaultLoss(FaultImpact.NONE)


class KillProcess(ProcessFault):
    """Kill a process, site or rack (SIGKILL) to simulate a power failure.

    Killing a site kills its nodes. It also kills the witness if the witness is at that site, and the array if the
    array is at no other site.

    Raises:
        NOT_FOUND: The lab has no such process, site or rack.
        REFUSED: It is already dead.
    """

    target: ProcessesField
    at_effect: EffectField = 0
    lose_cache: Annotated[bool, "Cut the array's power, so that it may lose the writes that were not flushed."] = False

    NAME = "kill"
    STATES_BEFORE = ("running", "frozen")
    STATE_AFTER = "dead"
    CATEGORIES = {
        "kill": "kill a host",
        "kill-at-effect": "kill a host in the middle of its work",
        "kill-bus": "kill the broker of a cluster network",
        "kill-witness": "kill the file share or cloud witness",
        "kill-san": "kill the array",
        "kill-san-at-effect": "kill the array in the middle of its work",
        "kill-san-lose-cache": "cut the array's power",
        "kill-site": "kill a site or rack",
    }
    SPEC = Spec(
        "process",
        "kill",
        {"target": "HyperV-3"},
        usage=("hvc kill HyperV-1", "hvc kill san", "hvc kill bus-A", "hvc kill site:Paris"),
        step_only=("at_effect", "lose_cache"),
    )

    @property
    def category(self) -> str:
        return hyphenated(super().category, "at-effect" * bool(self.at_effect), "lose-cache" * self.lose_cache)

    @property
    def fits_nested_cluster(self) -> bool:
        return not self.at_effect

    def check_step(self, cluster: ClusterDefinition) -> None:
        if self.at_effect and self.target_kind not in (TargetKind.NODE, TargetKind.ARRAY):
            raise usage(f"`kill` of {self.target} takes no at_effect", "remove it")
        if self.lose_cache and (self.target != ARRAY or self.at_effect):
            raise usage(f"lose_cache applies only to {ARRAY}, without at_effect", "remove it")

    def repair(self) -> Fault | None:
        return None if self.target == ORCHESTRATOR else StartProcess(self.target)

    @classmethod
    def for_chaos(cls, cluster: ClusterDefinition) -> Iterator[Fault]:
        yield from map(cls, member_names(cluster))
        yield from (cls(BUS + network.bus) for network in cluster.cluster_networks if network.is_in_use)
        if cluster.file_witness is not None:
            yield cls(WITNESS)
        yield cls(ARRAY)
        yield from (cls(name) for name, domain in domains(cluster).items() if domain.nodes)

    @classmethod
    def for_campaigns(cls, chance: Chance) -> Iterator[Weighted]:
        cluster = chance.cluster
        yield 20, cls(chance.node_or_role())
        yield 10, cls(chance.node_or_role(), at_effect=chance.number(1, 12))
        yield 3, cls(BUS + chance.choice(cluster.buses))
        yield 5, cls(ARRAY)
        yield 4, cls(ARRAY, at_effect=chance.number(1, 30))
        yield 2, cls(ARRAY, lose_cache=True)
        if cluster.file_witness is not None:
            yield 6, cls(WITNESS)
        if sites := list(domains(cluster)):
            yield 6, cls(chance.choice(sites))


class StartProcess(ProcessFault):
    """Restart a dead process, site or rack.

    The result comes when the process accepts requests. For a node in quarantine, it says how to let the node join. A
    restarted array keeps its data, and keeps its reservations if the last registration set APTPL (persist through
    power loss).

    With forced quorum, the node's database becomes authoritative: changes that other nodes committed in its absence
    are lost, and all other nodes must join the cluster that this node forms. If they do not join automatically, start
    them with prevented quorum.

    Raises:
        NOT_FOUND: The lab has no such process, site or rack.
        REFUSED: It is not dead.
        USAGE: A `mode` was given for something other than a node.
        PORT_BUSY: Another program has taken its port.
    """

    target: ProcessesField
    mode: Annotated[
        StartOption,
        "How a node starts. `rejoin-empty` sets its saved state aside, `force-quorum` forms the cluster from its "
        "database alone, `prevent-quorum` only joins, and `ignore-persistent-state` leaves groups offline if it forms "
        "the cluster.",
    ] = "normal"

    NAME = "start"
    STATES_BEFORE = ("dead",)
    STATE_AFTER = "running"
    IS_REPAIR = True
    TAKES_ROLES = False
    CATEGORIES = {
        "start": "start a host",
        "start-force-quorum": "start a host with forced quorum",
        "start-prevent-quorum": "start a host that only joins",
        "start-ignore-persistent-state": "start a host that leaves the groups offline",
        "start-bus": "start the broker of a cluster network",
        "start-witness": "start the file share or cloud witness",
        "start-san": "start the array",
    }
    SPEC = Spec(
        "process",
        "start",
        {"target": "HyperV-3"},
        usage=("hvc start HyperV-1", "hvc start HyperV-1 --force-quorum     after losing a majority of the votes"),
    )

    @property
    def category(self) -> str:
        return hyphenated(super().category, "" if self.mode == "normal" else self.mode)

    @property
    def may_end_quorum(self) -> bool:
        is_of_nodes = self.target_kind in (TargetKind.NODE, TargetKind.ALL_NODES)
        return not is_of_nodes or self.mode in ("force-quorum", "prevent-quorum")

    @property
    def fits_nested_cluster(self) -> bool:
        return False  # a guest node starts with its VM

    def check_step(self, cluster: ClusterDefinition) -> None:
        if self.mode == "rejoin-empty":
            raise usage(f"a step cannot start a node with {self.mode}", "use `wipe`, and then `start`")
        if self.mode != "normal" and self.target_kind is not TargetKind.NODE:
            raise usage(f"`start` of {self.target} takes no mode", "remove it")


class FreezeProcess(ProcessFault):
    """Freeze a process (SIGSTOP) to simulate a stalled machine.

    Raises:
        NOT_FOUND: The lab has no such process.
        REFUSED: The process is dead or already frozen.
    """

    target: ProcessField
    at_effect: EffectField = 0

    NAME = "freeze"
    STATES_BEFORE = ("running",)
    STATE_AFTER = "frozen"
    CATEGORIES = {"freeze": "freeze a host"}
    SPEC = Spec("process", "freeze", {"target": "HyperV-3"}, step_only=("at_effect",))

    def repair(self) -> Fault:
        return ThawProcess(self.target)

    @classmethod
    def for_chaos(cls, cluster: ClusterDefinition) -> Iterator[Fault]:
        return map(cls, member_names(cluster))

    @classmethod
    def for_campaigns(cls, chance: Chance) -> Iterator[Weighted]:
        yield 8, cls(chance.node_or_role())
        yield 5, cls(chance.node_or_role(), at_effect=chance.number(1, 12))


class ThawProcess(ProcessFault):
    """Resume a frozen process (SIGCONT).

    Raises:
        NOT_FOUND: The lab has no such process.
        REFUSED: The process is not frozen.
    """

    target: ProcessField

    NAME = "thaw"
    STATES_BEFORE = ("frozen",)
    STATE_AFTER = "running"
    IS_REPAIR = True
    TAKES_ROLES = False
    SPEC = Spec("process", "thaw", {"target": "HyperV-3"})


class WipeNode(TargetedFault):
    """Erase the stored state of a dead node.

    When you start the node again, it joins as a new member.

    Raises:
        NOT_FOUND: The lab has no such node.
        REFUSED: The node is not dead, or belongs to a guest cluster.
    """

    NAME = "wipe"
    TAKES_ROLES = False
    SPEC = Spec("node", "wipe", {"target": "HyperV-3"})

    def repair(self) -> Fault:
        return StartProcess(self.target)

    def takes_away(self, cluster: ClusterDefinition) -> FaultLoss:
        return FaultLoss(nodes=(self.target,))

    @classmethod
    def for_campaigns(cls, chance: Chance) -> Iterator[Weighted]:
        yield 4, cls(chance.node())


class DriftClock(TargetedFault):
    """Change the rate of a node's clock."""

    fraction: Annotated[float, Between(-MAX_CLOCK_DRIFT / 2, MAX_CLOCK_DRIFT / 2), "How much faster the clock runs."]

    NAME = "drift"
    TAKES_ROLES = False
    SIMULATED_ONLY = "all processes of one machine share its clock"

    def takes_away(self, cluster: ClusterDefinition) -> FaultLoss:
        return FaultLoss(FaultImpact.NONE)  # the leases allow for this much
