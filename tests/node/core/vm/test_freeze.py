"""A guest that loses its disk becomes Paused-Critical, and later resumes or is powered off."""

import pytest

from model.storage.scsi import Result, Status
from node.core.disk.interface import Frozen, Thawed
from node.core.interface.effects import SubmitScsi
from node.core.vm.interface import Append, Fetch, PowerOff, ShutDown
from tests.node.core.vm.vm_bench import DISK_TIMEOUT_US, Bench

HALF_HOUR_US = 1_800_000_000


def lost(bench: Bench) -> None:
    """Make the disk stop responding."""

    def silent(_: SubmitScsi) -> Result:
        return Result(Status.UNKNOWN)

    bench.answer = silent


def changes(bench: Bench) -> list[type]:
    """Return the guest's Frozen and Thawed effects, in order."""
    return [type(effect) for effect in bench.seen if isinstance(effect, Frozen | Thawed)]


def until_frozen(freeze_us: int = HALF_HOUR_US) -> Bench:
    """Return a guest whose disk timeout has expired with an append outstanding."""
    bench = Bench(freeze_us=freeze_us).power_on()
    lost(bench)
    bench.append("kept")
    while bench.now < DISK_TIMEOUT_US + 1_000_000 and bench.stopped is None:
        bench.next_timer()
    return bench


@pytest.mark.conforms("storage-resiliency")
def test_frozen_guest_resumes_without_losing_appends() -> None:
    bench = until_frozen()
    assert changes(bench) == [Frozen]
    bench.feed(Append(2, b"meanwhile"))
    assert (bench.stopped, bench.acknowledged, bench.refused) == (None, {}, {})
    bench.answer = None
    bench.next_timer()
    assert changes(bench) == [Frozen, Thawed]
    assert bench.acknowledged == {1: 2, 2: 3}


@pytest.mark.conforms("storage-resiliency")
def test_frozen_guest_is_powered_off_after_half_an_hour() -> None:
    bench = until_frozen()
    while bench.stopped is None:
        assert bench.next_timer() is not None
    assert bench.stopped.cause == "disk"
    assert DISK_TIMEOUT_US + HALF_HOUR_US <= bench.now < DISK_TIMEOUT_US + HALF_HOUR_US + 1_000_000
    assert f"{(DISK_TIMEOUT_US + HALF_HOUR_US) // 1000} ms" in bench.stopped.reason


@pytest.mark.conforms("storage-resiliency")
def test_without_storage_resiliency_the_disk_timeout_turns_a_guest_off() -> None:
    """This is the behavior before Windows Server 2016."""
    bench = until_frozen(freeze_us=0)
    assert changes(bench) == []
    assert bench.stopped is not None
    assert bench.stopped.cause == "disk"


def test_guest_thaws_after_all_commands_complete_and_can_freeze_again() -> None:
    """A read and a write are both waiting. The second outage gets the full timeout again."""
    bench = Bench(freeze_us=HALF_HOUR_US).power_on()
    bench.append("kept")
    lost(bench)
    bench.feed(Fetch(7, 1, 10))
    bench.append("late", first=2)
    while changes(bench) == []:
        bench.next_timer()
    bench.answer = None
    while changes(bench) == [Frozen]:
        bench.next_timer()
    assert changes(bench) == [Frozen, Thawed]
    assert 2 in bench.acknowledged
    began = bench.now
    lost(bench)
    bench.append("again", first=3)
    while bench.stopped is None:
        assert bench.next_timer() is not None
    assert changes(bench) == [Frozen, Thawed, Frozen]
    assert bench.now - began >= DISK_TIMEOUT_US + HALF_HOUR_US


@pytest.mark.parametrize(("event", "cause"), [(ShutDown("moved"), "shutdown"), (PowerOff("moved"), "terminated")])
def test_a_frozen_guest_can_be_turned_off(event: ShutDown | PowerOff, cause: str) -> None:
    """Its waiting clients learn that their records may or may not be on the disk."""
    bench = until_frozen()
    bench.feed(event)
    assert bench.stopped is not None
    assert bench.stopped.cause == cause
    assert bench.refused == {1: "unknown"}
