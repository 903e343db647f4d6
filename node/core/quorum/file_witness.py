"""The file share or cloud witness as a Raft voter (decision 0014).

This witness stores no log. It stores a tag instead: the term and index of the newest entry that it may have helped to
commit. It never votes for a node whose log is older than the tag, and it counts as a replica of an entry once the tag
covers that entry.

The leader raises the tag at the start of a term, after the voter set changes, and when the nodes alone cannot commit an
entry. See `file_arbitration` for how a node acquires the file.

Source of the refusal to form a cluster from a stale database: Microsoft Learn, "Failover Clustering system log events",
event 1561.
"""

from collections.abc import Callable
from functools import partial

from model.cluster.definition import FileWitnessKind, WitnessResource
from model.cluster.vocabulary import Instant
from model.cluster.votes import Configuration, VoterTest, has_quorum
from model.history.facts import FactKind
from node.core.database.context import NodeContext
from node.core.interface.procedure import Procedures
from node.core.membership.heartbeats import NEVER
from node.core.raft.election import Election
from node.core.raft.replication import Replication
from node.core.raft.state import RaftState

from .file_arbitration import LockOwner, Tag, TagRecord, VersionedRecord, change, defend, give_up, hold
from .witness import TIMER, ArbitrationResult, HoldState, Witness

COMMIT_WAIT_DELAYS = 3  # heartbeat intervals to wait for reachable followers before using the witness to commit
RETRIES_PER_INTERVAL = 4  # retry a failed check this many times per interval, so one lost message is tolerated


def _cloud_failure_kind(held: ArbitrationResult) -> FactKind:
    """Return the fact kind for a failed call to a cloud witness."""
    return FactKind.CLOUD_WITNESS_BARRED if held is ArbitrationResult.BARRED else FactKind.CLOUD_WITNESS_UNREACHABLE


class FileWitness(Witness):
    """One node's access to a file share or cloud witness."""

    def __init__(
        self,
        context: NodeContext,
        *,
        resource: WitnessResource,
        state: RaftState,
        replication: Replication,
        election: Election,
        procedures: Procedures,
        is_present: VoterTest,
        on_progress: Callable[[Instant], None],
    ) -> None:
        super().__init__(
            context,
            state=state,
            replication=replication,
            election=election,
            procedures=procedures,
            on_progress=on_progress,
        )
        self._resource = resource
        self._kind = resource.kind
        self._me = LockOwner(state.me, context.incarnation)
        self._is_present = is_present
        self._seen: VersionedRecord | None = None
        self._tagged_configuration: Configuration | None = None  # the configuration when the tag was last raised
        self._refused_tag: Tag = (0, 0)
        self._tried = NEVER
        self._failing = False
        self._helps_commit = False  # reachable followers are too slow, so the witness helps to commit
        self._pause_until = NEVER  # back off after a failed write

    @property
    def challenge(self) -> int:
        return self._timing.arbitration_delay

    @property
    def _configured_interval(self) -> int:
        return self._timing.witness_call

    def usable(self, now: Instant) -> bool:
        """Return True if the witness is held, recently verified, and written in this term. This witness never lags."""
        return self._counts(now)

    def ready(self, now: Instant) -> bool:
        """Return `usable(now)`: this witness has no log to catch up on."""
        return self._counts(now)

    # Arbitration

    def _begin(self, now: Instant) -> None:
        self.hold = HoldState.ARBITRATING
        self._tried = now
        needed = partial(self._needed, now)
        self._stated_us = self.challenge
        steps = hold(self._out, self._me, self._stated_us, self._may_form, needed)
        self._procedures.start(now, "witness-hold", steps, self._held)

    def _reacquire(self, now: Instant) -> None:
        self._end_hold()
        self._begin(now)

    def _verify_ownership(self, now: Instant) -> None:
        self._procedures.start(now, "witness-hold", defend(self._out, self._me), self._held)

    def _may_form(self, tag: Tag) -> bool:
        log = self._state.log
        return self._state.leads or tag <= (log.last_term, log.last_index)

    def _held(self, now: Instant, outcome: tuple[ArbitrationResult, VersionedRecord | None, Instant]) -> None:
        held, seen, checked_at = outcome
        candidate, self._candidate = self._candidate, False
        if held is not ArbitrationResult.YES or seen is None:
            self._forget()
            self._record_failure(held, seen, candidate)
            retry_us = self.challenge if held is ArbitrationResult.NO else self._timing.witness_restart
            self._not_held(now, held, candidate, retry_us)
            return
        fresh = self._seen is None
        self._seen = seen
        self.hold = HoldState.HELD
        self.defended_at = checked_at
        self._failing = False
        self._out.timer(TIMER, now + self._interval)
        record = seen.record
        if fresh:
            self._written_term = 0
            reason = f"this node locked the witness; its tag is {record.tag_term}:{record.tag_index}"
            self._out.fact(FactKind.WITNESS_HELD, reason, term=record.term)
        self._state.see_term(record.term, "reported by the witness")
        self._now_held(now, candidate)

    def _record_failure(self, held: ArbitrationResult, seen: VersionedRecord | None, candidate: bool) -> None:
        """Record why arbitration failed, using the matching Windows Server event. Repeats are suppressed."""
        cloud = self._kind is FileWitnessKind.CLOUD
        fact = self._out.fact
        if held is ArbitrationResult.BEHIND and seen is not None:
            if seen.record.tag != self._refused_tag:
                self._refused_tag = seen.record.tag
                log, (term, index) = self._state.log, seen.record.tag
                ours = f"{log.last_term}:{log.last_index}"
                reason = (
                    f"the witness has seen log entry {term}:{index}, but this node's log ends at {ours}; start "
                    "a node with a newer database"
                )
                fact(FactKind.WITNESS_NEWER, reason, term=term, index=index)
        elif held is ArbitrationResult.NO:
            reason = "another node holds the witness and defended it"
            fact(FactKind.WITNESS_REFUSED if cloud else FactKind.WITNESS_NOT_WON, reason)
        elif held is ArbitrationResult.NEEDLESS:
            fact(FactKind.WITNESS_REFUSED, held.value)
        elif candidate:
            fact(FactKind.WITNESS_MISSING, f"{held.value}, and its vote is needed for quorum")
        elif not self._failing:
            self._failing = True
            fact(_cloud_failure_kind(held) if cloud else FactKind.WITNESS_NOT_ONLINE, held.value)

    # Voting and raising the tag

    def cast(self, now: Instant, term: int) -> None:
        """Write the witness's vote for this node in `term`, if our log is at least as new as the tag."""
        if self.hold is not HoldState.HELD or self._seen is None or self._procedures.active("witness-write"):
            return

        def voted(record: TagRecord) -> TagRecord | None:
            free = record.term < term or (record.term == term and record.vote == self._state.me)
            if record.owner != self._me or not free or not self._may_form(record.tag):
                return None
            return record.voted(term, self._state.me).defended()

        def done(at: Instant, result: VersionedRecord | ArbitrationResult) -> None:
            if isinstance(result, VersionedRecord):
                self._seen = result
                self._election.on_witness_vote(at, term)
            else:
                self._write_failed(at, result)

        self._procedures.start(now, "witness-write", change(self._out, self._seen, voted), done)

    def replicate(self, now: Instant) -> None:
        """Raise the tag at the start of a term, after the voter set changes, or when needed to commit an entry."""
        state, seen = self._state, self._seen
        if (
            not state.leads
            or self.hold is not HoldState.HELD
            or seen is None
            or self._procedures.active("witness-write")
        ):
            return
        if now < self._pause_until:
            return
        tag, votes = self._target_tag(now), state.log.configuration_at(state.commit)
        if self._written_term == state.term and tag <= seen.record.tag:
            return
        term = state.term

        def raised(record: TagRecord) -> TagRecord | None:
            if record.owner != self._me or record.term > term:
                return None
            new = record if record.term == term else record.voted(term, state.me)
            return new.raised(tag).defended()

        def done(at: Instant, result: VersionedRecord | ArbitrationResult) -> None:
            if isinstance(result, VersionedRecord):
                self._tagged_configuration = votes
                self._raised(at, result, term)
            else:
                self._write_failed(at, result)

        self._procedures.start(now, "witness-write", change(self._out, seen, raised), done)

    def _target_tag(self, now: Instant) -> Tag:
        """Return the tag that the witness should have.

        After the term or voter set changes, this is the commit index. It is higher only if that would commit an entry.
        """
        state = self._state
        index = 0
        if self._written_term != state.term or state.log.configuration_at(state.commit) != self._tagged_configuration:
            index = state.commit
        if self._needed_to_commit(now):
            for configuration in state.log.quorums:
                held = self._replication.held_by_quorum(configuration, witness_match=state.log.last_index)
                if configuration.witness and state.log.term_at(held) == state.term:
                    index = max(index, held)
        return state.log.term_at(index) or 0, index

    def _needed_to_commit(self, now: Instant) -> bool:
        """Return True if the nodes cannot commit without the witness, because too few are reachable or they are slow.

        Once the nodes have been slow, the witness keeps helping until they hold every committed entry.
        """
        quorums, replication = self._state.log.quorums, self._replication
        if not any(configuration.witness for configuration in quorums):
            return False
        if replication.stalled(now, COMMIT_WAIT_DELAYS * self._timing.delay):
            self._helps_commit = True
        elif self._helps_commit:
            held = max(replication.held_by_quorum(configuration, witness_match=0) for configuration in quorums)
            self._helps_commit = held < self._state.commit
        return self._helps_commit or not has_quorum(quorums, self._is_present, witness=False)

    def _raised(self, now: Instant, seen: VersionedRecord, term: int) -> None:
        self._seen = seen
        if not self._state.leads or self._state.term != term:
            return
        self._written_term = term
        record = seen.record
        self._replication.witness_match = record.tag_index if record.tag_term == term else 0
        self._on_progress(now)
        self.replicate(now)

    def poll(self, now: Instant) -> None:
        """Raise the tag if that is needed to commit an entry, or arbitrate again if the witness's vote is needed."""
        if self.hold is HoldState.HELD:
            self.replicate(now)
        elif (
            self.hold is HoldState.NONE
            and self.wanted
            and now - self._tried >= self.challenge
            and self._needed_to_commit(now)
        ):
            self._begin(now)

    def _write_failed(self, now: Instant, why: ArbitrationResult) -> None:
        """Back off after a failed write. If the result is NO, check ownership now instead of at the next interval."""
        self._pause_until = Instant(now + self._timing.delay)
        if why is ArbitrationResult.NO:
            self._procedures.cancel("witness-defend")
            if self.hold is HoldState.HELD:
                self._procedures.start(now, "witness-defend", defend(self._out, self._me), self._defended)
        elif (
            why is ArbitrationResult.UNREADABLE and self.hold is HoldState.HELD
        ):  # a candidate finds out through its own verification
            self._offline(now, why)

    # Defence and release

    def timer(self, now: Instant) -> None:
        if self.hold is HoldState.HELD:
            if not self._procedures.active("witness-defend"):
                steps = defend(self._out, self._me)
                self._procedures.start(now, "witness-defend", steps, self._defended)
            self._out.timer(TIMER, now + self._interval)
        elif self.hold is HoldState.NONE and self.wanted:
            self._begin(now)

    def _defended(self, now: Instant, outcome: tuple[ArbitrationResult, VersionedRecord | None, Instant]) -> None:
        held, seen, checked_at = outcome
        self._verifying = False
        if self.hold is not HoldState.HELD:
            return
        if held is ArbitrationResult.YES and seen is not None:
            self.defended_at = checked_at
            self._failing = False
            if not self._procedures.active("witness-write"):
                self._seen = seen
            self.replicate(now)
            self._catch_up(now)
        elif held is ArbitrationResult.NO:
            self._end_hold()
            self._out.fact(FactKind.WITNESS_LOST, "another node holds the witness's lock")
            self._out.timer(TIMER, now + self.challenge)
        else:
            self._check_failed(now, held)

    def _check_failed(self, now: Instant, why: ArbitrationResult) -> None:
        """Retry a failed check, or take the witness offline once our lease on it has expired."""
        if not self._failing:
            self._failing = True
            cloud = self._kind is FileWitnessKind.CLOUD
            kind = _cloud_failure_kind(why) if cloud else FactKind.WITNESS_CHECK_FAILED
            self._out.fact(kind, why.value)
        if now >= self.lease_until() or why is ArbitrationResult.UNREADABLE:
            self._offline(now, why)
        else:
            self._out.timer(TIMER, now + self._interval // RETRIES_PER_INTERVAL)

    def _offline(self, now: Instant, why: ArbitrationResult) -> None:
        """Mark the witness as failed. It is retried after WitnessRestartInterval, or when its vote is needed."""
        self._end_hold()
        restart_us = self._timing.witness_restart
        self._out.fact(FactKind.WITNESS_OFFLINE, f"{why.value}; retrying in {restart_us // 1_000_000} s")
        self._tried = now
        self._out.timer(TIMER, now + restart_us)
        self._on_progress(now)

    def _end_hold(self) -> None:
        self._procedures.cancel("witness-write")
        self._procedures.cancel("witness-defend")
        self._forget()

    def _forget(self) -> None:
        super()._forget()
        self._helps_commit = False
        self._seen = None
        self._tagged_configuration = None

    def release(self, now: Instant) -> None:
        seen = self._seen
        if self.hold is not HoldState.HELD or seen is None:
            return
        self._end_hold()
        self.hold = HoldState.RELEASING
        steps = give_up(self._out, seen, self._me)
        self._procedures.start(now, f"witness-release:{self._resource}", steps, self._released)
