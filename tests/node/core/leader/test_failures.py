"""The failure policy of groups: restarts, failovers and RetryPeriodOnFailure."""

import pytest

from model.cluster.definition import Role, VirtualDisk
from model.cluster.policy import Policy, RestartAction
from model.cluster.properties import Properties, Timing
from model.cluster.vocabulary import NO_NODE, US_PER_MS, US_PER_S, FencingToken, GroupState, Instant, LunId, NodeId
from model.values import replace
from node.core.database.records import Group
from node.core.database.settings import Settings
from node.core.leader.failures import FailureAction, Failures

MINUTE = 60 * US_PER_S
HOUR = 60 * MINUTE


class FailingGroup:
    """A group that fails repeatedly, and the leader that counts its failures."""

    def __init__(self, *, nodes: int = 3, **policy: object) -> None:
        properties = Properties()
        self.failures = Failures(Settings(properties), Timing.of(properties))
        self.nodes = nodes
        definition = Role("D1", VirtualDisk(LunId(2)), policy=replace(Policy(), **policy))  # type: ignore[arg-type]
        self.group = Group(
            definition, NodeId(1), FencingToken(0), GroupState.FAILED, True, NO_NODE, False, True, "vm", "it died"
        )

    def fails(self, at: int, *, here: bool = True, wait_us: int = US_PER_S) -> FailureAction:
        """Fail the group at the given time, then apply and return the leader's action."""
        self.group = replace(self.group, fencing_token=FencingToken(self.group.fencing_token + 1))
        action, due, _ = self.failures.next(Instant(at), self.group, self.nodes, here=here)
        if action is FailureAction.WAIT and due - at <= wait_us:
            action, due, _ = self.failures.next(due, self.group, self.nodes, here=here)
        if action is FailureAction.GIVE_UP:
            self.failures.gave_up(Instant(at), self.group)
        elif action is not FailureAction.WAIT:
            self.failures.acted(Instant(at), self.group, restart=action is FailureAction.RESTART)
            restarts, failovers = self.failures.counts(self.group)
            self.group = replace(self.group, restarts=restarts, failovers=failovers)
        return action


def test_the_first_failure_is_a_restart_after_half_a_second() -> None:
    """The defaults are RestartThreshold 1 and RestartDelay 500 ms."""
    failing = FailingGroup()
    action, due, _ = failing.failures.next(Instant(0), failing.group, 3, here=True)
    assert (action, due) == (FailureAction.WAIT, 500 * US_PER_MS)
    assert failing.fails(0) is FailureAction.RESTART


def test_failures_beyond_the_threshold_within_the_period_fail_over() -> None:
    failing = FailingGroup(restart_threshold=2)
    assert [failing.fails(at * MINUTE) for at in (0, 5, 10)] == [
        FailureAction.RESTART,
        FailureAction.RESTART,
        FailureAction.FAILOVER,
    ]
    assert failing.fails(16 * MINUTE) is FailureAction.RESTART, "the failure at minute 0 is older than 15 minutes"


def test_a_node_that_cannot_restart_it_counts_no_restart() -> None:
    """A node that is paused or cannot reach the array fails the group over on the first failure."""
    assert FailingGroup().fails(0, here=False) is FailureAction.FAILOVER


def test_after_nodes_minus_one_failovers_it_stays_failed_for_an_hour() -> None:
    """After FailoverThreshold is reached, there is one more attempt when RetryPeriodOnFailure has elapsed."""
    failing = FailingGroup(restart_threshold=0)
    assert [failing.fails(at * MINUTE) for at in range(3)] == [
        FailureAction.FAILOVER,
        FailureAction.FAILOVER,
        FailureAction.GIVE_UP,
    ]
    assert failing.failures.next(Instant(HOUR), failing.group, 3, here=True)[0] is FailureAction.WAIT
    assert failing.failures.next(Instant(HOUR + 2 * MINUTE), failing.group, 3, here=True)[0] is FailureAction.RESTART


def test_move_does_not_bring_back_counts_that_an_operator_has_reset() -> None:
    failing = FailingGroup(restart_threshold=0)
    failing.fails(0)
    online = replace(failing.group, state=GroupState.ONLINE, fencing_token=FencingToken(2))
    assert failing.failures.counts(online) == (0, 1)
    assert failing.failures.counts(online.wanted(True)) == (0, 0)


@pytest.mark.parametrize(
    ("action", "seen"),
    [
        (RestartAction.DONT_RESTART, [FailureAction.GIVE_UP]),
        (RestartAction.RESTART_NO_NOTIFY, [FailureAction.RESTART, FailureAction.GIVE_UP]),
        (RestartAction.RESTART_NOTIFY, [FailureAction.RESTART, FailureAction.FAILOVER]),
    ],
)
def test_restart_action_determines_what_follows_the_restarts(action: RestartAction, seen: list[FailureAction]) -> None:
    failing = FailingGroup(restart_action=action)
    assert [failing.fails(at * MINUTE) for at in range(len(seen))] == seen


def test_dont_restart_disables_automatic_retries() -> None:
    failing = FailingGroup(restart_action=RestartAction.DONT_RESTART)
    failing.fails(0)
    assert not failing.failures.gave_up(Instant(0), failing.group)


def test_a_new_leader_forgets_no_failure() -> None:
    """The counts are in the database. Their period restarts with the new leader, so it is never shortened."""
    failing = FailingGroup()
    assert failing.fails(0) is FailureAction.RESTART
    failing.failures.start(Instant(14 * MINUTE), (failing.group,))
    assert failing.fails(20 * MINUTE) is FailureAction.FAILOVER
    failing.failures.start(Instant(21 * MINUTE), (replace(failing.group, restarts=2**62),))
    assert failing.fails(22 * MINUTE) is FailureAction.FAILOVER, "a huge stored count is clamped"


def test_bringing_a_group_online_resets_its_failure_counts() -> None:
    failing = FailingGroup(restart_threshold=0, nodes=2)
    assert [failing.fails(0), failing.fails(MINUTE)] == [FailureAction.FAILOVER, FailureAction.GIVE_UP]
    failing.group = replace(failing.group, restarts=0, failovers=0)
    assert failing.fails(2 * MINUTE) is FailureAction.FAILOVER


AWAY = {NodeId(1): None, NodeId(2): None}
"""No node can reach the array."""


class Outage(FailingGroup):
    """A failing group on an array that has outages."""

    def __init__(self, *, restart_threshold: int = 1) -> None:
        super().__init__(restart_threshold=restart_threshold)
        self.group = replace(self.group, cause="disk", reason="its disk did not answer for 60 s")
        self.seen: dict[NodeId, Instant | None] = dict.fromkeys(AWAY, Instant(0))

    def next(self, at: int) -> FailureAction:
        """Return the leader's action for the failed group at the given time."""
        action, _, _ = self.failures.next(Instant(at), self.group, self.nodes, here=False, without=self.without)
        if action in (FailureAction.RESTART, FailureAction.FAILOVER):
            self.failures.assigned(Instant(at), self.group.name)
            self.failures.acted(Instant(at), self.group, restart=action is FailureAction.RESTART)
            restarts, failovers = self.failures.counts(self.group)
            self.group = replace(self.group, restarts=restarts, failovers=failovers)
        if action is FailureAction.GIVE_UP:
            self.failures.gave_up(Instant(at), self.group)
        return action

    def without(self, since: Instant) -> dict[NodeId, Instant | None]:
        """Stand in for `NodeStatus.without_array`."""
        return {} if any(at is not None and at <= since for at in self.seen.values()) else self.seen

    def falls(self, at: int) -> FailureAction:
        """Fail the group's next run."""
        self.group = replace(self.group, fencing_token=FencingToken(self.group.fencing_token + 1))
        return self.next(at)


def test_array_outage_is_not_counted_as_a_failure() -> None:
    """The group waits for the array and then restarts on the same node, after any number of outages."""
    failing = Outage(restart_threshold=0)
    for hour in range(1, 6):
        failing.seen = dict(AWAY)
        assert failing.falls(hour * HOUR // 8) is FailureAction.WAIT_FOR_ARRAY
        failing.seen = dict.fromkeys(AWAY, Instant(hour * HOUR // 8 + MINUTE))
        assert failing.next(hour * HOUR // 8 + MINUTE) is FailureAction.RESTART
        assert failing.failures.counts(failing.group) == (0, 0)
    assert failing.falls(HOUR) is FailureAction.FAILOVER, "a failure long after the outage counts"
    assert failing.failures.counts(failing.group) == (0, 1)


def test_one_outage_excuses_one_failure() -> None:
    """A broken disk is not retried forever because of an earlier outage."""
    failing = Outage(restart_threshold=0)
    failing.seen = dict(AWAY)
    failing.falls(MINUTE)
    failing.seen = dict.fromkeys(AWAY, Instant(2 * MINUTE))
    seen = [failing.next(2 * MINUTE), *(failing.falls(2 * MINUTE + second * US_PER_S) for second in (1, 2, 3))]
    assert seen == [FailureAction.RESTART, FailureAction.FAILOVER, FailureAction.FAILOVER, FailureAction.GIVE_UP]


def test_owner_gets_time_to_log_in_after_an_outage() -> None:
    failing = Outage()
    failing.seen = dict(AWAY)
    assert failing.falls(MINUTE) is FailureAction.WAIT_FOR_ARRAY
    failing.seen = {NodeId(1): None, NodeId(2): Instant(2 * MINUTE)}
    assert failing.next(2 * MINUTE) is FailureAction.WAIT
    assert failing.next(3 * MINUTE) is FailureAction.FAILOVER
    assert failing.failures.counts(failing.group) == (0, 0)


@pytest.mark.parametrize("cause", ["vm", "boot", "reservation"])
def test_crash_during_an_array_outage_is_counted(cause: str) -> None:
    failing = Outage(restart_threshold=0)
    failing.group = replace(failing.group, cause=cause)
    failing.seen = dict(AWAY)
    assert failing.falls(MINUTE) is FailureAction.FAILOVER


def test_later_outage_does_not_excuse_an_older_failure() -> None:
    """The group still waits for RetryPeriodOnFailure."""
    failing = Outage(restart_threshold=0)
    assert [failing.falls(at * MINUTE) for at in (1, 2, 3)] == [
        FailureAction.FAILOVER,
        FailureAction.FAILOVER,
        FailureAction.GIVE_UP,
    ]
    failing.seen = dict(AWAY)
    assert failing.next(10 * MINUTE) is FailureAction.WAIT
    failing.seen = dict.fromkeys(AWAY, Instant(11 * MINUTE))
    assert failing.next(11 * MINUTE) is FailureAction.WAIT


def test_failure_just_before_an_outage_is_detected_is_discarded() -> None:
    """A VM may notice the outage before the leader does. Much older failures still count."""
    failing = Outage(restart_threshold=0)
    assert [failing.falls(at) for at in (MINUTE, 10 * MINUTE)] == [FailureAction.FAILOVER, FailureAction.FAILOVER]
    failing.failures.array_away(Instant(10 * MINUTE + US_PER_S))
    assert failing.failures.counts(failing.group) == (0, 1)
