"""What follows from a failure: restarts on the node, failovers, and the long wait (reference/wsfc.md 6.2 to 6.4)."""

from __future__ import annotations

from dataclasses import replace

import pytest

from model.cluster.definition import GroupDefinition
from model.cluster.policy import Policy, RestartAction
from model.cluster.properties import Properties, Timing
from model.cluster.vocabulary import NO_NODE, US_PER_MS, US_PER_S, Generation, GroupState, Instant, LunId, NodeId
from node.core.database.records import Group
from node.core.database.settings import Settings
from node.core.leader.failures import FailureAction, Failures

MINUTE = 60 * US_PER_S
HOUR = 60 * MINUTE


class Story:
    """One group that fails again and again, and the leader that counts."""

    def __init__(self, *, nodes: int = 3, **policy: object) -> None:
        properties = Properties()
        self.failures = Failures(Settings(properties), Timing.of(properties))
        self.nodes = nodes
        definition = GroupDefinition("D1", LunId(2), policy=replace(Policy(), **policy))  # type: ignore[arg-type]
        self.group = Group(
            definition, NodeId(1), Generation(0), GroupState.FAILED, True, NO_NODE, False, True, "vm", "it died"
        )

    def fails(self, at: int, *, here: bool = True, patience: int = US_PER_S) -> FailureAction:
        """The group fails at an instant; what the leader does within a while, done as well."""
        self.group = replace(self.group, generation=Generation(self.group.generation + 1))
        what, due, _ = self.failures.next(Instant(at), self.group, self.nodes, here=here)
        if what is FailureAction.WAIT and due - at <= patience:
            what, due, _ = self.failures.next(due, self.group, self.nodes, here=here)
        if what is FailureAction.GIVE_UP:
            self.failures.gave_up(Instant(at), self.group)
        elif what is not FailureAction.WAIT:
            self.failures.acted(Instant(at), self.group, restart=what is FailureAction.RESTART)
            restarts, failovers = self.failures.counts(self.group)
            self.group = replace(self.group, restarts=restarts, failovers=failovers)
        return what


def test_the_first_failure_is_a_restart_after_half_a_second() -> None:
    """6.2 RestartThreshold 1, RestartDelay 500 ms."""
    story = Story()
    what, due, _ = story.failures.next(Instant(0), story.group, 3, here=True)
    assert (what, due) == (FailureAction.WAIT, 500 * US_PER_MS)
    assert story.fails(0) is FailureAction.RESTART


def test_failures_beyond_the_threshold_within_the_period_fail_over() -> None:
    """6.3: N restarts in the period; the next failure is the group's failover. Failures of long ago do not count."""
    story = Story(restart_threshold=2)
    assert [story.fails(at * MINUTE) for at in (0, 5, 10)] == [
        FailureAction.RESTART,
        FailureAction.RESTART,
        FailureAction.FAILOVER,
    ]
    assert story.fails(16 * MINUTE) is FailureAction.RESTART, "the failure at minute 0 is older than 15 minutes"


def test_a_node_that_cannot_restart_it_counts_no_restart() -> None:
    """A node without a path to the array, or paused, restarts nothing: the group fails over at its first failure."""
    assert Story().fails(0, here=False) is FailureAction.FAILOVER


def test_after_nodes_minus_one_failovers_it_stays_failed_for_an_hour() -> None:
    """6.4 FailoverThreshold; 6.3 step 5: then RetryPeriodOnFailure, and one more attempt."""
    story = Story(restart_threshold=0)
    assert [story.fails(at * MINUTE) for at in range(3)] == [
        FailureAction.FAILOVER,
        FailureAction.FAILOVER,
        FailureAction.GIVE_UP,
    ]
    assert story.failures.next(Instant(HOUR), story.group, 3, here=True)[0] is FailureAction.WAIT
    assert story.failures.next(Instant(HOUR + 2 * MINUTE), story.group, 3, here=True)[0] is FailureAction.RESTART


@pytest.mark.parametrize(
    ("action", "seen"),
    [
        (RestartAction.DONT_RESTART, [FailureAction.GIVE_UP]),
        (RestartAction.RESTART_NO_NOTIFY, [FailureAction.RESTART, FailureAction.GIVE_UP]),
        (RestartAction.RESTART_NOTIFY, [FailureAction.RESTART, FailureAction.FAILOVER]),
    ],
)
def test_restart_action_says_what_comes_after_the_restarts(action: RestartAction, seen: list[FailureAction]) -> None:
    """Section 2, RestartAction 0 to 2."""
    story = Story(restart_action=action)
    assert [story.fails(at * MINUTE) for at in range(len(seen))] == seen


def test_what_must_not_be_restarted_has_no_retry() -> None:
    """RestartAction 0: only a person brings it online."""
    story = Story(restart_action=RestartAction.DONT_RESTART)
    story.fails(0)
    assert not story.failures.gave_up(Instant(0), story.group)


def test_a_new_leader_forgets_no_failure() -> None:
    """The counts are in the database; their period begins anew with the leader, and is never cut short."""
    story = Story()
    assert story.fails(0) is FailureAction.RESTART
    story.failures.start(Instant(14 * MINUTE), (story.group,))
    assert story.fails(20 * MINUTE) is FailureAction.FAILOVER
    story.failures.start(Instant(21 * MINUTE), (replace(story.group, restarts=2**62),))
    assert story.fails(22 * MINUTE) is FailureAction.FAILOVER, "a number from elsewhere takes no memory"


def test_an_operator_who_brings_it_online_forgives() -> None:
    """A failed group that a person brings online begins anew."""
    story = Story(restart_threshold=0, nodes=2)
    assert [story.fails(0), story.fails(MINUTE)] == [FailureAction.FAILOVER, FailureAction.GIVE_UP]
    story.group = replace(story.group, restarts=0, failovers=0)
    assert story.fails(2 * MINUTE) is FailureAction.FAILOVER


AWAY = {NodeId(1): None, NodeId(2): None}
"""No node sees the array."""


class Outage(Story):
    """The same, on an array that comes and goes."""

    def __init__(self, *, restart_threshold: int = 1) -> None:
        super().__init__(restart_threshold=restart_threshold)
        self.group = replace(self.group, cause="disk", reason="its disk did not answer for 60 s")
        self.seen: dict[NodeId, Instant | None] = dict.fromkeys(AWAY, Instant(0))

    def next(self, at: int) -> FailureAction:
        """What the leader does at an instant about a group that has failed."""
        what, _, _ = self.failures.next(Instant(at), self.group, self.nodes, here=False, without=self.without)
        if what in (FailureAction.RESTART, FailureAction.FAILOVER):
            self.failures.assigned(Instant(at), self.group.name)
            self.failures.acted(Instant(at), self.group, restart=what is FailureAction.RESTART)
            restarts, failovers = self.failures.counts(self.group)
            self.group = replace(self.group, restarts=restarts, failovers=failovers)
        if what is FailureAction.GIVE_UP:
            self.failures.gave_up(Instant(at), self.group)
        return what

    def without(self, since: Instant) -> dict[NodeId, Instant | None]:
        """As `NodeStatus.without_array` has it."""
        return {} if any(at is not None and at <= since for at in self.seen.values()) else self.seen

    def falls(self, at: int) -> FailureAction:
        """It fails under a new generation."""
        self.group = replace(self.group, generation=Generation(self.group.generation + 1))
        return self.next(at)


def test_an_array_that_all_nodes_lose_uses_up_nothing() -> None:
    """However often it is away: the group waits for it, starts where it was when it is back, and no budget shrinks."""
    story = Outage(restart_threshold=0)
    for hour in range(1, 6):
        story.seen = dict(AWAY)
        assert story.falls(hour * HOUR // 8) is FailureAction.WAIT_FOR_ARRAY
        story.seen = dict.fromkeys(AWAY, Instant(hour * HOUR // 8 + MINUTE))
        assert story.next(hour * HOUR // 8 + MINUTE) is FailureAction.RESTART
        assert story.failures.counts(story.group) == (0, 0)
    assert story.falls(HOUR) is FailureAction.FAILOVER, "what fails long after the array is back, fails by itself"
    assert story.failures.counts(story.group) == (0, 1)


def test_one_return_of_the_array_is_one_attempt() -> None:
    """A disk that is broken by itself is not tried for ever because its array was once away."""
    story = Outage(restart_threshold=0)
    story.seen = dict(AWAY)
    story.falls(MINUTE)
    story.seen = dict.fromkeys(AWAY, Instant(2 * MINUTE))
    seen = [story.next(2 * MINUTE), *(story.falls(2 * MINUTE + second * US_PER_S) for second in (1, 2, 3))]
    assert seen == [FailureAction.RESTART, FailureAction.FAILOVER, FailureAction.FAILOVER, FailureAction.GIVE_UP]


def test_a_host_that_sees_the_array_last_is_waited_for() -> None:
    """Its VM goes elsewhere only when it has had time to log in again."""
    story = Outage()
    story.seen = dict(AWAY)
    assert story.falls(MINUTE) is FailureAction.WAIT_FOR_ARRAY
    story.seen = {NodeId(1): None, NodeId(2): Instant(2 * MINUTE)}
    assert story.next(2 * MINUTE) is FailureAction.WAIT
    assert story.next(3 * MINUTE) is FailureAction.FAILOVER
    assert story.failures.counts(story.group) == (0, 0)


@pytest.mark.parametrize("cause", ["vm", "boot", "reservation"])
def test_what_has_nothing_to_do_with_a_disk_counts_whatever_the_array_does(cause: str) -> None:
    """A VM that crashes while the array is away has crashed."""
    story = Outage(restart_threshold=0)
    story.group = replace(story.group, cause=cause)
    story.seen = dict(AWAY)
    assert story.falls(MINUTE) is FailureAction.FAILOVER


def test_an_array_that_goes_away_later_forgives_no_older_failure() -> None:
    """A group that was given up waits for RetryPeriodOnFailure, and not for the next time that somebody trips."""
    story = Outage(restart_threshold=0)
    assert [story.falls(at * MINUTE) for at in (1, 2, 3)] == [
        FailureAction.FAILOVER,
        FailureAction.FAILOVER,
        FailureAction.GIVE_UP,
    ]
    story.seen = dict(AWAY)
    assert story.next(10 * MINUTE) is FailureAction.WAIT
    story.seen = dict.fromkeys(AWAY, Instant(11 * MINUTE))
    assert story.next(11 * MINUTE) is FailureAction.WAIT


def test_what_was_counted_before_anybody_missed_the_array_is_forgotten() -> None:
    """A VM may find out before its leader does; a failure of long ago still counts."""
    story = Outage(restart_threshold=0)
    assert [story.falls(at) for at in (MINUTE, 10 * MINUTE)] == [FailureAction.FAILOVER, FailureAction.FAILOVER]
    story.failures.array_away(Instant(10 * MINUTE + US_PER_S))
    assert story.failures.counts(story.group) == (0, 1)
