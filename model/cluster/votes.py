"""Quorum arithmetic: which nodes vote, how many votes are needed, and how to change the voter set.

`next_vote_change` adds or removes one voter at a time, so a majority before a change always overlaps a majority after
it (Ongaro's dissertation, 4.1). `Voter` and `Configuration` are stored on disk.

`Configuration.is_quorum` is the only quorum test; `Configuration.quorum_value` is the equivalent for log indexes and
times (compare `VoteResult` and `CommittedIndex` in etcd's raft). Both take voters rather than node ids, because a node
whose store was wiped cannot cast its old vote. Both require the caller to say whether the witness's vote is available.

Sources: Microsoft Learn, "Understanding cluster and pool quorum" (dynamic quorum, the dynamic witness and the tie
breaker); Microsoft's Failover Clustering blog, "Site-aware Failover Clusters in Windows Server 2016" (the preferred
site). We know of no source for how Windows Server 2012 breaks a tie, so that rule is our assumption.
"""

from collections.abc import Callable, Sequence
from typing import TypeAlias

from model.values import Value

from .definition import NO_WITNESS, WitnessResource
from .vocabulary import NO_NODE, NodeId, StoreId


class Voter(Value, order=True):
    """A voting node, together with the store that may cast its vote."""

    node: NodeId
    store: StoreId


VoterTest: TypeAlias = Callable[[Voter], bool]
"""Selects the voters to count: for example those that are present, or those that granted a vote."""


def majority(votes: int) -> int:
    """Return the number of votes required for quorum when the total is `votes`."""
    return votes // 2 + 1


class Configuration(Value):
    """A voter set: the nodes with DynamicWeight 1, sorted, and whether the witness votes (WitnessDynamicWeight 1).

    `resource` is the only witness whose vote counts in this voter set. None stands for the witness that the cluster was
    created with.
    """

    voters: tuple[Voter, ...]
    witness: bool
    resource: WitnessResource | None = None

    @property
    def votes(self) -> int:
        """The total number of votes."""
        return len(self.voters) + self.witness

    @property
    def quorum(self) -> int:
        """The number of votes needed. Use this only in messages; use `is_quorum` for decisions."""
        return majority(self.votes)

    def count(self, counts: VoterTest, *, witness: bool) -> int:
        """Count the votes of the selected voters. Include the witness's vote if it has one and `witness` is true."""
        return sum(map(counts, self.voters)) + (self.witness and witness)

    def is_quorum(self, counts: VoterTest, *, witness: bool) -> bool:
        """Return True if the selected voters are a majority. `witness` says whether they have the witness's vote."""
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

    def named_witness(self, first: WitnessResource | None) -> WitnessResource | None:
        """Return the witness of this voter set, or None. `first` is the witness of the lab file."""
        return None if self.resource == NO_WITNESS else self.resource or first

    def has(self, node: NodeId, store: StoreId) -> bool:
        """Return True if this node is a voter and its vote belongs to this store."""
        return any(v.node == node and v.store == store for v in self.voters)

    def with_voter(self, voter: Voter) -> Configuration:
        """Return a copy with `voter` added."""
        return Configuration(tuple(sorted((*self.voters, voter))), self.witness, self.resource)

    def without(self, voter: Voter) -> Configuration:
        """Return a copy with `voter` removed."""
        return Configuration(tuple(v for v in self.voters if v != voter), self.witness, self.resource)

    def with_witness(self, counts: bool) -> Configuration:
        """Return a copy in which the witness does or does not vote."""
        return Configuration(self.voters, counts, self.resource)


Quorums: TypeAlias = tuple[Configuration, ...]
"""The voter sets in effect, newest first. A majority of any of them is a quorum. While a change is provisional, there
are two sets. They differ by one voter, so their majorities always overlap.
"""


def has_quorum(quorums: Quorums, counts: VoterTest, *, witness: bool) -> bool:
    """Return True if the selected voters are a majority of any voter set in effect."""
    return any(configuration.is_quorum(counts, witness=witness) for configuration in quorums)


def needs_witness(quorums: Quorums, counts: VoterTest) -> bool:
    """Return True if the selected voters have quorum with the witness's vote, but not without it."""
    return not has_quorum(quorums, counts, witness=False) and has_quorum(quorums, counts, witness=True)


def witness_switch(configuration: Configuration, wanted: WitnessResource) -> VoteChange | None:
    """Return the change that replaces the witness with `wanted`, or None while the old witness still has a vote.

    A majority with the old witness need not overlap a majority with the new one. The witness therefore changes only
    between two voter sets in which it has no vote, and whose majorities are the same.
    """
    if configuration.witness:
        return None
    return VoteChange(Configuration(configuration.voters, False, wanted), f"the witness is now {wanted}")


__all__ = [
    "Configuration",
    "Electorate",
    "Quorums",
    "VoteChange",
    "Voter",
    "VoterTest",
    "has_quorum",
    "is_tie",
    "keeps_vote",
    "lowest_priority",
    "majority",
    "needs_witness",
    "next_vote_change",
    "tie_breaker",
    "witness_switch",
]


class Electorate(Value):
    """The leader's view of the cluster, from which it decides how to change the voter set.

    - `entitled`: members that are Up with NodeWeight 1, with their current stores.
    - `ready`: entitled members whose logs have caught up, so that they can be given a vote.
    - `leader_leaves`: the leader is waiting to transfer leadership to another voter.
    - `witness_configured`: the witness is part of the quorum configuration.
    - `witness_usable`: the leader holds the witness and wrote to it recently.
    - `witness_ready`: the witness has also caught up, so that it can be given a vote.
    - `witness_pending`: the leader is arbitrating for the witness or initialising it, so it does not count as failed.
    - `configured`: all nodes with NodeWeight 1. With static quorum they vote even while they are down.
    - `weightless`, `outside`: nodes with NodeWeight 0, and nodes that are not members.
    - `unreachable`: voters that the leader cannot reach. They lose their votes first.
    - `disk_only`: only the disk witness should have a vote.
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
        """Return why a node may not vote even if it is up, or None if it may."""
        if node in self.outside:
            return f"node {node} does not belong to the cluster"
        return f"NodeWeight of node {node} is 0" if node in self.weightless else None

    def was_wiped(self, voter: Voter) -> bool:
        """Return True if the voter's node has rejoined with a new store, so that its old vote can never be cast."""
        return any(other.node == voter.node and other.store != voter.store for other in self.entitled)

    def leader_first(self, voters: tuple[Voter, ...]) -> list[Voter]:
        """Return voters in the order in which they are given votes."""
        return sorted(voters, key=lambda voter: voter.node != self.leader)

    def unreachable_first(self, voters: tuple[Voter, ...]) -> list[Voter]:
        """Return voters in the order in which they lose their votes."""
        return sorted(voters, key=lambda voter: voter.node not in self.unreachable)


class VoteChange(Value):
    """A new voter set that differs from the current one by one voter, and the reason for the change."""

    configuration: Configuration
    reason: str
    witness_failed: bool = False


def is_tie(nodes: int, *, dynamic_witness: bool, witness: bool) -> bool:
    """Return True if one of `nodes` nodes must lose its vote when no witness is usable.

    `witness` is True if a witness is configured. Windows Server 2012 has no dynamic witness, and breaks a tie only
    between the last two nodes of a cluster without a witness.
    """
    return nodes % 2 == 0 if dynamic_witness else nodes == 2 and not witness


def keeps_vote(configuration: Configuration, voter: Voter) -> bool:
    """Return True if `voter` is one of the last two voters. With a usable witness, such a node keeps its vote.

    Windows Server never reduces the total below three votes while there is a witness, no matter how the node left.
    """
    return len(configuration.voters) == 2 and voter in configuration.voters


def lowest_priority(away: Sequence[Voter], configuration: Configuration) -> NodeId:
    """Return which of the nodes outside the preferred site loses its vote in a tie, or NO_NODE if there is none.

    `away` is in id order and excludes the leader.
    """
    without = [v for v in away if v not in configuration.voters]
    return (without or away)[-1].node if away else NO_NODE


def tie_breaker(configuration: Configuration, electorate: Electorate) -> Voter | None:
    """Return the node that loses its vote to break a tie. It is never the leader.

    Prefer LowerQuorumPriorityNodeID, then a node that already has no vote (to avoid a change), then the highest id.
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
    """Return the next single change towards the desired voter set, or None if none is needed.

    The order is: remove lost nodes, remove a failed witness, add nodes, adjust the witness, break a tie.
    """
    if electorate.disk_only and electorate.witness_ready:
        return _disk_only_change(configuration, electorate)
    lags = configuration.witness and (electorate.witness_usable or electorate.witness_pending)
    if electorate.disk_only and (lags or not configuration.voters):
        return None  # the disk is about to catch up, or has the only vote and so cannot be replaced
    if electorate.dynamic_quorum:
        return _dynamic_change(configuration, electorate)
    for voter in electorate.unreachable_first(configuration.voters):
        if electorate.was_wiped(voter) and len(configuration.voters) > 1:
            return VoteChange(configuration.without(voter), _wiped_reason(voter))
        why = electorate.exclusion_reason(voter.node)
        if why is not None and voter.node != electorate.leader and len(configuration.voters) > 1:
            return VoteChange(configuration.without(voter), why)
    voting = {v.node for v in configuration.voters}
    for voter in electorate.leader_first(electorate.ready):
        if voter.node not in voting:
            return VoteChange(configuration.with_voter(voter), f"node {voter.node} votes")
    if configuration.witness and not electorate.witness_configured and configuration.voters:
        return VoteChange(configuration.with_witness(False), "the witness was removed from the quorum configuration")
    if electorate.witness_ready and not configuration.witness:
        return VoteChange(configuration.with_witness(True), "the witness votes")
    here = {v.node for v in electorate.entitled}
    for voter in electorate.configured:
        if voter.node not in voting and voter.node not in here:
            return VoteChange(
                configuration.with_voter(voter), f"node {voter.node} has a static vote even while it is down"
            )
    return None


def _disk_only_change(configuration: Configuration, electorate: Electorate) -> VoteChange | None:
    """Move towards Disk Only: add the witness's vote, then remove the nodes' votes, ending with the leader's."""
    if not configuration.witness:
        return VoteChange(configuration.with_witness(True), "the witness gets its vote for Disk Only quorum")
    others = [v for v in electorate.unreachable_first(configuration.voters) if v.node != electorate.leader]
    for voter in others or configuration.voters:
        return VoteChange(configuration.without(voter), f"node {voter.node} loses its vote for Disk Only quorum")
    return None


def _wiped_reason(voter: Voter) -> str:
    return f"node {voter.node} came back with an empty disk; its old vote is removed"


def _without_failed_witness(configuration: Configuration) -> VoteChange:
    return VoteChange(configuration.with_witness(False), "the witness cannot vote", witness_failed=True)


def _dynamic_change(configuration: Configuration, electorate: Electorate) -> VoteChange | None:
    entitled = electorate.entitled
    all_vote = entitled == configuration.voters  # the common case
    has_witness = electorate.witness_usable or electorate.witness_pending
    if configuration.witness and electorate.witness_configured and not has_witness and len(configuration.voters) == 2:
        return _without_failed_witness(configuration)  # one node plus a failed witness is not a quorum
    for voter in [] if all_vote else electorate.unreachable_first(configuration.voters):
        if len(configuration.voters) == 1 or voter in entitled:
            continue
        if electorate.was_wiped(voter):
            return VoteChange(configuration.without(voter), _wiped_reason(voter))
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
        return VoteChange(configuration.with_witness(False), "the witness was removed from the quorum configuration")
    if configuration.witness and not has_witness:
        return _without_failed_witness(configuration)
    spare: Voter | None = None
    tie = is_tie(len(entitled), dynamic_witness=electorate.dynamic_witness, witness=electorate.witness_configured)
    if tie and not has_witness and not electorate.leader_leaves:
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
            configuration.without(spare), f"votes are even and no witness is usable; node {spare.node} loses its vote"
        )
    return None
