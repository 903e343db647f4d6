"""The file share or cloud witness as a Raft voter (decision 0014).

This witness stores no log. It stores a tag instead: the term and index of the newest entry that it may have helped to
commit. It never votes for a node whose log is older than the tag, and it counts as a replica of an entry once the tag
covers that entry.

The leader raises the tag at the start of a term, after a change of voters, and when the nodes alone cannot commit an
entry. See `file_arbitration` for how a node acquires the file.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import lru_cache, partial
from typing import TypeAlias

from model.cluster.definition import FileWitnessKind
from model.cluster.properties import Timing
from model.cluster.vocabulary import NO_NODE, Incarnation, Instant, NodeId
from model.cluster.votes import Configuration, VoterTest, has_quorum
from model.formats.canonical_json import Malformed, dump, load
from model.history.facts import FactKind
from model.storage.witness_file import NO_FILE, ReadFile, ShareOutcome, ShareReply, WriteFile
from model.values import value
from node.core.interface.outbox import Outbox
from node.core.interface.procedure import Procedures, ShareCall, ShareSteps, Wait
from node.core.membership.heartbeats import NEVER
from node.core.raft.election import Election
from node.core.raft.replication import Replication
from node.core.raft.state import RaftState

from .witness import TIMER, ArbitrationResult, HoldState, Witness

# SPLIT

Tag: TypeAlias = tuple[int, int]
"""Term and index of a log entry."""


@dataclass(frozen=True, slots=True)
class Owner:
    """One incarnation of a node. `FREE` stands for no node."""

    node: NodeId
    incarnation: Incarnation


FREE = Owner(NO_NODE, Incarnation(0))


@dataclass(frozen=True, slots=True)
class TagRecord:
    """The contents of the witness file. `challenger` is the node waiting to see whether the owner is alive."""

    owner: Owner
    challenger: Owner
    term: int
    vote: NodeId
    tag_term: int
    tag_index: int

    @staticmethod
    def blank() -> TagRecord:
        """Return the record of an unused witness."""
        return TagRecord(FREE, FREE, 0, NO_NODE, 0, 0)

    def encode(self) -> bytes:
        return dump(self)

    @staticmethod
    def decode(data: bytes) -> TagRecord | None:
        """Parse a witness file. Return None if it is invalid."""
        return _decoded(data)

    @property
    def tag(self) -> Tag:
        """The term and index of the newest entry that the witness may have helped to commit."""
        return self.tag_term, self.tag_index

    def defended(self) -> TagRecord:
        """Return a copy without a challenger."""
        return replace(self, challenger=FREE)

    def voted(self, term: int, vote: NodeId) -> TagRecord:
        """Return a copy with a new term and vote."""
        return replace(self, term=term, vote=vote)

    def raised(self, tag: Tag) -> TagRecord:
        """Return a copy whose tag is at least `tag`."""
        term, index = max(self.tag, tag)
        return replace(self, tag_term=term, tag_index=index)


@lru_cache(maxsize=8)  # the owner rereads the file every few seconds, and it rarely changes
def _decoded(data: bytes) -> TagRecord | None:
    try:
        record = load(TagRecord, data)
    except Malformed:
        return None
    numbers = (record.owner.node, record.owner.incarnation, record.term, record.vote, *record.tag)
    return record if min(numbers) >= 0 and record.tag_term <= record.term else None


ROUNDS = 8


@value
class Seen:
    """A record and the file version at which it was read or written."""

    record: TagRecord
    version: str


def look() -> ShareSteps[Seen | ArbitrationResult]:
    """Read the witness file. Return its record, or the reason why it could not be read."""
    return _seen((yield ShareCall(ReadFile())))


def _seen(answer: ShareReply) -> Seen | ArbitrationResult:
    if answer.outcome is ShareOutcome.UNKNOWN:
        return ArbitrationResult.NO_PATH
    if answer.outcome is ShareOutcome.BARRED:
        return ArbitrationResult.BARRED
    if answer.version == NO_FILE:
        return Seen(TagRecord.blank(), NO_FILE)
    record = TagRecord.decode(answer.data)
    return Seen(record, answer.version) if record is not None else ArbitrationResult.UNREADABLE


def change(
    out: Outbox, seen: Seen, to: Callable[[TagRecord], TagRecord | None]
) -> ShareSteps[Seen | ArbitrationResult]:
    """Write `to(record)` with compare-and-swap, rereading and retrying after a conflict.

    Return the stored record or the reason for failure. The result is NO if `to` returns None, which means that the
    record is not ours to change.
    """
    for _ in range(ROUNDS):
        new = to(seen.record)
        if new is None:
            return ArbitrationResult.NO
        if new == seen.record:
            return seen
        answer = yield ShareCall(WriteFile(new.encode(), seen.version))
        if answer.outcome is ShareOutcome.DONE:
            _note_defence(out, seen.record, new)
            return Seen(new, answer.version)
        found = (yield from look()) if answer.outcome is ShareOutcome.UNKNOWN else _seen(answer)
        if isinstance(found, ArbitrationResult):
            return found
        seen = found
    return ArbitrationResult.NO_PATH


def _note_defence(out: Outbox, before: TagRecord, after: TagRecord) -> None:
    challenger = before.challenger
    if challenger != FREE and after.challenger == FREE and after.owner == before.owner:
        out.fact(
            FactKind.WITNESS_DEFENDED,
            f"{out.name(challenger.node)} challenged for the witness",
            challenger=challenger.node,
        )


def hold(
    out: Outbox, me: Owner, delay_us: int, may_form: Callable[[Tag], bool], needed: Callable[[], bool]
) -> ShareSteps[tuple[ArbitrationResult, Seen | None, Instant]]:
    """Try to acquire the witness. Return the result, the record, and the time at which the proving write began.

    A free witness is taken immediately. Otherwise the owner is challenged and has `delay_us` to defend. `may_form`
    tests whether our log is as new as a tag. The file is written even if we already own it: the new version invalidates
    any delayed write, such as a release, from an earlier acquisition.
    """
    challenged, told = NO_FILE, False
    for _ in range(ROUNDS):
        found = yield from look()
        if isinstance(found, ArbitrationResult):
            return found, None, out.now
        record, asked = found.record, out.now
        if not needed():
            return ArbitrationResult.NEEDLESS, found, asked
        if record.owner.node in (NO_NODE, me.node) or found.version == challenged:
            if not may_form(record.tag):
                return ArbitrationResult.BEHIND, found, asked
            answer = yield ShareCall(WriteFile(replace(record, owner=me, challenger=FREE).encode(), found.version))
            if answer.outcome is ShareOutcome.DONE:
                return ArbitrationResult.YES, Seen(replace(record, owner=me, challenger=FREE), answer.version), asked
            continue  # a conflict or a timeout: reread to find out who owns the file
        if challenged != NO_FILE:
            return ArbitrationResult.NO, found, asked  # the owner defended, or another challenger won
        if not told:
            told = True
            reason = f"{out.name(record.owner.node)} holds the witness and has {delay_us // 1000} ms to defend it"
            out.fact(FactKind.WITNESS_CHALLENGED, reason, holder=record.owner.node)
        if record.challenger == FREE:
            answer = yield ShareCall(WriteFile(replace(record, challenger=me).encode(), found.version))
            if answer.outcome is not ShareOutcome.DONE:
                continue
            challenged = answer.version
        else:
            challenged = found.version  # join the existing challenge; the first to finish waiting wins
        yield Wait(delay_us)
    return ArbitrationResult.NO_PATH, None, out.now


def defend(out: Outbox, me: Owner) -> ShareSteps[tuple[ArbitrationResult, Seen | None, Instant]]:
    """Verify that we still own the file and remove any challenger. Also return when the check started."""
    asked = out.now
    found = yield from look()
    if isinstance(found, ArbitrationResult):
        return found, None, asked
    if found.record.owner != me:
        return ArbitrationResult.NO, found, asked
    done = yield from change(out, found, lambda record: record.defended() if record.owner == me else None)
    return (done, None, asked) if isinstance(done, ArbitrationResult) else (ArbitrationResult.YES, done, asked)


def give_up(out: Outbox, seen: Seen, me: Owner) -> ShareSteps[None]:
    """Release the witness so that another node can take it without a challenge."""

    def free(record: TagRecord) -> TagRecord | None:
        return replace(record, owner=FREE, challenger=FREE) if record.owner == me else None

    yield from change(out, seen, free)


# SPLIT

PATIENCE_DELAYS = 3  # heartbeat intervals to wait for reachable followers before using the witness to commit
RETRIES_A_LOOK = 4  # retry a failed check this much faster, so that one lost message does not fail the witness


def _silence(held: ArbitrationResult) -> FactKind:
    """Return the fact kind for a failed call to a cloud witness."""
    return FactKind.CLOUD_WITNESS_BARRED if held is ArbitrationResult.BARRED else FactKind.CLOUD_WITNESS_UNREACHABLE


class FileWitness(Witness):
    """One node's access to a file share or cloud witness."""

    __slots__ = (
        "_failing", "_is_present", "_kind", "_me", "_pause_until", "_refused_tag", "_restart", "_seen", "_stands_in",
        "_timing", "_told", "_tried",
    )  # fmt: skip

    def __init__(
        self,
        kind: FileWitnessKind,
        incarnation: Incarnation,
        state: RaftState,
        replication: Replication,
        election: Election,
        procedures: Procedures,
        is_present: VoterTest,
        timing: Timing,
        out: Outbox,
        on_progress: Callable[[Instant], None],
    ) -> None:
        super().__init__(
            state, replication, election, procedures, out, on_progress, timing.arbitration_delay, timing.witness_call
        )
        self._kind = kind
        self._me = Owner(state.me, incarnation)
        self._is_present = is_present
        self._timing = timing
        self._restart = timing.witness_restart
        self._seen: Seen | None = None
        self._told: Configuration | None = None  # the configuration in effect when the tag was last raised
        self._refused_tag: Tag = (0, 0)
        self._tried = NEVER
        self._failing = False
        self._stands_in = False  # reachable followers are too slow, so the witness helps to commit
        self._pause_until = NEVER  # back off after a failed write

    def usable(self, now: Instant) -> bool:
        """Return True if the witness is held, recently verified, and written in this term. It cannot lag."""
        return self._counts(now)

    def ready(self, now: Instant) -> bool:
        """Return `usable(now)`: this witness has no log to catch up on."""
        return self._counts(now)

    # Arbitration

    def _begin(self, now: Instant) -> None:
        self.hold = HoldState.ARBITRATING
        self._tried = now
        needed = partial(self._needed, now)
        steps = hold(self._out, self._me, self.challenge, self._may_form, needed)
        self._procedures.start(now, "witness-hold", steps, self._held)

    def _prove_again(self, now: Instant) -> None:
        self._procedures.start(now, "witness-hold", defend(self._out, self._me), self._held)

    def _may_form(self, tag: Tag) -> bool:
        log = self._state.log
        return self._state.leads or tag <= (log.last_term, log.last_index)

    def _held(self, now: Instant, outcome: tuple[ArbitrationResult, Seen | None, Instant]) -> None:
        held, seen, asked = outcome
        candidate, self._candidate = self._candidate, False
        if held is not ArbitrationResult.YES or seen is None:
            self._forget()
            self._tell(held, seen, candidate)
            self._not_held(now, held, candidate, self.challenge if held is ArbitrationResult.NO else self._restart)
            return
        fresh = self._seen is None
        self._seen = seen
        self.hold = HoldState.HELD
        self.defended_at = asked
        self._failing = False
        self._out.timer(TIMER, now + self._interval)
        record = seen.record
        if fresh:
            self._written_term = 0
            reason = f"this node locked the witness; its tag is {record.tag_term}:{record.tag_index}"
            self._out.fact(FactKind.WITNESS_HELD, reason, term=record.term)
        self._state.see_term(record.term, "reported by the witness")
        self._now_held(now, candidate)

    def _tell(self, held: ArbitrationResult, seen: Seen | None, candidate: bool) -> None:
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
            fact(_silence(held) if cloud else FactKind.WITNESS_NOT_ONLINE, held.value)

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

        def done(at: Instant, result: Seen | ArbitrationResult) -> None:
            if isinstance(result, Seen):
                self._seen = result
                self._election.witness_voted(at, term)
            else:
                self._write_failed(at, result)

        self._procedures.start(now, "witness-write", change(self._out, self._seen, voted), done)

    def replicate(self, now: Instant) -> None:
        """Raise the tag at the start of a term, after a change of voters, or when an entry needs it to commit."""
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
        tag, votes = self._due(now), state.log.configuration_at(state.commit)
        if self._written_term == state.term and tag <= seen.record.tag:
            return
        term = state.term

        def raised(record: TagRecord) -> TagRecord | None:
            if record.owner != self._me or record.term > term:
                return None
            new = record if record.term == term else record.voted(term, state.me)
            return new.raised(tag).defended()

        def done(at: Instant, result: Seen | ArbitrationResult) -> None:
            if isinstance(result, Seen):
                self._told = votes
                self._raised(at, result, term)
            else:
                self._write_failed(at, result)

        self._procedures.start(now, "witness-write", change(self._out, seen, raised), done)

    def _due(self, now: Instant) -> Tag:
        """Return the tag that the witness should have.

        This is the commit index after a change of term or voters. It is higher only if that would commit an entry.
        """
        state = self._state
        index = 0
        if self._written_term != state.term or state.log.configuration_at(state.commit) != self._told:
            index = state.commit
        if self._short(now):
            for configuration in state.log.quorums:
                held = self._replication.held_by_quorum(configuration, witness_match=state.log.last_index)
                if configuration.witness and state.log.term_at(held) == state.term:
                    index = max(index, held)
        return state.log.term_at(index) or 0, index

    def _short(self, now: Instant) -> bool:
        """Return True if the nodes cannot commit without the witness, because too few are reachable or they are slow.

        Once they have been slow, the witness keeps helping until they hold every committed entry.
        """
        quorums, replication = self._state.log.quorums, self._replication
        if not any(configuration.witness for configuration in quorums):
            return False
        if replication.stalled(now, PATIENCE_DELAYS * self._timing.delay):
            self._stands_in = True
        elif self._stands_in:
            held = max(replication.held_by_quorum(configuration, witness_match=0) for configuration in quorums)
            self._stands_in = held < self._state.commit
        return self._stands_in or not has_quorum(quorums, self._is_present, witness=False)

    def _raised(self, now: Instant, seen: Seen, term: int) -> None:
        self._seen = seen
        if not self._state.leads or self._state.term != term:
            return
        self._written_term = term
        record = seen.record
        self._replication.witness_match = record.tag_index if record.tag_term == term else 0
        self._on_progress(now)
        self.replicate(now)

    def look(self, now: Instant) -> None:
        """Raise the tag if an entry needs it, or arbitrate again if the witness's vote is needed."""
        if self.hold is HoldState.HELD:
            self.replicate(now)
        elif self.hold is HoldState.NONE and self.wanted and now - self._tried >= self.challenge and self._short(now):
            self._begin(now)

    def _write_failed(self, now: Instant, why: ArbitrationResult) -> None:
        """Back off after a failed write. After NO, check who owns the file; after a timeout, the next check does."""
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

    def _defended(self, now: Instant, outcome: tuple[ArbitrationResult, Seen | None, Instant]) -> None:
        held, seen, asked = outcome
        self._proves_again = False
        if self.hold is not HoldState.HELD:
            return
        if held is ArbitrationResult.YES and seen is not None:
            self.defended_at = asked
            self._failing = False
            if not self._procedures.active("witness-write"):
                self._seen = seen
            self.replicate(now)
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
            kind = _silence(why) if cloud else FactKind.WITNESS_CHECK_FAILED
            self._out.fact(kind, why.value)
        if now >= self.lease_until() or why is ArbitrationResult.UNREADABLE:
            self._offline(now, why)
        else:
            self._out.timer(TIMER, now + self._interval // RETRIES_A_LOOK)

    def _offline(self, now: Instant, why: ArbitrationResult) -> None:
        """Mark the witness as failed. It is retried after WitnessRestartInterval, or when its vote is needed."""
        self._end_hold()
        self._out.fact(FactKind.WITNESS_OFFLINE, f"{why.value}; retrying in {self._restart // 1_000_000} s")
        self._tried = now
        self._out.timer(TIMER, now + self._restart)
        self._on_progress(now)

    def _end_hold(self) -> None:
        self._procedures.cancel("witness-write")
        self._procedures.cancel("witness-defend")
        self._forget()

    def _forget(self) -> None:
        super()._forget()
        self._stands_in = False
        self._seen = None
        self._told = None

    def release(self, now: Instant) -> None:
        seen = self._seen
        if self.hold is not HoldState.HELD or seen is None:
            return
        self._end_hold()
        self.hold = HoldState.RELEASING
        steps = give_up(self._out, seen, self._me)
        self._procedures.start(now, "witness-release", steps, self._released)
