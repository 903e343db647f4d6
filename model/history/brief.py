"""The short form of the cluster log, which tells a failover in a few lines."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import NodeId

from .event_ids import Level, level_of
from .facts import FactKind

_NUMBERED: Final = re.compile(r"\bnode (\d+)\b")
_MILESTONES: Final = frozenset(
    (
        FactKind.SERVICE_STARTED,
        FactKind.SERVICE_STOPPED,
        FactKind.CLUSTER_CREATED,
        FactKind.CLUSTER_DESTROYED,
        FactKind.CLUSTER_FORMED,
        FactKind.QUORUM_FORCED,
        FactKind.LEADER_ELECTED,
        FactKind.NODE_UP,
        FactKind.NODE_ADDED,
        FactKind.NODE_PAUSED,
        FactKind.QUARANTINE_ENDED,
        FactKind.GROUP_WAITING,
        FactKind.GROUP_REMOVED,
        FactKind.DISK_PREEMPTED,
        FactKind.VM_ONLINE,
        FactKind.VM_STOPPED,
        FactKind.VM_RESUMED,
        FactKind.PATH_UP,
        FactKind.LINK_UP,
    )
)
"""Shown although they are neither Windows events nor warnings."""
_ECHOES: Final = frozenset(
    (FactKind.HEARTBEATS_MISSED, FactKind.ROUTE_DOWN, FactKind.CONNECTION_LOST, FactKind.NODE_LOSS_SEEN)
)
"""Left out, because every survivor reports them for the same lost node."""


def with_node_names(text: str, definition: ClusterDefinition) -> str:
    """Replace each "node N" in `text` with the node's name."""
    return _NUMBERED.sub(lambda match: definition.node_name(NodeId(int(match[1]))), text)


def brief_line(kind: FactKind, reason: str, about: Mapping[str, object], definition: ClusterDefinition) -> str | None:
    """Return a fact as a sentence with names in place of node ids, or None if it is not a main event."""
    is_problem = level_of(kind.name).number <= Level.WARNING.number
    if kind in _ECHOES or not (kind.event_id or is_problem or kind in _MILESTONES):
        return None
    subjects = [str(about[key]) for key in ("group", "resource", "volume", "path", "network") if about.get(key)]
    for key in ("peer", "owner", "target"):
        node = str(about.get(key, ""))
        if node.isdecimal() and int(node):
            subjects.append(definition.node_name(NodeId(int(node))))
    named = f" ({', '.join(subjects)})" if subjects else ""
    return f"{kind.meaning}{named}: {with_node_names(reason, definition)}"
