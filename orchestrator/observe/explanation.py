"""`hvc why`: read a lab's records, explain the placement of a group, and format the result as text or JSON."""

from __future__ import annotations

from dataclasses import dataclass

from model.cluster.definition import ClusterDefinition
from model.history.facts import FactKind
from orchestrator.errors import Exit, Failure, find

from . import current_state, json_models, records
from .causes import Account, TimelineEntry, Trigger, explain
from .json_views import fact_attributes
from .logs import stamp
from .observer import Observer
from .records import Records, with_node_names
from .snapshot import Snapshot


@dataclass(frozen=True, slots=True)
class Explanation:
    """The account of a group, what is not known beside it, and how the lab looked at that moment."""

    account: Account
    unknown: list[str]
    snapshot: Snapshot
    records: Records
    now: str
    """The state of the group now, and its cause."""


class NeverStarted(Failure):
    """The group has no history to explain. `now`: its state now, and the cause."""

    def __init__(self, now: str) -> None:
        super().__init__(Exit.FAILED, f"{now} It has never been started")
        self.now = now


async def why(observer: Observer, group: str, generation: int = 0) -> Explanation:
    """Why a group is where it is, or was in that generation; 0: the newest. Raises Failure: nobody knows."""
    definition = observer.driver.definition
    name = find("group", group, (each.name for each in definition.groups))
    found = await records.read(observer)
    if not found.facts and found.unread:
        raise Failure(Exit.UNREACHABLE, "no node's record can be read", "see `hvc status`")
    snapshot = await observer.snapshot()
    account = explain(found.facts, definition, name, generation, found.unread)
    now = current_state.describe(snapshot, name)
    row = snapshot.group(name) if snapshot.quorum else None
    if account is None and row is not None and not row.generation and not generation:
        raise NeverStarted(now)
    if account is None:
        what = f"generation {generation} of {name}" if generation else name
        raise Failure(Exit.FAILED, f"{now} Not known: no log that can be read says who got {what}", "see `hvc status`")
    unknown = list(account.unknown)
    if row is not None and not generation and row.generation > account.generation:
        unknown.append(f"the newest: the database has generation {row.generation}, whose assignment is in no log")
    return Explanation(account, unknown, snapshot, found, now)


def summary(account: Account, definition: ClusterDefinition) -> str:
    """The account in one sentence."""
    owner = definition.node_name(account.owner)
    name = f"{account.group} (generation {account.generation})"
    before = f" from {definition.node_name(account.previous)}" if account.previous else ""
    reason = account.reason
    match account.trigger:
        case Trigger.MOVE:
            return f"{name} was moved{before} to {owner} as planned: {reason}."
        case Trigger.NODE:
            lost = definition.node_name(account.previous)
            return f"{name} went{before} to {owner} because {lost} was removed from membership: {reason}."
        case Trigger.FAILURE if account.previous == account.owner:
            return f"{name} was started again on {owner} because it failed there: {reason}."
        case Trigger.FAILURE:
            return f"{name} went{before} to {owner} because it failed where it was: {reason}."
        case Trigger.PREEMPTED:
            return f"{name} gave up its place{before} to a group of higher priority and got {owner}: {reason}."
        case Trigger.ONLINE:
            return f"{name} was brought online again on {owner}; it had been taken offline on purpose: {reason}."
        case Trigger.FORMED:
            return f"{name} was given to {owner} when the cluster formed: {reason}."
        case Trigger.UNKNOWN:
            return f"{name} was given to {owner}; the leader recorded: {reason}."


def format_lines(account: Account, definition: ClusterDefinition, unknown: list[str]) -> list[str]:
    """The account as lines for people."""
    able = ", ".join(definition.node_name(node) for node in account.candidates) or "nobody else"
    rule = with_node_names(account.rule, definition)
    lines = [
        summary(account, definition),
        f"Chosen among {able} by {definition.node_name(account.leader)}; the rule: {rule}.",
        f"Times from the first recorded cause, {stamp(account.zero_us)} GMT:",
    ]
    width = max(len(definition.node_name(step.fact.node)) for step in account.steps)
    for step in account.steps:
        seconds = (step.fact.wall_us - account.zero_us) / 1e6
        name = definition.node_name(step.fact.node)
        lines.append(f"  {seconds:+9.3f} s  {name:<{width}}  {step.phase.value:<9}  {_text(step, definition)}")
    if account.online_us is not None:
        lines.append(f"Online {(account.online_us - account.zero_us) / 1e6:.3f} s after the first recorded cause.")
    else:
        lines.append("Nobody recorded that this generation came online.")
    return lines + [f"Not known: {text}." for text in unknown]


def _text(step: TimelineEntry, definition: ClusterDefinition) -> str:
    kind = FactKind.__members__.get(step.fact.kind)
    meaning = kind.meaning if kind is not None else step.fact.kind.lower().replace("_", " ")
    event = f" [event {step.fact.event_id}]" if step.fact.event_id else ""
    return f"{with_node_names(f'{meaning}: {step.fact.reason}', definition)}{event}"


def as_document(answer: Explanation, definition: ClusterDefinition) -> json_models.Explanation:
    """The account as plain values."""
    account = answer.account
    return {
        "group": account.group,
        "current_state": answer.now,
        "generation": account.generation,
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
                "reason": step.fact.reason,
                "attributes": fact_attributes(step.fact.about, definition),
            }
            for step in account.steps
        ],
        "unknown": [*answer.unknown],
    }
