"""The time limits of the checkers, which follow the timing of the nodes.

Nodes apply a change of timing at different times, and a wait may have begun under an earlier timing. A limit therefore
uses the longest values that any node has had since the situation began. Without a change, those are the lab's own.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from model.cluster.properties import Timing
from model.cluster.vocabulary import US_PER_S

if TYPE_CHECKING:
    from sim.world.world import World

MARGIN_DELAYS: Final = 12
"""Heartbeat intervals for the steps after detection and arbitration: elections, restarts and voter set changes."""


def timings_since(world: World, since: int) -> Iterator[Timing]:
    """Yield every timing that a node has had at or after the time `since`."""
    for machine in world.machines.values():
        yield machine.timing
        yield from (timing for ended_at, timing in machine.past_timings if ended_at >= since)


def has_changed_since(world: World, since: int) -> bool:
    """Return True if the nodes have not all had one timing from the time `since` until now."""
    first, *others = timings_since(world, since)
    return any(timing != first for timing in others)


def longest_delay_us(world: World, since: int) -> int:
    """Return the longest interval between heartbeats since the time `since`."""
    return max(timing.delay for timing in timings_since(world, since))


def takeover_us(world: World, since: int) -> int:
    """Return how long it may take to detect a failure at the time `since`, and to win the witness."""
    detection_us = max(timing.detection + timing.regroup for timing in timings_since(world, since))
    # The witness keeps the challenge time of its last owner, however long ago that was.
    arbitration_us = max(timing.longest_arbitration for timing in timings_since(world, 0))
    return detection_us + arbitration_us


def recovery_us(world: World, since: int) -> int:
    """Return how long a majority may take to have a leader again after a failure at the time `since`."""
    return takeover_us(world, since) + MARGIN_DELAYS * max(US_PER_S, longest_delay_us(world, since))
