"""The file share and the cloud witness: a voter that has no copy of the log, but knows how new the newest one was.

Decides when its vote and its tag are written (decision 0014). It votes for nobody whose log is older than its tag, and
an entry counts as known to it once its tag says so.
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

# ----------------------------------------------------------------------------------------------------------------------
# Challenge and defence on a witness that is a file: the steps by which one node comes to hold it, and keeps it.
#
# The file is written only over the version that was read, so the version decides, by compare-and-write. A challenger
# writes its name, waits ArbitrationDelay, and takes the file only if nothing was written meanwhile; a living owner has
# removed the name by then. A write without an answer is looked up, never assumed, and may safely be written again: of
# two writes over one version only one is carried out.
#
# The file (`TagRecord`) says who holds the witness, whom it voted for, and a tag in the place of a database: how new
# the newest log was that the witness helped to commit. The tag never falls.

Tag: TypeAlias = tuple[int, int]
"""Term and index of a log entry."""


@dataclass(frozen=True, slots=True)
class Owner:
    """A node in one life of its service. Node NO_NODE: nobody."""

    node: NodeId
    incarnation: Incarnation


FREE = Owner(NO_NODE, Incarnation(0))


@dataclass(frozen=True, slots=True)
class TagRecord:
    """The whole file. `challenger`: who waits to see whether the owner still lives."""

    owner: Owner
    challenger: Owner
    term: int
    vote: NodeId
    tag_term: int
    tag_index: int

    @staticmethod
    def blank() -> TagRecord:
        """A witness that nobody has used."""
        return TagRecord(FREE, FREE, 0, NO_NODE, 0, 0)

    def encode(self) -> bytes:
        """Its bytes."""
        return dump(self)

    @staticmethod
    def decode(data: bytes) -> TagRecord | None:
        """The record in a file, or None when it is not one."""
        return _decoded(data)

    @property
    def tag(self) -> Tag:
        """Term and index of the newest entry it may have helped to commit."""
        return self.tag_term, self.tag_index

    def defended(self) -> TagRecord:
        """The same without a challenger."""
        return replace(self, challenger=FREE)

    def voted(self, term: int, vote: NodeId) -> TagRecord:
        """The same with a vote in a term."""
        return replace(self, term=term, vote=vote)

    def raised(self, tag: Tag) -> TagRecord:
        """The same with a tag that is not lower."""
        term, index = max(self.tag, tag)
        return replace(self, tag_term=term, tag_index=index)


@lru_cache(maxsize=8)  # its owner reads the file every few seconds, and mostly finds what it found before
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
    """A record and the version it stands under."""

    record: TagRecord
    version: str


def look() -> ShareSteps[Seen | ArbitrationResult]:
    """Read the file; the reason in the place of a record when it cannot be read."""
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
    """Write what `to` makes of the record that stands there, looking again when it has changed.

    Whatever an owner writes removes a challenger. NO when `to` gives None: what stands there is not ours to change (any
    more).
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
        out.fact(FactKind.WITNESS_DEFENDED, f"node {challenger.node} challenged for it", challenger=challenger.node)


def hold(
    out: Outbox, me: Owner, delay_us: int, may_form: Callable[[Tag], bool], needed: Callable[[], bool]
) -> ShareSteps[tuple[ArbitrationResult, Seen | None, Instant]]:
    """Take the file if nobody holds it; otherwise challenge its owner, and take it only if it did not defend.

    It is written even if it is ours already. That changes its version, so a write of an older hold that is still under
    way, and may give the witness up, comes to nothing. `may_form`: whether our log is as new as the tag. The instant is
    when the proof that it is ours was asked for.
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
            continue  # changed: somebody was first, or lives; unknown: look what became of it
        if challenged != NO_FILE:
            return ArbitrationResult.NO, found, asked  # its owner defended, or another challenger was first
        if not told:
            told = True
            reason = f"node {record.owner.node} holds it; it has {delay_us // 1000} ms to defend"
            out.fact(FactKind.WITNESS_CHALLENGED, reason, holder=record.owner.node)
        if record.challenger == FREE:
            answer = yield ShareCall(WriteFile(replace(record, challenger=me).encode(), found.version))
            if answer.outcome is not ShareOutcome.DONE:
                continue
            challenged = answer.version
        else:
            challenged = found.version  # somebody waits already; whoever has waited long enough takes it
        yield Wait(delay_us)
    return ArbitrationResult.NO_PATH, None, out.now


def defend(out: Outbox, me: Owner) -> ShareSteps[tuple[ArbitrationResult, Seen | None, Instant]]:
    """See that we still hold it, and remove a challenger. The instant is when the proof was asked for."""
    asked = out.now
    found = yield from look()
    if isinstance(found, ArbitrationResult):
        return found, None, asked
    if found.record.owner != me:
        return ArbitrationResult.NO, found, asked
    done = yield from change(out, found, lambda record: record.defended() if record.owner == me else None)
    return (done, None, asked) if isinstance(done, ArbitrationResult) else (ArbitrationResult.YES, done, asked)


def give_up(out: Outbox, seen: Seen, me: Owner) -> ShareSteps[None]:
    """Let whoever needs the witness have it at once."""

    def free(record: TagRecord) -> TagRecord | None:
        return replace(record, owner=FREE, challenger=FREE) if record.owner == me else None

    yield from change(out, seen, free)


# ----------------------------------------------------------------------------------------------------------------------
# The witness as a voter.

PATIENCE_DELAYS = 3  # entries wait that long for a node that is heard before the witness stands in for it
RETRIES_A_LOOK = 4  # a failed check is repeated so many times as often: one lost message is no failed witness


def _silence(held: ArbitrationResult) -> FactKind:
    """Why a cloud witness gives no answer that can be used."""
    return FactKind.CLOUD_WITNESS_BARRED if held is ArbitrationResult.BARRED else FactKind.CLOUD_WITNESS_UNREACHABLE


class FileWitness(Witness):
    """One node's side of a witness that is a file."""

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
        self._told: Configuration | None = None  # the votes in force when the tag was last raised
        self._refused_tag: Tag = (0, 0)
        self._tried = NEVER
        self._failing = False
        self._stands_in = False  # entries have waited in vain for nodes that are heard: they wait no more
        self._pause_until = NEVER  # a write had no answer: not again with every event

    def usable(self, now: Instant) -> bool:
        """As leader: held, written in our term and proven recently; it has no log that could be behind."""
        return self._counts(now)

    def ready(self, now: Instant) -> bool:
        """As leader: the same, for what is committed needs no copy there before its vote is added."""
        return self._counts(now)

    # arbitration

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
            reason = f"its lock is ours; its tag is {record.tag_term}:{record.tag_index}"
            self._out.fact(FactKind.WITNESS_HELD, reason, term=record.term)
        self._state.see_term(record.term, "the witness is in it")
        self._now_held(now, candidate)

    def _tell(self, held: ArbitrationResult, seen: Seen | None, candidate: bool) -> None:
        """Say once why the witness is not ours, under the id of the product."""
        cloud = self._kind is FileWitnessKind.CLOUD
        fact = self._out.fact
        if held is ArbitrationResult.BEHIND and seen is not None:
            if seen.record.tag != self._refused_tag:
                self._refused_tag = seen.record.tag
                log, (term, index) = self._state.log, seen.record.tag
                ours = f"{log.last_term}:{log.last_index}"
                reason = f"it knows of a database up to {term}:{index}, ours ends at {ours}; start a node that has it"
                fact(FactKind.WITNESS_NEWER, reason, term=term, index=index)
        elif held is ArbitrationResult.NO:
            reason = "another node holds it and defended it"
            fact(FactKind.WITNESS_REFUSED if cloud else FactKind.WITNESS_NOT_WON, reason)
        elif held is ArbitrationResult.NEEDLESS:
            fact(FactKind.WITNESS_REFUSED, held.value)
        elif candidate:
            fact(FactKind.WITNESS_MISSING, f"{held.value}, and no quorum without its vote")
        elif not self._failing:
            self._failing = True
            fact(_silence(held) if cloud else FactKind.WITNESS_NOT_ONLINE, held.value)

    # voting and writing

    def cast(self, now: Instant, term: int) -> None:
        """Write our vote of `term`; it counts when it stands there, and only for a log as new as the tag."""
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
        """As leader: raise the tag when an entry needs it, when votes have changed, and at the beginning of a term."""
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
        """What the tag should say: what is committed, when votes or the term have changed; more only if that alone
        commits an entry.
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
        """Whether the nodes alone cannot commit: too few are heard, or entries wait although they are.

        Patience is lost once, not for each entry: until the nodes alone hold what is committed, the witness stands in.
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
        """As leader, after every event: raise the tag if an entry needs it; try again if the vote is needed."""
        if self.hold is HoldState.HELD:
            self.replicate(now)
        elif self.hold is HoldState.NONE and self.wanted and now - self._tried >= self.challenge and self._short(now):
            self._begin(now)

    def _write_failed(self, now: Instant, why: ArbitrationResult) -> None:
        """NO: the file is not ours any more. No answer: the next look tells, and whoever waits for the write tries
        again.
        """
        self._pause_until = Instant(now + self._timing.delay)
        if why is ArbitrationResult.NO:
            self._procedures.cancel("witness-defend")
            if self.hold is HoldState.HELD:
                self._procedures.start(now, "witness-defend", defend(self._out, self._me), self._defended)
        elif (
            why is ArbitrationResult.UNREADABLE and self.hold is HoldState.HELD
        ):  # a candidate is looking again, and will find out
            self._offline(now, why)

    # keeping and giving back

    def timer(self, now: Instant) -> None:
        """Time to look whether somebody challenges, or to try again as leader."""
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
            self._out.fact(FactKind.WITNESS_LOST, "another node holds its lock")
            self._out.timer(TIMER, now + self.challenge)
        else:
            self._check_failed(now, held)

    def _check_failed(self, now: Instant, why: ArbitrationResult) -> None:
        """It did not answer: once nothing proves any more that it is ours, it is offline."""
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
        """The witness has failed: it is tried again after WitnessRestartInterval, or when its vote is needed."""
        self._end_hold()
        self._out.fact(FactKind.WITNESS_OFFLINE, f"{why.value}; it is tried again in {self._restart // 1_000_000} s")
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
        """We neither lead nor stand: let the leader have it without a challenge."""
        seen = self._seen
        if self.hold is not HoldState.HELD or seen is None:
            return
        self._end_hold()
        self.hold = HoldState.RELEASING
        steps = give_up(self._out, seen, self._me)
        self._procedures.start(now, "witness-release", steps, self._released)
