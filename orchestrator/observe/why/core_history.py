"""`hvc why` for Cluster Group and Available Storage: the stored record, and the facts that led to it."""

from collections.abc import Iterable

from model.cluster.settings import CORE_GROUP
from model.history.facts import FactKind
from model.history.recorded import RecordedFact
from orchestrator.observe.snapshot import Snapshot
from orchestrator.observe.tables.inventory import core_owner, core_resources

from .node_history import MAX_CHANGES


def describe(snapshot: Snapshot, group: str) -> str:
    """Return one sentence with a core group's owner, why it is there, and the resources that are not online."""
    owner = core_owner(snapshot, group)
    if snapshot.definition.bare:
        return f"{group} does not exist: the hosts are not in a cluster."
    if snapshot.best is None or owner is None:
        return f"{group} is offline: the cluster has no quorum, or has not finished forming."
    core = snapshot.best.core
    if group != CORE_GROUP:
        return f"{group} is on {owner}: {core.storage_reason}."
    move = f", and is moving to {snapshot.node_name(core.moving_to)}" if core.moving_to else ""
    not_online = (row for row in core_resources(snapshot) if row["state"] != "ONLINE")
    clauses = [core.reason]
    clauses += [f"{row['name']} is {row['state'].lower().replace('_', ' ')} ({row['reason']})" for row in not_online]
    return f"{group} is on {owner}{move}: {'; '.join(clauses)}."


def label(change: RecordedFact, snapshot: Snapshot) -> str:
    """Return what one of the facts of `recent_changes` is about."""
    if change.kind == FactKind.CORE_GROUP_MOVED.name:
        return f"taken by {snapshot.node_name(change.number('owner'))}"
    if change.kind == FactKind.CORE_MOVE_CHANGED.name:
        return f"move to {snapshot.node_name(change.number('target'))}"
    return str(change.about["resource"])


def recent_changes(facts: Iterable[RecordedFact], group: str) -> list[RecordedFact]:
    """Return the last MAX_CHANGES changes of a core group, oldest first."""
    return [fact for fact in facts if fact.about.get("core_group") == group][-MAX_CHANGES:]
