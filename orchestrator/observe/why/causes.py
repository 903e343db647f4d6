"""Reconstruct from recorded facts why a group was assigned to its owner.

The analysis starts at the group's GROUP_ASSIGNED fact. It searches back to the previous assignment for the trigger and
the root causes, then forward until the group is online. It infers nothing: gaps in the records are listed in
`AssignmentHistory.unknown`.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum
from typing import Final

from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import NodeId
from model.formats.wording import without_clause
from model.history.brief import with_node_names
from model.history.fact_codes import FactCode
from model.history.facts import PLACEMENT
from model.history.recorded import RecordedFact, in_time_order


class Trigger(Enum):
    """The reason why a group needed a new owner."""

    MOVE = "a planned move"
    NODE = "its owner was removed from membership"
    FAILURE = "it failed on its owner"
    PREEMPTED = "a group with a higher priority preempted it"
    ONLINE = "it was taken offline and brought online again"
    CREATED = "an operator created it"
    RESTORED = "an operator restored a checkpoint"
    FORMED = "the cluster formed"
    UNKNOWN = "the logs do not show the cause"


class FailoverPhase(Enum):
    """The phase of a failover that a fact belongs to."""

    CAUSE = "cause"
    DETECTION = "detection"
    ELECTION = "election"
    WITNESS = "witness"
    VOTES = "votes"
    DECISION = "decision"
    DISK = "disk"
    VM = "VM"
    OLD_OWNER = "old owner"


_PHASES: Final[dict[str, FailoverPhase]] = {
    "NODE_UNREACHABLE": FailoverPhase.DETECTION,
    "CONNECTION_LOST": FailoverPhase.DETECTION,
    "ELECTION_STARTED": FailoverPhase.ELECTION,
    "LEADER_ELECTED": FailoverPhase.ELECTION,
    "WITNESS_CHALLENGED": FailoverPhase.WITNESS,
    "WITNESS_HELD": FailoverPhase.WITNESS,
    "WITNESS_LOST": FailoverPhase.WITNESS,
    "WITNESS_REFUSED": FailoverPhase.WITNESS,
    "WITNESS_DEFENDED": FailoverPhase.WITNESS,
    "VOTES_CHANGED": FailoverPhase.VOTES,
    "NODE_DOWN": FailoverPhase.DECISION,
    "GROUP_ASSIGNED": FailoverPhase.DECISION,
    "GROUP_MOVING": FailoverPhase.CAUSE,
    "GROUP_WAITING": FailoverPhase.CAUSE,
    "GROUP_FAILED": FailoverPhase.CAUSE,
    "GROUP_CONFLICT": FailoverPhase.CAUSE,
    "GROUP_NOT_ONLINE": FailoverPhase.CAUSE,
    "GROUP_NOT_STARTED": FailoverPhase.CAUSE,
    "GROUP_MOVED_OFFLINE": FailoverPhase.CAUSE,
    "VM_START_FAILED": FailoverPhase.CAUSE,
    "VM_RESOURCE_FAILED": FailoverPhase.CAUSE,
    "VM_MOVE_FAILED": FailoverPhase.CAUSE,
    "GROUP_PREEMPTED": FailoverPhase.CAUSE,
    "NODE_PAUSED": FailoverPhase.CAUSE,
    "CLUSTER_FORMED": FailoverPhase.CAUSE,
    "NODE_LEAVING": FailoverPhase.CAUSE,
    "VM_CREATED": FailoverPhase.CAUSE,
    "ROLE_CREATED": FailoverPhase.CAUSE,
    "CHECKPOINT_RESTORED": FailoverPhase.CAUSE,
    "DISK_ARBITRATING": FailoverPhase.DISK,
    "DISK_PREEMPTED": FailoverPhase.DISK,
    "DISK_ONLINE": FailoverPhase.DISK,
    "DISK_LOST": FailoverPhase.DISK,
    "DISK_SUPERSEDED": FailoverPhase.DISK,
    "DISK_OFFLINE": FailoverPhase.DISK,
}
_CLUSTER_WIDE: Final = frozenset(
    name
    for name, phase in _PHASES.items()
    if phase in (FailoverPhase.ELECTION, FailoverPhase.WITNESS, FailoverPhase.VOTES)
)
"""Cluster-wide facts, which are included if they occur during the failover."""
_LOSSES: Final = frozenset({"QUORUM_LOST", "NODE_REMOVED", "SERVICE_STOPPED", "SERVICE_STARTED", "PATH_DOWN"})
"""Facts that a failed node may have recorded about its own failure."""
_DELAYS: Final = frozenset(
    {"GROUP_WAITING", "GROUP_FAILED", "GROUP_CONFLICT", "GROUP_PREEMPTED", "GROUP_NOT_ONLINE", "GROUP_MOVED_OFFLINE"}
)
"""Facts that explain why a group was not started sooner."""
_FAILURES: Final = frozenset({"RESOURCE_FAILED", "DISK_LOST", "DISK_SUPERSEDED", "VM_STOPPED", "PATH_DOWN"})
_ENDED_BY: Final = {
    "PATH_DOWN": ("PATH_UP", "path"),
    "NODE_UNREACHABLE": ("ROUTE_UP", "peer"),
    "CONNECTION_LOST": ("ROUTE_UP", "peer"),
}
"""For each kind of cause: the fact that marks its end on the same node, and the attribute that both must share."""


@dataclass(frozen=True, slots=True)
class TimelineEntry:
    phase: FailoverPhase
    fact: RecordedFact


@dataclass(frozen=True, slots=True)
class AssignmentHistory:
    """The history of one assignment of a group. `zero_us` and `online_us` are wall-clock times.

    `zero_us` is the time of the first recorded cause. `online_us` is None if the group was not seen to come online.
    """

    group: str
    fencing_token: int
    owner: NodeId
    previous: NodeId
    trigger: Trigger
    reason: str
    rule: str
    candidates: tuple[NodeId, ...]
    leader: NodeId
    steps: tuple[TimelineEntry, ...]
    zero_us: int
    online_us: int | None
    unknown: tuple[str, ...]


def explain(
    facts: Sequence[RecordedFact],
    definition: ClusterDefinition,
    group: str,
    fencing_token: int = 0,
    unread: Sequence[NodeId] = (),
) -> AssignmentHistory | None:
    """Explain the assignment with fencing token `fencing_token` (0 for the latest). Return None if it was not recorded.

    `facts` holds the facts of all nodes in time order. `unread` lists the nodes whose logs could not be read.
    """
    if not fencing_token and (created := creation(facts, group)) is not None:  # a removed VM may have had this name
        facts = [fact for fact in facts if fact.wall_us >= created.wall_us or fact.about.get("group") != group]
    return _Analysis(facts, definition, group, unread).account(fencing_token)


def creation(facts: Sequence[RecordedFact], group: str) -> RecordedFact | None:
    """Return the fact that an operator added this VM to the running cluster, or None if there is no such fact."""
    return next(
        (f for f in reversed(facts) if f.kind in ("VM_CREATED", "ROLE_CREATED") and f.about.get("group") == group), None
    )


class _Analysis:
    """The analysis of one assignment. Use each instance once."""

    def __init__(
        self, facts: Sequence[RecordedFact], definition: ClusterDefinition, group: str, unread: Sequence[NodeId]
    ) -> None:
        self._facts = facts
        self._definition = definition
        self._group = group
        self._unread = frozenset(unread)
        self._assigned = {
            fact.number("fencing_token"): fact
            for fact in facts
            if fact.kind == "GROUP_ASSIGNED" and fact.about.get("group") == group
        }
        self._unknown: list[str] = [
            f"the log of {definition.node_name(node)} cannot be read" for node in sorted(self._unread)
        ]

    def account(self, fencing_token: int) -> AssignmentHistory | None:
        fencing_token = fencing_token or max(self._assigned, default=0)
        assignment = self._assigned.get(fencing_token)
        if assignment is None:
            return None
        owner = NodeId(assignment.number("owner"))
        earlier = previous_token(assignment)
        before = self._assigned.get(earlier)
        # If the owner was also the leader, only its own log has the previous assignment, and that may be out of reach.
        previous = NodeId(before.number("owner")) if before is not None else NodeId(assignment.number("lost"))
        since = before.wall_us if before is not None else 0
        trigger, cause = self._trigger(assignment, previous, since)
        if not previous and earlier and trigger is not Trigger.RESTORED:  # a restore never changes the owner
            self._unknown.append(f"no log shows the previous owner (fencing token {earlier})")
        roots = self._roots(trigger, cause, previous, since, assignment)
        zero_us = min(fact.wall_us for fact in (*roots, assignment))
        end_us = self._end(assignment, fencing_token)
        steps = self._steps(roots, assignment, previous, zero_us, end_us)
        online = self._online(fencing_token)
        if trigger is Trigger.UNKNOWN:
            self._unknown.append("no log shows what caused this assignment")
        rule = assignment.about.get(PLACEMENT, "")
        decision = without_clause(assignment.reason, rule)
        candidates = tuple(
            NodeId(int(part)) for part in assignment.about.get("candidates", "").split(",") if part.isdigit()
        )
        return AssignmentHistory(
            group=self._group,
            fencing_token=fencing_token,
            owner=owner,
            previous=previous,
            trigger=trigger,
            reason=self._reason(trigger, cause, decision or rule),
            rule=rule,
            candidates=candidates,
            leader=assignment.node,
            steps=steps,
            zero_us=zero_us,
            online_us=None if online is None or online.wall_us > end_us else online.wall_us,
            unknown=tuple(self._unknown),
        )

    def _online(self, fencing_token: int) -> RecordedFact | None:
        """Return the fact that shows the group online: VM_ONLINE, or the owner's report for a role without a VM."""
        matching = [fact for fact in self._facts if self._matches(fact, fencing_token)]
        started = [fact for fact in matching if fact.kind == "VM_ONLINE"]
        reports = [fact for fact in matching if fact.kind == "GROUP_REPORTED" and fact.about.get("state") == "ONLINE"]
        return next(iter(started + reports), None)

    def _matches(self, fact: RecordedFact, fencing_token: int) -> bool:
        return fact.about.get("group") == self._group and fact.number("fencing_token") == fencing_token

    def _reason(self, trigger: Trigger, cause: RecordedFact | None, decision: str) -> str:
        """Return the leader's reason for the assignment, plus any further detail on the failure or preemption."""
        has_detail = trigger in (Trigger.FAILURE, Trigger.PREEMPTED)
        detail = cause.reason if has_detail and cause is not None and cause.reason not in decision else ""
        return with_node_names("; ".join(text for text in (decision, detail) if text), self._definition)

    def _trigger(self, assignment: RecordedFact, previous: NodeId, since: int) -> tuple[Trigger, RecordedFact | None]:
        """Return the trigger, and the most recent earlier fact that explains the assignment."""
        old_token = previous_token(assignment)
        window = [f for f in self._facts if since <= f.wall_us <= assignment.wall_us]
        for fact in reversed(window):
            if fact.kind == "GROUP_MOVING" and self._matches(fact, old_token):
                return Trigger.MOVE, fact
            if fact.kind == "GROUP_PREEMPTED" and self._matches(fact, old_token):
                return Trigger.PREEMPTED, fact
            if fact.kind in ("VM_CREATED", "ROLE_CREATED") and self._is_about_group(fact) and not old_token:
                return Trigger.CREATED, fact
            if fact.kind == "CHECKPOINT_RESTORED" and self._is_about_group(fact) and fact.wall_us > since:
                return Trigger.RESTORED, fact
            if fact.kind == "CLUSTER_FORMED":
                return Trigger.FORMED, fact
            if fact.kind == "NODE_DOWN" and previous and fact.number("peer") == previous:
                return Trigger.NODE, fact
            if (
                fact.kind in _FAILURES
                and previous
                and fact.node == previous
                and self._is_failure(fact, old_token, assignment)
            ):
                return Trigger.FAILURE, fact
        reports = [f for f in window if f.kind == "GROUP_REPORTED" and self._matches(f, old_token)]
        if reports and reports[-1].about.get("state") == "FAILED":  # it failed to start, for example without its disk
            return Trigger.FAILURE, reports[-1]
        stopped = [f for f in window if f.kind == "VM_STOPPED" and self._matches(f, old_token)]
        return (Trigger.ONLINE, stopped[-1]) if stopped else (Trigger.UNKNOWN, None)

    def _is_failure(self, fact: RecordedFact, old_token: int, assignment: RecordedFact) -> bool:
        if fact.kind == "PATH_DOWN":
            return assignment.code in (FactCode.STORAGE_LOST, FactCode.DISK_FAILED, FactCode.VOLUME_LOST)
        return self._matches(fact, old_token) and fact.about.get("cause") not in ("shutdown", "saved")

    def _roots(
        self, trigger: Trigger, cause: RecordedFact | None, previous: NodeId, since: int, assignment: RecordedFact
    ) -> list[RecordedFact]:
        """Return the root causes that were still in effect at the time of the assignment."""
        window = [f for f in self._facts if since <= f.wall_us <= assignment.wall_us]
        roots = [] if cause is None else [cause]
        if trigger is Trigger.NODE and cause is not None:
            roots += self._detection(window, previous, cause)
        if trigger is Trigger.MOVE and cause is not None:
            roots += [f for f in window if self._is_leaving(f, previous)][-1:]
        roots += [f for f in window if f.kind in _DELAYS and self._is_about_group(f)]
        roots += [f for f in window if f.kind in _FAILURES and f.node == previous and self._failed_here(f, assignment)]
        return [fact for fact in roots if fact is cause or not self._has_ended(fact, window)]

    def _has_ended(self, cause: RecordedFact, window: Sequence[RecordedFact]) -> bool:
        """Return True if a cause ended before the assignment, for example because a storage path was restored."""
        later = [fact for fact in window if fact.wall_us > cause.wall_us]
        if cause.kind in _ENDED_BY:
            end, about = _ENDED_BY[cause.kind]
            return any(
                f.kind == end and f.node == cause.node and f.about.get(about) == cause.about.get(about) for f in later
            )
        if not self._is_about_group(cause):
            return False
        reported = [fact for fact in later if fact.kind == "GROUP_REPORTED" and self._is_about_group(fact)]
        served = any(fact.kind == "VM_ONLINE" and self._is_about_group(fact) for fact in later)
        return served or any(fact.about.get("state") == "ONLINE" for fact in reported)

    def _is_leaving(self, fact: RecordedFact, node: NodeId) -> bool:
        """Return True if the fact shows that an operator paused or stopped `node`."""
        paused = fact.kind == "NODE_PAUSED" and fact.number("peer") == node and fact.number("paused") == 1
        return paused or (fact.kind == "NODE_LEAVING" and fact.node == node)

    def _is_about_group(self, fact: RecordedFact) -> bool:
        return fact.about.get("group") == self._group

    def _failed_here(self, fact: RecordedFact, assignment: RecordedFact) -> bool:
        return self._is_failure(fact, previous_token(assignment), assignment)

    def _detection(self, window: list[RecordedFact], lost: NodeId, down: RecordedFact) -> list[RecordedFact]:
        """Return each peer's latest fact about detecting the failure, and the failed node's own facts."""
        noticed: dict[tuple[NodeId, str], RecordedFact] = {}
        for fact in window:
            if _PHASES.get(fact.kind) is FailoverPhase.DETECTION and fact.number("peer") == lost:
                noticed[fact.node, fact.kind] = fact
        found = list(noticed.values())
        if lost in self._unread:
            return found
        timing = self._definition.timing()
        first = min((fact.wall_us for fact in found), default=down.wall_us)
        immediate = any(fact.kind == "CONNECTION_LOST" for fact in found)
        silent_since = first - (0 if immediate else timing.detection - 2 * timing.delay)
        later = [f for f in self._facts if f.node == lost and f.wall_us >= silent_since]
        name = self._definition.node_name(lost)
        if not later:
            self._unknown.append(f"{name} has logged nothing since the failure; it is dead, frozen or wiped")
        elif later[0].kind == "SERVICE_STARTED":
            self._unknown.append(
                f"no log shows how {name} failed; its own log continues only when its cluster service restarts"
            )
        started = next((at for at, f in enumerate(later) if f.kind == "SERVICE_STARTED"), len(later))
        return found + [f for f in later[: started + 1] if f.kind in _LOSSES]

    def _next(self, fencing_token: int) -> RecordedFact | None:
        return next(
            (assignment for assignment in self._assigned.values() if previous_token(assignment) == fencing_token), None
        )

    def _end(self, assignment: RecordedFact, fencing_token: int) -> int:
        """Return the time at which the group came online or was assigned again, or else the time of the last fact."""
        later = self._next(fencing_token)
        limit = later.wall_us if later is not None else max(fact.wall_us for fact in self._facts)
        online = self._online(fencing_token)
        return limit if online is None else min(limit, online.wall_us)

    def _steps(
        self, roots: list[RecordedFact], assignment: RecordedFact, previous: NodeId, zero_us: int, end_us: int
    ) -> tuple[TimelineEntry, ...]:
        fencing_token = assignment.number("fencing_token")
        newest = self._next(fencing_token) is None
        picked = {id(fact): fact for fact in (*roots, assignment)}
        for fact in self._facts:
            if fact.wall_us < zero_us:
                continue
            group = self._is_about_group(fact) and fact.kind != "GROUP_REPORTED"
            taking = group and fact.kind == "DISK_PREEMPTED" and fact.node == assignment.number("owner")
            matching = group and fact.kind != "DISK_PREEMPTED" and self._matches(fact, fencing_token)
            own = matching and (newest or fact.wall_us <= end_us)
            old = group and self._matches(fact, previous_token(assignment)) and fact.node == previous
            shared = fact.kind in _CLUSTER_WIDE and fact.wall_us <= end_us
            if own or old or shared or (taking and fact.wall_us <= end_us):
                picked[id(fact)] = fact
        ordered = sorted(picked.values(), key=in_time_order)
        return tuple(TimelineEntry(self._phase(fact, assignment, previous), fact) for fact in ordered)

    def _phase(self, fact: RecordedFact, assignment: RecordedFact, previous: NodeId) -> FailoverPhase:
        fencing_token = assignment.number("fencing_token")
        known = _PHASES.get(fact.kind)
        if (
            known in (FailoverPhase.CAUSE, FailoverPhase.DETECTION, FailoverPhase.DECISION)
            or fact.kind in _CLUSTER_WIDE
        ):
            assert known is not None, "all shared kinds are in _PHASES"
            return known
        if fact.node == previous and not self._matches(fact, fencing_token) and fact.kind != "DISK_PREEMPTED":
            return FailoverPhase.OLD_OWNER if fact.wall_us > assignment.wall_us else FailoverPhase.CAUSE
        return known or FailoverPhase.VM


def previous_token(assignment: RecordedFact) -> int:
    """Return the fencing token of the assignment before this one. Tokens skip numbers after a storage migration."""
    return assignment.number("previous") if "previous" in assignment.about else assignment.number("fencing_token") - 1
