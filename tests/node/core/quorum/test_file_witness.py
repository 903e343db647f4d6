"""Arbitration for a file share or cloud witness: ownership, votes and the tag."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from model.cluster.vocabulary import NO_NODE, Incarnation, NodeId
from model.history.facts import FactKind
from model.storage.witness_file import (
    MAX_FILE_BYTES,
    NO_REPLY,
    ReadFile,
    ShareOutcome,
    ShareReply,
    StoredFile,
    WriteFile,
    execute_request,
)
from node.core.interface.effects import RecordFact
from node.core.interface.outbox import Outbox
from node.core.interface.procedure import ShareCall, ShareSteps
from node.core.quorum.file_arbitration import (
    FREE,
    LockOwner,
    Tag,
    TagRecord,
    VersionedRecord,
    change,
    defend,
    give_up,
    hold,
)
from node.core.quorum.witness import ArbitrationResult

DELAY_US = 6_000_000
ONE, TWO, THREE = (LockOwner(NodeId(n), Incarnation(1)) for n in (1, 2, 3))
OWNED = TagRecord(ONE, FREE, 3, NodeId(1), 3, 20, DELAY_US)


class Share:
    """A witness file. `troubles` affects the next requests: "lost" (not executed) or "silent" (no reply)."""

    def __init__(self, record: TagRecord | None = None) -> None:
        self.file = StoredFile(record.encode(), 1) if record is not None else StoredFile()
        self.troubles: list[str] = []

    def call(self, step: ShareCall) -> ShareReply:
        trouble = self.troubles.pop(0) if self.troubles else ""
        if trouble == "lost":
            return NO_REPLY
        self.file, reply = execute_request(self.file, step.request)
        return NO_REPLY if trouble == "silent" else reply

    @property
    def record(self) -> TagRecord:
        record = TagRecord.decode(self.file.data)
        assert record is not None
        return record


class ProcedureRun[T]:
    """A procedure that runs until its next Wait or its end."""

    def __init__(self, share: Share, steps: ShareSteps[T]) -> None:
        self._share = share
        self._steps = steps
        self.waited: list[int] = []
        self.ended: list[T] = []
        self.resume()

    def resume(self) -> None:
        """Run until the next Wait."""
        try:
            step = next(self._steps)
            while isinstance(step, ShareCall):
                step = self._steps.send(self._share.call(step))
            self.waited.append(step.us)
        except StopIteration as stop:
            self.ended.append(stop.value)

    @property
    def result(self) -> T:
        (result,) = self.ended
        return result


class Taker(ProcedureRun[tuple[ArbitrationResult, VersionedRecord | None, int]]):
    """A node that tries to acquire the witness and whose log ends at `log`."""

    def __init__(self, share: Share, me: LockOwner, log: Tag = (9, 9), *, needed: bool = True) -> None:
        self.out = Outbox(me.node)
        super().__init__(share, hold(self.out, me, DELAY_US, lambda tag: tag <= log, lambda: needed))

    @property
    def held(self) -> ArbitrationResult:
        return self.result[0]


def test_missing_or_released_file_is_acquired_without_waiting() -> None:
    share = Share()
    assert Taker(share, ONE).held is ArbitrationResult.YES
    assert share.record.owner == ONE
    seen = VersionedRecord(share.record, share.file.tag)
    ProcedureRun(share, give_up(Outbox(NodeId(1)), seen, ONE))
    assert share.record.owner == FREE
    taker = Taker(share, TWO)
    assert (taker.held, taker.waited, share.record.owner) == (ArbitrationResult.YES, [], TWO)


def test_challenger_takes_undefended_file_after_arbitration_delay() -> None:
    """In Windows Server, every node except the owner waits 6 s."""
    share = Share(OWNED)
    taker = Taker(share, TWO)
    assert (taker.waited, share.record.owner, share.record.challenger) == ([DELAY_US], ONE, TWO)
    taker.resume()
    assert (taker.held, share.record.owner, share.record.challenger) == (ArbitrationResult.YES, TWO, FREE)


def test_live_owner_defends_against_challenger() -> None:
    share = Share(OWNED)
    taker = Taker(share, TWO)
    out = Outbox(NodeId(1))
    assert ProcedureRun(share, defend(out, ONE)).result[0] is ArbitrationResult.YES
    facts = [effect.fact.kind for effect in out.take() if isinstance(effect, RecordFact)]
    assert facts == [FactKind.WITNESS_DEFENDED]
    taker.resume()
    assert (taker.held, share.record) == (ArbitrationResult.NO, OWNED)


def test_only_one_of_two_challengers_wins() -> None:
    share = Share(OWNED)
    takers = [Taker(share, TWO), Taker(share, THREE)]
    for taker in takers:
        taker.resume()
    assert [taker.held for taker in takers] == [ArbitrationResult.YES, ArbitrationResult.NO]
    assert share.record.owner == TWO


def test_restarted_owner_reacquires_file_without_waiting() -> None:
    again = LockOwner(NodeId(1), Incarnation(2))
    taker = Taker(Share(OWNED), again)
    assert (taker.held, taker.waited) == (ArbitrationResult.YES, [])


def test_reacquiring_invalidates_delayed_release() -> None:
    share = Share(OWNED)
    late = WriteFile(TagRecord.blank().encode(), share.file.tag)
    assert Taker(share, ONE).held is ArbitrationResult.YES
    share.file, reply = execute_request(share.file, late)
    assert (reply.outcome, share.record.owner) == (ShareOutcome.CHANGED, ONE)


@pytest.mark.conforms("case-9")
def test_node_with_log_older_than_tag_cannot_acquire_file() -> None:
    """A stale node must not form the cluster, because the witness cannot supply the missing entries."""
    for log, outcome in (
        ((3, 19), ArbitrationResult.BEHIND),
        ((2, 99), ArbitrationResult.BEHIND),
        ((3, 20), ArbitrationResult.YES),
        ((4, 1), ArbitrationResult.YES),
    ):
        share = Share(OWNED)
        taker = Taker(share, TWO, log)
        taker.resume()
        assert taker.held is outcome
        assert (share.record.owner == TWO) is (outcome is ArbitrationResult.YES)


def test_owner_keeps_file_when_challenger_no_longer_needs_it() -> None:
    share = Share(OWNED)
    assert Taker(share, TWO, needed=False).held is ArbitrationResult.NEEDLESS
    assert share.record == OWNED


def test_foreign_file_is_not_overwritten() -> None:
    """Configuring the wrong share must not destroy its data."""
    share = Share()
    share.file = StoredFile(b"holiday photographs", 4)
    assert Taker(share, ONE).held is ArbitrationResult.UNREADABLE
    assert share.file.data == b"holiday photographs"


@given(
    st.lists(st.sampled_from(["", "lost", "silent"]), max_size=6),
    st.integers(0, 3),
    st.integers(0, 30),
)
def test_change_reports_success_only_if_stored(troubles: list[str], term: int, index: int) -> None:
    share = Share(OWNED)
    share.troubles = list(troubles)
    before = VersionedRecord(share.record, share.file.tag)
    result = ProcedureRun(share, change(Outbox(NodeId(1)), before, lambda record: record.raised((term, index)))).result
    if isinstance(result, VersionedRecord):
        assert result == VersionedRecord(share.record, share.file.tag)
        assert share.record.tag == max((3, 20), (term, index))
    else:
        assert result is ArbitrationResult.NO_PATH
        assert "lost" in troubles or "silent" in troubles


@pytest.mark.conforms("usb-witness")
def test_file_is_small_and_written_by_compare_and_swap() -> None:
    """The witness needs nothing else from a share."""
    file, reply = execute_request(StoredFile(), ReadFile())
    assert reply == ShareReply(ShareOutcome.DONE, b"", "")
    file, first = execute_request(file, WriteFile(OWNED.encode(), ""))
    same, refused = execute_request(file, WriteFile(b"over nothing", ""))
    assert (refused.outcome, refused.data, same) == (ShareOutcome.CHANGED, OWNED.encode(), file)
    file, second = execute_request(file, WriteFile(b"newer", first.version))
    assert file.data == b"newer"
    assert second.version not in ("", first.version)
    assert execute_request(file, WriteFile(bytes(MAX_FILE_BYTES + 1), second.version))[0] == file
    assert len(OWNED.encode()) < 512


@given(st.binary(max_size=300))
def test_decode_never_raises(data: bytes) -> None:
    record = TagRecord.decode(data)
    assert record is None or record.tag_term <= record.term


def test_decode_rejects_future_tag_and_negative_numbers() -> None:
    assert TagRecord.decode(OWNED.encode()) == OWNED
    for wrong in (TagRecord(ONE, FREE, 2, NO_NODE, 3, 1), TagRecord(ONE, FREE, -1, NO_NODE, -1, 0)):
        assert TagRecord.decode(wrong.encode()) is None
