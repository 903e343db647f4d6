"""Mutants of consensus: elections, log replication, commits, leases and vote changes."""

from collections.abc import Sequence

from model.cluster.vocabulary import NO_NODE, Incarnation, Instant, NodeId, StoreId
from model.cluster.votes import Configuration, Electorate, VoteChange, Voter, next_vote_change
from model.values import replace
from node.core.interface.commands import Command, Noop
from node.core.interface.effects import Effect, Save
from node.core.interface.messages import AppendEntries, Entry, VoteReply
from node.core.interface.outbox import Outbox
from node.core.interface.saved_state import RaftSnapshot
from node.core.leader import planner
from node.core.membership.heartbeats import NEVER
from node.core.node import NodeCore
from node.core.parts import Parts
from node.core.quorum.lease import QuorumLease
from node.core.raft.election import Election
from node.core.raft.log import RaftLog
from node.core.raft.replication import Replication
from node.core.raft.state import RaftRole, RaftState
from tests.mutants.patching import Patch, breaks

# Elections


@breaks("a vote is saved before it is sent")
def vote_is_not_saved(patch: Patch) -> None:
    """A voter saves the term but not the candidate it voted for."""
    real = Outbox.save_vote

    def save_vote(self: Outbox, term: int, voted_for: NodeId) -> None:
        real(self, term, NO_NODE)

    patch.set(Outbox, "save_vote", save_vote)


@breaks("state is saved before messages that depend on it are sent")
def sends_before_saving(patch: Patch) -> None:
    """The Save effect of an event runs last instead of first."""
    real = Outbox.take

    def take(self: Outbox) -> list[Effect]:
        effects = real(self)
        if effects and isinstance(effects[0], Save):
            effects.append(effects.pop(0))
        return effects

    patch.set(Outbox, "take", take)


@breaks("a voter votes once per term")
def voter_votes_twice(patch: Patch) -> None:
    """A voter forgets its vote within the same term."""
    real = RaftState.vote_for

    def vote_for(self: RaftState, node: NodeId) -> None:
        self.voted_for = NO_NODE
        real(self, node)
        self.voted_for = NO_NODE

    patch.set(RaftState, "vote_for", vote_for)


@breaks("a leader has all committed entries")
def vote_ignores_candidate_log(patch: Patch) -> None:
    """Voters do not check that the candidate's log is up to date."""
    patch.set(RaftLog, "candidate_is_up_to_date", lambda *_: True)


@breaks("a vote counts only in the term in which it was granted")
def stale_votes_count(patch: Patch) -> None:
    """A candidate counts late votes from its earlier campaigns."""
    real = Election.on_vote_reply

    def vote_replied(self: Election, now: Instant, sender: NodeId, store: StoreId, reply: VoteReply) -> None:
        real(self, now, sender, store, replace(reply, term=self.state.term))

    patch.set(Election, "on_vote_reply", vote_replied)


@breaks("a pre-vote is not a vote")
def pre_votes_count_as_votes(patch: Patch) -> None:
    """A candidate becomes leader as soon as it wins the pre-vote."""
    real = Election._campaign

    def campaign(self: Election, now: Instant) -> None:
        pre_votes = set(self.granted)
        real(self, now)
        if self.state.role is RaftRole.CANDIDATE:
            self.granted |= pre_votes
            self._count_votes(now)

    patch.set(Election, "_campaign", campaign)


@breaks("quorum is more than half of the votes")
def half_is_a_quorum(patch: Patch) -> None:
    """Half of the votes are enough."""
    patch.set(Configuration, "quorum", property(lambda self: max(1, (self.votes + 1) // 2)))


@breaks("a voter is identified by its node and its store (decision 0008)")
def wiped_node_votes(patch: Patch) -> None:
    """A node that has lost its store votes as if it still had it."""
    patch.set(Configuration, "has", lambda self, node, store: any(v.node == node for v in self.voters))
    patch.set(Election, "_has_granted", lambda self, voter: any(v.node == voter.node for v in self.granted))


# Log replication


@breaks("an entry is committed when a quorum has it")
def leader_commits_alone(patch: Patch) -> None:
    """A leader commits entries that no other voter has."""

    def advance(self: Replication) -> bool:
        self.state.commit = self.state.log.last_index
        return True

    patch.set(Replication, "advance", advance)


@breaks("a leader commits by counting replicas only for entries of its own term (Raft 5.4.2)")
def leader_commits_older_terms(patch: Patch) -> None:
    """A new leader appends no entry of its own and commits older entries once a quorum has them."""
    real = Replication.propose

    def propose(self: Replication, commands: Sequence[Command]) -> int:
        return real(self, [command for command in commands if not isinstance(command, Noop)])

    def advance(self: Replication) -> bool:
        configuration = self.state.log.configuration
        copies = [self.match(voter.node, voter.store) for voter in configuration.voters]
        if configuration.witness:
            copies.append(self.witness_match)
        copies.sort(reverse=True)
        index = copies[configuration.quorum - 1] if len(copies) >= configuration.quorum else 0
        if index <= self.state.commit:
            return False
        self.state.commit = index
        return True

    patch.set(Replication, "propose", propose)
    patch.set(Replication, "advance", advance)


@breaks("only committed entries are applied")
def uncommitted_entries_are_applied(patch: Patch) -> None:
    """A node applies every entry in its log."""
    real = NodeCore._follow_database

    def follow_database(self: NodeCore, now: Instant) -> None:
        committed = self.state.commit
        self.state.commit = max(committed, self.state.log.last_index)
        self.replica.apply(self.state)
        self.state.commit = committed
        real(self, now)

    patch.set(NodeCore, "_follow_database", follow_database)


@breaks("a follower accepts entries only from the leader of the newest term")
def follower_accepts_stale_leader(patch: Patch) -> None:
    """A follower accepts entries from the leader of an earlier term."""
    real = Replication.append

    def append(self: Replication, now: Instant, sender: NodeId, message: AppendEntries) -> None:
        real(self, now, sender, replace(message, term=max(message.term, self.state.term)))

    patch.set(Replication, "append", append)


@breaks("a leader that sees a newer term steps down")
def leader_does_not_step_down(patch: Patch) -> None:
    """A leader that sees a newer term adopts it and keeps leading."""
    real = RaftState.see_term

    def see_term(self: RaftState, term: int, reason: str) -> None:
        if self.role is RaftRole.LEADER and term > self.term:
            self.term = term
            self._out.save_vote(term, NO_NODE)
        real(self, term, reason)

    patch.set(RaftState, "see_term", see_term)


@breaks("two logs that agree at an index agree on all earlier entries (log matching)")
def previous_term_is_not_checked(patch: Patch) -> None:
    """A follower appends entries without checking the term of the preceding entry."""
    real = Replication.append

    def append(self: Replication, now: Instant, sender: NodeId, message: AppendEntries) -> None:
        found = self.state.log.term_at(message.prev_index)
        real(self, now, sender, message if found is None else replace(message, prev_term=found))

    patch.set(Replication, "append", append)


@breaks("entries that conflict with the leader's log are replaced")
def conflicting_suffix_is_kept(patch: Patch) -> None:
    """A follower keeps entries that conflict with the leader's log."""
    real = Replication.append

    def append(self: Replication, now: Instant, sender: NodeId, message: AppendEntries) -> None:
        log = self.state.log

        def kept(entry: Entry) -> Entry:
            return log.entry(entry.index) if log.snapshot_index < entry.index <= log.last_index else entry

        real(self, now, sender, replace(message, entries=tuple(kept(entry) for entry in message.entries)))

    patch.set(Replication, "append", append)


@breaks("a follower commits only entries known to match the leader's log")
def follower_commits_unverified_entries(patch: Patch) -> None:
    """A follower commits its own entries up to the leader's commit index."""

    def commit_to(self: Replication, leader_commit: int) -> bool:
        index = min(leader_commit, self.state.log.last_index)
        if index <= self.state.commit:
            return False
        self.state.commit = index
        return True

    patch.set(Replication, "commit_to", commit_to)


@breaks("an entry is saved before it is acknowledged")
def entries_are_not_saved(patch: Patch) -> None:
    """Appended entries are kept only in memory."""

    def save_append(self: Outbox, entries: Sequence[Entry]) -> None:
        pass

    patch.set(Outbox, "save_append", save_append)


@breaks("a snapshot records the voters at its index")
def snapshot_keeps_previous_voters(patch: Patch) -> None:
    """A snapshot is written with the voters of the previous snapshot."""
    real = RaftLog.compact

    def compact(self: RaftLog, snapshot: RaftSnapshot) -> None:
        real(self, replace(snapshot, configuration=self.configuration_at(self.snapshot_index)))

    patch.set(RaftLog, "compact", compact)


# Leases


@breaks("a voter rejects candidates while it has recent contact with a leader")
def voter_ignores_leader_lease(patch: Patch) -> None:
    """A voter grants its vote although it receives a leader's heartbeats."""
    patch.set(Election, "_refusal", lambda *_, **__: None)


@breaks("a restarted voter does not vote until any lease it may have granted has expired")
def restarted_voter_votes_immediately(patch: Patch) -> None:
    """A voter grants its vote right after it starts."""
    real = Election.start

    def start(self: Election, now: Instant) -> None:
        real(self, now)
        self._no_votes_until = now

    patch.set(Election, "start", start)


@breaks("a lease expires before another leader can be elected")
def lease_is_too_long(patch: Patch) -> None:
    """A leader's lease lasts three times as long as it should."""
    patch.edit(QuorumLease, "_is_bound", "lease_us(guarantee_us)", "3 * lease_us(guarantee_us)")


@breaks("a lease starts when the heartbeat was sent (decision 0007)")
def lease_starts_at_reply(patch: Patch) -> None:
    """A leader's lease starts when a follower's echo arrives, not when the heartbeat was sent."""

    def echoed_at(self: QuorumLease, voter: Voter) -> int:
        peer = self._beats.peers.get(voter.node)
        if voter.node == self._state.me:
            return self._out.now
        return NEVER if peer is None or peer.store != voter.store else peer.last_seen

    patch.set(QuorumLease, "_echoed_at", echoed_at)


@breaks("a leader gives up its lease when it transfers leadership")
def lease_outlives_handover(patch: Patch) -> None:
    """A leader transfers leadership but keeps its lease."""
    patch.set(QuorumLease, "hand_over", lambda self: None)


# Vote changes


@breaks("votes change one voter at a time")
def two_voters_change_in_one_entry(patch: Patch) -> None:
    """One entry removes a voter and adds another."""

    def both(configuration: Configuration, electorate: Electorate) -> VoteChange | None:
        first = next_vote_change(configuration, electorate)
        if first is None or len(first.configuration.voters) >= len(configuration.voters):
            return first
        return next_vote_change(first.configuration, electorate) or first

    patch.set(planner, "next_vote_change", both)


@breaks("a vote change waits for the previous one")
def leader_plans_before_commit(patch: Patch) -> None:
    """The leader plans again before its previous plan is committed."""

    def lead(self: NodeCore, now: Instant) -> None:
        state, replica = self.state, self.replica
        while True:
            if state.commit < state.log.last_index:
                self.replication.advance()
            if replica.applied < state.commit:
                replica.apply(state)
                self._dirty = True
                continue
            if self._dirty:
                self._dirty = False
                commands = self.planner.plan(now)
                if commands:
                    self.replication.propose(commands)
                    continue
            self._follow_database(now)
            if not self._send_fresh():
                break
        replica.left.clear()
        self._leader_sends(now)

    patch.set(NodeCore, "_lead", lead)


@breaks("votes change only if the evidence of quorum stays valid (decision 0011)")
def votes_change_without_evidence(patch: Patch) -> None:
    """A leader adds voters that have not echoed a heartbeat yet, and so loses quorum."""
    patch.set(QuorumLease, "would_keep_quorum", lambda *_: True)


@breaks("every start of the cluster service gets a new incarnation")
def incarnation_is_reused(patch: Patch) -> None:
    """A restarted service reuses its previous incarnation."""
    real = Parts.__init__

    def init(self: Parts, definition, node, saved, start, hooks) -> None:  # type: ignore[no-untyped-def]
        older = Incarnation(max(0, saved.incarnation - 1))
        real(self, definition, node, replace(saved, incarnation=older), start, hooks)

    patch.set(Parts, "__init__", init)


@breaks("only a leadership transfer lets a node campaign while the leader is reachable")
def every_candidate_claims_transfer(patch: Patch) -> None:
    """Every candidate claims that the previous leader handed over leadership to it."""
    real = Election._campaign

    def campaign(self: Election, now: Instant) -> None:
        self._transfer_term = self.state.term
        real(self, now)

    patch.set(Election, "_campaign", campaign)


RAFT = (
    vote_is_not_saved,
    sends_before_saving,
    voter_votes_twice,
    vote_ignores_candidate_log,
    stale_votes_count,
    pre_votes_count_as_votes,
    half_is_a_quorum,
    wiped_node_votes,
    leader_commits_alone,
    leader_commits_older_terms,
    uncommitted_entries_are_applied,
    follower_accepts_stale_leader,
    leader_does_not_step_down,
    previous_term_is_not_checked,
    conflicting_suffix_is_kept,
    follower_commits_unverified_entries,
    entries_are_not_saved,
    snapshot_keeps_previous_voters,
    voter_ignores_leader_lease,
    restarted_voter_votes_immediately,
    lease_is_too_long,
    lease_starts_at_reply,
    lease_outlives_handover,
    two_voters_change_in_one_entry,
    leader_plans_before_commit,
    votes_change_without_evidence,
    incarnation_is_reused,
    every_candidate_claims_transfer,
)
