"""Log replication and commitment (Raft sections 5.3 and 7).

A replica counts towards commitment only if its store is a voter, and the leader commits only entries of its own term
(5.4.2). While there is no leader, a node may adopt a newer log from the witness or from a node that asks it to campaign
(Nominate). Only this module advances the commit index.
"""

from collections.abc import Callable, Sequence

from model.cluster.force_epochs import epoch_of
from model.cluster.properties import Timing, timeout_factor
from model.cluster.vocabulary import Instant, NodeId, StoreId
from model.cluster.votes import Configuration, Voter, has_quorum
from model.history.facts import FactKind
from node.core.interface.backoff import Backoff
from node.core.interface.commands import Command
from node.core.interface.messages import AppendEntries, AppendReply, Entry, InstallSnapshot, Nominate
from node.core.interface.outbox import Outbox
from node.core.interface.saved_state import RaftSnapshot

from .state import RaftState

MAX_ENTRIES = 512  # keeps a message well below gRPC's 4 MiB limit, even if every entry has a long reason


class Progress:
    """The leader's view of one follower's log."""

    def __init__(self, store: StoreId, next_index: int) -> None:
        self.store = store
        self.next = next_index
        self.match = 0
        self.probe = 0
        self.commit_sent = 0
        self.acked_request_at = Instant(0)  # when the last acknowledged request was first sent
        self.last_reply_at = Instant(0)  # when the last reply of any kind arrived
        self.in_flight: Backoff | None = None  # of the request that is not answered yet


class Replication:
    """One node's side of replication, as leader or follower."""

    def __init__(self, state: RaftState, timing: Timing, out: Outbox, install: Callable[[bytes], bool]) -> None:
        self.state = state
        self._out = out
        self._timing = timing
        self.install_database = install  # returns False if the bytes are not a valid database
        self.progress: dict[NodeId, Progress] = {}
        self.witness_match = 0  # the witness's match index, while we hold the witness
        self._probe = 0
        self._stuck = (-1, Instant(0))  # the commit index, and since when it has been stuck with entries pending

    # As leader

    def start(self) -> None:
        """Reset all progress at the start of a term as leader."""
        self.progress = {}
        self.witness_match = 0
        self._stuck = (-1, Instant(0))

    def propose(self, commands: Sequence[Command]) -> int:
        """Append commands to the leader's log and return the index of the last one."""
        assert self.state.leads, "only the leader can propose"
        index = self.state.log.last_index
        term = self.state.term
        self.state.log.append(tuple(Entry(index + n, term, command) for n, command in enumerate(commands, 1)))
        return self.state.log.last_index

    def follower(self, node: NodeId, store: StoreId) -> Progress:
        """Return a follower's progress, resetting it if the follower has a different store."""
        progress = self.progress.get(node)
        if progress is None or progress.store != store:
            progress = self.progress[node] = Progress(store, self.state.log.last_index + 1)
        return progress

    def replied_since(self, node: NodeId, store: StoreId, since: Instant) -> bool:
        """Return True if the node, using this store, has replied to a request sent at or after `since`."""
        if node == self.state.me:
            return store == self.state.store
        progress = self.progress.get(node)
        return progress is not None and progress.store == store and progress.acked_request_at >= since

    def match(self, node: NodeId, store: StoreId) -> int:
        """Return the node's match index for this store, or 0 if it is unknown."""
        if node == self.state.me:
            return self.state.log.last_index if store == self.state.store else 0
        progress = self.progress.get(node)
        return progress.match if progress is not None and progress.store == store else 0

    def send(self, now: Instant, node: NodeId, store: StoreId) -> None:
        """Send a follower its missing entries and the commit index, unless a request is in flight.

        An unanswered request is resent with the same probe number. On a slow link, the reply to the first copy
        therefore still counts.
        """
        progress = self.follower(node, store)
        if progress.in_flight is None:
            self._probe += 1
            progress.probe = self._probe
            wait_us = 2 * self._timing.delay * timeout_factor(len(self.progress))
            # A leader resigns if nobody replies for one detection time, so a lossy link needs several tries in it.
            progress.in_flight = Backoff(now, min_wait_us=wait_us, max_wait_us=2 * wait_us)
        elif not progress.in_flight.try_repeat(now):
            return
        state = self.state
        progress.commit_sent = state.commit
        previous = progress.next - 1
        previous_term = state.log.term_at(previous) if previous >= state.log.snapshot_index else None
        if previous_term is None:
            self._out.send(node, self._snapshot_message(progress.probe))
            return
        entries = state.log.entries_from(progress.next, MAX_ENTRIES)
        self._out.send(node, AppendEntries(state.term, previous, previous_term, state.commit, entries, progress.probe))

    def reconnected(self, node: NodeId, store: StoreId) -> None:
        """Forget the request in flight to a follower that had no route, so that the next need not wait for a retry."""
        self.follower(node, store).in_flight = None

    def _snapshot_message(self, probe: int) -> InstallSnapshot:
        snapshot = self.state.log.snapshot
        assert snapshot is not None, "compacted entries require a snapshot"
        return InstallSnapshot(
            self.state.term, snapshot.index, snapshot.term, snapshot.configuration, snapshot.database, probe
        )

    def replied(self, now: Instant, sender: NodeId, store: StoreId, reply: AppendReply) -> bool:
        """Update a follower's progress from its reply. Return True if the reply reported success."""
        progress = self.progress.get(sender)
        if not self.state.leads or reply.term != self.state.term or progress is None or progress.store != store:
            return False
        progress.last_reply_at = now
        if reply.probe == progress.probe and progress.in_flight is not None:
            progress.acked_request_at = progress.in_flight.first_sent_at
            progress.in_flight = None
        if reply.success:
            progress.match = max(progress.match, min(reply.match, self.state.log.last_index))
            progress.next = max(progress.next, progress.match + 1)
        elif reply.probe == progress.probe:
            progress.next = max(progress.match, min(reply.match, progress.next - 2)) + 1
            progress.next = max(progress.next, 1)
        return reply.success

    def follow_up(self, now: Instant, node: NodeId, store: StoreId) -> None:
        """Send a follower what it still lacks, after its reply has been processed.

        Replies from a node's previous store are ignored. Otherwise two stores would keep resetting one `Progress`, and
        each reply would trigger two more requests.
        """
        progress = self.progress.get(node)
        if progress is None or progress.store != store:
            return
        if progress.next <= self.state.log.last_index or progress.commit_sent < self.state.commit:
            self.send(now, node, store)

    def stalled(self, now: Instant, limit_us: int) -> bool:
        """Track the commit index, and return True if entries have been pending for `limit_us` without progress."""
        state = self.state
        if state.commit == state.log.last_index or state.commit != self._stuck[0]:
            self._stuck = (state.commit, now)
        return now - self._stuck[1] >= limit_us

    def is_unanswered(self, node: NodeId, since: Instant) -> bool:
        """Return True if a follower has sent no reply at all to a request that was first sent before `since`."""
        progress = self.progress.get(node)
        if progress is None or progress.in_flight is None or progress.match == self.state.log.last_index:
            return False  # a request without entries is not repeated, so its loss says nothing
        return max(progress.in_flight.first_sent_at, progress.last_reply_at) < since

    def quorum_replied_within(self, now: Instant, limit_us: int) -> bool:
        """Return True if a quorum of nodes has sent any reply within `limit_us`, however delayed."""
        recent = now - limit_us
        return has_quorum(self.state.log.quorums, lambda voter: self._any_reply_since(voter, recent), witness=False)

    def _any_reply_since(self, voter: Voter, since: int) -> bool:
        if voter.node == self.state.me:
            return voter.store == self.state.store
        progress = self.progress.get(voter.node)
        return progress is not None and progress.store == voter.store and progress.last_reply_at > since

    def held_by_quorum(self, configuration: Configuration, witness_match: int | None = None) -> int:
        """Return the index up to which a majority of the voters in `configuration` is known to hold our log.

        If given, `witness_match` overrides the index that the witness is known to hold.
        """
        witness = self.witness_match if witness_match is None else witness_match
        return configuration.quorum_value(lambda voter: self.match(voter.node, voter.store), witness=witness)

    def advance(self) -> bool:
        """Commit the entries that a quorum holds. Return True if the commit index advanced."""
        state = self.state
        index = max(self.held_by_quorum(configuration) for configuration in state.log.quorums)
        if index <= state.commit or state.log.term_at(index) != state.term:
            return False
        state.commit = index
        return True

    # As follower

    def append(self, now: Instant, sender: NodeId, message: AppendEntries) -> None:
        """Handle AppendEntries."""
        state, log = self.state, self.state.log
        if message.term < state.term:
            self._out.send(sender, AppendReply(state.term, False, log.last_index, message.probe))
            return
        if not self._snapshot_matches(message):
            state.see_term(message.term, f"AppendEntries from {self._out.name(sender)}")
            state.follow(sender, now)
            self._out.send(sender, AppendReply(state.term, False, 0, message.probe))
            return
        if not self._is_valid(message):
            return
        state.see_term(message.term, f"AppendEntries from {self._out.name(sender)}")
        state.follow(sender, now)
        entries = message.entries
        previous = message.prev_index
        if previous < log.snapshot_index:
            entries = tuple(entry for entry in entries if entry.index > log.snapshot_index)
            previous = max(previous, min(log.snapshot_index, message.prev_index + len(message.entries)))
            if previous < log.snapshot_index:
                self._out.send(sender, AppendReply(state.term, True, log.snapshot_index, message.probe))
                return
        elif log.term_at(previous) != message.prev_term:
            self._out.send(sender, AppendReply(state.term, False, self._conflict_hint(previous), message.probe))
            return
        for at, entry in enumerate(entries):
            term = log.term_at(entry.index)
            if term == entry.term:
                continue
            if term is not None:
                assert entry.index > state.commit, "a committed entry must not change"
                log.truncate_from(entry.index)
            log.append(entries[at:])
            break
        match = previous + len(entries)
        state.verified = max(state.verified, match)
        self.commit_to(message.commit)
        self._out.send(sender, AppendReply(state.term, True, match, message.probe))

    def _snapshot_matches(self, message: AppendEntries) -> bool:
        """Return True if our snapshot is known to be a prefix of the leader's log.

        That holds if our log has entries from the leader's force epoch, because commits are never undone within an
        epoch. A log from an older epoch may contain entries that the forced partition never had, so it is accepted only
        if a common entry proves that the logs match.
        """
        log, root = self.state.log, self.state.log.snapshot_index
        if self._shares_epoch(message.term):
            return True
        at = root - message.prev_index
        if at > len(message.entries):
            return False
        if at > 0:
            return message.entries[at - 1].term == log.snapshot_term
        return at < 0 or message.prev_term == log.snapshot_term  # entries after our snapshot are compared anyway

    def _is_valid(self, message: AppendEntries) -> bool:
        """Return False if a correct leader cannot have sent this message."""
        state = self.state
        if state.leads and message.term == state.term:
            return False  # we are the only leader of this term
        for at, entry in enumerate(message.entries, message.prev_index + 1):
            if entry.index != at or entry.term > message.term:
                return False
            known = state.log.term_at(at) if at <= state.commit else None
            if known is not None and known != entry.term:
                return False  # a committed entry never changes
        return True

    def _conflict_hint(self, previous: int) -> int:
        log = self.state.log
        if previous > log.last_index:
            return log.last_index
        term = log.term_at(previous)
        while previous > log.snapshot_index and log.term_at(previous) == term:
            previous -= 1
        return max(previous, log.snapshot_index)

    def commit_to(self, leader_commit: int) -> bool:
        """Advance the commit index to the leader's, as far as our log is known to match. Return True if it moved."""
        index = min(leader_commit, self.state.verified, self.state.log.last_index)
        if index <= self.state.commit:
            return False
        self.state.commit = index
        return True

    def install(self, now: Instant, sender: NodeId, message: InstallSnapshot) -> None:
        """Handle InstallSnapshot."""
        state, log = self.state, self.state.log
        if message.term < state.term:
            self._out.send(sender, AppendReply(state.term, False, log.last_index, message.probe))
            return
        if state.leads and message.term == state.term:
            return
        state.see_term(message.term, f"InstallSnapshot from {self._out.name(sender)}")
        state.follow(sender, now)
        index = message.last_index
        if index > state.commit or not self._extends_ours(message):
            if not self.install_database(message.database):
                return
            snapshot = RaftSnapshot(index, message.last_term, message.configuration, message.database)
            keep: tuple[Entry, ...] = ()
            if log.term_at(index) == message.last_term:
                keep = log.entries_from(index + 1, log.length)
            log.replace(snapshot, keep)
            state.commit = index
            reason = f"the leader, {self._out.name(sender)}, has compacted the entries that this node lacks"
            self._out.fact(FactKind.SNAPSHOT_INSTALLED, reason, index=index, term=message.last_term)
        state.verified = max(state.verified, index)
        self._out.send(sender, AppendReply(state.term, True, max(index, 0), message.probe))

    # Without a leader

    def nomination(self, last_index: int, last_term: int) -> Nominate:
        """Build a Nominate with the entries missing from a log that ends at (last_index, last_term).

        At most MAX_ENTRIES are included. If the logs diverge, they differ only in a few uncommitted entries.
        """
        log = self.state.log
        previous = last_index
        if log.term_at(last_index) != last_term:
            previous = min(last_index, log.last_index) - MAX_ENTRIES // 2
        whole = previous < log.snapshot_index
        previous = max(previous, log.snapshot_index)
        entries = log.entries_from(previous + 1, MAX_ENTRIES)
        lacks = AppendEntries(self.state.term, previous, log.term_at(previous) or 0, 0, entries, 0)
        return Nominate(lacks, self._snapshot_message(0) if whole else None)

    def adopt_nomination(self, sender: NodeId, message: Nominate) -> None:
        """Adopt the log in a nomination if it is newer than ours."""
        log, theirs, whole = self.state.log, message.entries, message.snapshot
        if whole is not None:
            snapshot = RaftSnapshot(whole.last_index, whole.last_term, whole.configuration, whole.database)
            if (theirs.prev_index, theirs.prev_term) == (snapshot.index, snapshot.term):
                self.adopt_log(snapshot, theirs.entries, self._out.name(sender))
        elif log.snapshot is not None and log.term_at(theirs.prev_index) == theirs.prev_term:
            self.adopt_log(log.snapshot, theirs.entries, self._out.name(sender))

    def adopt_log(self, snapshot: RaftSnapshot, entries: tuple[Entry, ...], source: str) -> None:
        """Adopt another log if it is newer than ours, in which case it contains every committed entry.

        `entries` follow `snapshot`, or an entry that both logs have. `source` names the log's origin. `verified` is
        reset because the leader of our term may return, and our log may no longer match that leader's.
        """
        state, log = self.state, self.state.log
        last = entries[-1] if entries else snapshot
        if (last.term, last.index) <= (log.last_term, log.last_index):
            return
        if snapshot.index > state.commit:
            if not self.install_database(snapshot.database):
                return
        elif any(log.snapshot_index < e.index <= state.commit and log.term_at(e.index) != e.term for e in entries):
            return  # invalid input: a committed entry never changes
        ours = f"{log.last_term}:{log.last_index}"
        reason = f"the log of {source} ends at {last.term}:{last.index}; this node's ends at {ours}"
        self._out.fact(FactKind.SNAPSHOT_INSTALLED, reason, index=last.index, term=last.term)
        state.verified = 0
        if snapshot.index > state.commit:
            log.replace(snapshot, entries)
            state.commit = snapshot.index
            return
        for at, entry in enumerate(entries):
            if log.term_at(entry.index) == entry.term or entry.index <= log.snapshot_index:
                continue
            if entry.index <= log.last_index:
                log.truncate_from(entry.index)
            log.append(entries[at:])
            return

    def _extends_ours(self, message: InstallSnapshot) -> bool:
        """Return True if a snapshot within our committed range agrees with our log. See `_snapshot_matches`."""
        return self._shares_epoch(message.term) or self.state.log.term_at(message.last_index) == message.last_term

    def _shares_epoch(self, term: int) -> bool:
        log = self.state.log
        known = epoch_of(log.last_term) == epoch_of(term) or self.state.verified >= log.snapshot_index
        return log.snapshot is None or known

    def compact(self, database: Callable[[], bytes], limit: int) -> None:
        """Snapshot the database at the commit index if the log has more than `limit` entries."""
        log = self.state.log
        if log.length <= limit or self.state.commit <= log.snapshot_index:
            return
        index = self.state.commit
        if len(log.quorums_at(index)) > 1:
            return  # a snapshot holds only one configuration; wait for the change to finish
        if self._out.is_unsaved(index):
            return  # a sole voter commits before saving; wait until the entry is stored and can be verified
        term = log.term_at(index)
        assert term is not None, "the committed entry must be in the log"
        log.compact(RaftSnapshot(index, term, log.configuration_at(index), database()))
        reason = (
            f"the log had more than {limit} entries" if limit else "the cluster, its networks or its timing changed"
        )
        self._out.fact(FactKind.SNAPSHOT_TAKEN, reason, index=index)


__all__ = ["MAX_ENTRIES", "Progress", "Replication"]
