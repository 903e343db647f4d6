"""Judges consensus: who votes for whom, who leads, what is committed, and what is applied.

Reads disks and messages; of a core's state only what the core itself acts on. A process that was frozen in the middle
of an event may record a fact late, so nothing here depends on the moment of a fact alone.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from model.cluster.force_epochs import epoch_of, first_term, forced_node, format_epoch
from model.cluster.vocabulary import NO_NODE, GroupState, Instant, NodeId
from model.history.facts import Fact
from node.core.database.database import Database
from node.core.interface.commands import AssignGroup, Configure, ForceQuorum, NodeUp, ReportGroup
from node.core.interface.effects import Save, Send
from node.core.interface.messages import (
    AppendReply,
    Entry,
    GroupReport,
    Heartbeat,
    Message,
    PreVote,
    PreVoteReply,
    RequestVote,
    TimeoutNow,
    VoteReply,
    term_in,
)
from node.core.interface.saved_state import SavedState, Snapshot
from node.core.node import NodeCore
from node.core.quorum.force_quorum import Start
from node.core.quorum.witness import HoldState
from node.core.raft.log import Log
from node.core.raft.state import Role

from .committed_log import FIRST, Histories, History, Quorums
from .votes import Votes
from .witness import OnWitness

if TYPE_CHECKING:
    from collections.abc import Callable

    from sim.world.interface import Broken, NodeProcess
    from sim.world.world import World

    from .disks import Disks
    from .resources import RoleJudge


def _holds(saved: SavedState, index: int, term: int | None) -> bool:
    """Whether a disk has the entry of that term at that index, or a snapshot that covers it."""
    if saved.snapshot is None or index <= saved.snapshot.index:
        return saved.snapshot is not None
    at = index - saved.snapshot.index - 1
    return at < len(saved.entries) and saved.entries[at].term == term


def _before_its_term(log: Log, term: int) -> Quorums:
    """The votes in force when a leader was elected: those before the entries of its own term."""
    found = log._configurations[0][1]
    for at, quorums in log._configurations:
        if log.term_at(at) != term:
            found = quorums
    return found


class Consensus:
    """Terms, votes and the log of one world."""

    def __init__(
        self,
        world: World,
        broken: Callable[[str], Broken],
        counts: dict[str, int],
        witness: OnWitness,
        disks: Disks,
        roles: RoleJudge,
    ) -> None:
        self._world = world
        self._broken = broken
        self._counts = counts
        self._witness = witness
        self._disks = disks
        self._roles = roles
        self._leaders: dict[int, NodeId] = {}
        self._newest_term: dict[int, int] = {}  # by force epoch
        self._votes: dict[tuple[int, int], NodeId] = {}
        self._histories = Histories(Database.created(world.definition).first_configuration())
        self.votes = Votes(world, broken, counts, witness, self._histories)
        self._joined_by: dict[tuple[NodeId, int], tuple[int, int]] = {}  # a life: the entry that took it in
        self._applied: dict[tuple[NodeId, int], int] = {}
        self._prevented_lives: set[tuple[NodeId, int]] = set()
        self._handed_over: dict[tuple[NodeId, int], int] = {}  # to whom and for which term: since when
        self.pre_votes = PreVotes(world, broken)

    # what is saved and said

    def saved(self, machine: NodeProcess, save: Save) -> None:
        """A node's disk changed: one vote in a term, votes changed one at a time, snapshots true to their index."""
        if save.vote is not None and save.vote[1] != 0:
            term, choice = save.vote
            key = (machine.saved.store, term)
            if self._votes.setdefault(key, choice) != choice:
                raise self._broken(f"node {machine.node} voted for {self._votes[key]} and for {choice} in term {term}")
        if save.snapshot is not None:
            self._snapshot(machine.node, save.snapshot)
        if save.append and machine.core.state.leads:
            for entry in save.append:
                if isinstance(entry.command, ForceQuorum) and entry.term == machine.saved.term:
                    self._forced(machine, entry.term)
        self.votes.saved(machine, save)

    def _forced(self, machine: NodeProcess, term: int) -> None:
        """A force epoch begins, on the disk of the node that an administrator forced, and nowhere else."""
        if self._histories.begun(term):
            raise self._broken(f"node {machine.node} begins epoch {format_epoch(epoch_of(term))}, which has begun")
        self._histories.begin(term, machine.saved)
        self._counts["forced"] = self._counts.get("forced", 0) + 1

    def _snapshot(self, node: NodeId, snapshot: Snapshot) -> None:
        history = self._histories.with_entry(snapshot.index, snapshot.term)
        if history is None:
            if self._histories.disproves(snapshot.index, snapshot.term):
                raise self._broken(
                    f"node {node} wrote a snapshot of entry {snapshot.term}:{snapshot.index}, "
                    f"but another one is committed there"
                )
            return  # not judged yet: whoever committed it died with it
        at, quorums = history.quorums_at(snapshot.index)
        if quorums != (snapshot.configuration,):
            raise self._broken(
                f"node {node} wrote a snapshot of index {snapshot.index} with {snapshot.configuration}, "
                f"but since {at} {quorums} vote"
            )

    def said(self, machine: NodeProcess, send: Send) -> None:
        """A node says something: a vote it grants must be on its disk by then."""
        message = send.message
        self.spoke(machine, term_in(message))
        if (machine.node, machine.life) in self._prevented_lives:
            self._prevented(machine, message)
        if isinstance(message, VoteReply):
            saved = machine.saved
            if message.granted and (saved.term, saved.voted_for) != (message.term, send.to):
                raise self._broken(
                    f"node {machine.node} gave node {send.to} its vote of term {message.term}, "
                    f"but its disk says {saved.voted_for} in term {saved.term}"
                )
        elif isinstance(message, AppendReply):
            leader = self._leaders.get(message.term, send.to)
            if message.success and leader != send.to:
                raise self._broken(
                    f"node {machine.node} obeyed node {send.to} in term {message.term}, which node {leader} leads"
                )
        elif isinstance(message, TimeoutNow):
            self._handed_over.setdefault((send.to, message.term + 1), self._world.now)
        elif isinstance(message, RequestVote):
            if message.transfer and (machine.node, message.term) not in self._handed_over:
                raise self._broken(f"node {machine.node} says that the leader asked it to stand in term {message.term}")
        elif isinstance(message, GroupReport):
            if message.outcome in ("FAILED", "OFFLINE"):
                self._disks.ended(message.group, message.generation)
        elif isinstance(message, Heartbeat):
            if message.quorum and message.leader == machine.node:
                self._vouched(machine, message)
        elif isinstance(message, PreVote):
            self.pre_votes.asked(machine, message.term, transfer=message.transfer)
        elif isinstance(message, PreVoteReply) and message.granted:
            self.pre_votes.granted(machine, send.to, message.term)
        elif isinstance(message, PreVoteReply) and message.abstains:
            self.pre_votes.abstained(machine, send.to, message.term)

    def changes_hands(self) -> bool:
        """Whether a node stands for election because the leader asked it to take over, or did so a moment ago.

        It loses where the leader has taken in another entry meanwhile; then that one stands, within two heartbeats.
        """
        for machine in (each for each in self._world.machines.values() if each.alive):
            since = self._handed_over.get((machine.node, machine.core.state.term))
            stands = machine.core.state.role is Role.CANDIDATE
            if since is not None and (stands or self._world.now - since < 2 * machine.timing.delay):
                return True
        return False

    def spoke(self, machine: NodeProcess, term: int) -> None:
        """A node speaks in a term: its force epoch is on the disk by then."""
        if epoch_of(term) > epoch_of(machine.saved.term):
            raise self._broken(
                f"node {machine.node} speaks of epoch {format_epoch(epoch_of(term))}, "
                f"but its disk says {format_epoch(epoch_of(machine.saved.term))}"
            )

    def _prevented(self, machine: NodeProcess, message: Message) -> None:
        """A node with prevented quorum neither stands nor votes in a life that nobody has taken in."""
        helps = isinstance(message, PreVote | RequestVote)
        helps = helps or (isinstance(message, VoteReply | PreVoteReply) and message.granted)
        joined = (machine.node, machine.core.incarnation) in self._joined_by
        if helps and not joined:
            raise self._broken(f"node {machine.node} was started with prevented quorum, and helps to form a cluster")

    def _vouched(self, machine: NodeProcess, beat: Heartbeat) -> None:
        """A leader says that quorum stands: enough voters have followed it within the time that a voter waits."""
        core = machine.core
        if any(votes.witness for votes in core.state.log.quorums) and (
            core.witness is None or core.witness.hold is not HoldState.HELD
        ):
            return  # it may have lost the witness in this very event
        made = core.beats.sent_at(beat.sequence)
        if made is not None and made - core.quorum.evidence >= machine.timing.sticky:
            raise self._broken(f"node {machine.node} says that quorum stands, and has heard too few voters")

    # what is applied

    def started(self, machine: NodeProcess) -> None:
        """A new life of a node's service: it applies its database from the snapshot on."""
        self._applied[machine.node, machine.life] = machine.core.replica.applied
        self.votes.started(machine)
        if machine.core.start is Start.PREVENTED:
            self._prevented_lives.add((machine.node, machine.life))
        self.pre_votes.started(machine)

    def after(self, machine: NodeProcess, core: NodeCore, votes: Quorums) -> None:
        """A node has applied entries: they must be what everybody applies. `votes`: in force when the event came."""
        key = (machine.node, machine.life)
        done = self._applied.get(key, -1)
        log = core.state.log
        if core.replica.applied < done:
            done = -1  # it follows another force epoch now, whose database is older
        if core.replica.applied > core.state.commit:
            raise self._broken(f"node {core.me} applied {core.replica.applied}, committed is {core.state.commit}")
        if core.state.leads and core.state.commit > done:  # else an event within this one has been judged for it
            self._committed_by(core, votes, done)
        history = self._histories.of(core.state.term)
        for index in range(max(done, log.snapshot_index) + 1, core.replica.applied + 1):
            self._applied_entry(machine.node, log.entry(index), history)
        self._applied[key] = core.replica.applied
        self._roles.compare(core.replica.database)

    def _committed_by(self, core: NodeCore, before: Quorums, done: int) -> None:
        """A leader committed: an entry of its own term, and a quorum must have it on disk.

        By the votes in force when the event came, or by those that the event itself brought in.
        """
        log = core.state.log
        index = core.state.commit
        term = log.term_at(index)
        if term != core.state.term:
            raise self._broken(f"node {core.me} leads term {core.state.term} and committed {term}:{index} by counting")
        newer = (log.entry(at).command for at in range(max(done, log.snapshot_index) + 1, log.last_index + 1))
        possible = [*before, *(command.configuration for command in newer if isinstance(command, Configure))]
        for configuration in possible:
            copies = 0
            for voter in configuration.voters:
                saved = self._world.machines[voter.node].saved
                # A disk lost since then did hold it, and so did one that follows a side with forced quorum by now.
                gone = saved.store != voter.store or epoch_of(saved.term) > epoch_of(term)
                copies += gone or _holds(saved, index, term)
            if copies >= configuration.quorum:
                return
            if configuration.witness and copies + 1 >= configuration.quorum and self._witness.held(index, term):
                return
        raise self._broken(f"node {core.me} committed {term}:{index}, which no quorum of {before} has on disk")

    def _applied_entry(self, node: NodeId, entry: Entry, history: History) -> None:
        at = entry.index - FIRST
        if at < len(history.committed):
            known = history.committed[at]
            if known is not None and known is not entry and known != entry:
                raise self._broken(f"node {node} applied {entry} where {known} had been applied")
            history.committed[at] = entry
            return
        if at > len(history.committed):
            raise self._broken(f"node {node} applied index {entry.index} before anybody applied the one before it")
        before = history.last()
        history.committed.append(entry)
        match entry.command:
            case AssignGroup() as command:
                self._assigned(command)
            case Configure() as command:
                begins = epoch_of(entry.term) and (before is None or epoch_of(before.term) < epoch_of(entry.term))
                self.votes.committed(entry, command, history, bool(begins))
            case NodeUp() as command:
                self._joined(command, entry, history)
            case ReportGroup(group, seen, GroupState.ONLINE) if not self._disks.has_booted(group, seen):
                raise self._broken(f"generation {seen} of {group} is reported online and has never booted")
            case ReportGroup() as report:
                self._roles.reported(report)
            case _:
                pass

    def _assigned(self, command: AssignGroup) -> None:
        if not command.cause or not command.rule or command.owner not in command.candidates:
            raise self._broken(f"a change of owner without a reason: {command}")
        self._counts["assignments"] = self._counts.get("assignments", 0) + 1

    def _joined(self, command: NodeUp, entry: Entry, history: History) -> None:
        """A node is taken in under a life that was never taken in before, in this force epoch or any other.

        What a forced node had in its log from before counts in its own history alone: there it has formed anew since,
        and elsewhere it may never have been committed.
        """
        node, life, at = command.node, command.incarnation, (entry.index, entry.term)
        ours = self._histories.of(entry.term) is history
        if life <= history.lives.get(node, 0) or (ours and self._joined_by.setdefault((node, life), at) != at):
            raise self._broken(f"node {node} is taken in again under incarnation {life}")
        history.lives[node] = life

    # who leads

    def elected(self, fact: Fact) -> None:
        """A node says that it leads a term: alone, by a quorum of votes on disk, with everything that was committed."""
        term = int(fact.get("term") or 0)
        if self._leaders.setdefault(term, fact.node) != fact.node:
            raise self._broken(f"nodes {self._leaders[term]} and {fact.node} both lead term {term}")
        machine = self._world.machines[fact.node]
        state = machine.core.state
        epoch = epoch_of(term)
        if term < self._newest_term.get(epoch, 0) or state.term != term:
            return  # it was frozen before it could say so, and others went on
        self._newest_term[epoch] = term
        if epoch and term == first_term(epoch):
            self._was_forced(machine, term)
            return
        self._won(machine, term, _before_its_term(state.log, term))
        last = self._histories.of(term).last()
        lacks = last is not None and last.index > state.log.snapshot_index
        if last is not None and lacks and state.log.term_at(last.index) != last.term:
            raise self._broken(f"node {fact.node} leads term {term} without committed entry {last.term}:{last.index}")
        for other in self._world.machines.values():
            if other is machine or not other.alive or other.frozen or epoch_of(other.core.state.term) != epoch:
                continue  # what a lease promises, it promises within a force epoch
            if other.core.state.leads and other.core.quorum.has_lease(other.clock()):
                raise self._broken(f"node {fact.node} was elected while the lease of node {other.node} stands")

    def _won(self, machine: NodeProcess, term: int, quorums: Quorums) -> None:
        node, counted = machine.node, {voter.node for voter in machine.core.election.granted}
        for voter in (voter for configuration in quorums for voter in configuration.voters):
            if voter.node in counted and self._votes.get((voter.store, term)) != node:
                raise self._broken(f"node {node} counts a vote of term {term} that node {voter.node} never gave it")
        for configuration in quorums:
            votes = sum(1 for voter in configuration.voters if self._votes.get((voter.store, term)) == node)
            votes += configuration.witness and self._witness.votes.get(term) == node
            if votes >= configuration.quorum:
                return
        raise self._broken(f"node {node} leads term {term} without a quorum of votes on disk of {quorums}")

    def _was_forced(self, machine: NodeProcess, term: int) -> None:
        """A node leads the first term of a force epoch: an administrator said so, and it is on its disk."""
        node = forced_node(epoch_of(term))
        on_disk = self._votes.get((machine.core.state.store, term)) == machine.node
        if machine.node != node or machine.life not in machine.forced_in or not on_disk:
            raise self._broken(f"node {machine.node} leads the first term of a force epoch, and nobody forced it there")


# ----------------------------------------------------------------------------------------------------------------------
# Judges what comes before an election: who grants a pre-vote to whom, and who may challenge for the witness.
#
# Of a core's state it reads only what the core itself acts on. `Consensus` judges the votes that follow.


class PreVotes:
    """The pre-votes of one world."""

    def __init__(self, world: World, broken: Callable[[str], Broken]) -> None:
        self._world = world
        self._broken = broken
        self._began: dict[tuple[NodeId, int], Instant] = {}  # on its own clock: each life
        self._asked: dict[tuple[NodeId, int], tuple[int, int]] = {}  # a life: of which term, and when
        self._takes_over: dict[NodeId, int] = {}  # who was asked to: of which term
        self._granted: dict[tuple[NodeId, NodeId], int] = {}  # asker, granter: of which term
        self._heard: dict[tuple[NodeId, object], int] = {}  # since when a route to a peer is up

    def started(self, machine: NodeProcess) -> None:
        """A new life of a node's service."""
        self._began[machine.node, machine.life] = machine.clock()

    def asked(self, machine: NodeProcess, term: int, *, transfer: bool) -> None:
        """A node asks who would vote for it. What it asks while it arbitrates for the witness does not count here.

        `transfer`: because the leader asked it to take over.
        """
        if transfer:
            self._takes_over[machine.node] = term
        if machine.core.election.parallel_pre_vote:
            return
        self._asked[machine.node, machine.life] = (term, self._world.now)

    def granted(self, machine: NodeProcess, asker: NodeId, term: int) -> None:
        """A node would vote for another one."""
        self._granted[asker, machine.node] = term
        self._promised(machine, asker, transfer=self._takes_over.get(asker) == term)

    def abstained(self, machine: NodeProcess, asker: NodeId, term: int) -> None:
        """A node votes for nobody, and says so: whoever asked need not wait for its vote."""
        self._granted[asker, machine.node] = term

    def _promised(self, machine: NodeProcess, asker: NodeId, *, transfer: bool) -> None:
        """A node grants a pre-vote: it must not while a leader may still count on it to refuse others.

        A leader that has asked another one to take over counts on nobody any more, and has no lease itself.
        """
        core, now = machine.core, machine.clock()
        leader, sticky = core.state.leader, machine.timing.sticky
        if now < self._began[machine.node, machine.life] + sticky and not transfer:
            raise self._broken(f"node {machine.node} would vote for node {asker} right after it started")
        if core.state.leads and core.quorum.has_lease(now):
            raise self._broken(f"node {machine.node} leads under its lease and would vote for node {asker}")
        heard = leader not in (NO_NODE, asker, machine.node) and core.reachable(leader)
        if heard and now - core.state.leader_contact_at < sticky and not transfer:
            raise self._broken(f"node {machine.node} hears node {leader} lead and would vote for node {asker}")

    def route_up(self, fact: Fact) -> None:
        """A node hears a peer on another route, or again."""
        self._heard[fact.node, fact.get("peer")] = self._world.now

    def challenged(self, fact: Fact) -> None:
        """A node challenges for the witness: as candidate, it has the pre-vote of every voter it can reach."""
        machine = self._world.machines[fact.node]
        core, asked = machine.core, self._asked.get((machine.node, machine.life))
        if asked is None or core.witness is None or not core.witness.arbitrating:
            return
        for voter in core.state.log.configuration.voters:
            known = self._heard.get((fact.node, voter.node), 0) < asked[1] and core.reachable(voter.node)
            if voter.node != fact.node and known and self._granted.get((fact.node, voter.node), 0) < asked[0]:
                raise self._broken(
                    f"node {fact.node} challenges for the witness although node {voter.node}, which it can reach, "
                    f"has not granted its pre-vote of term {asked[0]}"
                )
