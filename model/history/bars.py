"""States over time. A row is the sequence of states of one object, and a bar is one of those states."""

import bisect
from collections.abc import Iterator
from dataclasses import dataclass, field
from enum import Enum
from typing import NamedTuple


class DownPhase(Enum):
    """Why a VM or role is not serving. Each value is (name of the phase, label of its bar, tone)."""

    DETECTION = ("Detection", "down, not detected yet", "bad")
    RESILIENCY = ("Isolation wait", "down while its host is isolated (Unmonitored)", "bad")
    STOP = ("Stop or pause for the move", "stopping", "wait")
    DECISION = ("Decision", "down, no new owner yet", "bad")
    WAITING = ("Waiting for a host", "down, no host can start it", "bad")
    RESERVATION = ("Disk takeover", "taking the disk", "wait")
    START = ("Start", "starting", "wait")
    STORAGE = ("Storage outage", "I/O paused", "bad")
    SPACE = ("Full volume", "Paused-Critical, no free space", "bad")
    NETWORK = ("Network outage", "down, no network link", "bad")
    SWITCH = ("Switch outage", "down, the virtual switch has failed", "bad")
    FAILED = ("Failed", "Failed", "bad")
    OFFLINE = ("Offline", "Offline", "plain")

    def __init__(self, heading: str, label: str, tone: str) -> None:
        self.heading, self.label, self.tone = heading, label, tone


class BarState(NamedTuple):
    """The state of an object. `tone` is good, wait, bad, move or plain.

    For a VM or role, `phase` is None while it serves, `host` is its owner and `fencing_token` is its fencing token.
    `failover` is set while it starts after an unplanned change of owner.
    """

    label: str
    tone: str
    phase: DownPhase | None = None
    host: str = ""
    fencing_token: int = 0
    failover: bool = False


class Bar(NamedTuple):
    """A state that lasts from `start_us` until the next bar of its row begins."""

    start_us: int
    state: BarState


@dataclass(frozen=True, slots=True)
class Outage:
    """A period in which a VM or role did not serve. `end_us` is None if it is still down.

    `phases` holds the microseconds spent in each phase, in order of first occurrence.
    """

    start_us: int
    end_us: int | None
    phases: dict[DownPhase, int]

    @property
    def length_us(self) -> int:
        """The downtime so far."""
        return sum(self.phases.values())

    def failover_parts(self) -> dict[str, int]:
        """Return the microseconds of detection, decision, reservation and start. Any other wait is decision."""
        parts: dict[str, int] = {}
        for phase, us in self.phases.items():
            own = phase in (DownPhase.DETECTION, DownPhase.RESERVATION, DownPhase.START)
            name = phase.name.lower() if own else "decision"
            parts[name] = parts.get(name, 0) + us
        return parts


@dataclass(slots=True)
class TimelineRow:
    """The states of one object in time order. `kind` is cluster, node, service or group.

    `ready_us` is the time at which the object first worked, or None. Earlier bars belong to the cluster's start.
    """

    kind: str
    name: str
    bars: list[Bar] = field(default_factory=list)
    ready_us: int | None = None

    @property
    def key(self) -> str:
        """A name that is unique among all kinds of row."""
        return f"{self.kind} {self.name}"

    def enter(self, at_us: int, state: BarState) -> bool:
        """Begin a bar, and return True, unless the object is already in this state.

        A fact that arrives late takes effect at the start of the latest bar, which it replaces.
        """
        if self.bars and self.bars[-1].state == state:
            return False
        if self.bars and self.bars[-1].start_us >= at_us and self.bars[-1].start_us != self.ready_us:
            at_us = self.bars.pop().start_us
        if not self.bars or self.bars[-1].state != state:
            self.bars.append(Bar(max(at_us, self.bars[-1].start_us) if self.bars else at_us, state))
        if self.ready_us is None and state.tone == "good":
            self.ready_us = self.bars[-1].start_us
        return True

    def index_at(self, at_us: int) -> int:
        """Return the index of the bar that covers an instant, or 0 if the row begins later."""
        return max(0, bisect.bisect_right(self.bars, at_us, key=lambda bar: bar.start_us) - 1)

    def state_at(self, at_us: int) -> BarState:
        """Return the state at an instant."""
        known = self.bars and self.bars[0].start_us <= at_us
        return self.bars[self.index_at(at_us)].state if known else BarState("unknown", "plain")

    def between(self, start_us: int, end_us: int) -> Iterator[tuple[int, int, BarState]]:
        """Yield the start, end and state of the bars in a period. The latest bar ends at `end_us`."""
        for index in range(self.index_at(start_us), len(self.bars)):
            began, state = self.bars[index]
            if began > end_us:
                return
            yield began, self.bars[index + 1].start_us if index + 1 < len(self.bars) else end_us, state

    def outages(self, start_us: int, end_us: int, now_us: int) -> list[Outage]:
        """Return the outages that overlap a period, each in its full length. An ongoing one is measured to `now_us`."""
        first = self.index_at(start_us)
        while first and self.bars[first].state.phase and self.bars[first - 1].state.phase:
            first -= 1
        found: list[Outage] = []
        since, phases = 0, dict[DownPhase, int]()
        for began, ended, state in self.between(self.bars[first].start_us, now_us) if self.bars else ():
            if state.phase is not None and self.ready_us is not None and began >= self.ready_us:
                since = since if phases else began
                phases[state.phase] = phases.get(state.phase, 0) + ended - began
            elif phases:
                found.append(Outage(since, began, phases))
                phases = {}
        found += [Outage(since, None, phases)] if phases else []
        return [outage for outage in found if outage.start_us <= end_us]

    def outage_at(self, at_us: int) -> Outage | None:
        """Return the outage that covers an instant, or None if there is none or it has not ended."""
        return next((outage for outage in self.outages(at_us, at_us, self.bars[-1].start_us) if outage.end_us), None)
