"""Mutants of the file share witness and the cloud witness: the lock, the vote and the tag.

Each is one mistake that a person could make, chosen without regard to how it will be found.
"""

from __future__ import annotations

from collections.abc import Callable

from model.cluster.vocabulary import Instant
from model.storage import witness_file as model_share
from model.storage.witness_file import ReadFile, ShareOutcome, ShareReply, ShareRequest, StoredFile, WriteFile
from node.core.interface.outbox import Outbox
from node.core.interface.procedure import ShareCall, ShareSteps
from node.core.quorum import file_arbitration, file_witness
from node.core.quorum.file_arbitration import Owner, Tag, TagRecord, VersionedRecord, read_record
from node.core.quorum.file_witness import FileWitness
from node.core.quorum.witness import ArbitrationResult, HoldState
from sim.world import witness_file as sim_share
from tests.mutants.patching import Patch, breaks


@breaks("an entry counts as known to the witness once its tag says so (decision 0014)")
def committed_without_raising_the_tag(patch: Patch) -> None:
    """A leader that holds the file counts the witness for whatever is in its log."""
    real = FileWitness.replicate

    def replicate(self: FileWitness, now: Instant) -> None:
        real(self, now)
        if self._state.leads and self.hold is HoldState.HELD and self._written_term == self._state.term:
            self._replication.witness_match = self._state.log.last_index

    patch.set(FileWitness, "replicate", replicate)


@breaks("a witness with a tag votes for nobody whose log is older")
def the_tag_is_not_looked_at(patch: Patch) -> None:
    """The vote of a file share goes to whoever holds the file, whatever its log says."""
    patch.set(FileWitness, "_may_form", lambda self, tag: True)


@breaks("an UNKNOWN is never taken for DONE")
def an_unknown_write_to_the_file_is_taken_for_done(patch: Patch) -> None:
    """A vote or a tag that had no answer counts as written."""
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
def a_challenger_of_the_file_does_not_wait(patch: Patch) -> None:
    """A challenger takes the file as soon as its name stands in it."""
    real = file_arbitration.hold

    def hold(
        out: Outbox, me: Owner, _: int, may_form: Callable[[Tag], bool], needed: Callable[[], bool]
    ) -> ShareSteps[tuple[ArbitrationResult, VersionedRecord | None, Instant]]:
        return real(out, me, 1, may_form, needed)

    patch.set(file_witness, "hold", hold)


@breaks("the file is written only over the version that was read")
def the_file_is_written_over_any_version(patch: Patch) -> None:
    """The share carries out every write."""
    real = model_share.execute_request

    def execute_request(file: StoredFile, request: ShareRequest) -> tuple[StoredFile, ShareReply]:
        match request:
            case ReadFile():
                return real(file, request)
            case WriteFile(data, _):
                return real(file, WriteFile(data, file.tag))

    patch.set(sim_share, "execute_request", execute_request)


@breaks("the witness gives one vote in a term, and its term never falls")
def the_file_votes_again(patch: Patch) -> None:
    """A node that takes the file over forgets which vote stands there."""
    real = TagRecord.decode

    def decode(data: bytes) -> TagRecord | None:
        record = real(data)
        return record and record.voted(min(record.term, record.tag_term), record.vote)

    patch.set(file_arbitration, "TagRecord", type("Forgetful", (TagRecord,), {"decode": staticmethod(decode)}))


FILE_WITNESS = (
    committed_without_raising_the_tag,
    the_tag_is_not_looked_at,
    an_unknown_write_to_the_file_is_taken_for_done,
    a_challenger_of_the_file_does_not_wait,
    the_file_is_written_over_any_version,
    the_file_votes_again,
)
