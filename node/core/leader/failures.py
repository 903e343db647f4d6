"""Decides what follows from a failure of a group: a restart on its node, a failover, or nothing for a long while. Also
decides when a group goes back to a node that it prefers (`Failbacks`).

`Failures` counts failures in their periods; `placement` chooses the node. The counts stand in the database, the
instants only here. A new leader takes the failures that it finds as if they had happened when it was elected, so a
period may last longer after a change of leader and is never cut short. What fails while no node sees the array is no
failure of the group: it is not counted, and the group is tried again when a node sees the array.

A group goes back after a preferred node has returned, in the hours that its policy allows: hours of the day at this
node, unscaled. The move itself is planned like any other.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from enum import Enum
from typing import Final, TypeAlias

from model.cluster.policy import Policy, RestartAction
from model.cluster.properties import Timing
from model.cluster.vocabulary import NO_NODE, Generation, GroupState, Instant, NodeId
from node.core.database.records import Group, Member
from node.core.database.settings import Settings
from node.core.membership.heartbeats import NEVER

US_PER_HOUR: Final = 3_600_000_000


class Failbacks:
    """The nodes that were able when the leader last looked, and the groups that wait for their window."""

    __slots__ = ("_able", "_pending", "_windows", "midnight")

    def __init__(self) -> None:
        self.midnight = Instant(0)  # some midnight of this node, on its own clock
        self._able: frozenset[NodeId] | None = None
        self._pending: set[str] = set()
        self._windows: dict[str, bool] = {}

    def start(self) -> None:
        """We lead a new term: the nodes that are there now count as having been there, and not as returned."""
        self._able = None
        self._pending = set()
        self._windows = {}

    def look(self, now: Instant, able: Mapping[NodeId, int], groups: Iterable[Group]) -> None:
        """Notice who has returned, and which windows have opened."""
        there = frozenset(able)
        returned = there - self._able if self._able is not None else frozenset()
        self._able = there
        for group in groups:
            policy = group.definition.policy
            if not policy.auto_failback:
                continue
            is_open = self.is_open(now, policy)
            opened = is_open and not self._windows.get(group.name, is_open)
            self._windows[group.name] = is_open
            if opened or any(node in returned for node in self._better(group)):
                self._pending.add(group.name)

    def target(
        self, now: Instant, group: Group, able: Mapping[NodeId, int], home: Member | None
    ) -> tuple[NodeId, str] | None:
        """The node a group is to go back to now, and why. `home`: the one that a drain moved it away from."""
        policy = group.definition.policy
        if home is not None and home.recalls and home.id != group.owner and home.id in able:
            return home.id, f"failback: node {home.id} is resumed"
        if not policy.auto_failback or not self.is_open(now, policy):
            return None
        if group.home != NO_NODE and group.home != group.owner and group.home in able:
            return group.home, f"failback: node {group.home}, which was drained, is there again"
        if group.name not in self._pending:
            return None
        node = next((node for node in self._better(group) if node in able), None)
        if node is None:
            self._pending.discard(group.name)
            return None
        return node, f"failback: node {node} comes before node {group.owner} in the preferred owners list"

    def done(self, group: Group) -> None:
        """It is on its way."""
        self._pending.discard(group.name)

    def is_open(self, now: Instant, policy: Policy) -> bool:
        """Whether a policy lets its group fail back at this hour; a window may go round midnight."""
        start, end = policy.failback_window_start, policy.failback_window_end
        if start < 0:
            return True
        hour = (now - self.midnight) // US_PER_HOUR % 24
        return start <= hour < end if start < end else hour >= start or hour < end

    @staticmethod
    def _better(group: Group) -> tuple[NodeId, ...]:
        """The preferred owners that come before the owner."""
        preferred = group.definition.preferred
        return preferred[: preferred.index(group.owner)] if group.owner in preferred else preferred


MOST_COUNTED = 1000  # the highest threshold there is; what a database says is not trusted further
OF_THE_ARRAY: Final = frozenset({"disk", "pending", "resource"})
"""Causes of failures, as owners report them, for which an array that does not answer may be to blame."""

Without: TypeAlias = Callable[[Instant], Mapping[NodeId, Instant | None]]
"""What NodeStatus.without_array returns for one group."""


class Next(Enum):
    """What comes after a failure."""

    WAIT = "not yet"
    WAIT_FOR_ARRAY = "not before a node sees the array"
    RESTART = "it is restarted on the same node"
    FAILOVER = "it goes to another node"
    GIVE_UP = "it stays failed"


class _Track:
    """What the leader remembers of one group."""

    __slots__ = ("doubtful", "failed", "failovers", "restarts", "retry_at", "since", "spared")

    def __init__(self, group: Group, now: Instant) -> None:
        self.doubtful: list[Instant] = []  # counted failures for which an array may be to blame that nobody missed yet
        self.failed = Generation(-1)  # the generation that was seen to fail last
        self.since = now  # when that was seen
        self.restarts = [now] * min(group.restarts, MOST_COUNTED)
        self.failovers = [now] * min(group.failovers, MOST_COUNTED)
        self.retry_at: Instant | None = None
        self.spared = False  # what failed last was the array, not the group


class Failures:
    """The failures of all groups, as this leader has seen them."""

    __slots__ = ("_given", "_settings", "_timing", "_tracks")

    def __init__(self, settings: Settings, timing: Timing) -> None:
        self._settings = settings
        self._timing = timing
        self._tracks: dict[str, _Track] = {}
        self._given: dict[str, Instant] = {}  # when this leader last gave a group to a node

    def start(self, now: Instant, groups: Iterable[Group]) -> None:
        """We lead a new term."""
        self._tracks = {group.name: _Track(group, now) for group in groups if group.restarts or group.failovers}
        self._given = {}

    def given(self, now: Instant, name: str) -> None:
        """A group is about to be given to a node: an outage before that is no reason for a failure after it."""
        self._given[name] = now

    def next(
        self, now: Instant, group: Group, nodes: int, *, here: bool, without: Without = lambda _: {}
    ) -> tuple[Next, Instant, str]:
        """What to do about a group that has failed, until when to wait, and why. `here`: its node could restart it."""
        track = self._tracks.get(group.name)
        if track is None:
            track = self._tracks[group.name] = _Track(group, now)
        policy = group.definition.policy
        if not group.restarts and not group.failovers and track.failed != group.generation:
            track.restarts, track.failovers, track.retry_at = [], [], None  # an operator has forgiven them
        if track.failed != group.generation:
            track.failed, track.since, track.spared = group.generation, now, False
        self._forget(track, now, policy)
        spared = self._spare(now, track, group, without)
        if spared is not None:
            return spared
        if track.retry_at is not None:
            if now < track.retry_at:
                return Next.WAIT, track.retry_at, ""
            return (Next.RESTART if here else Next.FAILOVER), now, "RetryPeriodOnFailure is over"
        if policy.restart_action is RestartAction.DONT_RESTART:
            return Next.GIVE_UP, now, "RestartAction forbids a restart"
        if here and len(track.restarts) < policy.restart_threshold:
            due = Instant(track.since + self._timing.of_ms(policy.restart_delay_ms))
            number = f"restart {len(track.restarts) + 1} of {policy.restart_threshold} within RestartPeriod"
            return (Next.RESTART if now >= due else Next.WAIT), due, number
        if policy.restart_action is RestartAction.RESTART_NO_NOTIFY:
            return Next.GIVE_UP, now, f"it was restarted {len(track.restarts)} times, and RestartAction lets it fail"
        threshold = self._settings.now.failover_threshold
        if threshold < 0:
            threshold = max(1, nodes - 1)
        if len(track.failovers) >= threshold:
            return Next.GIVE_UP, now, f"it failed over {len(track.failovers)} times within the failover period"
        return Next.FAILOVER, now, "it is not restarted once more where it is"

    def _spare(self, now: Instant, track: _Track, group: Group, without: Without) -> tuple[Next, Instant, str] | None:
        """What to do if it was the array that failed; None if it was not. One outage spares a group once."""
        since = Instant(max(track.since - self._timing.guest_disk, self._given.get(group.name, NEVER)))
        restarts = group.definition.policy.restart_action is not RestartAction.DONT_RESTART
        nodes = without(since) if restarts and group.cause in OF_THE_ARRAY else {}
        late = not track.spared and now - track.since >= self._timing.guest_disk  # it had failed before
        track.spared = bool(nodes) and not late
        if not track.spared:
            return None
        back = [at for at in nodes.values() if at is not None]
        if not back:
            return Next.WAIT_FOR_ARRAY, now, "no node that may have it sees the array"
        why = "the array has been away from every node that may have it, and that counts as no failure"
        if nodes.get(group.owner) is not None:
            return Next.RESTART, now, why
        due = Instant(min(back) + self._timing.path_grace)  # its node may be the last to log in again
        if group.owner in nodes and now < due:
            return Next.WAIT, due, why
        return Next.FAILOVER, now, why

    def array_away(self, now: Instant) -> None:
        """No node sees the array: failures that were counted for want of a disk, while some nodes did not know that
        yet, are forgotten.
        """
        for track in self._tracks.values():
            spared = {at for at in track.doubtful if now - at < self._timing.guest_disk}
            track.restarts = [at for at in track.restarts if at not in spared]
            track.failovers = [at for at in track.failovers if at not in spared]
            track.doubtful = []

    def _forget(self, track: _Track, now: Instant, policy: Policy) -> None:
        period = self._timing.of_ms(policy.restart_period_ms)
        track.restarts = [at for at in track.restarts if now - at < period]
        track.failovers = [at for at in track.failovers if now - at < self._timing.failover_period]

    def gave_up(self, now: Instant, group: Group) -> Instant | None:
        """It stays Failed until the instant that is returned; None when nothing but a person tries again."""
        if group.definition.policy.restart_action is RestartAction.DONT_RESTART:
            return None
        retry_at = self._tracks[group.name].retry_at = Instant(now + self._timing.retry)
        return retry_at

    def acted(self, now: Instant, group: Group, *, restart: bool) -> None:
        """It is about to be restarted, or to fail over."""
        track = self._tracks[group.name]
        track.retry_at = None
        if track.spared:
            return
        (track.restarts if restart else track.failovers).append(now)
        if group.cause in OF_THE_ARRAY:
            track.doubtful = [*track.doubtful[-MOST_COUNTED:], now]

    def counts(self, group: Group) -> tuple[int, int]:
        """Restarts and failovers that count, for the database."""
        if group.state is GroupState.OFFLINE and not group.restarts and not group.failovers:
            self._tracks.pop(group.name, None)  # an operator took it offline and has forgiven them
        track = self._tracks.get(group.name)
        return (len(track.restarts), len(track.failovers)) if track else (group.restarts, group.failovers)
