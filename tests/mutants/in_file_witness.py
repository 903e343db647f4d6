"""Mutants of the file share witness and the cloud witness: the lock, the vote and the tag."""

from collections.abc import Callable

from model.cluster.vocabulary import Instant
from model.storage import witness_file as model_share
from model.storage.witness_file import ReadFile, ShareOutcome, ShareReply, ShareRequest, StoredFile, WriteFile
from node.core.interface.outbox import Outbox
from node.core.interface.procedure import ShareCall, ShareSteps
from node.core.quorum import file_arbitration, file_witness
from node.core.quorum.file_arbitration import LockOwner, Tag, TagRecord, VersionedRecord, read_record
from node.core.quorum.file_witness import FileWitness
from node.core.quorum.witness import ArbitrationResult, HoldState
from sim.world import witness_file as sim_share
from tests.mutants.patching import Patch, breaks


@breaks("the witness counts for an entry only once its tag covers that entry (decision 0014)")
def commit_does_not_wait_for_tag(patch: Patch) -> None:
    """A leader that holds the file counts the witness for every entry in its log."""
    real = FileWitness.replicate

    def replicate(self: FileWitness, now: Instant) -> None:
        real(self, now)
        if self._state.leads and self.hold is HoldState.HELD and self._written_term == self._state.term:
            self._replication.witness_match = self._state.log.last_index

    patch.set(FileWitness, "replicate", replicate)


@breaks("the witness does not vote for a node whose log is older than the tag")
def file_witness_ignores_tag(patch: Patch) -> None:
    """The file share votes for the node that holds the file, however old its log is."""
    patch.set(FileWitness, "_may_form", lambda self, tag: True)


@breaks("outcome UNKNOWN is never treated as DONE")
def unanswered_file_write_counts_as_done(patch: Patch) -> None:
    """A write of the vote or the tag that got no response counts as successful."""
    real = file_arbitration.change

    def change(
        out: Outbox, seen: VersionedRecord, to: Callable[[TagRecord], TagRecord | None]
    ) -> ShareSteps[VersionedRecord | ArbitrationResult]:
        new = to(seen.record)
        if new is None or new == seen.record:
            return ArbitrationResult.NO if new is None else seen
        answer = yield ShareCall(WriteFile(new.encode(), seen.version))
        if answer.outcome is not ShareOutcome.CHANGED:
            return VersionedRecord(new, answer.version)
        found = yield from read_record()
        return found if isinstance(found, ArbitrationResult) else (yield from real(out, found, to))

    patch.set(file_arbitration, "change", change)
    patch.set(file_witness, "change", change)


@breaks("a challenger gives the owner time to defend")
def file_challenger_does_not_wait(patch: Patch) -> None:
    """A challenger takes the file as soon as it has written its name to it."""
    real = file_arbitration.hold

    def hold(
        out: Outbox, me: LockOwner, _: int, may_form: Callable[[Tag], bool], needed: Callable[[], bool]
    ) -> ShareSteps[tuple[ArbitrationResult, VersionedRecord | None, Instant]]:
        return real(out, me, 1, may_form, needed)

    patch.set(file_witness, "hold", hold)


@breaks("a write succeeds only if the file still has the version that was read")
def share_ignores_file_version(patch: Patch) -> None:
    """The share accepts every write."""
    real = model_share.execute_request

    def execute_request(file: StoredFile, request: ShareRequest) -> tuple[StoredFile, ShareReply]:
        match request:
            case ReadFile():
                return real(file, request)
            case WriteFile(data, _):
                return real(file, WriteFile(data, file.tag))

    patch.set(sim_share, "execute_request", execute_request)


@breaks("the witness votes once per term, and its term never decreases")
def file_witness_votes_twice(patch: Patch) -> None:
    """A node that takes over the file ignores the vote stored in it."""
    real = TagRecord.decode

    def decode(data: bytes) -> TagRecord | None:
        record = real(data)
        return record and record.voted(min(record.term, record.tag_term), record.vote)

    patch.set(file_arbitration, "TagRecord", type("Forgetful", (TagRecord,), {"decode": staticmethod(decode)}))


FILE_WITNESS = (
    commit_does_not_wait_for_tag,
    file_witness_ignores_tag,
    unanswered_file_write_counts_as_done,
    file_challenger_does_not_wait,
    share_ignores_file_version,
    file_witness_votes_twice,
)
