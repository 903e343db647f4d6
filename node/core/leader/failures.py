"""Decide whether a failed group restarts on the same node, fails over, or stays Failed.
The failure counts are stored in the database, but only the leader knows when the failures occurred. A new leader treats
existing failures as having occurred at its election, so a change of leader can lengthen a period but never shorten it.
A failure that occurs while no node can reach the array is not counted, and the group is retried when the array returns.

Source: "Resource Failure", "Failover", "FailoverThreshold" and "RetryPeriodOnFailure" in the Failover Cluster API
reference.
"""

from collections.abc import Callable, Iterable, Mapping
from enum import Enum
from typing import Final, TypeAlias

from model.cluster.policy import Policy, RestartAction
from model.cluster.properties import Timing, failover_threshold
from model.cluster.vocabulary import FencingToken, GroupState, Instant, NodeId
from model.history.facts import times
from node.core.database.records import NO_VOLUME, Group
from node.core.database.settings import Settings
from node.core.membership.heartbeats import NEVER

MAX_COUNTED = 1000  # the highest possible threshold; larger counts from the database are clamped
ARRAY_CAUSES: Final = frozenset({"disk", "pending", "resource", NO_VOLUME})
"""Failure causes, as reported by owners, that an array outage can explain."""

Without: TypeAlias = Callable[[Instant], Mapping[NodeId, Instant | None]]
"""`NodeStatus.without_array`, with the group argument already supplied."""


class FailureAction(Enum):
    """The action to take after a failure."""

    WAIT = "wait"
    WAIT_FOR_ARRAY = "wait until a node can reach the array"
    RESTART = "restart on the same node"
    FAILOVER = "fail over to another node"
    GIVE_UP = "leave the group failed"


class _History:
    """The failure history of one group."""

    def __init__(self, group: Group, now: Instant) -> None:
        self.suspect: list[Instant] = []  # counted failures that an undetected array outage may explain
        self.failed = FencingToken(-1)  # the fencing token with which the group last failed
        self.since = now  # when that failure was seen
        self.restarts = [now] * min(group.restarts, MAX_COUNTED)
        self.failovers = [now] * min(group.failovers, MAX_COUNTED)
        self.retry_at: Instant | None = None
        self.excused = False  # the last failure was caused by the array

    def was_reset(self, group: Group) -> bool:
        """Return True if an operator has reset the counts. Those of the present failure are not in the database yet."""
        is_failing = self.failed == group.fencing_token and group.state is not GroupState.OFFLINE
        return not (group.restarts or group.failovers or is_failing)


class Failures:
    """The failure history of all groups, as seen by this leader."""

    def __init__(self, settings: Settings, timing: Timing) -> None:
        self._settings = settings
        self._timing = timing
        self._tracks: dict[str, _History] = {}
        self._assigned_at: dict[str, Instant] = {}  # when this leader last assigned each group
        self.failed_on: dict[str, set[NodeId]] = {}
        """The nodes that lacked a VM's switch, ISO or processors in its current series of attempts to start."""

    def start(self, now: Instant, groups: Iterable[Group]) -> None:
        """Reset for a new term, treating the failures counted in the database as having occurred now."""
        self._tracks = {group.name: _History(group, now) for group in groups if group.restarts or group.failovers}
        self._assigned_at = {}
        self.failed_on.clear()

    def forget_starts(self, groups: Mapping[str, Group]) -> None:
        """Forget the failed starts of each VM that has since come online, gone offline or been removed."""
        for name in tuple(self.failed_on):
            if name not in groups or groups[name].state in (GroupState.ONLINE, GroupState.OFFLINE):
                del self.failed_on[name]

    def assigned(self, now: Instant, name: str) -> None:
        """Note that a group is being assigned, so that an earlier array outage does not excuse its later failures."""
        self._assigned_at[name] = now

    def next(
        self, now: Instant, group: Group, nodes: int, *, here: bool, without: Without = lambda _: {}
    ) -> tuple[FailureAction, Instant, str]:
        """Return the action for a failed group, when it is due, and the reason.

        `nodes` is the size of the cluster. `here` is True if the current owner could restart the group.
        """
        track = self._tracks.get(group.name)
        if track is None:
            track = self._tracks[group.name] = _History(group, now)
        policy = group.definition.policy
        if track.was_reset(group):
            track.restarts, track.failovers, track.retry_at = [], [], None
        if track.failed != group.fencing_token:
            track.failed, track.since, track.excused = group.fencing_token, now, False
            if group.lacks_device:
                self.failed_on.setdefault(group.name, set()).add(group.owner)
        self._forget(track, now, policy)
        excused = self._excuse(now, track, group, without)
        if excused is not None:
            return excused
        if group.cause == NO_VOLUME and policy.restart_action is not RestartAction.DONT_RESTART:
            track.excused = True
            why = "the loss of its shared volume does not count as a failure of the group"
            return (FailureAction.RESTART if here else FailureAction.FAILOVER), now, why
        if track.retry_at is not None:
            if now < track.retry_at:
                return FailureAction.WAIT, track.retry_at, ""
            return (FailureAction.RESTART if here else FailureAction.FAILOVER), now, "RetryPeriodOnFailure has elapsed"
        if policy.restart_action is RestartAction.DONT_RESTART:
            return FailureAction.GIVE_UP, now, "RestartAction forbids a restart"
        if here and len(track.restarts) < policy.restart_threshold:
            due = Instant(track.since + self._timing.of_ms(policy.restart_delay_ms))
            number = f"restart {len(track.restarts) + 1} of {policy.restart_threshold} within RestartPeriod"
            return (FailureAction.RESTART if now >= due else FailureAction.WAIT), due, number
        if policy.restart_action is RestartAction.RESTART_NO_NOTIFY:
            return (
                FailureAction.GIVE_UP,
                now,
                f"the group was restarted {times(len(track.restarts))}, and RestartAction forbids a failover",
            )
        if len(track.failovers) >= failover_threshold(self._settings.now, nodes):
            return (
                FailureAction.GIVE_UP,
                now,
                f"the group failed over {times(len(track.failovers))} within the failover period",
            )
        return FailureAction.FAILOVER, now, "the group cannot be restarted again on its current node"

    def _excuse(
        self, now: Instant, track: _History, group: Group, without: Without
    ) -> tuple[FailureAction, Instant, str] | None:
        """Return the action if an array outage caused the failure, else None. Only one failure per outage is exempt."""
        since = Instant(max(track.since - self._timing.guest_disk, self._assigned_at.get(group.name, NEVER)))
        restarts = group.definition.policy.restart_action is not RestartAction.DONT_RESTART
        nodes = without(since) if restarts and group.cause in ARRAY_CAUSES else {}
        late = not track.excused and now - track.since >= self._timing.guest_disk  # the group failed before the outage
        track.excused = bool(nodes) and not late
        if not track.excused:
            return None
        back = [at for at in nodes.values() if at is not None]
        if not back:
            return FailureAction.WAIT_FOR_ARRAY, now, "no possible owner can reach the array"
        why = "no possible owner had steady access to its disk, so this does not count as a failure of the group"
        if nodes.get(group.owner) is not None:
            return FailureAction.RESTART, now, why
        due = Instant(min(back) + self._timing.path_grace)  # the owner may be the last node to log in again
        if group.owner in nodes and now < due:
            return FailureAction.WAIT, due, why
        return FailureAction.FAILOVER, now, why

    def array_away(self, now: Instant) -> None:
        """Discard recent disk failures that were counted before all nodes had reported the array outage."""
        for track in self._tracks.values():
            excused = {at for at in track.suspect if now - at < self._timing.guest_disk}
            track.restarts = [at for at in track.restarts if at not in excused]
            track.failovers = [at for at in track.failovers if at not in excused]
            track.suspect = []

    def _forget(self, track: _History, now: Instant, policy: Policy) -> None:
        period = self._timing.of_ms(policy.restart_period_ms)
        track.restarts = [at for at in track.restarts if now - at < period]
        track.failovers = [at for at in track.failovers if now - at < self._timing.failover_period]

    def gave_up(self, now: Instant, group: Group) -> Instant | None:
        """Schedule a retry of a group that stays Failed. Return the retry time, or None if an operator must act."""
        self.failed_on.pop(group.name, None)
        if group.definition.policy.restart_action is RestartAction.DONT_RESTART:
            return None
        retry_at = self._tracks[group.name].retry_at = Instant(now + self._timing.retry)
        return retry_at

    def acted(self, now: Instant, group: Group, *, restart: bool) -> None:
        """Count a restart or a failover that is about to be proposed."""
        track = self._tracks[group.name]
        track.retry_at = None
        if track.excused:
            return
        (track.restarts if restart else track.failovers).append(now)
        if group.cause in ARRAY_CAUSES and group.definition.has_disk:
            track.suspect = [*track.suspect[-MAX_COUNTED:], now]

    def counts(self, group: Group) -> tuple[int, int]:
        """Return the restart and failover counts to store in the database."""
        track = self._tracks.get(group.name)
        if track is None:
            return group.restarts, group.failovers
        if track.was_reset(group):
            del self._tracks[group.name]
            return 0, 0
        return len(track.restarts), len(track.failovers)
