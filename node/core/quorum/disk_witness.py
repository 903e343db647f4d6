"""The disk witness as a Raft voter.

The node that holds the LUN's reservation acts for the witness. After winning it (`disk_arbitration`), the node reads
the stored term and log and adopts them if they are newer. As a candidate it writes the witness's vote to the header. As
leader it writes a full image once per term and then appends entries, which count towards commitment like a follower's.

Every acquisition uses a new reservation key, so the array rejects writes left over from an earlier one. See
`disk_witness_layout` for the on-disk format.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import ClassVar

from model.cluster.properties import Timing
from model.cluster.vocabulary import BLOCK_BYTES, Generation, Incarnation, Instant, LunId, PathName, ReservationKey
from model.history.facts import FactKind
from model.storage.scsi import Capacity, Read, ReadCapacity, Status, Write
from model.values import value
from node.core.fencing.reservation import Seen, give_up, look, preempt, register, reserve
from node.core.interface.messages import Entry
from node.core.interface.outbox import Outbox
from node.core.interface.procedure import Paths, Procedures, Steps, Wait, send_on_any_path, send_scsi
from node.core.interface.saved_state import Snapshot
from node.core.membership.heartbeats import NEVER
from node.core.raft.election import Election
from node.core.raft.replication import MAX_ENTRIES, Replication
from node.core.raft.state import RaftState

from .disk_witness_layout import (
    Header,
    blocks_of,
    decode_record,
    decode_snapshot,
    encode_record,
    new_image,
    record_bytes,
)
from .witness import TIMER, ArbitrationResult, HoldState, Witness

# SPLIT

GIVEN_UP = Generation(0)  # the key generation of an owner that released the witness; any node may preempt it
ROUNDS = 8
IO_BLOCKS = 128  # 64 KiB per command, like a typical disk driver


@value
class Content:
    """The header and log read from a witness. `snapshot` is None if no log was ever written."""

    header: Header
    snapshot: Snapshot | None
    entries: tuple[Entry, ...]
    next_lba: int


def hold(
    out: Outbox, paths: Paths, lun: LunId, key: ReservationKey, challenge_us: int, needed: Callable[[], bool]
) -> Steps[tuple[ArbitrationResult, tuple[PathName, ...]]]:
    """Try to acquire the witness. Return the result and the paths on which `key` is registered.

    An unused witness is reserved immediately. Otherwise the owner is challenged, and preempted only if it does not
    defend within `challenge_us`. `needed` is checked before each takeover; if it returns False, the owner keeps the
    witness. Only the returned paths can be used for writing.
    """
    mine = key.encode()
    registered: tuple[PathName, ...] = ()
    challenged: int | None = None
    may_reserve = False
    what: Seen | None = None
    registered, what, _ = yield from register(paths, lun, mine)
    for _ in range(ROUNDS):
        if not registered:
            return ArbitrationResult.NO_PATH, registered
        if what is None:
            what = yield from look(lambda: registered, lun)
        if what is None:
            return ArbitrationResult.NO_PATH, registered
        if mine not in what.keys:
            return ArbitrationResult.NO, registered  # the owner defended by removing our registration
        path = registered[0]
        if what.holder == mine:
            yield from _remove_others(path, lun, mine, what.keys)
            return ArbitrationResult.YES, registered
        if not needed():
            return ArbitrationResult.NEEDLESS, registered
        if what.holder is None and not may_reserve:
            may_reserve = True
            if (yield from _was_held(path, lun)):
                _note_loss(out, challenge_us)
                yield Wait(challenge_us)
        elif what.holder is None:
            yield from reserve(path, lun, mine)
        elif _may_be_taken(what.holder, key):
            yield from preempt(path, lun, mine, what.holder)
        elif challenged is None:
            challenged = what.holder
            _note_challenge(out, what.holder, challenge_us)
            yield Wait(challenge_us)
            if not needed():
                return ArbitrationResult.NEEDLESS, registered
            yield from preempt(path, lun, mine, challenged)  # fails if the owner defended or released; reread
        elif challenged != what.holder:
            return ArbitrationResult.NO, registered  # another challenger won and will remove our key
        else:
            yield from preempt(path, lun, mine, challenged)  # the first PREEMPT had no effect; retry
        what = None
    return ArbitrationResult.NO, registered


def _may_be_taken(holder: int, key: ReservationKey) -> bool:
    """Return True if no challenge is needed: the owner released the witness, or `holder` is our own old key."""
    parts = ReservationKey.decode(holder)
    return parts is not None and (parts.generation == GIVEN_UP or parts.node == key.node)


def _was_held(path: PathName, lun: LunId) -> Steps[bool]:
    """Return True if the witness has, or may have, been written.

    Owners never release the reservation, so a written witness without a holder means that the array lost it.
    """
    (answer,) = yield from send_scsi(path, lun, Read(0, 1))
    return not isinstance(answer.payload, bytes) or any(answer.payload)


def _note_loss(out: Outbox, challenge_us: int) -> None:
    reason = "the reservation was cleared, or lost when the array lost power"
    out.fact(
        FactKind.WITNESS_CHALLENGED, f"{reason}; waiting {challenge_us // 1000} ms for the previous owner to notice"
    )


def _note_challenge(out: Outbox, holder: int, challenge_us: int) -> None:
    owner = ReservationKey.decode(holder)
    name = out.name(owner.node) if owner is not None else f"key {holder:016x}"
    reason = f"{name} holds the witness and has {challenge_us // 1000} ms to defend it"
    out.fact(FactKind.WITNESS_CHALLENGED, reason, holder=f"{holder:016x}")


def _remove_others(path: PathName, lun: LunId, mine: int, keys: tuple[int, ...]) -> Steps[None]:
    for other in sorted(set(keys)):
        if other != mine:
            yield from preempt(path, lun, mine, other)


def defend(
    out: Outbox, paths: Paths, registered: Paths, lun: LunId, key: ReservationKey
) -> Steps[tuple[ArbitrationResult, Instant]]:
    """Verify that we still hold the reservation, and preempt every challenger.

    Return the result and the time at which the check started. PREEMPT is sent only on a `registered` path.
    """
    mine = key.encode()
    asked = out.now
    what = yield from look(paths, lun)
    if what is None:
        return ArbitrationResult.NO_PATH, asked
    if what.holder != mine:
        return ArbitrationResult.NO, asked
    others = [other for other in sorted(set(what.keys)) if other != mine]
    for other in others:
        path = registered()[0] if registered() else None
        if path is None or (yield from preempt(path, lun, mine, other)) is not Status.GOOD:
            return ArbitrationResult.NO_PATH, asked
        challenger = ReservationKey.decode(other)
        who = out.name(challenger.node) if challenger is not None else f"key {other:016x}"
        out.fact(FactKind.WITNESS_DEFENDED, f"{who} had registered as a challenger", challenger=f"{other:016x}")
    return ArbitrationResult.YES, asked


def write(paths: Paths, lun: LunId, lba: int, data: bytes) -> Steps[Status]:
    """Write whole blocks through to the medium on one path, and return the status.

    A write that times out is not retried, because it could still arrive after a newer one. The caller must reacquire
    the witness with a new key, which makes the array reject the delayed write.
    """
    step = IO_BLOCKS * BLOCK_BYTES
    up = paths()
    for at in range(0, len(data), step):
        if not up:
            return Status.UNKNOWN
        command = Write(lba + at // BLOCK_BYTES, data[at : at + step], True)
        status = (yield from send_scsi(up[0], lun, command))[0].status
        if status is not Status.GOOD:
            return status
    return Status.GOOD


def read(paths: Paths, lun: LunId) -> Steps[Content | None]:
    """Read the whole witness. Return None if the LUN is unreadable, or is neither a valid witness nor blank."""
    answers = yield from send_on_any_path(paths, lun, ReadCapacity(), Read(0, 1))
    capacity, block = answers[0].payload, answers[1].payload
    if not isinstance(capacity, Capacity) or not isinstance(block, bytes):
        return None
    if not any(block):
        return Content(Header.blank(capacity.blocks), None, (), 0)
    header = Header.decode(block)
    if header is None or header.end > capacity.blocks or header.area not in (0, 1):
        return None
    if header.snapshot_bytes == 0:
        return Content(header, None, (), 0)
    if header.log_start > header.end:
        return None
    data = yield from _read_blocks(paths, lun, header.start, header.log_start)
    snapshot = decode_snapshot(header, data) if data is not None else None
    if snapshot is None:
        return None
    return (yield from _read_log(paths, lun, header, snapshot))


def _read_blocks(paths: Paths, lun: LunId, start: int, end: int) -> Steps[bytes | None]:
    parts: list[bytes] = []
    for lba in range(start, end, IO_BLOCKS):
        payload = (yield from send_on_any_path(paths, lun, Read(lba, min(IO_BLOCKS, end - lba))))[0].payload
        if not isinstance(payload, bytes):
            return None
        parts.append(payload)
    return b"".join(parts)


def _read_log(paths: Paths, lun: LunId, header: Header, snapshot: Snapshot) -> Steps[Content | None]:
    entries: list[Entry] = []
    lba, offset, data = header.log_start, 0, b""
    while True:
        index = snapshot.index + len(entries) + 1
        found = decode_record(header, data, offset, index)
        if found is not None:
            entries.append(found[0])
            offset += found[1]
            continue
        missing = (record_bytes(data, offset) or BLOCK_BYTES) - (len(data) - offset)
        if missing <= 0 or lba >= header.end:
            return Content(header, snapshot, tuple(entries), header.log_start + offset // BLOCK_BYTES)
        end = min(lba + max(IO_BLOCKS, -(-missing // BLOCK_BYTES)), header.end)
        more = yield from _read_blocks(paths, lun, lba, end)
        if more is None:
            return None
        data += more
        lba = end


# SPLIT

LAG_DELAYS = 3  # heartbeat intervals that the witness may lag behind the commit index without losing its vote
HOLDS_A_LIFE = 4096  # spaces out key generations so that every acquisition in every incarnation has its own key


class DiskWitness(Witness):
    """One node's access to the disk witness."""

    has_copy: ClassVar[bool] = True

    __slots__ = (
        "_behind_since",
        "_content",
        "_cursor",
        "_gone",
        "_holds",
        "_key",
        "_lun",
        "_paths",
        "_registered",
        "_timing",
    )  # fmt: skip

    def __init__(
        self,
        lun: LunId,
        incarnation: Incarnation,
        state: RaftState,
        replication: Replication,
        election: Election,
        procedures: Procedures,
        paths: Paths,
        timing: Timing,
        out: Outbox,
        on_progress: Callable[[Instant], None],
    ) -> None:
        super().__init__(
            state, replication, election, procedures, out, on_progress, timing.challenge, timing.arbitration
        )
        self._lun = lun
        self._paths = paths
        self._timing = timing
        self._behind_since: Instant | None = None
        self._key: ReservationKey | None = None
        self._registered: tuple[PathName, ...] = ()
        self._gone: set[PathName] = set()  # paths that have failed since we started to register
        self._content: Content | None = None
        self._cursor = 0
        self._holds = incarnation * HOLDS_A_LIFE

    def usable(self, now: Instant) -> bool:
        """Return True if the witness is held, recently verified, and at most a few writes behind the log."""
        if not self._counts(now):
            self._behind_since = None  # measure the lag afresh once the witness is held again
            return False
        if self._replication.witness_match >= self._state.commit:
            self._behind_since = None
            return True
        if self._behind_since is None:
            self._behind_since = now
        return now - self._behind_since < LAG_DELAYS * self._timing.delay

    def ready(self, now: Instant) -> bool:
        """Return True if the witness is usable and has every committed entry."""
        return self.usable(now) and self._behind_since is None

    def _ours(self) -> tuple[PathName, ...]:
        """Return the paths that are up and registered. The array rejects writes on any other path."""
        return tuple(path for path in self._paths() if path in self._registered and path not in self._gone)

    def path_down(self, path: PathName) -> None:
        """Stop using a failed path. The array may have lost power, and our registration with it."""
        self._gone.add(path)

    # Arbitration

    def _begin(self, now: Instant) -> None:
        self.hold = HoldState.ARBITRATING
        self._gone = set()
        self._holds += 1
        self._key = ReservationKey(Generation(self._holds % 2**32), self._state.me)
        self._procedures.start(now, "witness-hold", self._hold_and_read(now, self._key), self._held)

    def _prove_again(self, now: Instant) -> None:
        assert self._key is not None
        self._procedures.start(now, "witness-hold", self._prove(self._key), self._held)

    def _hold_and_read(
        self, began: Instant, key: ReservationKey
    ) -> Steps[tuple[ArbitrationResult, Instant, Content | None]]:
        def needed() -> bool:
            return self._needed(began)

        result, registered = yield from hold(self._out, self._paths, self._lun, key, self.challenge, needed)
        self._registered = registered
        if result is not ArbitrationResult.YES:
            return result, NEVER, None
        asked = self._out.now
        content = yield from read(self._paths, self._lun)
        return (ArbitrationResult.YES if content is not None else ArbitrationResult.UNREADABLE), asked, content

    def _prove(self, key: ReservationKey) -> Steps[tuple[ArbitrationResult, Instant, Content | None]]:
        result, asked = yield from defend(self._out, self._paths, self._ours, self._lun, key)
        return result, asked, self._content

    def _held(self, now: Instant, outcome: tuple[ArbitrationResult, Instant, Content | None]) -> None:
        held, asked, content = outcome
        candidate, self._candidate = self._candidate, False
        if held is not ArbitrationResult.YES or content is None:
            self._content = None
            reason = "another node holds the witness and defended it" if held is ArbitrationResult.NO else held.value
            self._out.fact(FactKind.WITNESS_REFUSED, reason, lun=self._lun)
            self._not_held(now, held, candidate, self.challenge)
            return
        fresh = self._content is not content
        self._content = content
        self.hold = HoldState.HELD
        self.defended_at = asked
        self._out.timer(TIMER, now + self._interval)
        if fresh:
            self._written_term = 0
            reason = "this node reserved the witness disk and read its database"
            self._out.fact(FactKind.WITNESS_HELD, reason, lun=self._lun, term=content.header.term)
        self._adopt(content)
        self._now_held(now, candidate)

    def _adopt(self, content: Content) -> None:
        """Adopt the witness's term and log if they are newer than ours."""
        state = self._state
        state.see_term(content.header.term, "reported by the witness")
        if state.leads or state.superseded or content.snapshot is None:
            return
        self._replication.take_over(content.snapshot, content.entries, "the witness")

    # Voting and replication

    def cast(self, now: Instant, term: int) -> None:
        content = self._content
        if self.hold is not HoldState.HELD or content is None or self._procedures.active("witness-write"):
            return
        header = content.header
        if header.term > term or (header.term == term and header.vote != self._state.me):
            return
        voted = header.voted(term, self._state.me)
        steps = write(self._ours, self._lun, 0, voted.encode())

        def done(at: Instant, status: Status) -> None:
            if status is Status.GOOD:
                self._content = Content(voted, content.snapshot, content.entries, content.next_lba)
                self._election.witness_voted(at, term)
            else:
                self._write_failed(at, status)

        self._procedures.start(now, "witness-write", steps, done)

    def replicate(self, now: Instant) -> None:
        state, content = self._state, self._content
        if (
            not state.leads
            or self.hold is not HoldState.HELD
            or content is None
            or self._procedures.active("witness-write")
        ):
            return
        if content.header.term > state.term:
            return
        if self._written_term != state.term:
            self._write_image(now, content)
            return
        first = self._replication.witness_match + 1
        if first > state.log.last_index:
            return
        if first <= state.log.snapshot_index:
            self._write_image(now, content)
            return
        entries = state.log.entries_from(first, MAX_ENTRIES)
        data = b"".join(encode_record(content.header.epoch, entry) for entry in entries)
        if self._cursor + blocks_of(len(data)) > content.header.end:
            self._write_image(now, content)
            return
        lba, term, last = self._cursor, state.term, entries[-1].index
        steps = write(self._ours, self._lun, lba, data)

        def done(at: Instant, status: Status) -> None:
            self._written(at, status, term, last, lba + blocks_of(len(data)))

        self._procedures.start(now, "witness-write", steps, done)

    def _write_image(self, now: Instant, content: Content) -> None:
        """Write the whole log to the spare area, then switch the header to it."""
        state = self._state
        snapshot = state.log.snapshot
        assert snapshot is not None, "a leader always has a snapshot"
        entries = state.log.entries_from(state.log.snapshot_index + 1, state.log.length)
        image = new_image(content.header, state.term, snapshot, entries)
        if image is None:
            return
        header = image.header
        if header.term < state.term:
            header = header.voted(state.term, state.me)
        term, last = state.term, state.log.last_index

        def steps() -> Steps[Status]:
            status = yield from write(self._ours, self._lun, image.lba, image.data)
            if status is Status.GOOD:
                status = yield from write(self._ours, self._lun, 0, header.encode())
            return status

        def done(at: Instant, status: Status) -> None:
            if status is Status.GOOD:
                self._content = Content(header, None, (), 0)
                self._written_term = term
                if at >= self.lease_until():
                    self._prove_at_once(at)
            self._written(at, status, term, last, image.lba + blocks_of(len(image.data)))

        self._procedures.start(now, "witness-write", steps(), done)

    def _written(self, now: Instant, status: Status, term: int, last: int, cursor: int) -> None:
        if status is not Status.GOOD:
            self._write_failed(now, status)
            return
        self._cursor = cursor
        if self._state.leads and self._state.term == term:
            self._replication.witness_match = last
            self._on_progress(now)
        self.replicate(now)

    def _write_failed(self, now: Instant, status: Status) -> None:
        if status is Status.RESERVATION_CONFLICT:
            self._lost(now, "a write to the witness failed with RESERVATION CONFLICT")
        else:
            self._anew(now)

    def _anew(self, now: Instant) -> None:
        """Register with a new key and reread the witness, after a write timed out or all registered paths failed.

        This also restarts a candidate's verification that it still holds the witness.
        """
        waited_for = self.arbitrating
        for name in ("witness-write", "witness-defend", "witness-hold"):
            self._procedures.cancel(name)
        self._forget()
        if self.wanted or waited_for:
            self._begin(now)

    # Defence and release

    def timer(self, now: Instant) -> None:
        if self.hold is HoldState.HELD and self._paths() and not self._ours():
            self._anew(now)  # we are not registered on any remaining path
        elif self.hold is HoldState.HELD and self._key is not None:
            if not self._procedures.active("witness-defend"):
                steps = defend(self._out, self._paths, self._ours, self._lun, self._key)
                self._procedures.start(now, "witness-defend", steps, self._defended)
            self._out.timer(TIMER, now + self._interval)
        elif self.hold is HoldState.NONE and self.wanted:
            self._begin(now)

    def _defended(self, now: Instant, outcome: tuple[ArbitrationResult, Instant]) -> None:
        held, asked = outcome
        self._proves_again = False
        if held is ArbitrationResult.NO:
            self._lost(now, "another node holds the reservation")
        elif held is ArbitrationResult.YES and self.hold is HoldState.HELD:
            self.defended_at = asked
            self.replicate(now)

    def _lost(self, now: Instant, reason: str) -> None:
        if self.hold is not HoldState.HELD:
            return
        self._procedures.cancel("witness-write")
        self._procedures.cancel("witness-defend")
        self._out.fact(FactKind.WITNESS_LOST, reason, lun=self._lun)
        self._forget()
        self._out.timer(TIMER, now + self.challenge)

    def _forget(self) -> None:
        super()._forget()
        self._content = None

    def look(self, now: Instant) -> None:
        """Do nothing: new entries are written to the disk when they are sent to the followers."""

    def release(self, now: Instant) -> None:
        if self.hold is not HoldState.HELD or self._key is None:
            return
        for name in ("witness-write", "witness-defend"):
            self._procedures.cancel(name)
        self._forget()
        self.hold = HoldState.RELEASING
        steps = give_up(self._ours, self._lun, ReservationKey(GIVEN_UP, self._state.me).encode())
        self._procedures.start(now, "witness-release", steps, self._released)
