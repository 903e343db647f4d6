"""The quorum calculator: who votes and who lives after each loss, by the rules that the cluster itself follows.

A situation is a cluster and what has happened to it. It can be written as a text (`code`), so that a link holds all of
it. No lab is needed.
"""

from __future__ import annotations

import copy
import re
from collections import deque
from collections.abc import Hashable, Iterator
from dataclasses import dataclass, field, replace
from itertools import combinations
from typing import Final

from typing_extensions import TypedDict

from model.cluster.properties import PROFILES, defaults
from model.cluster.vocabulary import NOBODY, NodeId

from .quorum import Membership

MOST: Final = 16
"""Nodes of a situation: more do not fit on a page, and teach nothing new."""
WITNESSES: Final = ("none", "disk", "file share", "cloud")
_STEP: Final = re.compile(r"(w)|([-|]?)(\d+(?:\+\d+)*)")


@dataclass(frozen=True, slots=True)
class Setup:
    """A cluster. `weightless`: nodes whose NodeWeight is 0."""

    nodes: int = 3
    witness: str = "disk"
    version: str = "ws2022"
    weightless: tuple[int, ...] = ()

    def code(self) -> str:
        """The cluster as a word of a link."""
        without = "".join(f".{node}" for node in self.weightless)
        return f"{self.nodes}-{self.witness.replace(' ', '')}-{self.version}{without}"


def parsed(code: str) -> Setup:
    """The cluster that `Setup.code` has written; the usual one where that makes no sense."""
    head, *without = code.split(".")
    nodes, _, rest = head.partition("-")
    witness, _, version = rest.partition("-")
    names = {name.replace(" ", ""): name for name in WITNESSES}
    if not nodes.isdecimal() or not 1 <= int(nodes[:4]) <= MOST or witness not in names or version not in PROFILES:
        return Setup()
    chosen = sorted({int(node[:4]) for node in without if node.isdecimal() and 1 <= int(node[:4]) <= int(nodes)})
    return Setup(int(nodes), names[witness], version, tuple(chosen))


@dataclass(frozen=True, slots=True)
class Seat:
    """One node: how it is (up, down, cut off, stopped), whether its vote counts, and whether it leads."""

    node: int
    state: str
    votes: bool
    leads: bool

    @property
    def here(self) -> bool:
        """Whether its process runs and is not cut off."""
        return self.state not in ("down", "cut off")


@dataclass(slots=True)
class Situation:
    """A cluster and what has happened to it, step after step. `told`: each step, and what followed from it."""

    setup: Setup
    steps: list[str] = field(default_factory=list)
    told: list[tuple[str, list[str]]] = field(default_factory=list)
    _members: Membership = field(init=False)
    _away: set[NodeId] = field(default_factory=set)
    _witness_up: bool = True
    _reasons: list[str] = field(default_factory=list)

    def __post_init__(self) -> None:
        setup = self.setup
        self._members = Membership(
            setup.nodes,
            setup.witness != "none",
            replace(defaults(setup.version), last_node_keeps_disk_witness=True),
            weightless=setup.weightless,
            tell=self._reasons.append,
        )
        self._reasons.clear()

    def copied(self) -> Situation:
        """The same situation, to go on from apart; of how it came about it knows nothing."""
        made = copy.copy(self)
        made.steps, made.told, made._reasons, made._away = [], [], [], set(self._away)
        made._members = self._members.copied(made._reasons.append)
        return made

    def state(self) -> Hashable:
        """Everything that what comes next depends on."""
        return self._members.state(), frozenset(self._away), self._witness_up

    # what happens

    def play(self, step: str) -> None:
        """One step: `2` or `1+3`: nodes lost at once; `-2`: they come back; `|1+2`: cut off from the others; `w`: the
        witness is lost, or comes back. What makes no sense changes nothing.
        """
        match = _STEP.fullmatch(step)
        if match is None:
            return
        nodes = {NodeId(int(number[:4])) for number in (match[3] or "").split("+") if number}
        if any(not 1 <= node <= self.setup.nodes for node in nodes):
            return
        self._reasons.clear()
        if match[1]:
            text = self._toggle_witness()
        elif match[2] == "-":
            text = self._return(nodes - self._members.up)
        elif match[2] == "|":
            text = self._cut(nodes & self._members.up)
        else:
            text = self._lose(nodes & self._members.up)
        if text:
            self.steps.append(step)
            self.told.append((text, [*self._reasons, self.verdict()]))

    def _toggle_witness(self) -> str:
        if self.setup.witness == "none":
            return ""
        self._witness_up = not self._witness_up
        members = self._members
        members.reach(set(members.up) if self._witness_up else set())
        members.settle()
        if self._witness_up:
            members.forms(set(members.up))
        return "The witness comes back." if self._witness_up else "The witness is lost."

    def _lose(self, nodes: set[NodeId]) -> str:
        for node in sorted(nodes):
            self._members.fail(node)
        self._members.notice(*sorted(nodes))
        at_once = " at once" if len(nodes) > 1 else ""
        return f"{_names(nodes)} {'are' if at_once else 'is'} lost{at_once}.".capitalize() if nodes else ""

    def _cut(self, side: set[NodeId]) -> str:
        others = self._members.up - side
        if not side or not others:
            return ""
        left = self._members.cut(side)
        self._away = (side | others) - left
        if left:
            self._members.notice(*sorted(self._away))
        else:
            self._members.up = set()
        return f"The network is cut: {_names(side)} on one side, {_names(others)} on the other."

    def _return(self, nodes: set[NodeId]) -> str:
        members, waiting = self._members, set(self._members.up)
        for node in sorted(nodes):
            self._away.discard(node)
            members.restore(node)
        if self._witness_up:
            members.reach(set(members.up))
        members.notice(*sorted(nodes))
        members.forms(waiting)
        return f"{_names(nodes)} {'come' if len(nodes) > 1 else 'comes'} back.".capitalize() if nodes else ""

    # what is seen

    @property
    def runs(self) -> bool:
        """Whether the cluster has quorum."""
        return self._members.leader != NOBODY

    def seats(self) -> list[Seat]:
        """Every node."""
        members = self._members
        voting = {voter.node for voter in members.configuration.voters}
        found = []
        for number in range(1, self.setup.nodes + 1):
            node = NodeId(number)
            state = "cut off" if node in self._away else "down"
            if node in members.up:
                state = "up" if self.runs else "stopped"
            found.append(Seat(number, state, node in voting, members.leader == node))
        return found

    @property
    def witness_votes(self) -> bool:
        """Whether the witness's vote counts."""
        return self._members.configuration.witness

    @property
    def witness_up(self) -> bool:
        """Whether the witness is there."""
        return self._witness_up

    def verdict(self) -> str:
        """Whether the cluster runs, and the count behind that."""
        configuration, members = self._members.configuration, self._members
        witness = self._witness_up and bool(members.up)
        present = configuration.count(members.is_up, witness=witness)
        count = f"{present} of {configuration.votes} votes are there, {configuration.quorum} are needed"
        if self.runs:
            return f"The cluster runs: {count}."
        if configuration.is_quorum(members.is_up, witness=witness):
            return f"The cluster is stopped: {count}, but none of these nodes has the newest database."
        return f"The cluster is stopped: {count}."

    def smallest_loss(self) -> str:
        """The smallest set of losses at once that stops the cluster as it is now, in a sentence."""
        if not self.runs:
            return "It is stopped already."
        members = self._members
        voters = [v.node for v in members.configuration.voters if v.node in members.up and v.node != members.leader]
        others = [node for node in sorted(members.up) if node not in voters and node != members.leader]
        order = [*voters, members.leader, *others]
        for size in range(1, len(order) + 2):
            for witness in (False, True) if self._witness_up and members.configuration.witness else (False,):
                lost = order[: size - witness]
                trial = self.copied()
                if witness:
                    trial._members.reach(set())
                for node in lost:
                    trial._members.fail(node)
                if trial._members.leader == NOBODY:
                    named = [_names(set(lost))] if lost else []
                    what = " and ".join([*named, *(["the witness"] if witness else [])])
                    return f"The smallest loss that stops it now: {size} at once, such as {what}."
        return "Nothing stops it."

    def code(self) -> str:
        """All of it, as a word of a link."""
        return "_".join([self.setup.code(), *self.steps])


def replayed(code: str) -> Situation:
    """The situation that `Situation.code` has written."""
    head, *steps = code.split("_")
    situation = Situation(parsed(head))
    for step in steps[:200]:
        situation.play(step)
    return situation


def _names(nodes: set[NodeId]) -> str:
    names = [f"node {node}" for node in sorted(nodes)]
    return " and ".join([", ".join(names[:-1]), names[-1]]) if len(names) > 1 else "".join(names)


# ----------------------------------------------------------------------------------------------------------------------
# Every situation that a small cluster can get into, computed beforehand: for pages that no Python serves.

MOST_SITUATIONS: Final = 6_000
"""Situations of one table: all of a cluster of four; of one of five, those that the fewest steps lead to."""
MOST_NODES: Final = 5
"""A larger cluster has too many ways to lose several nodes at once."""


class Look(TypedDict):
    """One situation. `seats`: of each node its state, and whether it votes and leads; `witness`: there, votes.

    `texts`: numbers of the verdict and of the smallest loss. `steps`: for each step that makes sense, written as in a
    link, the next situation, what happened, and why. A step that leads beyond the table is not there.
    """

    seats: list[tuple[str, int, int]]
    witness: tuple[int, int]
    runs: int
    texts: tuple[int, int]
    steps: dict[str, tuple[int, int, list[int]]]


@dataclass(slots=True)
class Table:
    """All situations of a cluster, the first of them without losses; `texts`: each sentence once."""

    setup: Setup
    looks: list[Look] = field(default_factory=list)
    texts: list[str] = field(default_factory=list)


def table(setup: Setup, most: int = MOST_SITUATIONS) -> Table:
    """Play every step from every situation, the nearest first, until there are `most` of them.

    Takes some seconds. Raises ValueError for a cluster of more than `MOST_NODES`.
    """
    if setup.nodes > MOST_NODES:
        raise ValueError(f"a table has at most {MOST_NODES} nodes, not {setup.nodes}")
    made, numbers = Table(setup), _Numbers()
    first = Situation(setup)
    found: dict[Hashable, int] = {first.state(): 0}
    ahead = deque([first])
    while ahead:
        situation = ahead.popleft()
        steps: dict[str, tuple[int, int, list[int]]] = {}
        for step in _steps(situation):
            then = situation.copied()
            then.play(step)
            state = then.state()
            if not then.told or (state not in found and len(found) >= most):
                continue
            if state not in found:
                found[state] = len(found)
                ahead.append(then)
            ((what, why),) = then.told
            steps[step] = found[state], numbers.of(what), [numbers.of(each) for each in why]
        made.looks.append(_look(situation, steps, numbers))
    made.texts = list(numbers.known)
    return made


class _Numbers:
    """Gives each sentence a number."""

    def __init__(self) -> None:
        self.known: dict[str, int] = {}

    def of(self, text: str) -> int:
        """The number of a sentence, the same each time."""
        return self.known.setdefault(text, len(self.known))


def _look(situation: Situation, steps: dict[str, tuple[int, int, list[int]]], numbers: _Numbers) -> Look:
    return {
        "seats": [(seat.state, int(seat.votes), int(seat.leads)) for seat in situation.seats()],
        "witness": (int(situation.witness_up), int(situation.witness_votes)),
        "runs": int(situation.runs),
        "texts": (numbers.of(situation.verdict()), numbers.of(situation.smallest_loss())),
        "steps": steps,
    }


def _steps(situation: Situation) -> Iterator[str]:
    """Every step that a person could take: one node, several at once, a cut, the witness."""
    seats = situation.seats()
    here = [str(seat.node) for seat in seats if seat.here]
    yield from here
    yield from (f"-{seat.node}" for seat in seats if not seat.here)
    if situation.setup.witness != "none":
        yield "w"
    for size in range(2, len(here) + 1):
        yield from map("+".join, combinations(here, size))
    for size in range(1, len(here)):
        yield from ("|" + "+".join(side) for side in combinations(here, size))
