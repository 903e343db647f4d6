"""Mutants of the disk witness: arbitration, its vote, and its copy of the log."""

from collections.abc import Callable
from functools import partial

from model.cluster.vocabulary import NO_NODE, Instant, LunId, PathName, ReservationKey
from model.storage.scsi import Status
from model.values import replace
from node.core.fencing.reservation import read_keys
from node.core.interface.outbox import Outbox
from node.core.interface.procedure import Paths, Steps, Wait
from node.core.node import NodeCore
from node.core.quorum import disk_arbitration, disk_witness
from node.core.quorum.disk_arbitration import Content
from node.core.quorum.disk_witness import DiskWitness
from node.core.quorum.disk_witness_layout import blocks_of, new_image
from node.core.quorum.witness import ArbitrationResult, HoldState
from node.core.raft.election import Election
from node.core.raft.state import RaftRole
from tests.mutants.patching import Patch, breaks


@breaks("nodes that have a majority with the witness keep their VMs running while one of them arbitrates")
def voter_does_not_wait_for_arbitration(patch: Patch) -> None:
    """A voter gives up quorum while the candidate it pre-voted for is arbitrating."""
    patch.set(Election, "backs_a_challenger", lambda *_: False)


@breaks("each side has one challenger, which needs the pre-vote of every voter it can reach")
def two_challengers_on_one_side(patch: Patch) -> None:
    """A candidate challenges for the witness without waiting for the voters it can reach."""

    def count(self: Election, now: Instant) -> None:
        configuration = self.state.log.configuration
        if self.state.role is not RaftRole.PRE_CANDIDATE:
            return
        if len(self.granted) >= configuration.quorum:
            self._campaign(now)
            return
        wanted = configuration.witness and len(self.granted) + 1 >= configuration.quorum
        if wanted and self.witness is not None and not self.witness.arbitrating:
            self.witness.arbitrate(now)

    patch.set(Election, "_count_pre_votes", count)


@breaks("the node that wins the witness adopts the witness's log if that is newer")
def witness_log_is_not_adopted(patch: Patch) -> None:
    """The witness votes for the node that holds it, however old that node's log is."""

    def adopt(self: DiskWitness, content: Content) -> None:
        self._state.see_term(content.header.term, "the witness is in it")

    patch.set(DiskWitness, "_adopt", adopt)


@breaks("the witness votes once per term, and its term never decreases")
def witness_vote_ignores_header(patch: Patch) -> None:
    """The witness's vote is written without checking the stored term and vote."""
    adopt, cast = DiskWitness._adopt, DiskWitness.cast

    def blind(content: Content) -> Content:
        return replace(content, header=content.header.voted(0, NO_NODE))

    def adopt_blindly(self: DiskWitness, content: Content) -> None:
        adopt(self, blind(content))

    def cast_blindly(self: DiskWitness, now: Instant, term: int) -> None:
        if self._content is not None:
            self._content = blind(self._content)
        cast(self, now, term)

    patch.set(DiskWitness, "_adopt", adopt_blindly)
    patch.set(DiskWitness, "cast", cast_blindly)


@breaks("the witness's vote counts only once it is written")
def witness_vote_is_not_written(patch: Patch) -> None:
    """A candidate that holds the witness counts its vote without writing it."""

    def nothing() -> Steps[None]:
        yield Wait(1)

    def cast(self: DiskWitness, now: Instant, term: int) -> None:
        if self.hold is HoldState.HELD and not self._procedures.active("witness-write"):
            voted = partial(self._election.on_witness_vote, term=term)
            self._procedures.start(now, "witness-write", nothing(), lambda at, _: voted(at))

    patch.set(DiskWitness, "cast", cast)


@breaks("a challenger gives the owner time to defend")
def challenger_does_not_wait(patch: Patch) -> None:
    """A challenger preempts the owner of the witness immediately."""
    real = disk_arbitration.hold

    def hold(
        out: Outbox, paths: Paths, lun: LunId, key: ReservationKey, _: int, needed: Callable[[], bool]
    ) -> Steps[tuple[ArbitrationResult, tuple[PathName, ...]]]:
        return real(out, paths, lun, key, 1, needed)

    patch.set(disk_witness, "hold", hold)


@breaks("the owner of the witness removes every challenger")
def owner_does_not_defend(patch: Patch) -> None:
    """The owner of the witness checks its reservation but does not remove challengers."""

    def defend(
        out: Outbox, paths: Paths, _: Paths, lun: LunId, key: ReservationKey
    ) -> Steps[tuple[ArbitrationResult, Instant]]:
        sent_at = out.now
        what = yield from read_keys(paths, lun)
        if what is None:
            return ArbitrationResult.NO_PATH, sent_at
        return (ArbitrationResult.YES if what.holder == key.encode() else ArbitrationResult.NO), sent_at

    patch.set(disk_witness, "defend", defend)


@breaks("the witness counts only while the array has confirmed the reservation")
def witness_check_needs_no_reply(patch: Patch) -> None:
    """A leader counts the witness as soon as it sends the reservation check."""
    real = DiskWitness.timer

    def timer(self: DiskWitness, now: Instant) -> None:
        if self.hold is HoldState.HELD:
            self.defended_at = now
        real(self, now)

    patch.set(DiskWitness, "timer", timer)


@breaks("after status UNKNOWN the witness is reacquired with a new key (decision 0006)")
def witness_write_is_retried_with_same_key(patch: Patch) -> None:
    """A witness write that got no response is retried with the same key."""
    real = DiskWitness._write_failed

    def write_failed(self: DiskWitness, now: Instant, status: Status) -> None:
        if status is Status.RESERVATION_CONFLICT or not self._paths():
            real(self, now, status)
        else:
            self.replicate(now)

    patch.set(DiskWitness, "_write_failed", write_failed)


@breaks("each acquisition of the witness uses a new key")
def witness_key_is_reused(patch: Patch) -> None:
    """A node reacquires the witness with its previous key."""
    real = DiskWitness._begin

    def begin(self: DiskWitness, now: Instant) -> None:
        self._holds = 1
        real(self, now)

    patch.set(DiskWitness, "_begin", begin)


@breaks("the witness's copy counts only once it is written")
def witness_copy_counts_early(patch: Patch) -> None:
    """A leader counts the witness's copy while the write is still in flight."""
    real = DiskWitness.replicate

    def replicate(self: DiskWitness, now: Instant) -> None:
        real(self, now)
        if self._state.leads and self.hold is HoldState.HELD and self._written_term == self._state.term:
            self._replication.witness_match = self._state.log.last_index

    patch.set(DiskWitness, "replicate", replicate)


@breaks("status UNKNOWN is never treated as GOOD")
def unanswered_witness_write_counts_as_good(patch: Patch) -> None:
    """A witness write that got no response counts as successful."""
    real = disk_arbitration.write

    def write(paths: Paths, lun: LunId, lba: int, data: bytes) -> Steps[Status]:
        status = yield from real(paths, lun, lba, data)
        return Status.GOOD if status is Status.UNKNOWN else status

    patch.set(disk_witness, "write", write)


@breaks("the witness header always points to a complete image")
def header_is_written_before_image(patch: Patch) -> None:
    """A new image becomes valid before it is fully written."""

    def write_image(self: DiskWitness, now: Instant, content: Content) -> None:
        state = self._state
        snapshot = state.log.snapshot
        assert snapshot is not None
        entries = state.log.entries_from(state.log.snapshot_index + 1, state.log.length)
        image = new_image(content.header, state.term, snapshot, entries)
        if image is None:
            return
        header = image.header.voted(state.term, state.me) if image.header.term < state.term else image.header
        term, last = state.term, state.log.last_index

        def steps() -> Steps[Status]:
            status = yield from disk_arbitration.write(self._paths, self._lun, 0, header.encode())
            if status is Status.GOOD:
                status = yield from disk_arbitration.write(self._paths, self._lun, image.lba, image.data)
            return status

        def done(at: Instant, status: Status) -> None:
            if status is Status.GOOD:
                self._content = Content(header, None, (), 0)
                self._written_term = term
            self._written(at, status, term, last, image.lba + blocks_of(len(image.data)))

        self._procedures.start(now, "witness-write", steps(), done)

    patch.set(DiskWitness, "_write_image", write_image)


@breaks("a follower releases the witness")
def follower_keeps_witness(patch: Patch) -> None:
    """A node keeps defending the witness although another node leads."""
    patch.set(NodeCore, "_give_back_witness", lambda *_: None)


WITNESS = (
    voter_does_not_wait_for_arbitration,
    two_challengers_on_one_side,
    witness_log_is_not_adopted,
    witness_vote_ignores_header,
    witness_vote_is_not_written,
    challenger_does_not_wait,
    owner_does_not_defend,
    witness_check_needs_no_reply,
    witness_write_is_retried_with_same_key,
    witness_key_is_reused,
    witness_copy_counts_early,
    unanswered_witness_write_counts_as_good,
    header_is_written_before_image,
    follower_keeps_witness,
)
