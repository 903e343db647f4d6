"""The last part of a drain: the groups that have left the node must come online on their targets.

The target's PendingTimeout normally ends that wait. The leader has a longer limit of its own, for a group that no node
can take any more, and for a target that never learns of its assignment.

Source: MoveClusterGroupEx in the Failover Cluster API reference, for which a group that does not reach its persistent
state on the target is an error of the move. That this fails a drain, and the leader's limit, are our choice.
"""

from collections.abc import Callable
from typing import Final

from model.cluster.properties import Timing
from model.cluster.vocabulary import DrainStatus, Instant
from node.core.database.database import Database
from node.core.database.records import Member
from node.core.interface.commands import EndDrain
from node.core.owner.group_run import expected_start_us

from .evacuation import Evacuation

PENDING_TIMEOUTS: Final = 3
"""A target may use one for the disks and one for the VM. The third lets its own report of a failure come first."""


def end_after_arrivals(
    now: Instant,
    database: Database,
    member: Member,
    evacuation: Evacuation,
    timing: Timing,
    wait: Callable[[Instant], None],
) -> EndDrain | None:
    """Return the end of the drain of an empty node, or None while its groups are starting. `wait` gets the limit."""
    drained = (group for group in database.groups.values() if group.home == member.id)
    arriving = [group for group in drained if group.arrives or group.starts_away]
    problem = member.failed_arrival
    if arriving:
        if evacuation.emptied is None:
            evacuation.emptied = now
        start_us = max(expected_start_us(group.definition, timing.scale) for group in arriving)
        until = Instant(evacuation.emptied + PENDING_TIMEOUTS * timing.pending + start_us)
        if now < until:
            wait(until)
            return None
        problem = problem or database.describe_arrival(arriving[0], "the drain has stopped waiting for it")
    if problem:
        return EndDrain(member.id, DrainStatus.FAILED, problem, is_arrival=True)
    return EndDrain(member.id, DrainStatus.COMPLETED, "no groups are running on the node")
