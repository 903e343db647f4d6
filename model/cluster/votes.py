"""Quorum arithmetic: who votes, how many votes are enough, and which single change of votes comes next.

Of these values, `Voter` and `Configuration` are written to disk. `next_vote_change` changes one voter
at a time, so any majority before the change and any majority after it share a voter (Raft section 6; Ongaro's
dissertation, 4.1).

`Configuration.is_quorum` is the only quorum test, and `Configuration.quorum_value` its form for log indexes and times
(as `VoteResult` and `CommittedIndex` in etcd's raft). Both are given voters, never node ids, because a node whose store
was wiped cannot cast its old vote. Both make the caller state whether the witness's vote is available.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, TypeAlias

from model.values import value

from .vocabulary import NodeId, StoreId


@dataclass(frozen=True, slots=True, order=True)
class Voter:
    """A node whose vote counts, and the saved state that may cast it."""

    node: NodeId
    store: StoreId


VoterTest: TypeAlias = Callable[[Voter], bool]
"""Selects the voters to count: for example those that are present, or those that granted a vote."""


def majority(votes: int) -> int:
    """Return the number of votes that quorum needs out of `votes`."""
    return votes // 2 + 1


@dataclass(frozen=True, slots=True)
class Configuration:
    """Who votes: nodes with DynamicWeight 1, sorted, and whether the witness counts (WitnessDynamicWeight 1)."""

    voters: tuple[Voter, ...]
    witness: bool

    @property
    def votes(self) -> int:
        """All votes there are."""
        return len(self.voters) + self.witness

    @property
    def quorum(self) -> int:
        """The number of votes needed. For messages; decisions use `is_quorum`."""
        return majority(self.votes)

    def count(self, counts: VoterTest, *, witness: bool) -> int:
        """Return the votes of the selected voters, plus the witness's if it has one and `witness` is true."""
        return sum(map(counts, self.voters)) + (self.witness and witness)

    def is_quorum(self, counts: VoterTest, *, witness: bool) -> bool:
        """Return True if the selected voters are a majority. `witness`: the witness's vote is available to them."""
        return self.count(counts, witness=witness) >= self.quorum

    def quorum_value(self, value_of: Callable[[Voter], int], *, witness: int, default: int = 0) -> int:
        """Return the highest value that a majority has reached, or `default` if there are no votes.

        `witness` is the witness's value; it is ignored if the witness has no vote.
        """
        values = [value_of(voter) for voter in self.voters]
        if self.witness:
            values.append(witness)
        values.sort(reverse=True)
        return values[self.quorum - 1] if values else default

    def has(self, node: NodeId, store: StoreId) -> bool:
        """Whether this saved state of this node votes."""
        return any(v.node == node and v.store == store for v in self.voters)

    def with_voter(self, voter: Voter) -> Configuration:
        """The same with one more voter."""
        return Configuration(tuple(sorted((*self.voters, voter))), self.witness)

    def without(self, voter: Voter) -> Configuration:
        """The same with one voter less."""
        return Configuration(tuple(v for v in self.voters if v != voter), self.witness)

    def with_witness(self, counts: bool) -> Configuration:
        """The same voters, with or without the witness."""
        return Configuration(self.voters, counts)


Quorums: TypeAlias = tuple[Configuration, ...]
"""The configurations in force, newest first: a majority of any of them is a quorum. There are two while a change of
votes is provisional. They differ by one voter, so any two of their majorities overlap."""


def has_quorum(quorums: Quorums, counts: VoterTest, *, witness: bool) -> bool:
    """Return True if the selected voters are a majority of any configuration in force."""
    return any(configuration.is_quorum(counts, witness=witness) for configuration in quorums)


def needs_witness(quorums: Quorums, counts: VoterTest) -> bool:
    """Return True if the selected voters have quorum with the witness's vote, but not without it."""
    return not has_quorum(quorums, counts, witness=False) and has_quorum(quorums, counts, witness=True)


__all__ = [
    "WITNESS_FAILED",
    "Configuration",
    "Electorate",
    "Quorums",
    "VoteChange",
    "Voter",
    "VoterTest",
    "has_quorum",
    "is_tie",
    "keeps_vote",
    "majority",
    "needs_witness",
    "next_vote_change",
    "tie_breaker",
]

WITNESS_FAILED: Final = "the witness cannot vote"
"""Why the witness goes without its vote, if neither the number of nodes that vote nor an operator is the
reason."""


@value
class Electorate:
    """What the leader knows when it looks at the votes.

    `leader_leaves`: it waits for another voter to hand over to. `entitled`: members that are Up with NodeWeight 1
    under their present saved state. `ready`: those of them whose log has caught up, so that their vote may be added.
    `witness_usable`: held by the leader and written not long ago;
    `witness_ready`: it has caught up as well, so that its vote may be added. `witness_coming`: the leader arbitrates
    for it or writes its first image, so that nothing is decided for the lack of it yet. `configured`: every node
    with NodeWeight 1; static votes are given back to those that are away as well. `weightless`:
    nodes whose NodeWeight is 0. `outside`: nodes that do not belong to the cluster. `silent`: voters that
    are not heard; of several votes that are to end theirs end first, for the others are needed to end them.
    `witness_configured`: the witness belongs to the quorum. `disk_only`: its vote is to be the only one.
    """

    leader: NodeId
    entitled: tuple[Voter, ...]
    ready: tuple[Voter, ...]
    leader_leaves: bool
    witness_configured: bool
    witness_usable: bool
    witness_ready: bool
    witness_pending: bool
    dynamic_quorum: bool
    dynamic_witness: bool
    lower_priority: NodeId
    configured: tuple[Voter, ...] = ()
    weightless: tuple[NodeId, ...] = ()
    outside: tuple[NodeId, ...] = ()
    unreachable: tuple[NodeId, ...] = ()
    disk_only: bool = False

    def exclusion_reason(self, node: NodeId) -> str | None:
        """Why a node may not vote, whether it is there or not; None if nothing bars it."""
        if node in self.outside:
            return f"node {node} does not belong to the cluster"
        return f"NodeWeight of node {node} is 0" if node in self.weightless else None

    def was_wiped(self, voter: Voter) -> bool:
        """Whether a node came back with an empty disk: nobody casts its old vote any more, also if it leads."""
        return any(other.node == voter.node and other.store != voter.store for other in self.entitled)

    def leader_first(self, voters: tuple[Voter, ...]) -> list[Voter]:
        """Voters in the order in which they get votes."""
        return sorted(voters, key=lambda voter: voter.node != self.leader)

    def unreachable_first(self, voters: tuple[Voter, ...]) -> list[Voter]:
        """Voters in the order in which their votes end."""
        return sorted(voters, key=lambda voter: voter.node not in self.unreachable)


@value
class VoteChange:
    """One change of votes and why."""

    configuration: Configuration
    reason: str


def is_tie(nodes: int, *, dynamic_witness: bool, witness: bool) -> bool:
    """Whether one of so many nodes goes without a vote, if no witness can help. `witness`: the cluster has one.

    Windows Server 2012, which has no dynamic witness, leaves ties alone but for that of the last two without a witness.
    """
    return nodes % 2 == 0 if dynamic_witness else nodes == 2 and not witness


def keeps_vote(configuration: Configuration, voter: Voter) -> bool:
    """Return True if `voter` is one of the last two voters. With a usable witness, such a node keeps its vote.

    Windows Server never adjusts the votes below three while there is a witness, however the node left.
    """
    return len(configuration.voters) == 2 and voter in configuration.voters


def tie_breaker(configuration: Configuration, electorate: Electorate) -> Voter | None:
    """The node that goes without a vote while votes would be even and no witness can help; never the leader.

    LowerQuorumPriorityNodeID first; then a node that has no vote now, so that votes do not wander; then the highest id.
    """
    others = [v for v in electorate.entitled if v.node != electorate.leader]
    if not others:
        return None
    for voter in others:
        if voter.node == electorate.lower_priority:
            return voter
    without = [v for v in others if v not in configuration.voters]
    return (without or others)[-1]


def next_vote_change(configuration: Configuration, electorate: Electorate) -> VoteChange | None:
    """The next single change that brings the votes to where they belong, or None when they are there.

    Order: drop what is lost, drop a witness that cannot vote, add nodes, adjust the witness, break the tie.
    """
    if electorate.disk_only and electorate.witness_ready:
        return _towards_the_disk(configuration, electorate)
    lags = configuration.witness and (electorate.witness_usable or electorate.witness_pending)
    if electorate.disk_only and (lags or not configuration.voters):
        return None  # the disk is about to catch up; and where it has the only vote, no node's can replace it
    if electorate.dynamic_quorum:
        return _dynamic_step(configuration, electorate)
    for voter in electorate.unreachable_first(configuration.voters):
        if electorate.was_wiped(voter) and len(configuration.voters) > 1:
            return VoteChange(configuration.without(voter), _old_vote_ends(voter))
        why = electorate.exclusion_reason(voter.node)
        if why is not None and voter.node != electorate.leader and len(configuration.voters) > 1:
            return VoteChange(configuration.without(voter), why)
    voting = {v.node for v in configuration.voters}
    for voter in electorate.leader_first(electorate.ready):
        if voter.node not in voting:
            return VoteChange(configuration.with_voter(voter), f"node {voter.node} votes")
    if configuration.witness and not electorate.witness_configured and configuration.voters:
        return VoteChange(configuration.with_witness(False), "the witness does not belong to the quorum any more")
    if electorate.witness_ready and not configuration.witness:
        return VoteChange(configuration.with_witness(True), "the witness votes")
    here = {v.node for v in electorate.entitled}
    for voter in electorate.configured:
        if voter.node not in voting and voter.node not in here:
            return VoteChange(configuration.with_voter(voter), f"node {voter.node} has a vote, wherever it is")
    return None


def _towards_the_disk(configuration: Configuration, electorate: Electorate) -> VoteChange | None:
    """Disk Only: the witness votes first, then the votes of nodes end, the leader's own last."""
    if not configuration.witness:
        return VoteChange(configuration.with_witness(True), "the witness votes; its vote is to be the only one")
    others = [v for v in electorate.unreachable_first(configuration.voters) if v.node != electorate.leader]
    for voter in others or configuration.voters:
        return VoteChange(
            configuration.without(voter), f"the disk's vote is to be the only one; that of node {voter.node} ends"
        )
    return None


def _old_vote_ends(voter: Voter) -> str:
    return f"node {voter.node} came back with an empty disk; its old vote ends"


def _dynamic_step(configuration: Configuration, electorate: Electorate) -> VoteChange | None:
    entitled = electorate.entitled
    all_vote = entitled == configuration.voters  # as nearly always
    helped = electorate.witness_usable or electorate.witness_pending
    if configuration.witness and electorate.witness_configured and not helped and len(configuration.voters) == 2:
        return VoteChange(
            configuration.with_witness(False), WITNESS_FAILED
        )  # one node and a failed witness are no quorum
    for voter in [] if all_vote else electorate.unreachable_first(configuration.voters):
        if len(configuration.voters) == 1 or voter in entitled:
            continue
        if electorate.was_wiped(voter):
            return VoteChange(configuration.without(voter), _old_vote_ends(voter))
        if voter.node != electorate.leader:
            why = electorate.exclusion_reason(voter.node) or f"node {voter.node} left"
            return VoteChange(configuration.without(voter), f"{why}; its vote no longer counts")
    missing = (
        [] if all_vote else [v for v in electorate.leader_first(electorate.ready) if v not in configuration.voters]
    )
    if configuration.witness and not configuration.voters:
        return (
            VoteChange(configuration.with_voter(missing[0]), f"node {missing[0].node} votes again") if missing else None
        )
    if configuration.witness and not electorate.witness_configured:
        if missing and len(configuration.voters) == 1:
            return VoteChange(configuration.with_voter(missing[0]), f"node {missing[0].node} votes again")
        return VoteChange(configuration.with_witness(False), "the witness does not belong to the quorum any more")
    if configuration.witness and not helped:
        return VoteChange(configuration.with_witness(False), WITNESS_FAILED)
    spare: Voter | None = None
    tie = is_tie(len(entitled), dynamic_witness=electorate.dynamic_witness, witness=electorate.witness_configured)
    if tie and not helped and not electorate.leader_leaves:
        spare = tie_breaker(configuration, electorate)
    for voter in missing:
        if voter != spare:
            return VoteChange(configuration.with_voter(voter), f"node {voter.node} is up; its vote counts")
    even = len(configuration.voters) % 2 == 0
    witness = electorate.witness_usable and (even or not electorate.dynamic_witness)
    settled = electorate.witness_ready if witness else not electorate.witness_pending or not even
    if witness != configuration.witness and settled:
        number = "even" if even else "odd"
        return VoteChange(configuration.with_witness(witness), f"the number of voting nodes is {number}")
    if spare is not None and spare in configuration.voters and even:
        return VoteChange(
            configuration.without(spare), f"votes are even without a witness; node {spare.node} breaks the tie"
        )
    return None
