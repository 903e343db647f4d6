"""The result of an assessment, and its JSON form.

An `Assessment` has one `CaseResult` for each `FailureCase`. It has a `Verdict`, and a `CaseOutcome` for each distinct
state in which the cluster was found to settle. Durations are in seconds at the timings of Windows Server.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from enum import Enum, StrEnum
from typing import Any, Final, NamedTuple

from model.scenario.actions import Action

ADAPTER: Final = "adapter "
"""The prefix of a network failure's target if that is an adapter."""


class FailureKind(StrEnum):
    """What fails. A drain is planned maintenance, but it is assessed like a failure."""

    HOST = "host"
    SITE = "site"
    RACK = "rack"
    LINK = "link"
    WITNESS = "witness"
    ARRAY = "array"
    VOLUME = "volume"
    GROWTH = "growth"
    """The dynamically expanding disks on a volume reach their maximum size, or fill the volume before that."""
    NETWORK = "network"
    PATH = "path"
    DRAIN = "drain"


@dataclass(frozen=True, slots=True)
class SingleFailure:
    """The failure of one part of a cluster. `target` is the part's name."""

    kind: FailureKind
    target: str

    def __str__(self) -> str:
        return f"{self.kind} {self.target}"


class PairOrder(StrEnum):
    """When the second failure of a pair happens."""

    TOGETHER = "together"
    """At the same time as the first."""
    AFTER = "after"
    """After the cluster has settled from the first."""
    DURING = "during"
    """While the first, a drain, is moving VMs."""


@dataclass(frozen=True, slots=True)
class FailureCase:
    """One row of an assessment: a single failure or a pair. `order` applies only to a pair."""

    first: SingleFailure
    second: SingleFailure | None = None
    order: PairOrder = PairOrder.TOGETHER

    @property
    def parts(self) -> tuple[SingleFailure, ...]:
        """The one or two failures, in order."""
        return (self.first,) if self.second is None else (self.first, self.second)

    @property
    def kind(self) -> str:
        """The `FailureKind` of a single failure, or "pair"."""
        return self.first.kind.value if self.second is None else "pair"

    @property
    def target(self) -> str:
        """The name of the failed part, or a description of a pair."""
        return self.first.target if self.second is None else str(self)

    def __str__(self) -> str:
        if self.second is None:
            return str(self.first)
        if self.order is PairOrder.DURING:
            return f"{self.second} during {self.first}"
        return f"{self.first}{' and' if self.order is PairOrder.TOGETHER else ', then'} {self.second}"


class Verdict(StrEnum):
    """The answer for one case. The value appears in JSON."""

    SURVIVES = "survives"
    """Quorum holds and every VM runs again, for every order of placement and every choice of host."""
    DEPENDS = "depends on placement"
    """Some orders and choices bring every VM back, and others do not."""
    FAILS = "fails"
    """With some leader or tie-breaking vote, quorum is lost or no placement brings every VM back."""
    NOT_ASSESSED = "not assessed"
    """Something that could change the answer is unknown."""


class PlacementScope(StrEnum):
    """Where the VMs may run before a failure for the verdicts "survives" to hold. The value appears in JSON."""

    ANY = "any placement"
    TODAY = "today's placement"
    """For at least one case, other placements were not shown to be survived."""


class DownReason(Enum):
    """Why a VM stays down. The value is shown to users, and the lowercase name appears in JSON."""

    QUORUM = "no quorum"
    STORAGE = "no storage"
    SPACE = "no disk space"
    MEMORY = "no memory"
    RULE = "affinity rule"
    POSSIBLE_OWNERS = "possible owners"
    NOT_CLUSTERED = "not clustered"
    INCOMPATIBLE = "incompatible host"
    MIGRATION = "live migration fails"
    PREEMPTED = "preempted"
    NETWORK = "no network"
    NO_HOST = "no host"
    POLICY = "restart policy"


@dataclass(frozen=True, slots=True)
class Downtime:
    """The phases of a VM's downtime, in seconds. A phase that did not occur is 0.

    Attributes:
        detection: Until the cluster notices the failure.
        resiliency: While the cluster waits for an isolated host to return (ResiliencyPeriod).
        stop: While the VM is saved or shut down for a planned move.
        decision: Until a new owner is committed or the VM has to wait. This includes any election and arbitration.
        waiting: While the VM waits for storage, for other VMs to start, or for a preempted VM to be saved.
        reservation: Until the new owner has fenced the disk.
        start: Until the VM has booted or resumed.
        storage: While the VM runs but its I/O is stalled.
        network: While the VM runs but its host has no link to the VM's network.
    """

    detection: float = 0.0
    resiliency: float = 0.0
    stop: float = 0.0
    decision: float = 0.0
    waiting: float = 0.0
    reservation: float = 0.0
    start: float = 0.0
    storage: float = 0.0
    network: float = 0.0

    @property
    def phases(self) -> dict[str, float]:
        """The duration of each phase, in order."""
        return {name: getattr(self, name) for name in self.__slots__}

    @property
    def total(self) -> float:
        """The whole downtime."""
        return sum(self.phases.values())


class VmFate(StrEnum):
    """What a failure does to a VM."""

    DOWN = "down"
    RESTARTED = "restarted"
    MIGRATED = "migrated"
    """The VM moved and kept its memory."""
    STALLED = "stalled"
    """The VM stayed where it was, but its I/O paused."""
    STRANDED = "stranded"
    """The VM still runs on a drained host, because no other host can take it, or depends on one for its volume."""


@dataclass(frozen=True, slots=True)
class VmResult:
    """What happens to one VM or role. It ran on `source`, and ends on `host` ("" if it is down).

    `reason` and `detail` explain why a VM is down or stranded. `downtime` is None if the VM is down.
    `rules` names the bonds that keep it off some host.
    """

    name: str
    fate: VmFate
    source: str
    host: str = ""
    downtime: Downtime | None = None
    reason: DownReason | None = None
    detail: str = ""
    rules: tuple[str, ...] = ()


class WhyDown(NamedTuple):
    """The last fields of a `VmResult`."""

    reason: DownReason
    detail: str
    rules: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Condition:
    """The circumstances of one simulation that a lab file does not determine.

    Attributes:
        leader: The node that leads when the failure happens. The leader also holds the witness.
        without_vote: The node that dynamic quorum has left without a vote to break a tie, or "".
        detected: The order in which hosts that fail together are detected; empty if all are detected at once.
        setup: The operator actions with which the simulation reached this condition.
    """

    leader: str
    without_vote: str = ""
    detected: tuple[str, ...] = ()
    setup: tuple[Action, ...] = field(default=(), compare=False)

    def __str__(self) -> str:
        vote = f" and {self.without_vote} has no vote" if self.without_vote else ""
        order = f" and the loss of {self.detected[0]} is detected first" if self.detected else ""
        return f"{self.leader} leads{vote}{order}"


@dataclass(frozen=True, slots=True)
class PlacementStep:
    """One step in an order of placement: `vm` goes to `host`, or finds none if that is "". It may preempt other VMs."""

    vm: str
    host: str
    preempts: tuple[str, ...] = ()

    def __str__(self) -> str:
        if not self.host:
            return f"{self.vm} finds no host"
        return f"{self.vm} goes to {self.host}" + f" and preempts {', '.join(self.preempts)}" * bool(self.preempts)


@dataclass(frozen=True, slots=True)
class CaseOutcome:
    """The state in which the cluster settles. `vms` omits VMs that are unaffected or were already down.

    `settled_s` is the time from the last failure until nothing changed any more. `serving` names all VMs that serve
    in the end, and `leader` is the node that then leads, or "". If another placement would have brought every VM back,
    `bad_order` has the steps that led here instead.
    """

    quorum: bool
    vms: tuple[VmResult, ...]
    condition: Condition
    settled_s: float = 0.0
    serving: tuple[str, ...] = ()
    leader: str = ""
    bad_order: tuple[PlacementStep, ...] = ()

    def with_fate(self, fate: VmFate) -> tuple[VmResult, ...]:
        """Return the VMs that have this fate."""
        return tuple(vm for vm in self.vms if vm.fate is fate)

    @property
    def vms_down(self) -> tuple[str, ...]:
        """The names of the VMs that stay down."""
        return tuple(vm.name for vm in self.with_fate(VmFate.DOWN))

    @property
    def downtime(self) -> Downtime:
        """The longest downtime of a VM that returns."""
        return max(
            (vm.downtime for vm in self.vms if vm.downtime),
            key=lambda vm_downtime: vm_downtime.total,
            default=Downtime(),
        )

    @property
    def survives(self) -> bool:
        """True if quorum holds, every VM returns, and any drain completes."""
        return self.quorum and not self.vms_down and not self.with_fate(VmFate.STRANDED)

    @property
    def losses(self) -> tuple[bool, tuple[str, ...], tuple[str, ...]]:
        """Quorum, the VMs that stay down and the stranded VMs. Outcomes with equal losses count as the same."""
        return self.quorum, self.vms_down, tuple(vm.name for vm in self.with_fate(VmFate.STRANDED))

    @property
    def severity(self) -> tuple[bool, int, int, float]:
        """A sort key that is greater for a worse outcome."""
        return not self.quorum, len(self.vms_down), len(self.with_fate(VmFate.STRANDED)), self.downtime.total


@dataclass(frozen=True, slots=True)
class CaseResult:
    """The outcomes of one case: at least one, each with different losses, and the worst first.

    Attributes:
        variants: The other outcomes that were found. Each has the losses of one of `outcomes`, but may use other hosts.
        not_assessed: Sentences that say what is missing for a verdict. With any, the outcomes are not guaranteed.
        assumptions: Sentences that state the unconfirmed assumptions on which this verdict rests.
        cuts_vm_network: A VM network itself fails, and not only a cluster network or an adapter under it.
    """

    case: FailureCase
    outcomes: tuple[CaseOutcome, ...]
    variants: tuple[CaseOutcome, ...] = ()
    not_assessed: tuple[str, ...] = ()
    assumptions: tuple[str, ...] = ()
    cuts_vm_network: bool = False

    @staticmethod
    def of(case: FailureCase, outcomes: Iterable[CaseOutcome]) -> CaseResult:
        """Keep the worst of the outcomes that have equal losses."""
        distinct: dict[object, CaseOutcome] = {}
        ranked = sorted(outcomes, key=lambda outcome: outcome.severity, reverse=True)
        variants = tuple(outcome for outcome in ranked if distinct.setdefault(outcome.losses, outcome) is not outcome)
        return CaseResult(case, tuple(distinct.values()), variants)

    @property
    def worst(self) -> CaseOutcome:
        """The worst outcome."""
        return self.outcomes[0]

    @property
    def verdict(self) -> Verdict:
        """The answer for this case."""
        if self.not_assessed:
            return Verdict.NOT_ASSESSED
        if self.worst.survives:
            return Verdict.SURVIVES
        avoidable = all(outcome.survives or outcome.bad_order for outcome in (*self.outcomes, *self.variants))
        return Verdict.DEPENDS if avoidable else Verdict.FAILS

    @property
    def survives(self) -> bool:
        """True only for `Verdict.SURVIVES`. Use this, not `worst.survives`, which ignores what is unknown."""
        return self.verdict is Verdict.SURVIVES

    @property
    def bad_order(self) -> tuple[PlacementStep, ...]:
        """An order that goes wrong if the verdict is `Verdict.DEPENDS`, and otherwise empty."""
        return self.worst.bad_order if self.verdict is Verdict.DEPENDS else ()

    @property
    def depends(self) -> bool:
        """True if another `Condition` avoids the losses of the worst outcome."""
        found = (*self.outcomes, *self.variants)
        alike = {outcome.condition for outcome in found if outcome.losses == self.worst.losses}
        return any(outcome.condition not in alike for outcome in found)


@dataclass(frozen=True, slots=True)
class Assessment:
    """The results for one cluster.

    Attributes:
        hosts, vms: The number of hosts, and the number of VMs and roles.
        already_down: The VMs that should run but are down before any failure.
        assumptions: Sentences that state what the simulation assumes, and how it differs from Windows Server.
        scope: The placements for which "survives" holds. None if that was not checked, or if nothing is survived.
    """

    cluster: str
    profile: str
    hosts: int
    vms: int
    results: tuple[CaseResult, ...]
    already_down: tuple[VmResult, ...] = ()
    assumptions: tuple[str, ...] = ()
    scope: PlacementScope | None = None

    def as_json(self) -> dict[str, Any]:
        """Return the document that `hvc assess --json` prints. Each entry of `failures` shows the worst outcome."""
        return {
            "cluster": self.cluster,
            "profile": self.profile,
            "hosts": self.hosts,
            "vms": self.vms,
            "survives_for": self.scope and self.scope.value,
            "already_down": [_vm_json(vm) for vm in self.already_down],
            "failures": [_result_json(result) for result in self.results],
            "assumptions": list(self.assumptions),
        }


def _result_json(result: CaseResult) -> dict[str, Any]:
    case = result.case
    pair = {"order": case.order.value, "parts": [{"kind": p.kind.value, "target": p.target} for p in case.parts]}
    return {
        "kind": case.kind,
        "target": case.target,
        **(pair if case.second is not None else {}),
        "verdict": result.verdict.value,
        **_outcome_json(result.worst),
        "survives": result.survives,
        "bad_order": [{"vm": s.vm, "to": s.host or None, "preempts": [*s.preempts]} for s in result.bad_order],
        "not_assessed": list(result.not_assessed),
        "assumptions": list(result.assumptions),
        "depends": result.depends,
        "other_outcomes": [_outcome_json(outcome) for outcome in result.outcomes[1:]],
    }


def _outcome_json(outcome: CaseOutcome) -> dict[str, Any]:
    condition = outcome.condition
    return {
        "quorum": outcome.quorum,
        "vms_down": list(outcome.vms_down),
        "survives": outcome.survives,
        "downtime_s": round(outcome.downtime.total, 3),
        "condition": {
            "leader": condition.leader,
            "without_vote": condition.without_vote or None,
            "detected": list(condition.detected),
        },
        "vms": [_vm_json(vm) for vm in outcome.vms],
    }


def _vm_json(vm: VmResult) -> dict[str, Any]:
    found: dict[str, Any] = {"name": vm.name, "fate": vm.fate.value, "from": vm.source or None, "to": vm.host or None}
    if vm.reason is not None:
        found |= {"reason": vm.reason.name.lower(), "detail": vm.detail}
    if vm.downtime is not None:
        phases = {name: round(seconds, 3) for name, seconds in vm.downtime.phases.items()}
        found |= {"downtime_s": round(vm.downtime.total, 3), "phases_s": phases}
    return found
