"""Describe the state of a node and the membership changes that led to it, for `hvc why NODE`."""

from collections.abc import Iterable
from typing import Final

from model.cluster.vocabulary import NodeId
from model.history.facts import FactKind
from model.history.recorded import RecordedFact
from orchestrator.observe.documents.json_views import node_state
from orchestrator.observe.snapshot import Snapshot

from . import present_trouble

MAX_CHANGES: Final = 10
_LOGGED_BY_PEERS: Final = {kind.name: label for kind, label in (
    (FactKind.NODE_UP, "joined"), (FactKind.NODE_UNREACHABLE, "unreachable"), (FactKind.NODE_DOWN, "removed"),
    (FactKind.NODE_ISOLATED, "isolated"), (FactKind.NODE_RETURNED, "returned"), (FactKind.NODE_PAUSED, "paused"),
    (FactKind.NODE_QUARANTINED, "quarantined"), (FactKind.QUARANTINE_ENDED, "quarantine ended"),
    (FactKind.NODE_EVICTED, "evicted"), (FactKind.NODE_ADDED, "added"), (FactKind.JOIN_REFUSED, "join refused"),
)}  # fmt: skip
_LOGGED_BY_ITSELF: Final = {kind.name: label for kind, label in (
    (FactKind.SERVICE_STARTED, "service started"), (FactKind.SERVICE_STOPPED, "service stopped"),
    (FactKind.QUORUM_LOST, "quorum lost"), (FactKind.QUORUM_FORCED, "quorum forced"),
    (FactKind.NODE_LEAVING, "leaving"), (FactKind.NODE_REMOVED, "removed"),
)}  # fmt: skip


def describe(snapshot: Snapshot, node: NodeId) -> str:
    """Return one sentence with the node's state in the cluster, the state of its process, and any trouble."""
    row = snapshot.node(node)
    if row is None:
        state = "in an unknown state"
    else:
        state = "not in the cluster" if row.outside else node_state(snapshot, row).lower()
    process = next((member.condition for member in snapshot.members if member.node == node), "missing")
    quorum = "" if snapshot.quorum else "; the cluster has no quorum"
    if snapshot.definition.bare:
        quorum = "; the hosts are not in a cluster"
    if snapshot.node_name(node) in snapshot.silent:
        process += " but not responding"
    trouble = "".join(f"; {clause}" for clause in present_trouble.around(snapshot, node))
    return f"{snapshot.node_name(node)} is {state}; its process is {process}{quorum}{trouble}."


def label(change: RecordedFact) -> str:
    """Return a short name, such as "joined", for one of the facts that `recent_changes` returns."""
    if change.kind == FactKind.NODE_PAUSED.name and not change.number("paused"):
        return "resumed"
    return (_LOGGED_BY_PEERS | _LOGGED_BY_ITSELF)[change.kind]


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
