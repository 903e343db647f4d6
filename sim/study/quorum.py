"""Whether a cluster keeps quorum while hosts come and go, by the arithmetic of `model/cluster/votes.py` alone.

Every change of votes is one that `next_step` names, quorum is decided by `Configuration.is_quorum`. Nothing is
random, and no time passes: the caller says when a failure is noticed. Partitions are not part of a study; what is left
of one is a cluster of which the others have failed (`cut`).
"""

from __future__ import annotations

import copy
from collections.abc import Callable, Collection, Hashable

from model.cluster.properties import Properties
from model.cluster.vocabulary import NOBODY, NodeId, StoreId
from model.cluster.votes import Configuration, Electorate, Voter, keeps_vote, next_step

MAX_STEPS = 200  # every node and the witness may change a few times; more would be an endless loop


def _voter(node: int) -> Voter:
    return Voter(NodeId(node), StoreId(node))


def untold(_: str) -> None:
    """Tell nobody why votes change."""


class Membership:
    """Hosts, votes and leader of one cluster. `leader` is NOBODY while there is no quorum.

    `weightless`: hosts whose NodeWeight is 0. `tell` is given the reason of each change of votes.
    """

    __slots__ = (
        "_all", "_behind", "_noticed", "_properties", "_reaching", "_weightless", "_witness", "configuration", "leader",
        "tell", "up",
    )  # fmt: skip

    def __init__(
        self,
        hosts: int,
        witness: bool,
        properties: Properties,
        leader: int = 1,
        weightless: Collection[int] = (),
        tell: Callable[[str], None] = untold,
    ) -> None:
        nodes = [NodeId(node) for node in range(1, hosts + 1)]
        self.tell = tell
        self._weightless = frozenset(map(NodeId, weightless))
        self._witness = witness
        self._properties = properties
        self._all = frozenset(nodes)
        self.up = set(nodes)
        self._reaching = set(nodes)
        self._noticed = set(nodes)
        """Hosts that the leader takes to be up."""
        self._behind: set[NodeId] = set()
        """Hosts whose log lacks something that is committed."""
        self.leader = NodeId(leader)
        voters = tuple(_voter(node) for node in nodes if node not in self._weightless)
        self.configuration = Configuration(voters, witness and (len(voters) % 2 == 0 or not properties.dynamic_witness))
        self._settle()

    def copied(self, tell: Callable[[str], None] = untold) -> Membership:
        """The same hosts and votes, to go on from apart."""
        made = copy.copy(self)
        made.up, made._reaching, made._noticed, made._behind = map(
            set, (self.up, self._reaching, self._noticed, self._behind)
        )
        made.tell = tell
        return made

    def state(self) -> Hashable:
        """Everything that what comes next depends on."""
        hosts = tuple(map(frozenset, (self.up, self._reaching, self._noticed, self._behind)))
        return hosts, self.leader, self.configuration

    # counting

    def is_up(self, voter: Voter) -> bool:
        """Return True if the voter's host is up; a study wipes no store."""
        return voter.node in self.up

    def _has_quorum(self, configuration: Configuration) -> bool:
        return configuration.is_quorum(self.is_up, witness=bool(self.up & self._reaching))

    @property
    def enough(self) -> bool:
        """Whether the votes that can be cast are a quorum of those that count."""
        return self._has_quorum(self.configuration)

    def _candidate(self, waiting: set[NodeId]) -> NodeId:
        """Who would lead, NOBODY if nobody can.

        A log that is behind gets no vote, unless the witness is won and read first. Who was waiting already stands
        before who has just started; among equals the lowest id is first.
        """
        configuration = self.configuration
        if not self.enough:
            return NOBODY
        able = self.up - self._behind
        if not configuration.is_quorum(self.is_up, witness=False) or not able:
            able = self.up & self._reaching if configuration.witness else set()
        return min(able, key=lambda node: (node not in waiting, node), default=NOBODY)

    # what happens

    def fail(self, node: NodeId) -> None:
        """A host is gone, and nobody has noticed yet."""
        self.up.discard(node)
        self._check(node)

    def reach(self, nodes: set[NodeId]) -> None:
        """Which hosts can use the array, and so the witness on it, from now on."""
        self._reaching = set(nodes)
        self._check(NOBODY)

    def _check(self, gone: NodeId) -> None:
        if self.leader == NOBODY:
            return
        if not self.enough:
            self.leader = NOBODY
        elif self.leader == gone:
            self.leader = self._candidate(set())

    def cut(self, side: set[NodeId]) -> set[NodeId]:
        """The network breaks between these hosts and the others. Returns the side that goes on, empty for none.

        Whoever leads defends the witness; the other side gets it only where the leader's has no quorum any more.
        """
        here = side if self.leader in side else self.up - side
        before = set(self.up)
        for survivors in (here, self.up - here):
            self.up = set(survivors)
            if survivors and self.enough:
                self._check(self.leader if self.leader not in survivors else NOBODY)
                if self.leader != NOBODY:
                    return survivors
        self.up, self.leader = before, NOBODY
        return set()

    def notice(self, *nodes: NodeId) -> None:
        """The leader has found out about some hosts at once, gone or back; votes follow."""
        if self.leader == NOBODY:
            return
        for node in nodes:
            if node in self.up:
                self._noticed.add(node)
                self._behind.discard(node)
            else:
                self._noticed.discard(node)
                self._behind.add(node)
        self._settle()

    def restore(self, node: NodeId) -> None:
        """A host is back. With quorum it must still be noticed; without, see whether the cluster `forms`."""
        self.up.add(node)

    def forms(self, waiting: set[NodeId]) -> bool:
        """Form again, if the hosts that are up can; `waiting`: those that were up before the last change."""
        if self.leader != NOBODY:
            return False
        self.leader = self._candidate(waiting)
        if self.leader == NOBODY:
            return False
        self._noticed = set(self.up)
        self._behind = set(self._all - self.up)
        self._settle()
        return True

    def settle(self) -> None:
        """Bring the votes to where they belong, as far as that can be committed."""
        if self.leader != NOBODY:
            self._settle()

    def _settle(self) -> None:
        for _ in range(MAX_STEPS):
            step = next_step(self.configuration, self._electorate())
            # A quorum of the new votes must have answered before a leader commits to them (decision 0009).
            if step is None or not self._has_quorum(step.configuration):
                return
            self.configuration = step.configuration
            self.tell(step.reason)
        raise AssertionError(f"votes do not settle: {self.configuration}")

    def _electorate(self) -> Electorate:
        usable = self._witness and self.leader in self._reaching
        kept = {v.node for v in self.configuration.voters if usable and keeps_vote(self.configuration, v)}
        if not self._properties.last_node_keeps_disk_witness:
            kept = set()
        entitled = tuple(_voter(node) for node in sorted((self._noticed | kept) - self._weightless))
        lower_priority = NodeId(self._properties.lower_quorum_priority_node_id)
        if not (lower_priority or self._properties.dynamic_witness):
            lower_priority = min(self._noticed, default=NOBODY)
        return Electorate(
            leader=self.leader,
            entitled=entitled,
            ready=tuple(voter for voter in entitled if voter.node in self.up),
            leader_leaves=False,
            witness_configured=self._witness,
            witness_usable=usable,
            witness_ready=usable,
            witness_coming=False,
            dynamic_quorum=self._properties.dynamic_quorum,
            dynamic_witness=self._properties.dynamic_witness,
            lower_priority=lower_priority,
            weightless=tuple(sorted(self._weightless)),
        )
