"""What a cause is, how sure it may be, and the words, status codes and spans of time that rules have in common."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime, timedelta
from enum import Enum
from typing import Final

from .logs.case import Case
from .logs.events import Event, Kind

AT_ONCE: Final = timedelta(seconds=5)
"""Components write at their own pace: what belongs together may be so far apart, in whatever order."""
SOON: Final = timedelta(minutes=2)
"""What is abnormal so shortly before an effect is looked at as its cause (GUIDE)."""
LATER: Final = timedelta(minutes=10)
"""So long after its cause something may still be a consequence: death timer, deadlock and restarts take minutes."""
LOSSES: Final = (Kind.QUORUM_LOST, Kind.CONNECTION_LOST, Kind.NODE_UNREACHABLE)


QUIET: Final = timedelta(minutes=30)
"""What comes after so long a silence is another matter."""


class Sure(Enum):
    """How well the logs bear a cause out."""

    CERTAIN = "the log says so itself"
    LIKELY = "everything in the log fits"
    POSSIBLE = "the log fits, and does not prove it"


@dataclass(frozen=True, slots=True)
class Cause:
    """Why something happened. `lost`: nodes that left the cluster for it; `ask`: what would tell more.

    `since`: when it may have begun, where nobody wrote anything for a while before the evidence.
    """

    name: str
    text: str
    advice: str
    sure: Sure
    evidence: tuple[Event, ...]
    lost: tuple[str, ...] = ()
    groups: tuple[str, ...] = ()
    ask: str = ""
    since: datetime | None = None

    @property
    def at(self) -> datetime:
        """When the first line that speaks for it was written."""
        return self.evidence[0].line.at

    @property
    def begun(self) -> datetime:
        """When it may have begun."""
        return self.since or self.at

    @property
    def until(self) -> datetime:
        """When the last one was."""
        return self.evidence[-1].line.at

    @property
    def subjects(self) -> frozenset[str]:
        """What its lines name: resources, groups, volumes, shares."""
        fields = ("resource", "volume", "share", "group")
        return frozenset(event.about[field] for event in self.evidence for field in fields) - {""}


WANTED: Final = frozenset({"moved-on-request", "stopped-on-purpose", "volume-paused"})
"""Causes that are no failures: people ask what failed."""


STAYED_DOWN: Final = "stayed-down"
"""Why a group did not come back. It is listed after the causes that took the group down."""


HARMLESS: Final = frozenset({"witness-lost", "route-lost", "volume-paused", "moved-on-request"})
"""Causes for which nothing stops, unless another one joins them."""


def in_order(causes: Iterable[Cause]) -> list[Cause]:
    """Causes as they are told: first what people ask about.

    What lies further apart than `QUIET` are different matters. The gravest comes first, of equals the newest one; in
    each, causes stand in order of time, and last what is no failure.
    """
    matters: list[list[Cause]] = []
    for cause in sorted(causes, key=lambda cause: cause.begun):
        if matters and cause.begun - max(each.until for each in matters[-1]) <= QUIET:
            matters[-1].append(cause)
        else:
            matters.append([cause])
    matters.reverse()
    matters.sort(key=lambda matter: min(map(_gravity, matter)))
    return [cause for matter in matters for cause in sorted(matter, key=_rank)]


def _rank(cause: Cause) -> tuple[bool, bool]:
    return cause.name == STAYED_DOWN, cause.name in WANTED


def _gravity(cause: Cause) -> int:
    """How grave a cause is: 0 for a node that was lost against everybody's will."""
    if cause.name in HARMLESS:
        return 3
    if cause.name in WANTED:
        return 2
    return 0 if cause.lost else 1


def near(event: Event, others: Iterable[Event], span: timedelta = SOON) -> tuple[Event, ...]:
    """Those of some events that are no further than a span from another one."""
    return tuple(other for other in others if abs(other.line.at - event.line.at) <= span)


def just_before(case: Case, event: Event, *kinds: Kind) -> tuple[Event, ...]:
    """Events of some kinds within the two minutes before another, or with it."""
    return tuple(other for other in case.of(*kinds) if event.line.at - SOON < other.line.at <= event.line.at)


def holder(event: Event) -> int:
    """The node that holds a disk, from the key of its reservation; 0 for a stranger's (RDM)."""
    key = event.about["theirs"]
    return int(key[-8:-4], 16) if len(key) >= 8 and key.endswith("734d") else 0


MOST_NAMES: Final = 5


def both(names: Iterable[str]) -> str:
    """Names as a sentence has them; of many, the first ones."""
    once = [*dict.fromkeys(names)]
    if len(once) > MOST_NAMES + 1:
        return f"{', '.join(once[:MOST_NAMES])} and {len(once) - MOST_NAMES} others"
    return " and ".join(filter(None, (", ".join(once[:-1]), *once[-1:])))


def clock(case: Case, event: Event) -> str:
    """When something happened, and by which clock."""
    return f"{event.line.at:%Y-%m-%d %H:%M:%S} {case.log.clock}"


# ----------------------------------------------------------------------------------------------------------------------
# What status codes mean where a cluster log has them. Source: docs/explain.md.

MEANINGS: Final = {
    "5": "access denied",
    "21": "the device is not ready",
    "53": "its server was not found",
    "64": "its server went away",
    "67": "the share was not found",
    "121": "no answer in time",
    "170": "busy: somebody else holds the reservation",
    "1117": "an I/O error, or a storage that knows no reservations",
    "10060": "no answer on TCP 3343",
}


def meaning(status: str) -> str:
    """A status in words; "an error" for one that is not known here."""
    return MEANINGS.get(status, "an error")
