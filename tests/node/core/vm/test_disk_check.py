"""The client check passes only if the guest can use its disk, and never changes the VM."""

from model.status.served import CHECK_TIMEOUT_US
from model.storage.scsi import Read, Result, Status
from node.core.disk.interface import Frozen, PathAllowed
from node.core.interface.events import PathChanged
from node.core.vm.interface import Check, Checked, PowerOff, Suspend
from tests.node.core.vm.vm_bench import DISK_TIMEOUT_US, LUN, A, Bench


def passed(bench: Bench) -> list[int]:
    return [effect.ticket for effect in bench.seen if isinstance(effect, Checked)]


def with_slow_disk() -> Bench:
    """Return a running guest whose commands wait for `Bench.reply`."""
    bench = Bench().power_on()
    bench.answer = lambda _: None
    return bench


def test_check_passes_only_after_a_read_and_writes_nothing() -> None:
    bench = with_slow_disk()
    bench.feed(Check(7))
    assert passed(bench) == []
    assert isinstance(bench.reply().command, Read)
    assert passed(bench) == [7]
    assert bench.open == []


def test_check_waits_for_an_earlier_write_although_reads_work() -> None:
    bench = Bench().power_on()
    bench.answer = lambda sent: bench.lun.execute(sent.command) if isinstance(sent.command, Read) else None
    bench.append("first", "second")
    bench.feed(Check(7))
    assert passed(bench) == []
    bench.now += 1
    bench.reply()
    assert passed(bench) == [7], "a later write must not hold the check up"


def test_checks_that_arrive_during_a_read_share_the_next_one() -> None:
    bench = with_slow_disk()
    for ticket in (7, 8, 9):
        bench.feed(Check(ticket))
    bench.reply()
    assert passed(bench) == [7]
    bench.reply()
    assert passed(bench) == [7, 8, 9]


def test_check_is_refused_at_once_if_a_command_is_already_overdue() -> None:
    bench = with_slow_disk()
    bench.append("stalled")
    bench.now += CHECK_TIMEOUT_US + 1
    bench.feed(Check(7))
    assert bench.refused == {7: "disk"}


def test_check_of_a_lost_disk_neither_pauses_nor_stops_the_vm() -> None:
    bench = Bench(freeze_us=DISK_TIMEOUT_US).power_on()
    bench.feed(PathChanged(A, False))
    bench.feed(Check(7))
    bench.next_timer()
    assert bench.refused == {7: "disk"}
    assert not any(isinstance(effect, Frozen) for effect in bench.seen)
    bench.feed(PathAllowed(LUN, A))
    bench.feed(Check(8))
    assert passed(bench) == [8]


def test_check_that_the_array_rejects_leaves_the_vm_running() -> None:
    bench = with_slow_disk()
    bench.feed(Check(7))
    bench.reply(Result(Status.RESERVATION_CONFLICT))
    assert bench.refused == {7: "disk"}
    assert bench.stopped is None


def test_check_of_a_paused_vm_waits_and_follows_a_migration() -> None:
    bench = Bench().power_on()
    bench.feed(Suspend(True))
    bench.feed(Check(7))
    bench.feed(PowerOff("it has migrated", "moved"))
    assert passed(bench) == []
    assert bench.refused == {7: "moved"}
