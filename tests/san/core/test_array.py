"""The array's core apart from reservations: sessions, unit attentions, block I/O, masking, administration, journal."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from model.cluster.vocabulary import BLOCK_BYTES, MAX_LUN_BLOCKS, MAX_LUNS, LunId
from model.storage.scsi import (
    CONFLICT,
    GOOD,
    MAX_TRANSFER_BLOCKS,
    Capacity,
    Command,
    CompareAndWrite,
    PersistentReserveOut,
    Read,
    ReadCapacity,
    ReserveOut,
    Result,
    SetCapacity,
    Status,
    SynchronizeCache,
    Write,
)
from model.storage.scsi import TestUnitReady as UnitReady
from model.vms.guest_network import guest_initiator
from san.core import sense
from san.core.command_checks import MAX_NEXUSES
from san.core.interface import (
    AdminError,
    AdminReply,
    AllocateBlocks,
    CreateLun,
    DeleteLun,
    DiscardBlocks,
    Effect,
    EndSession,
    FlushBlocks,
    JournalEntry,
    Login,
    LoginError,
    LoginReply,
    Logout,
    Mask,
    ResizeLun,
    Respond,
    SaveImage,
    Unmask,
    WriteBlocks,
)
from tests.san.core.array_driver import BLOCKS, LUN, A, B, Bench, nexus

ONE = b"1" * BLOCK_BYTES
TWO = b"2" * BLOCK_BYTES
POWER_ON = sense.attention(sense.POWER_ON_OCCURRED)
NEXUS_LOSS = sense.attention(sense.NEXUS_LOSS_OCCURRED)


def entries(effects: list[Effect]) -> list[JournalEntry]:
    return [effect for effect in effects if isinstance(effect, JournalEntry)]


class TestSessions:
    """Session reinstatement, which makes it safe to retry a command whose result is UNKNOWN."""

    def test_new_login_of_same_nexus_ends_the_old_session(self) -> None:
        """A write still queued on the old session is neither executed nor answered."""
        bench = Bench()
        old = bench.login(A)
        new = bench.login(A)
        assert EndSession(old) in bench.effects
        assert bench.send(old, Write(0, ONE)) == []
        assert bench.media[LUN] == bytes(BLOCKS * BLOCK_BYTES)
        assert bench.send(new, UnitReady()) != []

    def test_old_session_ends_before_the_new_login_is_accepted(self) -> None:
        bench = Bench()
        old = bench.login(A)
        assert bench.feed(Login(A, 1000)) == [EndSession(old), LoginReply(1000)]

    def test_each_port_of_an_initiator_is_a_separate_nexus(self) -> None:
        bench = Bench()
        first = bench.login(A)
        bench.login(nexus("a", "B"))
        assert bench.send(first, UnitReady()) != []

    def test_late_logout_of_replaced_session_does_not_affect_the_new_one(self) -> None:
        bench = Bench()
        old, new = bench.login(A), bench.login(A)
        bench.feed(Logout(old))
        assert bench.send(new, UnitReady()) != []

    def test_commands_after_logout_are_ignored(self) -> None:
        bench = Bench()
        session = bench.login(A)
        bench.logout(A)
        assert bench.send(session, Write(0, ONE)) == []

    def test_new_nexus_is_refused_when_the_table_is_full(self) -> None:
        """Known nexuses can still log in."""
        bench = Bench(initiators="")
        for number in range(MAX_NEXUSES):
            bench.login(nexus(f"i{number}"))
        assert bench.feed(Login(nexus("late"), 9999)) == [LoginReply(9999, LoginError.TOO_MANY_NEXUSES)]
        bench.login(nexus("i5"))

    def test_idle_nexuses_are_evicted_oldest_first(self) -> None:
        """Logged-in and registered nexuses are kept, so changing names cannot lock others out."""
        bench = Bench()
        bench.register(A, 5)
        bench.logout(A)
        for number in range(3 * MAX_NEXUSES):
            bench.login(nexus("b", f"{number}"))
            bench.logout(nexus("b", f"{number}"))
        assert [bench.execute(A, UnitReady()) for _ in range(2)] == [NEXUS_LOSS, GOOD]
        assert bench.execute(nexus("b", "0"), UnitReady()) == POWER_ON


class TestUnitAttentions:
    """SAM-4 5.14."""

    def test_first_login_reports_power_on_once(self) -> None:
        """Any command reports it and is not executed, including PERSISTENT RESERVE OUT."""
        bench = Bench(reported=False)
        assert bench.register(A, 5) == POWER_ON
        assert bench.register(A, 5) == GOOD
        assert bench.images[LUN].registrations == ((A, 5),)

    def test_later_login_reports_nexus_loss_once(self) -> None:
        """The registration outlives the session."""
        bench = Bench()
        bench.register(A, 5)
        bench.login(A)
        assert [bench.execute(A, UnitReady()) for _ in range(2)] == [NEXUS_LOSS, GOOD]
        assert bench.images[LUN].registrations == ((A, 5),)

    def test_unreported_power_on_takes_precedence_over_nexus_loss(self) -> None:
        bench = Bench(reported=False)
        bench.login(A)
        bench.login(A)
        assert [bench.execute(A, UnitReady()) for _ in range(2)] == [POWER_ON, GOOD]

    def test_conflict_is_reported_after_nexus_loss_but_before_preemption(self) -> None:
        """SAM-4 5.3.3: the first write of a preempted owner gets RESERVATION CONFLICT."""
        bench = Bench()
        for who, key in ((A, 0xA), (B, 0xB)):
            bench.register(who, key)
        bench.out(A, ReserveOut.RESERVE, 0xA)
        bench.out(B, ReserveOut.PREEMPT, 0xB, 0xA)
        assert bench.execute(A, Write(0, ONE)) == CONFLICT
        bench.login(A)
        assert bench.execute(A, Write(0, ONE)) == NEXUS_LOSS
        assert bench.execute(A, Write(0, ONE)) == CONFLICT
        assert bench.execute(A, UnitReady()) == sense.attention(sense.REGISTRATIONS_PREEMPTED)
        assert bench.execute(A, UnitReady()) == GOOD


class TestMedium:
    """SBC-3."""

    def test_read_returns_written_blocks(self) -> None:
        bench = Bench()
        assert bench.execute(A, Write(3, ONE + TWO)) == GOOD
        assert bench.execute(A, Read(2, 4)) == Result(
            Status.GOOD, None, bytes(BLOCK_BYTES) + ONE + TWO + bytes(BLOCK_BYTES)
        )
        assert bench.execute(A, ReadCapacity()) == Result(Status.GOOD, None, Capacity(BLOCKS))

    def test_fua_and_synchronize_cache_are_durable_before_the_response(self) -> None:
        bench = Bench()
        session = bench.login(A)
        bench.execute(A, UnitReady())
        assert bench.send(session, Write(0, ONE, fua=True))[0] == WriteBlocks(LUN, 0, ONE, True)
        assert bench.send(session, Write(0, ONE, fua=False))[0] == WriteBlocks(LUN, 0, ONE, False)
        assert bench.send(session, SynchronizeCache()) == [FlushBlocks(LUN), Respond(session, 7, GOOD)]

    @pytest.mark.parametrize(
        ("command", "refusal"),
        [
            (Read(BLOCKS, 1), sense.OUT_OF_RANGE),
            (Read(0, BLOCKS + 1), sense.OUT_OF_RANGE),
            (Read(0, MAX_TRANSFER_BLOCKS + 1), sense.INVALID_FIELD),
            (Write(BLOCKS - 1, ONE + TWO), sense.OUT_OF_RANGE),
            (Write(0, b"short"), sense.INVALID_FIELD),
            (CompareAndWrite(0, ONE, ONE + TWO), sense.INVALID_FIELD),
            (CompareAndWrite(0, b"x", b"y"), sense.INVALID_FIELD),
            (CompareAndWrite(0, ONE * 256, TWO * 256), sense.INVALID_FIELD),
        ],
        ids=lambda value: type(value).__name__,
    )
    def test_invalid_extent_is_an_illegal_request_and_changes_nothing(self, command: Command, refusal: Result) -> None:
        bench = Bench()
        assert bench.execute(A, command) == refusal
        assert bench.media[LUN] == bytes(BLOCKS * BLOCK_BYTES)

    def test_zero_length_transfer_succeeds(self) -> None:
        """SBC-3 5.8."""
        bench = Bench()
        assert bench.execute(A, Read(BLOCKS, 0)) == Result(Status.GOOD, None, b"")
        assert bench.execute(A, Write(0, b"")) == GOOD

    def test_compare_and_write_writes_only_on_a_match(self) -> None:
        bench = Bench()
        bench.execute(A, Write(0, ONE))
        assert bench.execute(A, CompareAndWrite(0, TWO, ONE)) == sense.MISCOMPARE
        assert bench.execute(A, CompareAndWrite(0, ONE, TWO)) == GOOD
        assert bench.execute(A, Read(0, 1)).payload == TWO

    def test_read_error_is_reported_as_medium_error(self) -> None:
        bench = Bench()
        bench.readable = False
        assert bench.execute(A, Read(0, 1)) == sense.UNREADABLE
        assert bench.execute(A, CompareAndWrite(0, ONE, TWO)) == sense.UNREADABLE

    @given(st.integers(-(2**70), 2**70), st.integers(-(2**40), 2**40))
    def test_read_at_any_address_gets_a_response(self, lba: int, blocks: int) -> None:
        bench = Bench()
        fits = 0 <= lba <= lba + blocks <= BLOCKS and blocks >= 0
        assert (bench.execute(A, Read(lba, blocks)).status is Status.GOOD) == fits


class TestMasking:
    """LUN masking by initiator name is always enforced."""

    def test_masked_lun_looks_like_a_missing_lun(self) -> None:
        bench = Bench(initiators="a")
        bench.login(B)
        assert bench.execute(B, UnitReady()) == sense.NOT_SUPPORTED
        assert bench.execute(A, UnitReady(), LunId(99)) == sense.NOT_SUPPORTED

    def test_mask_changes_apply_to_active_sessions_and_are_saved(self) -> None:
        bench = Bench(initiators="a")
        assert bench.administer(Unmask(1, LUN, "b")) is None
        assert bench.images[LUN].initiators == ("a", "b")
        assert bench.execute(B, UnitReady()) == POWER_ON
        assert bench.administer(Mask(2, LUN, "b")) is None
        assert bench.execute(B, UnitReady()) == sense.NOT_SUPPORTED

    def test_masking_an_initiator_keeps_its_reservation(self) -> None:
        bench = Bench()
        bench.register(A, 0xA)
        bench.out(A, ReserveOut.RESERVE, 0xA)
        bench.administer(Mask(1, LUN, "a"))
        assert bench.execute(B, Write(0, ONE)) == CONFLICT


class TestAdministration:
    """Creating, growing and deleting LUNs."""

    def test_new_lun_is_allocated_before_it_is_saved(self) -> None:
        """A crash in between leaves an orphaned file, never a LUN without blocks."""
        bench = Bench()
        effects = bench.feed(CreateLun(1, LunId(3), 10))
        assert [type(effect) for effect in effects[:2]] == [AllocateBlocks, SaveImage]
        bench.administer(Unmask(2, LunId(3), "a"))
        assert bench.execute(A, ReadCapacity(), LunId(3)).payload == Capacity(10)

    def test_lun_without_a_number_gets_the_lowest_free_one_and_is_presented(self) -> None:
        bench = Bench()
        replies = [bench.feed(CreateLun(7, None, 10, ("a",)))[-1] for _ in range(MAX_LUNS - 1)]
        free = [LunId(number) for number in range(1, MAX_LUNS) if number != LUN]
        assert replies == [*(AdminReply(7, lun=lun) for lun in free), AdminReply(7, AdminError.NO_FREE_LUN)]
        assert bench.execute(A, ReadCapacity(), free[0]).payload == Capacity(10)
        assert bench.images[free[0]].initiators == ("a",)

    def test_creation_can_be_undone_only_until_another_request_shares_the_lun(self) -> None:
        bench, lun = Bench(), LunId(9)
        assert bench.administer(CreateLun(1, lun, 10, ("a",))) is None
        assert bench.administer(CreateLun(2, lun, 11, ("a",))) is AdminError.LUN_EXISTS
        assert bench.administer(CreateLun(3, lun, 10, ("b",))) is AdminError.LUN_EXISTS
        assert bench.administer(DeleteLun(4, lun, undo=True)) is None
        assert bench.administer(CreateLun(5, lun, 10, ("a",))) is None
        bench.execute(A, Write(0, ONE), lun)
        assert bench.administer(CreateLun(6, lun, 10, ("a",))) is None
        assert bench.administer(DeleteLun(7, lun, undo=True)) is AdminError.SHARED
        assert bench.execute(A, Read(0, 1), lun).payload == ONE

    def test_growing_a_lun_reports_capacity_changed_once(self) -> None:
        """Existing blocks are kept and new ones read as zeros."""
        bench = Bench()
        bench.execute(A, Write(0, ONE))
        assert bench.administer(ResizeLun(1, LUN, BLOCKS + 1)) is None
        assert bench.execute(A, UnitReady()) == sense.attention(sense.CAPACITY_CHANGED)
        assert bench.execute(A, Read(0, 1)).payload == ONE
        assert bench.execute(A, Read(BLOCKS, 1)).payload == bytes(BLOCK_BYTES)

    def test_initiator_can_grow_a_lun_but_not_shrink_it(self) -> None:
        bench = Bench()
        for blocks in (BLOCKS - 1, MAX_LUN_BLOCKS + 1):
            assert bench.execute(A, SetCapacity(blocks)) == sense.INVALID_PARAMETER
        assert bench.execute(A, SetCapacity(BLOCKS + 1)).status is Status.GOOD
        assert bench.images[LUN].blocks == BLOCKS + 1

    def test_guest_cannot_grow_its_lun(self) -> None:
        guest = nexus(guest_initiator("DB"))
        bench = Bench([guest.initiator])
        assert bench.execute(guest, SetCapacity(BLOCKS + 1)) == sense.INVALID_PARAMETER
        assert bench.execute(guest, ReadCapacity()).payload == Capacity(BLOCKS)

    def test_deleting_a_lun_with_registrations_requires_force(self) -> None:
        bench = Bench()
        bench.register(A, 0xA)
        assert bench.administer(DeleteLun(1, LUN)) is AdminError.REGISTERED
        assert bench.feed(DeleteLun(2, LUN, force=True))[:2] == [SaveImage(LUN, None), DiscardBlocks(LUN)]
        assert bench.execute(A, UnitReady()) == sense.NOT_SUPPORTED

    def test_recreated_lun_has_no_state_from_the_deleted_one(self) -> None:
        bench = Bench()
        bench.execute(A, Write(0, ONE))
        bench.register(A, 0xA)
        bench.administer(DeleteLun(1, LUN, force=True))
        bench.administer(CreateLun(2, LUN, BLOCKS))
        assert bench.execute(A, UnitReady()) == sense.NOT_SUPPORTED
        bench.administer(Unmask(3, LUN, "a"))
        assert bench.execute(A, Read(0, 1)).payload == bytes(BLOCK_BYTES)
        assert bench.images[LUN].registrations == ()

    def test_invalid_requests_are_refused_and_change_nothing(self) -> None:
        bench = Bench()
        for event, error in (
            (CreateLun(1, LUN, 5), AdminError.LUN_EXISTS),
            (CreateLun(2, LunId(256), 5), AdminError.BAD_LUN),
            (CreateLun(3, LunId(3), 0), AdminError.BAD_SIZE),
            (CreateLun(4, LunId(3), MAX_LUN_BLOCKS + 1), AdminError.BAD_SIZE),
            (CreateLun(4, None, 5, ("",)), AdminError.BAD_INITIATOR),
            (ResizeLun(5, LUN, BLOCKS - 1), AdminError.SHRINK),
            (ResizeLun(6, LunId(3), 5), AdminError.NO_SUCH_LUN),
            (DeleteLun(7, LunId(3)), AdminError.NO_SUCH_LUN),
            (Unmask(8, LUN, ""), AdminError.BAD_INITIATOR),
        ):
            assert bench.administer(event) is error
        assert sorted(bench.images) == [LUN]


class TestJournal:
    """The journal is the evidence that no write of a fenced owner was accepted."""

    def test_accepted_and_refused_writes_are_journalled_with_the_registered_key(self) -> None:
        bench = Bench()
        bench.register(A, 0xA)
        bench.out(A, ReserveOut.RESERVE, 0xA)
        before = len(bench.effects)
        bench.execute(A, Write(5, ONE + TWO))
        bench.execute(B, Write(5, ONE))
        found = [
            (entry.nexus, entry.command, entry.status, entry.key, entry.lba, entry.blocks)
            for entry in entries(bench.effects[before:])
        ]
        assert found == [
            (A, "WRITE", Status.GOOD, 0xA, 5, 2),
            (B, "WRITE", Status.RESERVATION_CONFLICT, None, 5, 1),
        ]

    def test_reservation_change_is_journalled_with_the_previous_key(self) -> None:
        bench = Bench()
        bench.register(A, 0xA)
        before = len(bench.effects)
        bench.execute(A, PersistentReserveOut(ReserveOut.REGISTER, 0xA, 0x1A))
        (entry,) = entries(bench.effects[before:])
        assert (entry.command, entry.key, entry.claimed_key, entry.service_key) == (
            "PERSISTENT RESERVE OUT REGISTER",
            0xA,
            0xA,
            0x1A,
        )

    def test_read_only_commands_are_journalled_only_when_they_fail(self) -> None:
        bench = Bench()
        before = len(bench.effects)
        bench.execute(A, Read(0, 1))
        bench.execute(A, UnitReady())
        bench.execute(A, CompareAndWrite(0, TWO, ONE))
        bench.execute(A, Read(0, BLOCKS + 1))
        assert [(entry.command, entry.status, entry.sense) for entry in entries(bench.effects[before:])] == [
            ("COMPARE AND WRITE", Status.CHECK_CONDITION, sense.MISCOMPARE.sense),
            ("READ", Status.CHECK_CONDITION, sense.OUT_OF_RANGE.sense),
        ]
