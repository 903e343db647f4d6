"""Remembers failed live migrations, so that the leader neither repeats them at once nor saves the VM instead.

A drain, a stop or a quarantine tries to migrate each VM once. If that fails or is cancelled, the VM keeps running where
it is. Any other move of the cluster's own is tried again after a LooksAlive interval, and that wait doubles with each
further failure. The state is volatile, so a new leader may try once more.

Source: Azure/AzureLocal-Supportability, whose guides to failed updates describe drains that stop at a failed migration.
"""

from collections.abc import Callable, Iterable
from typing import Final

from model.cluster.properties import Timing
from model.cluster.vocabulary import DrainStatus, FencingToken, Instant, NodeId
from model.values import Value
from node.core.database.database import Database
from node.core.database.records import Group
from node.core.membership.node_status import NodeStatusTracker

MAX_WAIT_MS: Final = 3_600_000


class _Retry(Value):
    """When the instance of a VM may migrate again after its `move` has failed, and how long that wait is."""

    fencing_token: FencingToken
    move: int
    wait_us: int
    due: Instant


class Evacuation:
    """One attempt to move all groups off a node. `groups` are those that the node has when it begins."""

    def __init__(self, now: Instant, groups: Iterable[Group]) -> None:
        self.began = now
        self.emptied: Instant | None = None  # when the last group had left, but others were still starting
        self._earlier_moves = {group.moves for group in groups if not group.migrates}

    def has_left_behind(self, group: Group) -> bool:
        """Return True if a live migration of the group has failed or was cancelled during this attempt."""
        return group.stayed and group.moves not in self._earlier_moves


class FailedMigrations:
    """The leader's knowledge of which VMs it must not try to migrate now."""

    def __init__(self, node_status: NodeStatusTracker, timing: Timing) -> None:
        self._node_status = node_status
        self._timing = timing
        self._evacuations: dict[NodeId, tuple[object, Evacuation]] = {}
        self._retries: dict[str, _Retry] = {}

    def start(self) -> None:
        """Reset for a new term."""
        self._evacuations = {}
        self._retries = {}

    def update(
        self, now: Instant, database: Database, groups: Iterable[Group], wait: Callable[[Instant], None]
    ) -> frozenset[str]:
        """Return the names of those `groups` that must stay where they are. `wait` gets the time of each retry."""
        self._follow_evacuations(now, database)
        staying = set()
        self._retries = {name: retry for name, retry in self._retries.items() if name in database.groups}
        for group in groups:
            if not group.stayed:
                continue
            if (evacuation := self.evacuation_of(group.owner)) is not None:
                if evacuation.has_left_behind(group):
                    staying.add(group.name)
                continue
            due = self._retry_of(now, group).due
            if now < due:
                staying.add(group.name)
                wait(due)
        return frozenset(staying)

    def _retry_of(self, now: Instant, group: Group) -> _Retry:
        last = self._retries.get(group.name)
        if last is not None and last.move == group.moves:
            return last
        wait_us = self._timing.looks_alive
        if last is not None and last.fencing_token == group.fencing_token and now < last.due + last.wait_us:
            wait_us = min(2 * last.wait_us, self._timing.of_ms(MAX_WAIT_MS))
        self._retries[group.name] = _Retry(group.fencing_token, group.moves, wait_us, Instant(now + wait_us))
        return self._retries[group.name]

    def evacuation_of(self, node: NodeId) -> Evacuation | None:
        """Return the attempt to empty a node that is being drained, stopped or quarantined."""
        return self._evacuations[node][1] if node in self._evacuations else None

    def _follow_evacuations(self, now: Instant, database: Database) -> None:
        for member in database.members.values():
            drain = member.drains if member.drain is DrainStatus.IN_PROGRESS else 0
            reasons = (drain, member.up and self._node_status.is_leaving(member.id), member.quarantined)
            if not any(reasons):
                self._evacuations.pop(member.id, None)
            elif member.id not in self._evacuations or self._evacuations[member.id][0] != reasons:
                self._evacuations[member.id] = reasons, Evacuation(now, database.owned_by(member.id))
