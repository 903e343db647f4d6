"""Describe the state of a node and the membership changes that led to it, for `hvc why NODE`."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from model.cluster.vocabulary import NodeId
from model.history.facts import FactKind

from .json_views import node_state
from .records import RecordedFact
from .snapshot import Snapshot

MAX_CHANGES: Final = 10
_LOGGED_BY_PEERS: Final = frozenset(kind.name for kind in (
    FactKind.NODE_UP, FactKind.NODE_UNREACHABLE, FactKind.NODE_DOWN, FactKind.NODE_ISOLATED, FactKind.NODE_RETURNED,
    FactKind.NODE_QUARANTINED, FactKind.QUARANTINE_ENDED, FactKind.NODE_PAUSED, FactKind.NODE_EVICTED,
    FactKind.NODE_ADDED, FactKind.JOIN_REFUSED,
))  # fmt: skip
_LOGGED_BY_ITSELF: Final = frozenset(kind.name for kind in (
    FactKind.SERVICE_STARTED, FactKind.SERVICE_STOPPED, FactKind.QUORUM_LOST, FactKind.QUORUM_FORCED,
    FactKind.NODE_LEAVING, FactKind.NODE_REMOVED,
))  # fmt: skip


def describe(snapshot: Snapshot, node: NodeId) -> str:
    """Return one sentence with the node's state in the cluster and the state of its process."""
    rows = snapshot.best.nodes if snapshot.best is not None else ()
    row = next((each for each in rows if each.id == node), None)
    if row is None:
        state = "in an unknown state"
    else:
        state = "not in the cluster" if row.outside else node_state(snapshot, row).lower()
    process = next((member.condition for member in snapshot.members if member.node == node), "missing")
    quorum = "" if snapshot.quorum else "; the cluster has no quorum"
    return f"{snapshot.node_name(node)} is {state}; its process is {process}{quorum}."


def recent_changes(facts: Iterable[RecordedFact], node: NodeId) -> list[RecordedFact]:
    """Return the last MAX_CHANGES membership changes of a node, oldest first.

    Every node logs each committed change, so only the first in a series of identical facts is kept.
    """
    changes: list[RecordedFact] = []
    for fact in facts:
        own = fact.kind in _LOGGED_BY_ITSELF and fact.node == node
        relevant = own or (fact.kind in _LOGGED_BY_PEERS and fact.number("peer") == node)
        if relevant and (not changes or (changes[-1].kind, changes[-1].about) != (fact.kind, fact.about)):
            changes.append(fact)
    return changes[-MAX_CHANGES:]
