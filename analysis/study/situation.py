"""The quorum calculator: shows which nodes vote and whether the cluster survives a sequence of failures.

It applies the cluster's own vote rules and needs no lab. A `Situation` holds a cluster and the failures and repairs
(steps) applied to it. `Situation.code` encodes both for use in a URL.
"""

from __future__ import annotations

import copy
import re
from collections.abc import Hashable
from dataclasses import dataclass, field, replace
from typing import Final

from model.cluster.properties import PROFILES, defaults
from model.cluster.vocabulary import NO_NODE, NodeId

from .quorum import Membership

MAX_NODES: Final = 16
"""The largest cluster that fits on a page."""
WITNESSES: Final = ("none", "disk", "file share", "cloud")
_STEP: Final = re.compile(r"(w)|([-|]?)(\d+(?:\+\d+)*)")


@dataclass(frozen=True, slots=True)
class Setup:
    """A cluster's configuration. `weightless` lists the nodes whose NodeWeight is 0."""

    nodes: int = 3
    witness: str = "disk"
    version: str = "ws2022"
    weightless: tuple[int, ...] = ()

    def code(self) -> str:
        """Encode the configuration for use in a URL."""
        without = "".join(f".{node}" for node in self.weightless)
        return f"{self.nodes}-{self.witness.replace(' ', '')}-{self.version}{without}"


def parse_setup(code: str) -> Setup:
    """Decode the result of `Setup.code`. Return the default configuration if `code` is invalid."""
    head, *without = code.split(".")
    nodes, _, rest = head.partition("-")
    witness, _, version = rest.partition("-")
    names = {name.replace(" ", ""): name for name in WITNESSES}
    if not nodes.isdecimal() or not 1 <= int(nodes[:4]) <= MAX_NODES or witness not in names or version not in PROFILES:
        return Setup()
    chosen = sorted({int(node[:4]) for node in without if node.isdecimal() and 1 <= int(node[:4]) <= int(nodes)})
    return Setup(int(nodes), names[witness], version, tuple(chosen))


@dataclass(frozen=True, slots=True)
class Seat:
    """One node in the calculator. `state` is "up", "down", "cut off" or "stopped"."""

    node: int
    state: str
    votes: bool
    leads: bool

    @property
    def reachable(self) -> bool:
        """True if the node is running and is not cut off by a partition."""
        return self.state not in ("down", "cut off")


@dataclass(slots=True)
class Situation:
    """A cluster and the steps applied to it. `history` holds each step's description and its consequences."""

    setup: Setup
    steps: list[str] = field(default_factory=list)
    history: list[tuple[str, list[str]]] = field(default_factory=list)
    _members: Membership = field(init=False)
    _partitioned: set[NodeId] = field(default_factory=set)
    _witness_up: bool = True
    _reasons: list[str] = field(default_factory=list)

    def __post_init__(self) -> None:
        setup = self.setup
        self._members = Membership(
            setup.nodes,
            setup.witness != "none",
            replace(defaults(setup.version), last_node_keeps_disk_witness=True),
            weightless=setup.weightless,
            on_change=self._reasons.append,
        )
        self._reasons.clear()

    def clone(self) -> Situation:
        """Return an independent copy with an empty history."""
        clone = copy.copy(self)
        clone.steps, clone.history, clone._reasons, clone._partitioned = [], [], [], set(self._partitioned)
        clone._members = self._members.clone(clone._reasons.append)
        return clone

    def state(self) -> Hashable:
        """Return a key that is equal for two `Situation` objects that will behave the same from now on."""
        return self._members.state(), frozenset(self._partitioned), self._witness_up

    def play(self, step: str) -> None:
        """Apply one step. An invalid or inapplicable step is ignored.

        - `2` or `1+3`: these nodes fail simultaneously.
        - `-2`: this node returns.
        - `|1+2`: these nodes are partitioned from the others.
        - `w`: the witness fails or returns.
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
            self.history.append((text, [*self._reasons, self.verdict()]))

    def _toggle_witness(self) -> str:
        if self.setup.witness == "none":
            return ""
        self._witness_up = not self._witness_up
        members = self._members
        members.reach(set(members.up) if self._witness_up else set())
        members.settle()
        if self._witness_up:
            members.try_form(set(members.up))
        return "The witness comes back." if self._witness_up else "The witness is lost."

    def _lose(self, nodes: set[NodeId]) -> str:
        for node in sorted(nodes):
            self._members.fail(node)
        self._members.notice(*sorted(nodes))
        together = " simultaneously" if len(nodes) > 1 else ""
        return f"{_names(nodes)} {'are' if together else 'is'} lost{together}.".capitalize() if nodes else ""

    def _cut(self, side: set[NodeId]) -> str:
        others = self._members.up - side
        if not side or not others:
            return ""
        left = self._members.cut(side)
        self._partitioned = (side | others) - left
        if left:
            self._members.notice(*sorted(self._partitioned))
        else:
            self._members.up = set()
        return f"The network is cut: {_names(side)} on one side, {_names(others)} on the other."

    def _return(self, nodes: set[NodeId]) -> str:
        members, waiting = self._members, set(self._members.up)
        for node in sorted(nodes):
            self._partitioned.discard(node)
            members.restore(node)
        if self._witness_up:
            members.reach(set(members.up))
        members.notice(*sorted(nodes))
        members.try_form(waiting)
        return f"{_names(nodes)} {'come' if len(nodes) > 1 else 'comes'} back.".capitalize() if nodes else ""

    @property
    def runs(self) -> bool:
        """True if the cluster has quorum."""
        return self._members.leader != NO_NODE

    def seats(self) -> list[Seat]:
        """Return the state of every node, in id order."""
        members = self._members
        voting = {voter.node for voter in members.configuration.voters}
        found = []
        for number in range(1, self.setup.nodes + 1):
            node = NodeId(number)
            state = "cut off" if node in self._partitioned else "down"
            if node in members.up:
                state = "up" if self.runs else "stopped"
            found.append(Seat(number, state, node in voting, members.leader == node))
        return found

    @property
    def witness_votes(self) -> bool:
        """True if the witness has a vote."""
        return self._members.configuration.witness

    @property
    def witness_up(self) -> bool:
        """True if the witness is reachable."""
        return self._witness_up

    def verdict(self) -> str:
        """Return a sentence that states whether the cluster is running, with the vote count."""
        configuration, members = self._members.configuration, self._members
        witness = self._witness_up and bool(members.up)
        present = configuration.count(members.is_up, witness=witness)
        count = f"{present} of {configuration.votes} votes available, {configuration.quorum} needed"
        if self.runs:
            return f"The cluster runs: {count}."
        if configuration.is_quorum(members.is_up, witness=witness):
            return f"The cluster is stopped: {count}, but none of these nodes has the newest database."
        return f"The cluster is stopped: {count}."

    def smallest_loss(self) -> str:
        """Return a sentence that describes the smallest simultaneous failure that would stop the cluster."""
        if not self.runs:
            return "The cluster is already stopped."
        members = self._members
        voters = [v.node for v in members.configuration.voters if v.node in members.up and v.node != members.leader]
        others = [node for node in sorted(members.up) if node not in voters and node != members.leader]
        order = [*voters, members.leader, *others]
        for size in range(1, len(order) + 2):
            for witness in (False, True) if self._witness_up and members.configuration.witness else (False,):
                lost = order[: size - witness]
                trial = self.clone()
                if witness:
                    trial._members.reach(set())
                for node in lost:
                    trial._members.fail(node)
                if trial._members.leader == NO_NODE:
                    named = [_names(set(lost))] if lost else []
                    what = " and ".join([*named, *(["the witness"] if witness else [])])
                    return f"Fewest simultaneous failures that stop the cluster: {size}, such as {what}."
        return "No failure stops the cluster."

    def code(self) -> str:
        """Encode the configuration and all steps for use in a URL."""
        return "_".join([self.setup.code(), *self.steps])


def replay(code: str) -> Situation:
    """Rebuild a `Situation` from the result of `Situation.code`."""
    head, *steps = code.split("_")
    situation = Situation(parse_setup(head))
    for step in steps[:200]:
        situation.play(step)
    return situation


def _names(nodes: set[NodeId]) -> str:
    names = [f"node {node}" for node in sorted(nodes)]
    return " and ".join([", ".join(names[:-1]), names[-1]]) if len(names) > 1 else "".join(names)
