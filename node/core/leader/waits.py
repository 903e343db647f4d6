"""Why groups do not run now: they wait for their next try, or for the groups that start before them."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from model.cluster.policy import GroupSet
from model.cluster.properties import Timing
from model.cluster.vocabulary import Generation, GroupState, Instant
from model.history.facts import FactKind
from model.values import value
from node.core.database.database import Database
from node.core.database.records import Group
from node.core.interface.outbox import Outbox

# ----------------------------------------------------------------------------------------------------------------------
# Remembers why groups do not run now, and when the leader looks at them again.
#
# Records each reason once; decides nothing.

TIMER: Final = "group_planner"
SOON: Final = Instant(0)
"""In the place of an instant: the group is tried again as soon as what holds it up is gone. The leader looks whenever
something changes."""


@value
class Unplaced:
    """Why a plan has no node for a group, and the facts that record it.

    `details` may change without being recorded again. `lasting`: nothing under way will remove the obstacle.
    """

    kinds: tuple[FactKind, ...]
    reason: str
    details: str = ""
    lasting: bool = False


class Waits:
    """The groups that wait, as the leader sees them. Volatile: a new leader finds the reasons again."""

    __slots__ = ("_due", "_out", "_said", "blocked")

    def __init__(self, out: Outbox) -> None:
        self._out = out
        self._said: dict[str, tuple[Generation, str, Instant | None]] = {}
        self._due: Instant | None = None  # when something that waits now is to be looked at
        self.blocked: dict[str, str] = {}
        """The groups for which the latest plan found no node and expects none, each with the reason."""

    def start(self) -> None:
        """We lead a new term."""
        self._said = {}
        self.blocked.clear()

    def begin(self) -> None:
        """A new plan is being made."""
        self._due = None
        self.blocked.clear()

    def until(self, at: Instant) -> None:
        """Something is to be looked at again then, whatever happens before."""
        self._due = at if self._due is None else min(self._due, at)

    def arm(self) -> None:
        """The plan is made: set the timer for the first of these instants."""
        if self._due is not None:
            self._out.timer(TIMER, self._due)

    def say(self, group: Group, kind: FactKind, reason: str, until: Instant | None = SOON, more: str = "") -> None:
        """Record once why a group does not run. `until`: when it is tried again by itself; None: not at all.

        `more` is said beside the reason, and is no part of it.
        """
        before = self._said.get(group.name)
        self._said[group.name] = group.generation, reason, until
        if before is None or before[:2] != (group.generation, reason):
            self._out.fact(kind, reason + more, group=group.name, generation=group.generation)

    def note(self, group: Group, reason: str, until: Instant) -> None:
        """Keep the reason for a routine wait for status queries, without recording a fact."""
        self._said[group.name] = group.generation, reason, until

    def report(self, group: Group, found: Unplaced) -> None:
        """Record, once for each reason, why a plan has no node for a group."""
        if found.lasting:
            self.blocked[group.name] = found.reason + found.details
        before = self._said.get(group.name)
        self._said[group.name] = group.generation, found.reason, SOON
        if before is None or before[:2] != (group.generation, found.reason):
            for kind in found.kinds:
                self._out.fact(kind, found.reason + found.details, group=group.name, generation=group.generation)

    def over(self, group: Group) -> None:
        """It is given to a node."""
        self._said.pop(group.name, None)

    def of(self, group: Group) -> tuple[str, Instant | None] | None:
        """Why a group does not run now, and until when, as it was said; None where nothing holds it up."""
        said = self._said.get(group.name)
        if said is None or group.runs or not group.desired or said[0] != group.generation:
            return None
        return said[1], said[2]


# ----------------------------------------------------------------------------------------------------------------------
# Says which groups wait for others before they start: sets, each after the sets that it names.
#
# Remembers since when a set is online and since when a group waits; starts nothing.


class StartOrder:
    """The sets of a cluster, as this leader sees them."""

    __slots__ = ("_after", "_online_since", "_sets", "_timing", "_waiting_since")

    def __init__(self, sets: Iterable[GroupSet], timing: Timing) -> None:
        self._sets = {each.name: each for each in sets}
        self._timing = timing
        self._after: dict[str, tuple[str, ...]] = {}
        for each in self._sets.values():
            for group in each.groups:
                known = self._after.get(group, ())
                self._after[group] = (*known, *(name for name in each.after if name not in known))
        self._online_since: dict[str, Instant] = {}
        self._waiting_since: dict[str, Instant] = {}

    def start(self) -> None:
        """We lead a new term."""
        self._online_since = {}
        self._waiting_since = {}

    def look(self, now: Instant, database: Database) -> None:
        """Notice which sets have come online, and which no longer are."""
        for each in self._sets.values():
            groups = [database.groups.get(name) for name in each.groups]
            if all(group is None or group.state is GroupState.ONLINE for group in groups):
                self._online_since.setdefault(each.name, now)
            else:
                self._online_since.pop(each.name, None)
        for name in [name for name in self._waiting_since if database.groups[name].runs]:
            del self._waiting_since[name]

    def wait(self, now: Instant, group: Group) -> tuple[str, Instant] | None:
        """What a group still waits for, and until when at most; None when it may start."""
        after = self._after.get(group.name)
        if not after:
            return None
        ends = Instant(self._waiting_since.setdefault(group.name, now) + self._timing.group_dependency)
        if now >= ends:
            return None
        for name in after:
            since = self._online_since.get(name)
            if since is None:
                return f"set {name!r} is not online", ends
            due = Instant(since + self._timing.of_ms(self._sets[name].startup_delay_ms))
            if self._sets[name].trigger_delay and now < due:
                return f"set {name!r} has only just come online", min(due, ends)
        return None
