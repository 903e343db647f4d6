"""The record in a witness file, and the procedures that acquire, defend and update it.

Every write is a compare-and-swap on the file's version. A challenger writes its name, waits for ArbitrationDelay, and
takes the file only if the version is unchanged; a live owner removes the name before then. If a write times out, the
node rereads the file to find out whether it succeeded. Retrying is safe, because only one write per version can
succeed.

The record holds the owner, the witness's term and vote, and the witness's tag (a log position that never decreases).

Source of the wait: "ArbitrationDelay" in the Failover Cluster API reference. The record and its protocol are our own.
"""

from collections.abc import Callable
from functools import lru_cache
from typing import TypeAlias

from model.cluster.vocabulary import NO_NODE, Incarnation, Instant, NodeId
from model.formats import upgrades
from model.formats.canonical_json import Malformed, dump
from model.history.facts import FactKind
from model.storage.witness_file import NO_FILE, ReadFile, ShareOutcome, ShareReply, WriteFile
from model.values import Value, replace
from node.core.interface.outbox import Outbox
from node.core.interface.procedure import ShareCall, ShareSteps, Wait

from .witness import ArbitrationResult

Tag: TypeAlias = tuple[int, int]
"""The term and index of a log entry."""


class LockOwner(Value):
    """One incarnation of a node. `FREE` stands for no node."""

    node: NodeId
    incarnation: Incarnation


FREE = LockOwner(NO_NODE, Incarnation(0))


class TagRecord(Value):
    """The contents of the witness file. `challenger` is the node waiting to see whether the owner is alive."""

    owner: LockOwner
    challenger: LockOwner
    term: int
    vote: NodeId
    tag_term: int
    tag_index: int
    challenge_us: int = 0
    """How long a challenger must wait for the owner. It is 0 in a file from before format 13."""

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
        record = upgrades.load(TagRecord, data)
    except Malformed:
        return None
    numbers = (record.owner.node, record.owner.incarnation, record.term, record.vote, *record.tag, record.challenge_us)
    return record if min(numbers) >= 0 and record.tag_term <= record.term else None


ROUNDS = 8


class VersionedRecord(Value):
    """A record and the file version at which it was read or written."""

    record: TagRecord
    version: str


def read_record() -> ShareSteps[VersionedRecord | ArbitrationResult]:
    """Read the witness file. Return its record, or the reason why it could not be read."""
    return _seen((yield ShareCall(ReadFile())))


def _seen(reply: ShareReply) -> VersionedRecord | ArbitrationResult:
    if reply.outcome is ShareOutcome.UNKNOWN:
        return ArbitrationResult.NO_PATH
    if reply.outcome is ShareOutcome.BARRED:
        return ArbitrationResult.BARRED
    if reply.version == NO_FILE:
        return VersionedRecord(TagRecord.blank(), NO_FILE)
    record = TagRecord.decode(reply.data)
    return VersionedRecord(record, reply.version) if record is not None else ArbitrationResult.UNREADABLE


def change(
    out: Outbox, seen: VersionedRecord, to: Callable[[TagRecord], TagRecord | None]
) -> ShareSteps[VersionedRecord | ArbitrationResult]:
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
        reply = yield ShareCall(WriteFile(new.encode(), seen.version))
        if reply.outcome is ShareOutcome.DONE:
            _note_defence(out, seen.record, new)
            return VersionedRecord(new, reply.version)
        found = (yield from read_record()) if reply.outcome is ShareOutcome.UNKNOWN else _seen(reply)
        if isinstance(found, ArbitrationResult):
            return found
        seen = found
    return ArbitrationResult.NO_PATH


def _note_defence(out: Outbox, before: TagRecord, after: TagRecord) -> None:
    challenger = before.challenger
    if challenger != FREE and after.challenger == FREE and after.owner == before.owner:
        out.fact(
            FactKind.WITNESS_DEFENDED,
            f"{out.name(challenger.node)} tried to take over the witness",
            challenger=challenger.node,
        )


def hold(
    out: Outbox, me: LockOwner, delay_us: int, may_form: Callable[[Tag], bool], needed: Callable[[], bool]
) -> ShareSteps[tuple[ArbitrationResult, VersionedRecord | None, Instant]]:
    """Try to acquire the witness. Return the result, the record, and the time at which the confirming write began.

    A free witness is taken immediately. Otherwise the owner is challenged, and has the time that it wrote to the file
    to defend. `delay_us` is the time that we write. `may_form` tests whether our log is as new as a tag. The file is
    written even if we already own it: the new version invalidates any challenge, and any delayed write, such as a
    release, from an earlier acquisition.
    """
    challenged, recorded = NO_FILE, False
    for _ in range(ROUNDS):
        found = yield from read_record()
        if isinstance(found, ArbitrationResult):
            return found, None, out.now
        record, checked_at = found.record, out.now
        if not needed():
            return ArbitrationResult.NEEDLESS, found, checked_at
        if record.owner.node in (NO_NODE, me.node) or found.version == challenged:
            if not may_form(record.tag):
                return ArbitrationResult.BEHIND, found, checked_at
            ours = replace(record, owner=me, challenger=FREE, challenge_us=delay_us)
            reply = yield ShareCall(WriteFile(ours.encode(), found.version))
            if reply.outcome is ShareOutcome.DONE:
                return ArbitrationResult.YES, VersionedRecord(ours, reply.version), checked_at
            continue  # a conflict or a timeout: reread to find out who owns the file
        if challenged != NO_FILE:
            return ArbitrationResult.NO, found, checked_at  # the owner defended, or another challenger won
        wait_us = record.challenge_us or delay_us
        if not recorded:
            recorded = True
            owner = out.name(record.owner.node)
            reason = f"{owner} holds the witness and has {wait_us // 1000} ms to defend it"
            out.fact(FactKind.WITNESS_CHALLENGED, reason, holder=record.owner.node)
        if record.challenger == FREE:
            reply = yield ShareCall(WriteFile(replace(record, challenger=me).encode(), found.version))
            if reply.outcome is not ShareOutcome.DONE:
                continue
            challenged = reply.version
        else:
            challenged = found.version  # join the existing challenge; the first node to finish waiting wins
        yield Wait(wait_us)
    return ArbitrationResult.NO_PATH, None, out.now


def defend(out: Outbox, me: LockOwner) -> ShareSteps[tuple[ArbitrationResult, VersionedRecord | None, Instant]]:
    """Verify that we still own the file and remove any challenger. Also return when the check started."""
    checked_at = out.now
    found = yield from read_record()
    if isinstance(found, ArbitrationResult):
        return found, None, checked_at
    if found.record.owner != me:
        return ArbitrationResult.NO, found, checked_at
    done = yield from change(out, found, lambda record: record.defended() if record.owner == me else None)
    return (
        (done, None, checked_at) if isinstance(done, ArbitrationResult) else (ArbitrationResult.YES, done, checked_at)
    )


def give_up(out: Outbox, seen: VersionedRecord, me: LockOwner) -> ShareSteps[None]:
    """Release the witness so that another node can take it without a challenge."""

    def free(record: TagRecord) -> TagRecord | None:
        return replace(record, owner=FREE, challenger=FREE) if record.owner == me else None

    yield from change(out, seen, free)
