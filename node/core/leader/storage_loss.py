"""Decide when a group may leave an owner that cannot reach its disk (decision 0050).

A node that still reports a path may only be late to notice that the whole array is silent. So the group stays until
each node that could take it has either reached the array since the loss, or has reported that it cannot.
"""

from collections.abc import Iterable
from dataclasses import dataclass

from model.cluster.properties import RELOGIN_US, Timing
from model.cluster.vocabulary import Instant, NodeId
from node.core.database.records import Group
from node.core.membership.node_status import NodeStatusTracker


@dataclass(slots=True)
class _StorageLoss:
    seen_at: Instant
    confirmed_at: Instant | None = None  # since when the other nodes are known to have reached the array


class StorageLosses:
    """The groups whose owners cannot reach their disks, as seen by this leader."""

    def __init__(self, node_status: NodeStatusTracker, timing: Timing) -> None:
        self._node_status = node_status
        self._timing = timing
        self._previous: dict[tuple[str, NodeId], _StorageLoss] = {}
        self._current: dict[tuple[str, NodeId], _StorageLoss] = {}

    def start(self) -> None:
        """Reset for a new term."""
        self._current = {}

    def begin_plan(self) -> None:
        """Forget the losses that the previous plan did not ask about."""
        self._previous = self._current
        self._current = {}

    def may_leave(self, now: Instant, group: Group, able: Iterable[NodeId]) -> bool:
        """Return True if the nodes in `able` have storage that the owner lacks. Ask in every plan during the loss."""
        key = (group.name, group.owner)
        loss = self._current[key] = self._previous.get(key) or _StorageLoss(now)
        reached = [self._node_status.last_reached(node) for node in able if node != group.owner]
        if not reached or min(reached) < loss.seen_at:
            loss.confirmed_at = None
            return False
        if loss.confirmed_at is None:
            loss.confirmed_at = now
        relogin_us = RELOGIN_US + self._timing.delay  # the owner logs in, and its next heartbeat says so
        return now - loss.confirmed_at >= relogin_us  # the array may just have returned for all nodes
