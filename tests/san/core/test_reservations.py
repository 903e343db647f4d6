"""Each service action of PERSISTENT RESERVE OUT and IN, as specified in SPC-4 5.13."""

import pytest

from model.cluster.vocabulary import BLOCK_BYTES
from model.storage.scsi import (
    CONFLICT,
    GOOD,
    Capabilities,
    FullStatus,
    Keys,
    Nexus,
    Payload,
    PersistentReserveIn,
    PersistentReserveOut,
    Registration,
    Reservation,
    ReservationType,
    ReserveIn,
    ReserveOut,
    Result,
    Write,
)
from model.storage.scsi import TestUnitReady as UnitReady
from san.core import sense
from san.core.interface import SaveImage
from san.core.reservations import MAX_REGISTRATIONS
from tests.san.core.array_driver import LUN, A, B, Bench, C, D, nexus

WE, EA, WE_RO, EA_RO, WE_AR, EA_AR = ReservationType
SHARED = [WE_RO, EA_RO, WE_AR, EA_AR]
R = ReserveOut


def read(bench: Bench, action: ReserveIn) -> Payload:
    return bench.execute(D, PersistentReserveIn(action)).payload


def reservation_of(bench: Bench) -> tuple[int | None, ReservationType | None]:
    reservation = read(bench, ReserveIn.READ_RESERVATION)
    assert isinstance(reservation, Reservation)
    return reservation.key, reservation.type


def keys(bench: Bench) -> tuple[int, ...]:
    found = read(bench, ReserveIn.READ_KEYS)
    assert isinstance(found, Keys)
    return found.keys


def generation(bench: Bench) -> int:
    found = read(bench, ReserveIn.READ_KEYS)
    assert isinstance(found, Keys)
    return found.pr_generation


def attentions(bench: Bench, who: Nexus) -> list[Result]:
    """Drain and return the pending unit attentions of a nexus."""
    found = []
    while (result := bench.execute(who, UnitReady())) != GOOD:
        found.append(result)
    return found


def three_registered(type: ReservationType | None = None) -> Bench:
    """Return an array where A, B and C are registered as 0xA, 0xB and 0xC, and A has reserved with `type`."""
    bench = Bench()
    for who, key in ((A, 0xA), (B, 0xB), (C, 0xC)):
        bench.register(who, key)
    if type is not None:
        assert bench.out(A, R.RESERVE, 0xA, type=type) == GOOD
    return bench


class TestRegistering:
    """SPC-4 5.13.7."""

    def test_unregistered_nexus_must_use_reservation_key_zero(self) -> None:
        bench = Bench()
        assert bench.out(A, R.REGISTER, 0x1, 0xA) == CONFLICT
        assert bench.out(A, R.REGISTER, 0, 0xA) == GOOD
        assert keys(bench) == (0xA,)

    def test_changing_a_key_requires_the_old_key(self) -> None:
        bench = three_registered()
        assert bench.out(A, R.REGISTER, 0xF, 0x1A) == CONFLICT
        assert bench.out(A, R.REGISTER, 0xA, 0x1A) == GOOD
        assert keys(bench) == (0x1A, 0xB, 0xC)

    def test_ignore_existing_key_registers_changes_and_unregisters(self) -> None:
        bench = Bench()
        for key, left in ((0xA, (0xA,)), (0x1A, (0x1A,)), (0, ())):
            ignore = PersistentReserveOut(R.REGISTER_AND_IGNORE_EXISTING_KEY, 0xDEAD, key)
            assert bench.execute(A, ignore) == GOOD
            assert keys(bench) == left

    def test_unregistering_an_unregistered_nexus_succeeds(self) -> None:
        bench = Bench()
        assert bench.out(A, R.REGISTER, 0, 0) == GOOD
        assert keys(bench) == ()

    def test_registration_fails_when_the_table_is_full(self) -> None:
        """A registered nexus can still change its key."""
        bench = Bench()
        for number in range(MAX_REGISTRATIONS):
            who = nexus("a", f"port{number}")
            bench.execute(who, UnitReady())
            assert bench.register(who, 1) == GOOD
        assert bench.register(B, 2) == sense.NO_REGISTRATION_RESOURCES
        assert bench.register(nexus("a", "port7"), 2) == GOOD

    @pytest.mark.parametrize("type", [WE, EA])
    def test_exclusive_holder_unregistering_releases_without_unit_attention(self, type: ReservationType) -> None:
        """SPC-4 5.13.11.3."""
        bench = three_registered(type)
        bench.register(A, 0)
        assert reservation_of(bench) == (None, None)
        assert attentions(bench, B) == []

    @pytest.mark.parametrize("type", [WE_RO, EA_RO])
    def test_registrants_only_holder_unregistering_releases_and_notifies(self, type: ReservationType) -> None:
        """SPC-4 5.13.11.3."""
        bench = three_registered(type)
        bench.register(A, 0)
        assert reservation_of(bench) == (None, None)
        assert attentions(bench, B) == attentions(bench, C) == [sense.attention(sense.RESERVATIONS_RELEASED)]
        assert attentions(bench, A) == []

    @pytest.mark.parametrize("type", [WE_AR, EA_AR])
    def test_all_registrants_reservation_lasts_until_the_last_unregistration(self, type: ReservationType) -> None:
        """SPC-4 5.13.11.3."""
        bench = three_registered(type)
        for who in (A, B):
            bench.register(who, 0)
            assert reservation_of(bench) == (0, type)
        bench.register(C, 0)
        assert reservation_of(bench) == (None, None)


class TestReserving:
    """SPC-4 5.13.9."""

    def test_unregistered_nexus_cannot_reserve(self) -> None:
        assert Bench().out(A, R.RESERVE, 0xA) == CONFLICT

    @pytest.mark.parametrize("type", ReservationType)
    def test_repeating_a_reservation_succeeds_and_saves_nothing(self, type: ReservationType) -> None:
        """A retry after a lost response must not fail."""
        bench = three_registered(type)
        before = len(bench.effects)
        assert bench.out(A, R.RESERVE, 0xA, type=type) == GOOD
        assert not [effect for effect in bench.effects[before:] if isinstance(effect, SaveImage)]

    def test_holder_cannot_reserve_with_another_type(self) -> None:
        """Only PREEMPT can change the type."""
        bench = three_registered(WE_RO)
        assert bench.out(A, R.RESERVE, 0xA, type=EA_RO) == CONFLICT
        assert reservation_of(bench) == (0xA, WE_RO)

    @pytest.mark.parametrize("type", [WE_AR, EA_AR])
    def test_every_registrant_holds_an_all_registrants_reservation(self, type: ReservationType) -> None:
        """SPC-4 5.13.10: each may repeat RESERVE, and READ RESERVATION reports key 0."""
        bench = three_registered(type)
        assert bench.out(B, R.RESERVE, 0xB, type=type) == GOOD
        assert reservation_of(bench) == (0, type)


class TestReleasing:
    """SPC-4 5.13.11.2."""

    @pytest.mark.parametrize("type", SHARED)
    def test_releasing_a_shared_type_notifies_the_other_registrants(self, type: ReservationType) -> None:
        """Registrations are kept."""
        bench = three_registered(type)
        assert bench.out(A, R.RELEASE, 0xA, type=type) == GOOD
        assert reservation_of(bench) == (None, None)
        assert keys(bench) == (0xA, 0xB, 0xC)
        assert attentions(bench, B) == attentions(bench, C) == [sense.attention(sense.RESERVATIONS_RELEASED)]
        assert attentions(bench, A) == []

    @pytest.mark.parametrize("type", [WE, EA])
    def test_releasing_an_exclusive_type_raises_no_unit_attention(self, type: ReservationType) -> None:
        bench = three_registered(type)
        assert bench.out(A, R.RELEASE, 0xA, type=type) == GOOD
        assert attentions(bench, B) == []

    def test_release_by_a_non_holder_succeeds_without_effect(self) -> None:
        """This makes a release safe to repeat."""
        bench = three_registered(WE_RO)
        assert bench.out(B, R.RELEASE, 0xB, type=WE_RO) == GOOD
        assert reservation_of(bench) == (0xA, WE_RO)

    def test_release_with_the_wrong_type_is_invalid(self) -> None:
        bench = three_registered(WE_RO)
        assert bench.out(A, R.RELEASE, 0xA, type=EA_RO) == sense.INVALID_RELEASE
        assert reservation_of(bench) == (0xA, WE_RO)


def test_clear_removes_everything_and_notifies_the_other_registrants() -> None:
    """SPC-4 5.13.11.6: any registrant may clear."""
    bench = three_registered(WE_RO)
    assert bench.out(B, R.CLEAR, 0xB) == GOOD
    assert (reservation_of(bench), keys(bench)) == ((None, None), ())
    assert attentions(bench, A) == attentions(bench, C) == [sense.attention(sense.RESERVATIONS_PREEMPTED)]
    assert attentions(bench, B) == []


@pytest.mark.parametrize("action", [R.PREEMPT, R.PREEMPT_AND_ABORT], ids=lambda action: action.name)
class TestPreempting:
    """SPC-4 5.13.11.4."""

    def test_preempting_the_holder_takes_the_reservation_and_unregisters_it(self, action: ReserveOut) -> None:
        """This is how a failover fences the previous owner."""
        bench = three_registered(WE_RO)
        assert bench.out(B, action, 0xB, 0xA, WE_RO) == GOOD
        assert (reservation_of(bench), keys(bench)) == ((0xB, WE_RO), (0xB, 0xC))
        assert bench.execute(A, Write(0, bytes(BLOCK_BYTES))) == CONFLICT
        assert attentions(bench, A) == [sense.attention(sense.REGISTRATIONS_PREEMPTED)]
        assert attentions(bench, C) == []

    def test_preempting_with_another_type_notifies_the_remaining_registrants(self, action: ReserveOut) -> None:
        bench = three_registered(WE_RO)
        assert bench.out(B, action, 0xB, 0xA, EA_RO) == GOOD
        assert attentions(bench, C) == [sense.attention(sense.RESERVATIONS_RELEASED)]

    def test_preempting_a_removed_key_conflicts(self, action: ReserveOut) -> None:
        """PREEMPT is a compare-and-swap: of two challengers that name the same holder, exactly one wins."""
        bench = three_registered(WE_RO)
        assert bench.out(B, action, 0xB, 0xA, WE_RO) == GOOD
        assert bench.out(C, action, 0xC, 0xA, WE_RO) == CONFLICT
        assert reservation_of(bench) == (0xB, WE_RO)

    def test_preempting_a_non_holder_removes_only_its_registration(self, action: ReserveOut) -> None:
        """SPC-4 5.13.11.4.4."""
        bench = three_registered(WE_RO)
        assert bench.out(B, action, 0xB, 0xC, EA) == GOOD
        assert (reservation_of(bench), keys(bench)) == ((0xA, WE_RO), (0xA, 0xB))
        assert attentions(bench, C) == [sense.attention(sense.REGISTRATIONS_PREEMPTED)]
        assert attentions(bench, A) == []

    def test_preempting_without_a_reservation_does_not_create_one(self, action: ReserveOut) -> None:
        bench = three_registered()
        assert bench.out(B, action, 0xB, 0xC) == GOOD
        assert (reservation_of(bench), keys(bench)) == ((None, None), (0xA, 0xB))

    def test_preempting_a_key_unregisters_every_path_that_uses_it(self, action: ReserveOut) -> None:
        """All paths of a node register the same key."""
        bench = three_registered(WE_RO)
        other = nexus("a", "B")
        attentions(bench, other)
        bench.register(other, 0xA)
        assert bench.out(B, action, 0xB, 0xA) == GOOD
        assert keys(bench) == (0xB, 0xC)
        assert attentions(bench, other) == [sense.attention(sense.REGISTRATIONS_PREEMPTED)]

    def test_holder_can_preempt_itself_to_change_the_type(self, action: ReserveOut) -> None:
        """SPC-4 5.13.11.4.3: it keeps its registration, but other paths with its key lose theirs."""
        bench = three_registered(WE_RO)
        other = nexus("a", "B")
        attentions(bench, other)
        bench.register(other, 0xA)
        assert bench.out(A, action, 0xA, 0xA, EA) == GOOD
        assert (reservation_of(bench), keys(bench)) == ((0xA, EA), (0xA, 0xB, 0xC))
        assert attentions(bench, other) == [sense.attention(sense.REGISTRATIONS_PREEMPTED)]
        assert attentions(bench, B) == [sense.attention(sense.RESERVATIONS_RELEASED)]

    def test_non_holder_preempting_its_own_key_unregisters_itself(self, action: ReserveOut) -> None:
        """SPC-4 5.13.11.4.4 makes no exception for the sender, which gets no unit attention."""
        bench = three_registered(WE_RO)
        assert bench.out(B, action, 0xB, 0xB) == GOOD
        assert keys(bench) == (0xA, 0xC)
        assert attentions(bench, B) == []

    @pytest.mark.parametrize("type", [WE_AR, EA_AR])
    def test_key_zero_preempts_an_all_registrants_reservation(self, action: ReserveOut, type: ReservationType) -> None:
        """SPC-4 5.13.11.4.3: all other registrations are removed."""
        bench = three_registered(type)
        assert bench.out(B, action, 0xB, 0, WE_RO) == GOOD
        assert (reservation_of(bench), keys(bench)) == ((0xB, WE_RO), (0xB,))
        assert attentions(bench, A) == attentions(bench, C) == [sense.attention(sense.REGISTRATIONS_PREEMPTED)]

    @pytest.mark.parametrize("type", [WE_AR, EA_AR])
    def test_preempting_the_last_key_ends_an_all_registrants_reservation(
        self, action: ReserveOut, type: ReservationType
    ) -> None:
        bench = three_registered(type)
        bench.register(B, 0xC)
        assert bench.out(A, action, 0xA, 0xC) == GOOD
        assert (reservation_of(bench), keys(bench)) == ((0, type), (0xA,))
        assert bench.out(A, action, 0xA, 0xA) == GOOD
        assert (reservation_of(bench), keys(bench)) == ((None, None), ())

    @pytest.mark.parametrize("type", [None, WE, EA, WE_RO, EA_RO])
    def test_key_zero_is_invalid_for_other_reservation_types(
        self, action: ReserveOut, type: ReservationType | None
    ) -> None:
        assert three_registered(type).out(A, action, 0xA, 0) == sense.INVALID_PARAMETER


class TestMoving:
    """REGISTER AND MOVE, SPC-4 5.13.8."""

    def move(self, bench: Bench, to: Nexus | None, key: int = 0xA, new: int = 0xD, unregister: bool = False) -> Result:
        return bench.execute(A, PersistentReserveOut(R.REGISTER_AND_MOVE, key, new, EA, to, unregister))

    def test_move_registers_the_destination_and_keeps_the_type(self) -> None:
        bench = three_registered(WE_RO)
        assert self.move(bench, D) == GOOD
        assert (reservation_of(bench), keys(bench)) == ((0xD, WE_RO), (0xA, 0xB, 0xC, 0xD))

    def test_move_can_unregister_the_sender_and_replace_the_destinations_key(self) -> None:
        bench = three_registered(WE_RO)
        assert self.move(bench, B, unregister=True) == GOOD
        assert (reservation_of(bench), keys(bench)) == ((0xD, WE_RO), (0xD, 0xC))
        assert attentions(bench, B) == attentions(bench, C) == []

    def test_move_requires_a_reservation_with_a_single_holder(self) -> None:
        assert self.move(three_registered(), D) == sense.INVALID_FIELD
        assert self.move(three_registered(WE_AR), D) == CONFLICT

    def test_move_accepts_any_destination_if_the_lun_is_unmasked_for_all(self) -> None:
        bench = Bench("*")
        assert attentions(bench, A) == attentions(bench, D) == [sense.attention(sense.POWER_ON_OCCURRED)]
        bench.register(A, 0xA)
        assert bench.out(A, R.RESERVE, 0xA, type=WE_RO) == GOOD
        assert self.move(bench, D) == GOOD
        assert reservation_of(bench) == (0xD, WE_RO)

    def test_move_requires_another_unmasked_nexus_and_a_key(self) -> None:
        for to, new in ((None, 0xD), (A, 0xD), (nexus("masked"), 0xD), (D, 0)):
            assert self.move(three_registered(WE_RO), to, new=new) == sense.INVALID_PARAMETER


class TestReading:
    """PERSISTENT RESERVE IN, SPC-4 6.15."""

    def test_full_status_lists_registrations_and_the_holder(self) -> None:
        """Rows are sorted by nexus, and only holders have a type."""
        bench = three_registered(WE_RO)
        assert read(bench, ReserveIn.READ_FULL_STATUS) == FullStatus(
            3,
            (
                Registration(A, 0xA, True, WE_RO),
                Registration(B, 0xB, False, None),
                Registration(C, 0xC, False, None),
            ),
        )

    def test_capabilities_report_persistence_and_all_six_types(self) -> None:
        """PTPL_C is a property of the array; PTPL_A follows the last successful registration."""
        bench = Bench()
        assert read(bench, ReserveIn.REPORT_CAPABILITIES) == Capabilities(True, False, tuple(ReservationType))
        bench.register(A, 0xA)
        bench.execute(B, PersistentReserveOut(R.REGISTER, 0xF, 0xB))
        assert read(bench, ReserveIn.REPORT_CAPABILITIES) == Capabilities(True, True, tuple(ReservationType))

    def test_generation_counts_registrations_and_preemptions_only(self) -> None:
        """SPC-4 6.15.2: RESERVE, RELEASE, failed commands and PERSISTENT RESERVE IN do not count."""
        bench = three_registered(WE_RO)
        assert generation(bench) == 3
        steps = [
            (PersistentReserveOut(R.RELEASE, 0xA), 3),
            (PersistentReserveOut(R.RESERVE, 0xA), 3),
            (PersistentReserveOut(R.REGISTER, 0xF, 0x1), 3),
            (PersistentReserveOut(R.PREEMPT, 0xA, 0xFF), 3),
            (PersistentReserveOut(R.PREEMPT, 0xA, 0xC), 4),
            (PersistentReserveOut(R.REGISTER_AND_MOVE, 0xA, 0x2, move_to=B), 5),
            (PersistentReserveOut(R.CLEAR, 0xA), 6),
        ]
        for command, count in steps:
            bench.execute(A, command)
            assert generation(bench) == count, command


class TestPowerLoss:
    """SPC-4 5.13.5: the APTPL bit of the last registration, from any nexus, applies to the whole unit."""

    @staticmethod
    def cycle(bench: Bench) -> None:
        bench.power_cycle()
        for who in (A, B, C, D):
            assert bench.execute(who, UnitReady()) == sense.attention(sense.POWER_ON_OCCURRED)

    @pytest.mark.parametrize("type", [None, *ReservationType])
    def test_with_aptpl_everything_but_the_generation_survives(self, type: ReservationType | None) -> None:
        bench = three_registered(type)
        before = (read(bench, ReserveIn.READ_FULL_STATUS).registrations, reservation_of(bench))  # type: ignore[union-attr]
        self.cycle(bench)
        assert (read(bench, ReserveIn.READ_FULL_STATUS).registrations, reservation_of(bench)) == before  # type: ignore[union-attr]
        assert generation(bench) == 0
        if type is not None:
            assert bench.execute(D, Write(0, bytes(BLOCK_BYTES))) == CONFLICT
        self.cycle(bench)
        assert reservation_of(bench) == before[1], "the reservation must survive a second power loss"

    @pytest.mark.parametrize("type", ReservationType)
    def test_without_aptpl_nothing_survives(self, type: ReservationType) -> None:
        """A script that omits the flag leaves its disk unprotected."""
        bench = three_registered(type)
        assert bench.register(B, 0xB, aptpl=False) == GOOD
        self.cycle(bench)
        assert (keys(bench), reservation_of(bench)) == ((), (None, None))
        assert bench.execute(D, Write(0, bytes(BLOCK_BYTES))) == GOOD

    def test_unregistering_also_sets_aptpl(self) -> None:
        for aptpl in (False, True):
            bench = three_registered(WE_RO)
            assert bench.out(A, R.REGISTER, 0xA, 0xA) == GOOD
            assert bench.register(B, 0, aptpl=aptpl) == GOOD
            self.cycle(bench)
            assert keys(bench) == ((0xA, 0xC) if aptpl else ())

    def test_failed_register_and_other_actions_leave_aptpl_unchanged(self) -> None:
        bench = three_registered(WE_RO)
        assert bench.out(B, R.REGISTER, 0xF, 0x1) == CONFLICT
        assert bench.out(A, R.RESERVE, 0xA) == GOOD
        assert bench.out(A, R.PREEMPT, 0xA, 0xB) == GOOD
        self.cycle(bench)
        assert keys(bench) == (0xA, 0xC)

    def test_change_of_aptpl_alone_is_saved(self) -> None:
        bench = three_registered(WE_RO)
        for aptpl, left in ((False, 0), (True, 3)):
            assert bench.register(A, 0xA, aptpl=aptpl) == GOOD
            assert len(bench.images[LUN].registrations) == left

    def test_array_without_ptpl_rejects_aptpl(self) -> None:
        """INVALID FIELD IN CDB, as in tgt 1.0. No key is registered."""
        bench = Bench(ptpl=False)
        assert bench.register(A, 0xA) == sense.INVALID_FIELD
        assert keys(bench) == ()
        assert read(bench, ReserveIn.REPORT_CAPABILITIES) == Capabilities(False, False, tuple(ReservationType))
        assert bench.register(A, 0xA, aptpl=False) == bench.out(A, R.RESERVE, 0xA) == GOOD
        move = PersistentReserveOut(R.REGISTER_AND_MOVE, 0xA, 0xB, move_to=B, aptpl=True)
        assert bench.execute(A, move) == sense.INVALID_FIELD
        assert reservation_of(bench) == (0xA, WE_RO)
        self.cycle(bench)
        assert keys(bench) == ()


def test_changed_reservation_is_saved_before_the_response() -> None:
    """`SaveImage` is a barrier, so it must be the first effect."""
    bench = Bench()
    session = bench.login(A)
    bench.execute(A, UnitReady())
    effects = bench.send(session, PersistentReserveOut(R.REGISTER, 0, 0xA, aptpl=True))
    assert [type(effect).__name__ for effect in effects] == ["SaveImage", "JournalEntry", "Respond"]
    saved = effects[0]
    assert isinstance(saved, SaveImage)
    assert saved.image is not None
    assert saved.image.registrations == ((A, 0xA),)
    assert saved.lun == LUN
