"""`hvc why`: read a lab's records, explain the placement of a group, and format the result as text or JSON."""

from dataclasses import dataclass

from model.cluster.definition import ClusterDefinition
from model.errors import Exit, Failure
from model.history.brief import with_node_names
from model.history.facts import FactKind
from orchestrator.observe.documents import json_models
from orchestrator.observe.documents.json_views import fact_attributes
from orchestrator.observe.events import records
from orchestrator.observe.events.logs import stamp
from orchestrator.observe.events.records import Records
from orchestrator.observe.observer import Observer
from orchestrator.observe.snapshot import Snapshot

from . import current_state
from .causes import AssignmentHistory, TimelineEntry, Trigger, creation, explain


@dataclass(frozen=True, slots=True)
class GroupExplanation:
    """The result of `hvc why`, with the snapshot and records that it is based on."""

    account: AssignmentHistory
    unknown: list[str]
    snapshot: Snapshot
    records: Records
    now: str
    """The current state of the group and the reason for it."""


class NeverStarted(Failure):
    """The group has no history to explain. `now` describes its current state."""

    def __init__(self, now: str) -> None:
        super().__init__(Exit.FAILED, f"{now} It has never been started")
        self.now = now


async def why(observer: Observer, group: str, fencing_token: int = 0) -> GroupExplanation:
    """Explain the group's assignment with fencing token `fencing_token` (0 for the latest).

    Raises NeverStarted, or Failure if the group is unknown or no readable log contains the assignment.
    """
    definition = observer.driver.definition
    name = observer.driver.known_layout.find("group", group, (group.name for group in definition.groups))
    found = await records.read(observer)
    if not found.facts and found.unread:
        raise Failure(Exit.UNREACHABLE, "cannot read the log of any node", "see `hvc status`")
    snapshot = await observer.snapshot()
    account = explain(found.facts, definition, name, fencing_token, found.unread)
    now = current_state.describe(snapshot, name)
    row = snapshot.group(name) if snapshot.quorum else None
    # Work on its disks, such as writing its catalog, gives a token even to a VM that has never had an owner.
    was_added = creation(found.facts, name) is not None and not found.unread
    is_new = row is not None and (not row.fencing_token or not row.served or was_added)
    if account is None and is_new and not fencing_token:
        raise NeverStarted(now)
    if account is None:
        what = f"{name} with fencing token {fencing_token}" if fencing_token else name
        raise Failure(Exit.FAILED, f"{now} No readable log shows the assignment of {what}", "see `hvc status`")
    unknown = list(account.unknown)
    if row is not None and not fencing_token and row.fencing_token > account.fencing_token:
        moved = row.storage_move is not None and row.storage_move.token > account.fencing_token
        if moved and not row.desired_online and not found.unread:
            unknown.append(f"a storage migration raised the fencing token to {row.fencing_token} while {name} was off")
        else:
            unknown.append(f"the database has a newer assignment (fencing token {row.fencing_token}) that no log shows")
    return GroupExplanation(account, unknown, snapshot, found, now)


def summary(account: AssignmentHistory, definition: ClusterDefinition) -> str:
    """Return a one-sentence explanation of the assignment."""
    owner = definition.node_name(account.owner)
    name = f"{account.group} (fencing token {account.fencing_token})"
    before = f" from {definition.node_name(account.previous)}" if account.previous else ""
    reason = account.reason
    match account.trigger:
        case Trigger.MOVE:
            return f"{name} was moved{before} to {owner} as planned: {reason}."
        case Trigger.NODE if account.previous == account.owner:
            return f"{name} was restarted on {owner}, which had left the membership and has returned: {reason}."
        case Trigger.NODE:
            lost = definition.node_name(account.previous)
            return f"{name} failed over{before} to {owner} because {lost} was removed from membership: {reason}."
        case Trigger.FAILURE if account.previous == account.owner:
            return f"{name} was restarted on {owner} after it failed there: {reason}."
        case Trigger.FAILURE:
            return f"{name} failed over{before} to {owner} after a resource failure: {reason}."
        case Trigger.PREEMPTED:
            return f"{name} was preempted by a group with a higher priority and moved{before} to {owner}: {reason}."
        case Trigger.ONLINE:
            return f"{name} was brought online on {owner}; it had previously been stopped ({reason})."
        case Trigger.CREATED:
            return f"{name} started for the first time, on {owner}, after an operator created it."
        case Trigger.RESTORED:
            return f"{name} was started on {owner} after an operator restored a checkpoint."
        case Trigger.FORMED:
            return f"{name} was assigned to {owner} when the cluster formed: {reason}."
        case Trigger.UNKNOWN:
            return f"{name} was assigned to {owner}: {reason}."


def format_lines(account: AssignmentHistory, definition: ClusterDefinition, unknown: list[str]) -> list[str]:
    """Return the text of `hvc why`: summary, placement decision, timeline and gaps in the logs."""
    candidates = ", ".join(definition.node_name(node) for node in account.candidates) or "none"
    rule = with_node_names(account.rule, definition)
    lines = [
        summary(account, definition),
        f"Decided by the leader, {definition.node_name(account.leader)}. Candidates: {candidates}. Rule: {rule}.",
        f"Timeline, from the first recorded cause at {stamp(account.zero_us, form='%Y-%m-%d %H:%M:%S')} UTC:",
    ]
    width = max(len(definition.node_name(step.fact.node)) for step in account.steps)
    for step in account.steps:
        seconds = (step.fact.wall_us - account.zero_us) / 1e6
        at = stamp(step.fact.wall_us, form="%H:%M:%S")
        name = definition.node_name(step.fact.node)
        lines.append(f"  {at} {seconds:+9.3f} s  {name:<{width}}  {step.phase.value:<9}  {_text(step, definition)}")
    if account.online_us is not None:
        lines.append(
            f"It came online {(account.online_us - account.zero_us) / 1e6:.3f} s after the first recorded cause."
        )
    else:
        lines.append("No log shows the group coming online after this assignment.")
    return lines + [f"Note: {text}." for text in unknown]


def _text(step: TimelineEntry, definition: ClusterDefinition) -> str:
    kind = FactKind.__members__.get(step.fact.kind)
    meaning = kind.meaning if kind is not None else step.fact.kind.lower().replace("_", " ")
    event = f" [event {step.fact.event_id}]" if step.fact.event_id else ""
    return f"{with_node_names(f'{meaning}: {step.fact.reason}', definition)}{event}"


def as_document(result: GroupExplanation, definition: ClusterDefinition) -> json_models.Explanation:
    """Return the explanation in its JSON form."""
    account = result.account
    return {
        "group": account.group,
        "current_state": result.now,
        "fencing_token": account.fencing_token,
        "owner": definition.node_name(account.owner),
        "previous_owner": definition.node_name(account.previous) if account.previous else None,
        "trigger": account.trigger.name.lower(),
        "summary": summary(account, definition),
        "reason": account.reason,
        "rule": account.rule,
        "candidates": [definition.node_name(node) for node in account.candidates],
        "decided_by": definition.node_name(account.leader),
        "first_cause_wall_us": account.zero_us,
        "online_after_us": None if account.online_us is None else account.online_us - account.zero_us,
        "steps": [
            {
                "after_us": step.fact.wall_us - account.zero_us,
                "node": definition.node_name(step.fact.node),
                "phase": step.phase.value,
                "fact": step.fact.kind,
                "event_id": step.fact.event_id or None,
                "code": step.fact.code,
                "reason": step.fact.reason,
                "attributes": fact_attributes(step.fact.about, definition),
            }
            for step in account.steps
        ],
        "unknown": [*result.unknown],
    }
