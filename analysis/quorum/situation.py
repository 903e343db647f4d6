"""The quorum calculator: shows which nodes vote and whether the cluster survives a sequence of failures.

It applies the cluster's own vote rules and needs no lab. A `Situation` holds a cluster and the failures and repairs
(steps) applied to it. `Situation.code` encodes both for use in a URL.
"""

import copy
import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Final
from urllib.parse import urlencode

from model.cluster.properties import PROFILES, defaults
from model.cluster.vocabulary import NO_NODE, NodeId
from model.values import replace

from .membership import Membership

MAX_NODES: Final = 64
"""The largest cluster that Windows Server supports."""
MAX_NAMED: Final = 4
"""A sentence names this many nodes, and counts the rest."""
WITNESSES: Final = ("none", "disk", "file share", "cloud")
_STEP: Final = re.compile(r"(w)|([-|]?)(\d+(?:\+\d+)*)(\+w)?")
_NUMBERED: Final = re.compile(r"\bnode (\d+)\b")


@dataclass(frozen=True, slots=True)
class Setup:
    """A cluster's configuration. Nodes are numbered from 1.

    Attributes:
        weightless: The nodes whose NodeWeight is 0.
        names, sites: One entry per node, or none at all.
        witness_site: The site of the witness, or "" if it is outside every site.
        static: Whether dynamic quorum is turned off.
        lower_priority: LowerQuorumPriorityNodeID, or 0.
        start: The initial state, or "" for a healthy cluster. It has one letter per node and one for the witness: `v`
            (up, with a vote), `u` (up, without one), `x` (down, with a vote), `d` (down, without one) or `L` (leader).
    """

    nodes: int = 3
    witness: str = "disk"
    version: str = "ws2022"
    weightless: tuple[int, ...] = ()
    names: tuple[str, ...] = ()
    sites: tuple[str, ...] = ()
    witness_site: str = ""
    preferred_site: str = ""
    static: bool = False
    lower_priority: int = 0
    start: str = ""

    def name(self, node: int) -> str:
        """Return a node's name, or "node N" if it has none."""
        return self.names[node - 1] if self.names and 1 <= node <= self.nodes else f"node {node}"

    def nodes_in(self, site: str) -> set[NodeId]:
        """Return the nodes of a site."""
        return {NodeId(number) for number, node_site in enumerate(self.sites, 1) if node_site == site and site}

    def details(self) -> dict[str, str]:
        """Return the URL parameters for everything that `code` omits."""
        values = {
            "names": ",".join(self.names),
            "sites": ",".join(self.sites),
            "witness_site": self.witness_site,
            "preferred_site": self.preferred_site,
            "static": "1" * self.static,
            "lower_priority": str(self.lower_priority or ""),
            "start": self.start,
        }
        return {name: value for name, value in values.items() if value}

    def code(self) -> str:
        """Encode the number of nodes, the witness, the version and the weights for use in a URL."""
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


def _with_details(setup: Setup, details: Mapping[str, str]) -> Setup:
    """Apply the result of `Setup.details`, ignoring values that do not fit the cluster."""
    names, sites = (tuple(details[key].split(",")) if details.get(key) else () for key in ("names", "sites"))
    lower, start = details.get("lower_priority", "")[:4], details.get("start", "")
    return replace(
        setup,
        names=names if len(names) == setup.nodes and all(names) else (),
        sites=sites if len(sites) == setup.nodes else (),
        witness_site=details.get("witness_site", ""),
        preferred_site=details.get("preferred_site", ""),
        static=details.get("static") == "1",
        lower_priority=int(lower) if lower.isdecimal() and int(lower) <= setup.nodes else 0,
        start=start if re.fullmatch(rf"[vuxdL]{{{setup.nodes}}}[vuxd]", start) and set(start[:-1]) & set("vxL") else "",
    )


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
    """A cluster and the steps applied to it. `history` holds each step's description and its consequences.

    If the latest step made the cluster or one side of a partition lose quorum, `why` gives the reason.
    """

    setup: Setup
    steps: list[str] = field(default_factory=list)
    history: list[tuple[str, list[str]]] = field(default_factory=list)
    why: list[str] = field(default_factory=list)
    _members: Membership = field(init=False)
    _partitioned: set[NodeId] = field(default_factory=set)
    _witness_up: bool = True
    _reasons: list[str] = field(default_factory=list)

    def __post_init__(self) -> None:
        setup = self.setup
        usual, preferred = defaults(setup.version), setup.nodes_in(setup.preferred_site)
        properties = replace(
            usual,
            last_node_keeps_disk_witness=True,
            dynamic_quorum=usual.dynamic_quorum and not setup.static,
            lower_quorum_priority_node_id=setup.lower_priority,
        )
        self._members = Membership(
            setup.nodes,
            setup.witness != "none",
            properties,
            weightless=setup.weightless,
            on_change=self._reasons.append,
            away=[node for node in range(1, setup.nodes + 1) if preferred and node not in preferred],
        )
        if setup.start:
            self._resume(setup.start)
        self._reasons.clear()

    def _resume(self, start: str) -> None:
        up, voters = ({NodeId(at) for at, c in enumerate(start[:-1], 1) if c in letters} for letters in ("vuL", "vxL"))
        self._witness_up = start[-1] in "vu" or self.setup.witness == "none"
        if not self._witness_up:
            self._members.reach(set())
        self._members.resume(up, voters, NodeId(start.find("L") + 1), witness_votes=start[-1] in "vx")
        self._members.settle()

    def clone(self) -> Situation:
        """Return an independent copy with an empty history."""
        clone = copy.copy(self)
        clone.steps, clone.history, clone._reasons, clone._partitioned = [], [], [], set(self._partitioned)
        clone._members = self._members.clone(clone._reasons.append)
        return clone

    def play(self, step: str) -> None:
        """Apply one step. An invalid or inapplicable step is ignored.

        - `2` or `1+3`: these nodes fail simultaneously.
        - `-2`: this node returns.
        - `|1+2`: these nodes are partitioned from the others.
        - `w`: the witness fails or returns.
        - `1+2+w`, `-1+2+w`: the witness fails or returns together with the nodes, as it does with its site.
        """
        match = _STEP.fullmatch(step)
        if match is None:
            return
        nodes = {NodeId(int(number[:4])) for number in (match[3] or "").split("+") if number}
        if any(not 1 <= node <= self.setup.nodes for node in nodes):
            return
        self._reasons.clear()
        ran, why, self.why = self.runs, self.why, []
        with_witness = bool(match[4]) and self.setup.witness != "none"
        if match[1]:
            text = self._toggle_witness()
        elif match[2] == "-":
            text = self._return(nodes - self._members.up, witness=with_witness and not self._witness_up)
        elif match[2] == "|":
            text = self._cut(nodes & self._members.up)
        else:
            text = self._lose(nodes & self._members.up, witness=with_witness and self._witness_up)
        if not text:
            self.why = why
            return
        if ran and not self.runs and not self.why and self._members.up:
            self.why = self._why_lost(self._members.up, self._members.up if self._witness_up else set())
        reasons = [_NUMBERED.sub(lambda found: self.setup.name(int(found[1])), reason) for reason in self._reasons]
        self.steps.append(step)
        self.history.append((text, [*self.why, *map(self._sentence, reasons), self.verdict()]))

    def _names(self, nodes: Collection[NodeId], *, witness: bool = False) -> str:
        """Return a list of nodes in words."""
        names = [self.setup.name(node) for node in sorted(nodes)]
        if len(names) > MAX_NAMED:
            names[MAX_NAMED - 1 :] = [f"{len(names) - MAX_NAMED + 1} more nodes"]
        names += ["the witness"] * witness
        return " and ".join([", ".join(names[:-1]), names[-1]]) if len(names) > 1 else "".join(names)

    def _sentence(self, text: str) -> str:
        """Add a full stop, and a capital letter unless the text begins with a node's name."""
        return f"{text if text.startswith(self.setup.names) else text[:1].upper() + text[1:]}."

    def _why_lost(self, side: set[NodeId], reaching: set[NodeId], holder: NodeId = NO_NODE) -> list[str]:
        """Explain why `side` has no quorum. `reaching` are the nodes that reach the witness, and `holder` holds it."""
        setup, configuration = self.setup, self._members.configuration
        has_witness = bool(side & reaching) and holder == NO_NODE
        votes = configuration.count(lambda voter: voter.node in side, witness=has_witness)
        found = [
            f"{self._names(side)} {'lose' if len(side) > 1 else 'loses'} quorum with {votes} of {configuration.votes} "
            f"votes{', counting the witness' * (has_witness and configuration.witness)}; {configuration.quorum} needed"
        ]
        voteless = side - {voter.node for voter in configuration.voters}
        if weightless := voteless & set(setup.weightless):
            found.append(f"NodeWeight is 0 for {self._names(weightless)}")
        if voteless - weightless:
            found.append(f"dynamic quorum had removed the vote of {self._names(voteless - weightless)} to break a tie")
        if setup.witness == "none":
            found.append("there is no witness to add a vote")
        elif not self._witness_up:
            found.append("the witness is down")
        elif not configuration.witness:
            found.append("the witness has no vote, because the number of voting nodes is odd")
        elif not side & reaching:
            found.append(f"the witness is in {setup.witness_site}, on the other side of the cut")
        elif holder != NO_NODE:
            found.append(f"both sides reach the witness, but the leader, {setup.name(holder)}, already holds it")
        if votes >= configuration.quorum:
            found = [f"{self._names(side)} cannot continue without the newest database"]
        return [self._sentence(text) for text in found]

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

    def _lose(self, nodes: set[NodeId], *, witness: bool) -> str:
        if witness:
            self._witness_up = False
            self._members.reach(set())
        for node in sorted(nodes):
            self._members.fail(node)
        self._members.notice(*sorted(nodes))
        lost = "are lost simultaneously" if len(nodes) + witness > 1 else "is lost"
        return self._sentence(f"{self._names(nodes, witness=witness)} {lost}") if nodes or witness else ""

    def _cut(self, side: set[NodeId]) -> str:
        others = self._members.up - side
        if not side or not others:
            return ""
        members, home = self._members, self.setup.nodes_in(self.setup.witness_site)
        reaching = side | others if self._witness_up else set[NodeId]()
        if self._witness_up and home & reaching:  # only a side with a node in the witness's site can reach it
            reaching = {node for partition in (side, others) if partition & home for node in partition}
            members.reach(reaching)
        ran, leader = self.runs, members.leader
        left = members.cut(side)
        holder = leader if leader in left & reaching else NO_NODE
        losers = [partition for partition in (side, others) if ran and partition != left]
        self.why = [text for loser in losers for text in self._why_lost(loser, reaching, holder)]
        if left:
            witness = members.configuration.witness and bool(left & reaching)
            votes = members.configuration.count(lambda voter: voter.node in left, witness=witness)
            share = f"{votes} of {members.configuration.votes} votes{', counting the witness' * witness}"
            self.why.append(
                self._sentence(f"{self._names(left)} {'keep' if len(left) > 1 else 'keeps'} quorum with {share}")
            )
        self._partitioned = (side | others) - left
        if left:
            self._members.notice(*sorted(self._partitioned))
        else:
            self._members.up = set()
        return f"The network is cut: {self._names(side)} on one side, {self._names(others)} on the other."

    def _return(self, nodes: set[NodeId], *, witness: bool) -> str:
        self._witness_up |= witness
        members, waiting = self._members, set(self._members.up)
        for node in sorted(nodes):
            self._partitioned.discard(node)
            members.restore(node)
        if self._witness_up:
            members.reach(set(members.up))
        members.notice(*sorted(nodes))
        members.try_form(waiting)
        back = "come back" if len(nodes) + witness > 1 else "comes back"
        return self._sentence(f"{self._names(nodes, witness=witness)} {back}") if nodes or witness else ""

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
                    what = self._names(lost, witness=witness)
                    return f"Fewest simultaneous failures that stop the cluster: {size}, such as {what}."
        return "No failure stops the cluster."

    def code(self) -> str:
        """Encode the configuration and all steps for use in a URL."""
        return "_".join([self.setup.code(), *self.steps])

    def query(self) -> str:
        """Return the query string of a URL that holds the whole situation."""
        return urlencode({"at": self.code(), **self.setup.details()}, safe=",")


def replay(code: str, details: Mapping[str, str] | None = None) -> Situation:
    """Rebuild a `Situation` from the results of `Situation.code` and `Setup.details`."""
    head, *steps = code.split("_")
    situation = Situation(_with_details(parse_setup(head), details or {}))
    for step in steps[:200]:
        situation.play(step)
    return situation
