"""A real VM's reads and writes: their bounds, their retries, and the reset that must precede a repeated write."""

import pytest

from model.cluster.vocabulary import BLOCK_BYTES, OWN_LUN_ANCHOR
from model.storage.layers import HEADER_BLOCKS
from model.storage.scsi import (
    CONFLICT,
    MAX_TRANSFER_BLOCKS,
    UNKNOWN,
    Read,
    ResetNexus,
    Result,
    Sense,
    SenseKey,
    Status,
    Write,
)
from node.core.disk.interface import MAX_TRANSFERS, Frozen, PathAllowed, ReadDisk, Thawed, Transferred, WriteDisk
from node.core.interface.events import PathChanged
from node.core.vm.interface import PauseForMigration, Suspend
from tests.node.core.vm.vm_bench import DISK, DISK_TIMEOUT_US, LUN, A, B, Bench, Lun

BLOCKS = 2 * MAX_TRANSFER_BLOCKS
DATA = b"\1" * BLOCK_BYTES
WRITE = Write(OWN_LUN_ANCHOR + HEADER_BLOCKS, DATA, fua=True)


def real_vm(*, answers: bool = False, freeze_us: int = 0) -> Bench:
    """Boot a real VM with two paths. Unless the array `answers` by itself, the test completes each command."""
    lun = Lun(BLOCKS + 1)
    bench = Bench(lun, paths=(A, B), freeze_us=freeze_us, real=True).power_on()
    bench.answer = None if answers else lambda _: None
    bench.sent.clear()
    return bench


def replies(bench: Bench) -> dict[int, bytes | None]:
    return {effect.ticket: effect.data for effect in bench.seen if isinstance(effect, Transferred)}


def test_image_lies_between_the_anchor_and_the_footer() -> None:
    bench = real_vm(answers=True)
    bench.feed(WriteDisk(1, DISK, 0, DATA))
    bench.feed(WriteDisk(2, DISK, BLOCKS - 1, DATA))
    bench.feed(ReadDisk(3, DISK, 0, 2))
    assert replies(bench) == {1: b"", 2: b"", 3: DATA + bytes(BLOCK_BYTES)}
    assert bench.lun.writes[-2:] == [WRITE, Write(bench.lun.blocks - 3, DATA, fua=True)]
    assert bench.guest.drives == ((DISK, BLOCKS),)


@pytest.mark.parametrize(
    "event",
    [
        WriteDisk(1, DISK, -1, DATA),
        WriteDisk(1, DISK, BLOCKS - 1, 2 * DATA),
        WriteDisk(1, DISK, 0, DATA + b"\1"),
        WriteDisk(1, DISK, 0, b""),
        ReadDisk(1, DISK, BLOCKS, 1),
        ReadDisk(1, DISK, 0, MAX_TRANSFER_BLOCKS + 1),
    ],
    ids=["before", "footer", "partial block", "empty", "beyond", "too long"],
)
def test_invalid_request_never_reaches_the_array(event: ReadDisk | WriteDisk) -> None:
    bench = real_vm()
    bench.feed(event)
    assert (replies(bench), bench.sent, bench.stopped) == ({1: None}, [], None)


def test_unanswered_writes_on_one_path_share_their_resets() -> None:
    bench = real_vm()
    for ticket in range(MAX_TRANSFERS):
        bench.feed(WriteDisk(ticket, DISK, ticket, DATA))
    bench.feed(PathChanged(A, False))
    while bench.open:
        bench.reply(UNKNOWN if bench.open[0].path == A else None)
    assert len(replies(bench)) == MAX_TRANSFERS
    # The first reset was sent before the other writes were given up, so they need a second.
    assert [sent.command for sent in bench.sent].count(ResetNexus(A)) == 2


def test_requests_are_outstanding_together_and_complete_in_any_order() -> None:
    bench = real_vm()
    for ticket in range(MAX_TRANSFERS):
        bench.feed(WriteDisk(ticket, DISK, ticket, DATA))
    bench.open.reverse()
    while bench.open:
        bench.reply()
    assert list(replies(bench).items()) == [(n, b"") for n in range(MAX_TRANSFERS)[::-1]]


def test_unanswered_write_is_repeated_only_after_its_path_was_reset() -> None:
    bench = real_vm()
    bench.feed(WriteDisk(1, DISK, 0, DATA))
    bench.feed(PathChanged(A, False))
    bench.reply(UNKNOWN)
    bench.reply(Result(Status.BUSY))
    bench.next_timer()
    bench.reply()
    assert replies(bench) == {}
    bench.reply()
    sent = [(request.path, request.command) for request in bench.sent]
    assert sent == [(A, WRITE), (B, ResetNexus(A)), (B, ResetNexus(A)), (B, WRITE)]
    assert replies(bench) == {1: b""}


def test_unanswered_reset_is_repeated_for_the_path_of_the_write() -> None:
    bench = real_vm()
    bench.feed(WriteDisk(1, DISK, 0, DATA))
    for path in (A, B):
        bench.feed(PathChanged(path, False))
        bench.reply(UNKNOWN)
    bench.feed(PathAllowed(LUN, A))
    bench.reply()
    sent = [(request.path, request.command) for request in bench.sent]
    assert sent == [(A, WRITE), (B, ResetNexus(A)), (A, ResetNexus(A)), (A, WRITE)]


def test_unanswered_read_needs_no_reset() -> None:
    bench = real_vm()
    bench.feed(ReadDisk(1, DISK, 0, 1))
    bench.reply(UNKNOWN)
    assert [(request.path, request.command) for request in bench.open] == [(B, Read(OWN_LUN_ANCHOR + HEADER_BLOCKS, 1))]


@pytest.mark.parametrize(
    "trouble", [UNKNOWN, Result(Status.CHECK_CONDITION, Sense(SenseKey.NOT_READY, 4, 1))], ids=["silent", "not ready"]
)
def test_lost_disk_pauses_the_vm_instead_of_failing_its_requests(trouble: Result) -> None:
    bench = real_vm(freeze_us=10 * DISK_TIMEOUT_US)
    bench.answer = lambda _: trouble
    bench.feed(WriteDisk(1, DISK, 0, DATA))
    bench.feed(ReadDisk(2, DISK, 0, 1))
    while bench.now < DISK_TIMEOUT_US + 1_000_000:
        bench.next_timer()
    assert [type(effect) for effect in bench.seen[1:]] == [Frozen]
    bench.answer = None
    while bench.next_timer():
        pass
    assert [type(effect) for effect in bench.seen[1:]] == [Frozen, Transferred, Thawed, Transferred]
    assert None not in replies(bench).values()


@pytest.mark.parametrize("results", [(CONFLICT,), (UNKNOWN, CONFLICT)], ids=["write", "reset"])
def test_reservation_conflict_stops_the_vm_without_a_reply(results: tuple[Result, ...]) -> None:
    bench = real_vm()
    bench.feed(WriteDisk(1, DISK, 0, DATA))
    for result in results:
        bench.reply(result)
    assert bench.stopped is not None
    assert (bench.stopped.cause, replies(bench)) == ("fenced", {})


@pytest.mark.parametrize("pause", [PauseForMigration(1), Suspend(True)], ids=["migration", "full volume"])
def test_paused_vm_can_finish_its_io(pause: PauseForMigration | Suspend) -> None:
    bench = real_vm(answers=True)
    bench.feed(pause)
    bench.feed(WriteDisk(1, DISK, 0, DATA))
    assert replies(bench) == {1: b""}
