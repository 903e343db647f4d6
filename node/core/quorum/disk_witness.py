"""The disk witness as a Raft voter.

The node that holds the LUN's reservation acts for the witness. After acquiring the reservation (`disk_arbitration`),
the node reads the stored term and log and adopts them if they are newer. As a candidate it writes the witness's vote to
the header. As leader it writes a full image once per term and then appends entries, and this copy counts towards
commitment like a follower's log.

Every acquisition uses a new reservation key, so the array rejects writes left over from an earlier acquisition. See
`disk_witness_layout` for the on-disk format.
"""

from collections.abc import Callable
from typing import ClassVar

from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import FencingToken, Instant, LunId, PathName, ReservationKey
from model.formats.canonical_json import Malformed
from model.history.facts import FactKind
from model.storage.scsi import Status
from model.values import replace
from node.core.database import upgrade
from node.core.database.context import NodeContext
from node.core.fencing.reservation import give_up
from node.core.interface.procedure import Paths, Procedures, Steps
from node.core.membership.heartbeats import NEVER
from node.core.raft.election import Election
from node.core.raft.replication import MAX_ENTRIES, Replication
from node.core.raft.state import RaftState

from .disk_arbitration import RELEASED, Content, defend, hold, read, write
from .disk_witness_layout import (
    blocks_of,
    encode_record,
    new_image,
)
from .witness import TIMER, ArbitrationResult, HoldState, Witness

LAG_DELAYS = 3  # for how many heartbeat intervals the witness may lag behind the commit index and keep its vote
KEYS_PER_INCARNATION = 4096  # spaces out key numbers so that every acquisition in every incarnation has its own key


class DiskWitness(Witness):
    """One node's access to the disk witness."""

    has_copy: ClassVar[bool] = True

    def __init__(
        self,
        context: NodeContext,
        *,
        lun: LunId,
        initial: ClusterDefinition,
        state: RaftState,
        replication: Replication,
        election: Election,
        procedures: Procedures,
        paths: Paths,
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
        self._lun = lun
        self._paths = paths
        self._initial = initial
        self._initial_challenge_us = initial.timing().challenge  # applies while the header states none
        self._behind_since: Instant | None = None
        self._key: ReservationKey | None = None
        self._registered: tuple[PathName, ...] = ()
        self._failed_paths: set[PathName] = set()  # paths that have failed since we started to register
        self._content: Content | None = None
        self._cursor = 0
        self._holds = context.incarnation * KEYS_PER_INCARNATION

    @property
    def challenge(self) -> int:
        return self._timing.challenge

    @property
    def _configured_interval(self) -> int:
        return self._timing.arbitration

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

    def _registered_paths(self) -> tuple[PathName, ...]:
        """Return the paths that are up and registered. The array rejects writes on any other path."""
        return tuple(path for path in self._paths() if path in self._registered and path not in self._failed_paths)

    def path_down(self, path: PathName) -> None:
        """Stop using a failed path. The array may have lost power, and our registration with it."""
        self._failed_paths.add(path)

    # Arbitration

    def _begin(self, now: Instant) -> None:
        self.hold = HoldState.ARBITRATING
        self._stated_us = self.challenge
        self._failed_paths = set()
        self._holds += 1
        self._key = ReservationKey(FencingToken(self._holds % 2**32), self._state.me)
        self._procedures.start(now, "witness-hold", self._hold_and_read(now, self._key), self._held)

    def _verify_ownership(self, now: Instant) -> None:
        assert self._key is not None
        self._procedures.start(now, "witness-hold", self._verify(self._key), self._held)

    def _hold_and_read(
        self, began: Instant, key: ReservationKey
    ) -> Steps[tuple[ArbitrationResult, Instant, Content | None]]:
        def needed() -> bool:
            return self._needed(began)

        result, registered = yield from hold(self._out, self._paths, self._lun, key, self._initial_challenge_us, needed)
        self._registered = registered
        if result is not ArbitrationResult.YES:
            return result, NEVER, None
        checked_at = self._out.now
        content = yield from self._read()
        if content is None:
            return ArbitrationResult.UNREADABLE, checked_at, None
        if (content.header.challenge_us or self._initial_challenge_us) == self._stated_us:
            return ArbitrationResult.YES, checked_at, content
        return (yield from self._state_challenge(key, content))

    def _read(self) -> Steps[Content | None]:
        """Return the witness's contents in the present format, or None if they cannot be read."""
        content = yield from read(self._paths, self._lun)
        if content is None or content.snapshot is None:
            return content
        try:
            return replace(content, snapshot=upgrade.snapshot(content.snapshot, self._initial))
        except Malformed:
            return None

    def _state_challenge(
        self, key: ReservationKey, content: Content
    ) -> Steps[tuple[ArbitrationResult, Instant, Content | None]]:
        """Write our challenge time to the header, and then remove the challengers that may have read the old one."""
        header = replace(content.header, challenge_us=self._stated_us)
        if (yield from write(self._registered_paths, self._lun, 0, header.encode())) is not Status.GOOD:
            return ArbitrationResult.NO_PATH, NEVER, None
        result, checked_at = yield from defend(self._out, self._paths, self._registered_paths, self._lun, key)
        return result, checked_at, replace(content, header=header)

    def _verify(self, key: ReservationKey) -> Steps[tuple[ArbitrationResult, Instant, Content | None]]:
        result, checked_at = yield from defend(self._out, self._paths, self._registered_paths, self._lun, key)
        return result, checked_at, self._content

    def _held(self, now: Instant, outcome: tuple[ArbitrationResult, Instant, Content | None]) -> None:
        held, checked_at, content = outcome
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
        self.defended_at = checked_at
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
        self._replication.adopt_log(content.snapshot, content.entries, "the witness")

    # Voting and replication

    def cast(self, now: Instant, term: int) -> None:
        content = self._content
        if self.hold is not HoldState.HELD or content is None or self._procedures.active("witness-write"):
            return
        header = content.header
        if header.term > term or (header.term == term and header.vote != self._state.me):
            return
        voted = header.voted(term, self._state.me)
        steps = write(self._registered_paths, self._lun, 0, voted.encode())

        def done(at: Instant, status: Status) -> None:
            if status is Status.GOOD:
                self._content = Content(voted, content.snapshot, content.entries, content.next_lba)
                self._election.on_witness_vote(at, term)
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
        steps = write(self._registered_paths, self._lun, lba, data)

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
            status = yield from write(self._registered_paths, self._lun, image.lba, image.data)
            if status is Status.GOOD:
                status = yield from write(self._registered_paths, self._lun, 0, header.encode())
            return status

        def done(at: Instant, status: Status) -> None:
            if status is Status.GOOD:
                self._content = Content(header, None, (), 0)
                self._written_term = term
                if at >= self.lease_until():
                    self._verify_now(at)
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
            self._reacquire(now)

    def _reacquire(self, now: Instant) -> None:
        """Register with a new key and reread the witness, for example after a write timed out.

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
        if self.hold is HoldState.HELD and self._paths() and not self._registered_paths():
            self._reacquire(now)  # we are not registered on any remaining path
        elif self.hold is HoldState.HELD and self._key is not None:
            if not self._procedures.active("witness-defend"):
                steps = defend(self._out, self._paths, self._registered_paths, self._lun, self._key)
                self._procedures.start(now, "witness-defend", steps, self._defended)
            self._out.timer(TIMER, now + self._interval)
        elif self.hold is HoldState.NONE and self.wanted:
            self._begin(now)

    def _defended(self, now: Instant, outcome: tuple[ArbitrationResult, Instant]) -> None:
        held, checked_at = outcome
        self._verifying = False
        if held is ArbitrationResult.NO:
            self._lost(now, "another node holds the reservation")
        elif held is ArbitrationResult.YES and self.hold is HoldState.HELD:
            self.defended_at = checked_at
            self.replicate(now)
            self._catch_up(now)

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

    def poll(self, now: Instant) -> None:
        """Do nothing: new entries are written to the disk when they are sent to the followers."""

    def release(self, now: Instant) -> None:
        if self.hold is not HoldState.HELD or self._key is None:
            return
        for name in ("witness-write", "witness-defend"):
            self._procedures.cancel(name)
        self._forget()
        self.hold = HoldState.RELEASING
        steps = give_up(self._registered_paths, self._lun, ReservationKey(RELEASED, self._state.me).encode())
        self._procedures.start(now, f"witness-release:{self._lun}", steps, self._released)
