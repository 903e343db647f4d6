"""Checks Raft's invariants: voting, leader election, commitment and the order of applied entries.

The checks read saved state and messages. Of a node's memory, they read only what the node itself acts on. A process
frozen in the middle of an event can record a fact late, so no check relies on a fact's timestamp alone.
"""

from typing import TYPE_CHECKING

from model.cluster.definition import initial_store_id
from model.cluster.force_epochs import epoch_of, first_term, forced_node, format_epoch
from model.cluster.vocabulary import GroupState, NodeId
from model.cluster.votes import Configuration
from model.history.facts import Fact
from model.values import field_names
from node.core.database.database import Database, DatabaseImage
from node.core.interface.commands import AssignGroup, Configure, ForceQuorum, NodeUp, ReportGroup, parts
from node.core.interface.effects import Save, Send
from node.core.interface.messages import (
    AppendReply,
    Entry,
    Forwarded,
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
from node.core.interface.saved_state import RaftSnapshot, SavedState
from node.core.node import NodeCore
from node.core.quorum.force_quorum import Start
from node.core.quorum.witness import HoldState
from node.core.raft.log import RaftLog
from node.core.raft.state import RaftRole

from . import guarantees
from .committed_log import FIRST, CommittedLog, CommittedLogs, Quorums
from .exemptions import ExcusingWorld, Exemption
from .pre_votes import PreVoteChecker
from .requests import RequestChecker
from .votes import VoteChecker
from .witness import WitnessCheckers

if TYPE_CHECKING:
    from sim.world.interface import NodeProcess

    from .disks import DiskChecker
    from .resources import ResourceChecker


def _holds(saved: SavedState, index: int, term: int | None) -> bool:
    """Return True if the saved state contains the entry, or a snapshot that covers it."""
    if saved.snapshot is None or index <= saved.snapshot.index:
        return saved.snapshot is not None
    at = index - saved.snapshot.index - 1
    return at < len(saved.entries) and saved.entries[at].term == term


def _before_its_term(log: RaftLog, term: int) -> Quorums:
    """Return the configurations that were in effect when the leader of `term` was elected."""
    found = log._configurations[0][1]
    for at, quorums in log._configurations:
        if log.term_at(at) != term:
            found = quorums
    return found


class RaftChecker:
    """Checks terms, votes and the log."""

    def __init__(
        self,
        world: ExcusingWorld,
        counts: dict[str, int],
        witnesses: WitnessCheckers,
        disks: DiskChecker,
        roles: ResourceChecker,
    ) -> None:
        self._world = world
        self._violation = world.violation
        self._counts = counts
        self._witnesses = witnesses
        self._disks = disks
        self._roles = roles
        self._leaders: dict[int, NodeId] = {}
        self._newest_term: dict[int, int] = {}  # by force epoch
        self._votes: dict[tuple[int, int], NodeId] = {}
        self._histories = CommittedLogs(Database.created(world.definition).first_configuration())
        self.votes = VoteChecker(world, counts, witnesses, self._histories)
        self._joined_by: dict[tuple[NodeId, int], tuple[int, int]] = {}  # incarnation -> the entry that admitted it
        self._applied: dict[tuple[NodeId, int], int] = {}
        self._images: dict[
            tuple[int, int | None], tuple[NodeId, DatabaseImage]
        ] = {}  # by the last entry's index and term
        self._founded_terms: set[int] = set()
        self._stores_with_log = {initial_store_id(world.definition.id, node.id) for node in world.definition.nodes}
        self._prevented_runs: set[tuple[NodeId, int]] = set()
        self._handed_over: dict[tuple[NodeId, int], int] = {}  # (transfer target, term) -> time of TimeoutNow
        self._witness_held_at: dict[NodeId, int] = {}  # at the latest such heartbeat, on the node's own clock
        self.pre_votes = PreVoteChecker(world)
        self.requests = RequestChecker(world, counts, self._histories.of(0), disks.sectors.catalogs)

    # Saved state and messages

    def saved(self, machine: NodeProcess, save: Save) -> None:
        """Check a save: one vote per term, valid configuration changes, and snapshots that match the committed log."""
        if save.vote is not None and save.vote[1] != 0:
            term, choice = save.vote
            key = (machine.saved.store, term)
            if self._votes.setdefault(key, choice) != choice:
                raise self._violation(
                    f"node {machine.node} voted for {self._votes[key]} and for {choice} in term {term}"
                )
        if save.snapshot is not None:
            if save.snapshot.index < FIRST and machine.core.state.leads:
                self._founded(machine, save.snapshot)
            self._snapshot(machine.node, save.snapshot)
            self._stores_with_log.add(machine.saved.store)
        if save.append and machine.core.state.leads:
            for entry in save.append:
                if isinstance(entry.command, ForceQuorum) and entry.term == machine.saved.term:
                    self._begin_epoch(machine, entry.term, "forced")
        if save.guarantee_us is not None:
            guarantees.check_leases(self._world)
        self.votes.saved(machine, save)

    def _founded(self, machine: NodeProcess, snapshot: RaftSnapshot) -> None:
        """Check that a new log replaces no database, has no cluster yet, and takes no LUN."""
        for other in self._world.machines.values():
            if other.saved.store in self._stores_with_log:
                raise self._violation(f"node {machine.node} founds a log while node {other.node} has a database")
        database = Database.decode(snapshot.database)
        if database.record.exists or database.catalogs.states or database.catalogs.scans:
            raise self._violation(f"node {machine.node} founds a log whose database is not empty")
        self._founded_terms.add(snapshot.term)
        self._begin_epoch(machine, snapshot.term, "founded")

    def _begin_epoch(self, machine: NodeProcess, term: int, how: str) -> None:
        """Start a force epoch. Each epoch starts exactly once, on the node that forces quorum or founds a log."""
        if self._histories.begun(term):
            raise self._violation(
                f"node {machine.node} starts epoch {format_epoch(epoch_of(term))}, which has already started"
            )
        self._histories.begin(term, machine.saved)
        self.requests.forced(self._histories.of(term), machine.saved)
        self._counts[how] = self._counts.get(how, 0) + 1

    def _snapshot(self, node: NodeId, snapshot: RaftSnapshot) -> None:
        history = self._histories.with_entry(snapshot.index, snapshot.term)
        if history is None:
            if self._histories.disproves(snapshot.index, snapshot.term):
                raise self._violation(
                    f"node {node} wrote a snapshot of entry {snapshot.term}:{snapshot.index}, "
                    f"but another one is committed there"
                )
            return  # cannot be checked yet: the node that committed the entry died immediately
        at, quorums = history.quorums_at(snapshot.index)
        if quorums != (snapshot.configuration,):
            raise self._violation(
                f"node {node} wrote a snapshot of index {snapshot.index} with {snapshot.configuration}, "
                f"but the configuration since index {at} is {quorums}"
            )

    def message_sent(self, machine: NodeProcess, send: Send) -> None:
        """Check an outgoing message against the sender's saved state and the known leaders."""
        message = send.message
        self._check_epoch_saved(machine, term_in(message))
        if (machine.node, machine.run_id) in self._prevented_runs:
            self._prevented(machine, message)
        if isinstance(message, VoteReply):
            saved = machine.saved
            if message.granted and (saved.term, saved.voted_for) != (message.term, send.to):
                raise self._violation(
                    f"node {machine.node} gave node {send.to} its vote of term {message.term}, "
                    f"but its store has {saved.voted_for} in term {saved.term}"
                )
        elif isinstance(message, AppendReply):
            leader = self._leaders.get(message.term, send.to)
            if message.success and leader != send.to:
                raise self._violation(
                    f"node {machine.node} accepted entries from node {send.to} in term {message.term}, "
                    f"which node {leader} leads"
                )
        elif isinstance(message, TimeoutNow):
            self._handed_over.setdefault((send.to, message.term + 1), self._world.now)
        elif isinstance(message, RequestVote):
            if message.transfer and (machine.node, message.term) not in self._handed_over:
                raise self._violation(
                    f"node {machine.node} claims a leadership transfer for term {message.term} that no leader requested"
                )
        elif isinstance(message, Forwarded):
            self.requests.answered(machine, message)
        elif isinstance(message, GroupReport):
            if message.outcome in ("FAILED", "OFFLINE"):
                self._disks.ended(message.group, message.fencing_token)
        elif isinstance(message, PreVote):
            self.pre_votes.requested(machine, message.term, transfer=message.transfer)
        elif isinstance(message, PreVoteReply) and message.granted:
            self.pre_votes.granted(machine, send.to, message.term)
        elif isinstance(message, PreVoteReply) and message.abstains:
            self.pre_votes.abstained(machine, send.to, message.term)

    def transfer_pending(self) -> bool:
        """Return True if a node is campaigning, or just campaigned, because of a leadership transfer.

        The target of the transfer loses the election if the leader appended another entry in the meantime. The old
        leader then campaigns again within two heartbeats.
        """
        for machine in (machine for machine in self._world.machines.values() if machine.alive):
            since = self._handed_over.get((machine.node, machine.core.state.term))
            campaigning = machine.core.state.role is RaftRole.CANDIDATE
            if since is not None and (campaigning or self._world.now - since < 2 * machine.timing.delay):
                return True
        return False

    def published(self, machine: NodeProcess, beat: Heartbeat) -> None:
        """Check an outgoing heartbeat."""
        self._check_epoch_saved(machine, beat.term)
        guarantees.check_heartbeat(self._world, machine, beat)
        self.pre_votes.published(machine)
        if machine.core.witness is not None and machine.core.witness.hold is HoldState.HELD:
            self._witness_held_at[machine.node] = machine.clock()
        if beat.quorum and beat.leader == machine.node:
            self._check_quorum_claim(machine, beat)

    def _check_epoch_saved(self, machine: NodeProcess, term: int) -> None:
        """Check that a node saved the force epoch of `term` before sending any message with that term."""
        if epoch_of(term) > epoch_of(machine.saved.term):
            raise self._violation(
                f"node {machine.node} sends a message in epoch {format_epoch(epoch_of(term))}, "
                f"but its store has {format_epoch(epoch_of(machine.saved.term))}"
            )

    def _prevented(self, machine: NodeProcess, message: Message) -> None:
        """Check that a node started with `-PreventQuorum` neither campaigns nor votes until it is admitted."""
        helps = isinstance(message, PreVote | RequestVote)
        helps = helps or (isinstance(message, VoteReply | PreVoteReply) and message.granted)
        joined = (machine.node, machine.core.incarnation) in self._joined_by
        if helps and not joined:
            raise self._violation(f"node {machine.node} was started with --prevent-quorum but helps to form a cluster")

    def _check_quorum_claim(self, machine: NodeProcess, beat: Heartbeat) -> None:
        """Check that a leader claims quorum only if it has heard from enough voters within `Timing.sticky`."""
        core = machine.core
        sent_us = core.beats.sent_at(beat.sequence)
        if sent_us is None or sent_us - core.quorum.evidence < machine.timing.sticky:
            return
        has_witness = any(votes.witness for votes in core.state.log.quorums)
        holds_witness = core.witness is not None and core.witness.hold is HoldState.HELD
        held_at = self._witness_held_at.get(machine.node)
        held_recently = held_at is not None and sent_us - held_at < machine.timing.sticky
        # The heartbeat may have been made earlier in the event in which the node lost the witness.
        has_just_lost = has_witness and held_recently and not holds_witness
        if not self._world.excuses(Exemption.WITNESS_JUST_LOST, when=has_just_lost):
            raise self._violation(f"node {machine.node} claims quorum but has heard from too few voters")

    # Applied entries

    def started(self, machine: NodeProcess) -> None:
        """Start tracking a new incarnation, which applies entries from its snapshot onward."""
        self._applied[machine.node, machine.run_id] = machine.core.replica.applied
        self.votes.started(machine)
        if machine.core.start is Start.PREVENTED:
            self._prevented_runs.add((machine.node, machine.run_id))
        self.pre_votes.started(machine)

    def entries_applied(self, machine: NodeProcess, core: NodeCore, votes: Quorums) -> None:
        """Check that all nodes apply the same entries. `votes` are the configurations in effect before the event."""
        key = (machine.node, machine.run_id)
        done = self._applied.get(key, -1)
        log = core.state.log
        if core.replica.applied < done:
            done = -1  # the node joined another force epoch, whose database is older
        if core.replica.applied > core.state.commit:
            raise self._violation(f"node {core.me} applied {core.replica.applied}, committed is {core.state.commit}")
        if core.state.leads and core.state.commit > done:  # otherwise a nested event was already checked
            self._committed_by(core, votes, done)
        history = self._histories.of(core.state.term)
        for index in range(max(done, log.snapshot_index) + 1, core.replica.applied + 1):
            self._applied_entry(machine.node, log.entry(index), history, epoch_of(core.state.term))
        self._applied[key] = core.replica.applied
        self._roles.compare(core.replica.database)
        self._same_database(core)

    def _same_database(self, core: NodeCore) -> None:
        """Check that equal logs give equal databases, whether a node replayed the log or restored a snapshot."""
        index, image = core.replica.applied, core.replica.database.image()
        other, known = self._images.setdefault((index, core.state.log.term_at(index)), (core.me, image))
        if known != image:
            parts = ", ".join(
                name for name in field_names(DatabaseImage) if getattr(known, name) != getattr(image, name)
            )
            raise self._violation(f"the databases of nodes {other} and {core.me} differ after entry {index}: {parts}")

    def _committed_by(self, core: NodeCore, before: Quorums, done: int) -> None:
        """Check that a leader commits only entries of its own term that a quorum has saved (Raft 5.4.2).

        The quorum may come from a configuration that was in effect before the event, or from one that the event added.
        """
        log = core.state.log
        index = core.state.commit
        term = log.term_at(index)
        if term != core.state.term:
            raise self._violation(
                f"node {core.me} leads term {core.state.term} and committed the older entry {term}:{index} by counting"
            )
        newer = (log.entry(at).command for at in range(max(done, log.snapshot_index) + 1, log.last_index + 1))
        possible = [*before, *(command.configuration for command in newer if isinstance(command, Configure))]
        if not done and term in self._founded_terms:  # the event has founded the log
            possible += self._histories.of(term).quorums_at(FIRST - 1)[1]
        if any(self._has_quorum(votes, index, term, with_lost_stores=False) for votes in possible):
            return
        may_have_had = any(self._has_quorum(votes, index, term, with_lost_stores=True) for votes in possible)
        if not self._world.excuses(Exemption.COMMIT_ON_LOST_STORE, when=may_have_had):
            raise self._violation(f"node {core.me} committed {term}:{index}, which no quorum of {before} has on disk")

    def _has_quorum(self, configuration: Configuration, index: int, term: int, *, with_lost_stores: bool) -> bool:
        """Return True if a quorum has saved an entry. A store is lost once wiped, or in a later force epoch."""
        copies = 0
        for voter in configuration.voters:
            saved = self._world.machines[voter.node].saved
            is_lost = saved.store != voter.store or epoch_of(saved.term) > epoch_of(term)
            has_entry = saved.store == voter.store and _holds(saved, index, term)
            copies += has_entry or (with_lost_stores and is_lost)
        if configuration.witness:
            copies += self._witnesses.of(configuration).held(index, term)
        return copies >= configuration.quorum

    def _applied_entry(self, node: NodeId, entry: Entry, history: CommittedLog, epoch: int) -> None:
        at = entry.index - FIRST
        if at < len(history.committed):
            known = history.committed[at]
            if known is not None and known is not entry and known != entry:
                raise self._violation(f"node {node} applied {entry} where {known} had been applied")
            history.committed[at] = entry
            return
        if at > len(history.committed):
            raise self._violation(f"node {node} applied index {entry.index} before any node applied the previous index")
        before = history.last()
        history.committed.append(entry)
        database = self.requests.committed(history, entry)
        self._roles.committed(database, epoch, entry.index)
        self._disks.sectors.checkpoints.entry_committed(database, parts(entry.command)[-1])
        match entry.command:
            case AssignGroup() as command:
                self._assigned(command)
            case Configure() as command:
                begins = epoch_of(entry.term) and (before is None or epoch_of(before.term) < epoch_of(entry.term))
                self.votes.committed(entry, command, history, bool(begins))
            case NodeUp() as command:
                self._joined(command, entry, history)
            case ReportGroup(group, seen, GroupState.ONLINE) if not self._disks.has_booted(group, seen):
                raise self._violation(f"{group} (fencing token {seen}) is reported online but has never booted")
            case ReportGroup() as report:
                self._roles.reported(report)
            case _:
                pass

    def _assigned(self, command: AssignGroup) -> None:
        if not command.cause or not command.rule or command.owner not in command.candidates:
            raise self._violation(f"a change of owner has no reason: {command}")
        self._counts["assignments"] = self._counts.get("assignments", 0) + 1

    def _joined(self, command: NodeUp, entry: Entry, history: CommittedLog) -> None:
        """Check that an incarnation is admitted only once, across all force epochs.

        Entries that a forced node inherited from an earlier epoch count only within its own log, because they may never
        have been committed elsewhere.
        """
        node, incarnation, at = command.node, command.incarnation, (entry.index, entry.term)
        is_inherited = self._histories.of(entry.term) is not history
        is_repeated = incarnation <= history.incarnations.get(node, 0)
        if not is_repeated and self._joined_by.get((node, incarnation), at) != at:
            is_repeated = not self._world.excuses(Exemption.INHERITED_ADMISSION, when=is_inherited)
        if is_repeated:
            raise self._violation(f"node {node} is admitted again with incarnation {incarnation}")
        if not is_inherited:
            self._joined_by[node, incarnation] = at
        history.incarnations[node] = incarnation

    # Leadership

    def elected(self, fact: Fact) -> None:
        """Check that a new leader is unique in its term, won a quorum of saved votes and lacks no committed entry."""
        term = int(fact.get("term") or 0)
        if self._leaders.setdefault(term, fact.node) != fact.node:
            raise self._violation(f"nodes {self._leaders[term]} and {fact.node} both lead term {term}")
        machine = self._world.machines[fact.node]
        state = machine.core.state
        epoch = epoch_of(term)
        is_late = term < self._newest_term.get(epoch, 0) or term < state.term
        if self._world.excuses(Exemption.LATE_ELECTION, when=is_late):
            return  # the node froze before recording the fact
        self._newest_term[epoch] = term
        if epoch and term == first_term(epoch):
            self._was_forced(machine, term)
            return
        self._won(machine, term, _before_its_term(state.log, term))
        last = self._histories.of(term).last()
        lacks = last is not None and last.index > state.log.snapshot_index
        if last is not None and lacks and state.log.term_at(last.index) != last.term:
            raise self._violation(
                f"node {fact.node} leads term {term} without committed entry {last.term}:{last.index}"
            )
        for other in self._world.machines.values():
            if other is machine or not other.alive or other.frozen or epoch_of(other.core.state.term) != epoch:
                continue  # leases apply only within a force epoch
            if other.core.state.leads and other.core.quorum.has_lease(other.clock()):
                raise self._violation(f"node {fact.node} was elected while the lease of node {other.node} is valid")

    def _won(self, machine: NodeProcess, term: int, quorums: Quorums) -> None:
        node, counted = machine.node, {voter.node for voter in machine.core.election.granted}
        for voter in (voter for configuration in quorums for voter in configuration.voters):
            if voter.node in counted and self._votes.get((voter.store, term)) != node:
                raise self._violation(f"node {node} counts a vote of term {term} that node {voter.node} never gave it")
        for configuration in quorums:
            votes = sum(1 for voter in configuration.voters if self._votes.get((voter.store, term)) == node)
            votes += configuration.witness and self._witnesses.of(configuration).votes.get(term) == node
            if votes >= configuration.quorum:
                return
        raise self._violation(f"node {node} leads term {term} without a quorum of votes on disk of {quorums}")

    def _was_forced(self, machine: NodeProcess, term: int) -> None:
        """Check that the leader of a force epoch's first term was forced or founded the log, and saved its vote."""
        node = forced_node(epoch_of(term))
        on_disk = self._votes.get((machine.core.state.store, term)) == machine.node
        is_entitled = machine.run_id in machine.forced_in or term in self._founded_terms
        if machine.node != node or not is_entitled or not on_disk:
            raise self._violation(
                f"node {machine.node} leads the first term of a force epoch but was not started with forced quorum"
            )
