"""Saving a VM to its disk: when a saved state is valid, and that it is used at most once."""

import pytest

from model.cluster.definition import Role, VirtualDisk
from model.cluster.move_types import leaving_by, saving_us
from model.cluster.policy import Policy, Priority
from model.cluster.properties import Properties, defaults
from model.cluster.vm import Vm
from model.cluster.vocabulary import FencingToken, GroupState, LunId, MoveKind, NodeId, OfflineAction
from model.storage.journal import RecordKind, decode, encode, follow_problem, genesis
from node.core.database.records import Group
from node.core.interface.messages import MemoryImage, is_sane
from node.core.migration.offline import POWER_OFF, Ending, ending_of
from node.core.vm.interface import Fetch, PauseForMigration, PowerOff, SaveState, ShutDown, VmOnline
from tests.node.core.vm.vm_bench import Bench, Lun

LASTS_US = 5_000_000
SAVE = SaveState("it moves", LASTS_US)


def kinds(lun: Lun) -> list[RecordKind]:
    journal = lun.journal()
    assert journal.broken is None
    return [record.kind for record in journal.records]


def saved() -> Lun:
    """Return the disk of a VM that was saved after one client record."""
    bench = Bench().power_on()
    bench.append("before")
    bench.feed(SAVE)
    bench.next_timer()
    assert bench.stopped is not None
    assert bench.stopped.cause == "saved"
    return bench.lun


def again(lun: Lun, fencing_token: int, restore_us: int = 0, boot_delay_us: int = 0) -> Bench:
    return Bench(
        lun=lun, fencing_token=fencing_token, node=fencing_token, restore_us=restore_us, boot_delay_us=boot_delay_us
    ).power_on()


def how(bench: Bench) -> list[tuple[bool, bool]]:
    return [(effect.resumed, effect.restored) for effect in bench.seen if isinstance(effect, VmOnline)]


@pytest.mark.conforms("quick-migration")
def test_saved_vm_is_restored_without_booting() -> None:
    target = again(saved(), 2)
    while target.next_timer():
        pass
    target.append("after")
    assert how(target) == [(False, True)]
    assert kinds(target.lun) == [
        RecordKind.BOOT,
        RecordKind.DATA,
        RecordKind.SAVED,
        RecordKind.RESTORED,
        RecordKind.DATA,
    ]
    assert {record.boots for record in target.lun.journal().records} == {1}


def test_saved_state_is_consumed_by_the_restore() -> None:
    """A VM that crashes right after being restored boots the next time."""
    lun = saved()
    first = again(lun, 2)
    while first.next_timer():
        pass
    first.feed(PowerOff("its worker process died", "crashed"))
    second = again(lun, 3)
    assert how(second) == [(False, False)]
    assert kinds(lun) == [RecordKind.BOOT, RecordKind.DATA, RecordKind.SAVED, RecordKind.RESTORED, RecordKind.BOOT]


def test_saved_state_survives_a_host_failure_during_the_restore() -> None:
    lun = saved()
    first = again(lun, 2, restore_us=LASTS_US)
    assert not first.online
    assert kinds(lun)[-1] is RecordKind.SAVED
    second = again(lun, 3)
    while second.next_timer():
        pass
    assert how(second) == [(False, True)]


def test_host_failure_during_save_leaves_no_saved_state() -> None:
    """The VM boots from its disk, which has every acknowledged record."""
    bench = Bench().power_on()
    bench.append("before")
    bench.feed(SAVE)
    assert bench.stopped is None
    assert how(again(bench.lun, 2)) == [(False, False)]


def test_save_waits_for_the_outstanding_write_and_refuses_new_ones() -> None:
    bench = Bench().power_on()
    bench.answer = lambda submit: None
    bench.append("in flight", "waits")
    bench.feed(SAVE)
    bench.append("late", first=3)
    assert SAVE.lasts_us not in bench.timers.values()
    bench.reply()
    assert bench.acknowledged == {1: 2}
    bench.answer = None
    while bench.next_timer():
        pass
    assert bench.refused == {2: "stopped", 3: "stopping"}
    assert kinds(bench.lun) == [RecordKind.BOOT, RecordKind.DATA, RecordKind.SAVED]


def test_restore_time_replaces_the_boot_delay() -> None:
    target = again(saved(), 2, restore_us=7_000_000, boot_delay_us=60_000_000)
    begun = target.now
    while not target.online:
        target.next_timer()
    assert target.now - begun == 7_000_000


def test_a_vm_that_is_paused_for_a_migration_can_be_saved() -> None:
    """Its queued requests are refused, rather than lost or written twice."""
    bench = Bench().power_on()
    bench.feed(PauseForMigration(7))
    bench.append("held")
    bench.feed(Fetch(2, 1, 1))
    bench.feed(SAVE)
    bench.next_timer()
    assert bench.refused == {1: "stopped", 2: "stopped"}
    assert kinds(bench.lun) == [RecordKind.BOOT, RecordKind.SAVED]


def test_vm_shuts_down_if_the_saved_state_does_not_fit() -> None:
    """The record for the restore also needs a block."""
    bench = Bench(lun=Lun(64 + 3)).power_on()
    bench.feed(SAVE)
    assert bench.stopped is not None
    assert bench.stopped.cause == "shutdown"
    assert kinds(bench.lun) == [RecordKind.BOOT]


def test_forced_shutdown_finishes_only_the_outstanding_write() -> None:
    bench = Bench().power_on()
    bench.answer = lambda submit: None
    bench.append("in flight", "waits")
    bench.feed(ShutDown("offline", forced=True))
    bench.reply()
    assert bench.acknowledged == {1: 2}
    assert bench.refused == {2: "stopped"}
    assert bench.stopped is not None


def test_only_a_restore_or_boot_record_may_follow_a_saved_state() -> None:
    _, booted = encode(genesis("D1"), RecordKind.BOOT, FencingToken(1), NodeId(1))
    _, end = encode(booted, RecordKind.SAVED, FencingToken(1), NodeId(1))

    def fits(kind: RecordKind, fencing_token: int, behind: bool) -> bool:
        tail = end if behind else booted
        block, _ = encode(tail, kind, FencingToken(fencing_token), NodeId(fencing_token))
        found = decode(block)
        assert found is not None
        return follow_problem(tail, found) is None

    assert fits(RecordKind.RESTORED, 2, behind=True)
    assert fits(RecordKind.BOOT, 2, behind=True)
    assert not fits(RecordKind.RESTORED, 1, behind=True)
    assert not fits(RecordKind.DATA, 1, behind=True)
    assert not fits(RecordKind.SAVED, 1, behind=True)
    assert not fits(RecordKind.RESUME, 2, behind=True)
    assert not fits(RecordKind.RESTORED, 2, behind=False)
    assert not is_sane(MemoryImage(end, 4096)), "a saved VM is not running, so it cannot be live-migrated"


def group(action: OfflineAction = OfflineAction.SAVE, target: int = 0, kind: MoveKind = MoveKind.LIVE) -> Group:
    definition = Role("D1", VirtualDisk(LunId(2)), policy=Policy(offline_action=action), vm=Vm(memory_mb=1000))
    return Group(
        definition, NodeId(1), FencingToken(1), GroupState.ONLINE, True, NodeId(target), False, True, "", "",
        move_kind=kind,
    )  # fmt: skip


@pytest.mark.conforms("offline-action")
@pytest.mark.parametrize(
    ("action", "ending"),
    [
        (OfflineAction.TURN_OFF, POWER_OFF),
        (OfflineAction.SAVE, Ending(True, saving_us=10_000_000)),
        (OfflineAction.SHUTDOWN, Ending(True)),
        (OfflineAction.SHUTDOWN_FORCE, Ending(True, forced=True)),
    ],
)
def test_offline_action_determines_how_a_vm_stops(action: OfflineAction, ending: Ending) -> None:
    """The values are TurnOff 0, Save 1 (the default), Shutdown 2 and ForcedShutdown 3. Moves ignore it."""
    assert Policy().offline_action is OfflineAction.SAVE
    assert ending_of(group(action), 1.0) == ending
    assert ending_of(group(action, 2, MoveKind.SHUTDOWN), 1.0) == Ending(True)
    assert ending_of(group(action, 2, MoveKind.SHUTDOWN_FORCE), 1.0) == Ending(True, forced=True)
    assert ending_of(group(action, 2, MoveKind.TURN_OFF), 1.0) == POWER_OFF
    assert ending_of(group(action, 2, MoveKind.QUICK), 1.0).saving_us == saving_us(group().definition, 1.0)
    assert ending_of(group(action, 2, MoveKind.QUICK), 1.0, moves=False) == ending


@pytest.mark.conforms("case-17")
@pytest.mark.parametrize(
    ("properties", "kinds"),
    [
        (defaults("ws2012"), (MoveKind.LIVE, MoveKind.LIVE, MoveKind.QUICK)),
        (defaults("ws2012r2"), (MoveKind.LIVE, MoveKind.LIVE, MoveKind.LIVE)),
        (Properties(move_type_threshold=3001), (MoveKind.QUICK, MoveKind.QUICK, MoveKind.QUICK)),
    ],
)
def test_priority_determines_the_move_type_in_a_drain(properties: Properties, kinds: tuple[MoveKind, ...]) -> None:
    """MoveTypeThreshold is 2000 in 2012 and 1000 later. A value of 3001 makes all moves quick."""
    priorities = (Priority.HIGH, Priority.MEDIUM, Priority.LOW)
    assert tuple(leaving_by(Policy(priority=priority), properties) for priority in priorities) == kinds


def test_a_default_move_type_outranks_the_threshold() -> None:
    policy = Policy(priority=Priority.LOW, default_move_type=MoveKind.SHUTDOWN)
    assert leaving_by(policy, defaults("ws2012")) is MoveKind.SHUTDOWN
