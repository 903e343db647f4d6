"""The guest core: booting from disk, acknowledging durable writes, and stopping when fenced."""

import pytest

from model.cluster.vocabulary import BLOCK_BYTES
from model.storage.journal import JOURNAL_LBA, MAX_GROUP, RecordKind
from model.storage.scsi import (
    CONFLICT,
    GOOD,
    UNKNOWN,
    Capacity,
    Read,
    ResetNexus,
    Result,
    Sense,
    SenseKey,
    Status,
    Write,
)
from node.core.disk.interface import PathAllowed
from node.core.interface.effects import SubmitScsi
from node.core.interface.events import PathChanged, ScsiCompleted
from node.core.vm import journal_workload as limits
from node.core.vm.interface import Append, Fetch, Fetched, PowerOff, ShutDown, Stopped
from node.core.vm.state import VmState
from tests.node.core.vm.vm_bench import DISK_TIMEOUT_US, JOURNAL_BLOCK, LUN, A, B, Bench, Lun

PREEMPTED = Result(Status.CHECK_CONDITION, Sense(SenseKey.UNIT_ATTENTION, 0x2A, 0x05))
BUSY = Result(Status.BUSY)


def held(bench: Bench) -> Bench:
    """Make the array reply only when the test asks it to."""
    bench.answer = lambda _: None
    return bench


# Booting


def test_first_run_formats_a_blank_disk_and_writes_a_boot_record() -> None:
    bench = Bench().power_on()
    assert bench.online
    ((kind, fencing_token, payload),) = [(r.kind, r.fencing_token, r.payload) for r in bench.lun.journal().records]
    assert (kind, fencing_token, payload) == (RecordKind.BOOT, 1, b"")
    again = Bench(bench.lun, fencing_token=2, node=2).power_on()
    assert again.online
    assert again.guest.boots == 2
    assert bench.lun.journal().broken is None


def test_later_run_does_not_format_a_blank_disk() -> None:
    """A disk with data may have been replaced, which the operator must notice."""
    bench = Bench(fencing_token=2).power_on()
    assert bench.stopped is not None
    assert bench.stopped.cause == "boot"
    assert bench.lun.writes == []


def test_later_run_formats_when_explicitly_allowed() -> None:
    """The cluster database knows whether the first run failed before it could format the disk."""
    assert Bench(fencing_token=3, format_blank=True).power_on().online
    assert Bench(fencing_token=1, format_blank=False).power_on().stopped is not None


@pytest.mark.parametrize("blocks", [0, 1, 17, (1 << 37) + 1])
def test_lun_of_invalid_size_fails_the_boot(blocks: int) -> None:
    """A disk is limited to 64 TiB. No reply from the array may make the core raise."""
    bench = Bench()
    capacity = Result(Status.GOOD, payload=Capacity(blocks))
    bench.answer = lambda sent: bench.execute(sent) if isinstance(sent.command, Read) else capacity
    bench.power_on()
    assert bench.stopped is not None
    assert bench.stopped.cause == "boot"
    assert f"{blocks} blocks" in bench.stopped.reason


def test_disk_without_room_for_a_journal_fails_the_boot() -> None:
    stopped = Bench(Lun(JOURNAL_LBA + 1)).power_on().stopped
    assert stopped is not None
    assert "too small for a VHD with a journal" in stopped.reason


def test_a_disk_that_lost_only_its_footer_is_not_formatted() -> None:
    """A journal without a footer is still data."""
    lun = Bench().power_on().lun
    lun.store(lun.tree.footer(lun.tree.base), bytes(BLOCK_BYTES))
    bench = Bench(lun, fencing_token=1).power_on()
    assert bench.stopped is not None
    assert bench.stopped.cause == "boot"


def test_damaged_journal_fails_the_boot() -> None:
    bench = Bench().power_on()
    bench.append("a", "b")
    bench.lun.data[(JOURNAL_BLOCK + 1) * BLOCK_BYTES + 99] ^= 1
    again = Bench(bench.lun, fencing_token=2).power_on()
    assert again.stopped is not None
    assert again.stopped.cause == "boot"
    assert f"block {JOURNAL_LBA + 1} is damaged" in again.stopped.reason


def test_older_run_stops_on_finding_a_newer_owners_record() -> None:
    lun = Bench().power_on().lun
    assert Bench(lun, fencing_token=7, node=3).power_on().online
    late = Bench(lun, fencing_token=5, node=2).power_on()
    assert late.stopped is not None
    assert late.stopped.cause == "fenced"
    assert "node 3 has already written to the disk with fencing token 7" in late.stopped.reason


def test_online_waits_for_both_disk_and_boot_delay() -> None:
    """The disk is read while the boot delay runs."""
    bench = Bench(boot_delay_us=1_000_000).power_on()
    assert not bench.online
    assert bench.next_timer() == "boot"
    assert (bench.online, bench.now) == (True, 1_000_000)


@pytest.mark.parametrize("records", [0, 1, 126, 127, 128, 129, 255, 256, 257, 1000, 5001])
def test_a_journal_of_any_length_boots_with_few_reads(records: int) -> None:
    """The search doubles and bisects, with no read above 64 KiB. Its result is compared with a full scan."""
    lun = Lun(8192)
    first = Bench(lun).power_on()
    for number in range(records):
        first.feed(Append(number, b"x"))
    lun.reads.clear()
    second = Bench(lun, fencing_token=2).power_on()
    assert second.online
    assert len(lun.reads) <= 28
    assert max(read.blocks for read in lun.reads) <= 128
    found = lun.journal()
    assert found.broken is None
    assert second.guest.sequence == len(found.records) == records + 2


@pytest.mark.parametrize("before", [0, 60, 100, 126, 127, 128, 129, 190, 400])
@pytest.mark.parametrize("missing", [0, 1, MAX_GROUP - 1])
def test_remains_of_a_torn_write_do_not_hide_the_end(before: int, missing: int) -> None:
    """A power failure can leave records after a gap. The next boot record fills the gap."""
    lun = Lun()
    bench = Bench(lun).power_on()
    for number in range(before):
        bench.feed(Append(number, b"x"))
    held(bench)
    bench.append(*(["first"] + ["torn"] * MAX_GROUP))
    bench.reply()
    group = bench.open[0].command
    assert isinstance(group, Write)
    lun.execute(group)
    hole = group.lba + missing
    lun.data[hole * BLOCK_BYTES : (hole + 1) * BLOCK_BYTES] = bytes(BLOCK_BYTES)
    again = Bench(lun, fencing_token=2, node=2).power_on()
    assert again.online
    assert again.guest.sequence == hole - JOURNAL_BLOCK + 1
    again.append("on")
    found = lun.journal()
    assert found.broken is None
    assert found.records[-1].payload == b"on"


# Appends


def test_append_is_acknowledged_only_after_good_status() -> None:
    bench = held(Bench().power_on())
    bench.append("a")
    assert bench.acknowledged == {}
    bench.reply()
    assert bench.acknowledged == {1: 2}
    assert bench.lun.journal().records[-1].payload == b"a"


def test_queued_appends_are_batched_in_order() -> None:
    """Only one WRITE is outstanding at a time, and its size is limited."""
    bench = held(Bench().power_on())
    bench.append(*(f"r{n}" for n in range(MAX_GROUP + 10)))
    sizes = []
    while bench.open:
        assert len(bench.open) == 1
        submit = bench.reply()
        assert isinstance(submit.command, Write)
        sizes.append(len(submit.command.data) // BLOCK_BYTES)
    assert sizes == [1, MAX_GROUP, 9]
    assert [bench.acknowledged[n + 1] for n in range(MAX_GROUP + 10)] == list(range(2, MAX_GROUP + 12))
    payloads = [record.payload.decode() for record in bench.lun.journal().records[1:]]
    assert payloads == [f"r{n}" for n in range(MAX_GROUP + 10)]


def test_a_full_journal_refuses_but_still_boots() -> None:
    """A full disk must not prevent a failover."""
    lun = Lun(JOURNAL_LBA + 81)
    bench = Bench(lun).power_on()
    bench.append(*["x"] * 100)
    assert len(bench.acknowledged) == 69
    assert set(bench.refused.values()) == {"full"}
    for fencing_token in range(2, 12):
        assert Bench(lun, fencing_token=fencing_token).power_on().online
    last = Bench(lun, fencing_token=12).power_on()
    assert last.stopped is not None
    assert last.stopped.cause == "boot"
    assert lun.journal().broken is None


@pytest.mark.parametrize(("payload", "code"), [(b"", "size"), (b"x" * 401, "size")])
def test_a_record_has_one_to_400_bytes(payload: bytes, code: str) -> None:
    """A record must fit in one block."""
    bench = Bench().power_on()
    bench.feed(Append(1, payload))
    assert bench.refused == {1: code}


def test_more_waiting_appends_than_the_limit_are_refused() -> None:
    bench = held(Bench(Lun(20_000)).power_on())
    bench.append(*["x"] * (limits.MAX_WAITING + 2))
    assert bench.refused == {limits.MAX_WAITING + 2: "busy"}


# Disk failures


@pytest.mark.parametrize("applied", [False, True])
def test_unknown_status_is_retried_with_the_same_blocks_after_a_reset(applied: bool) -> None:
    bench = held(Bench(paths=(A, B)).power_on())
    bench.append("a", "b")
    first = bench.open[0]
    if applied:
        bench.lun.execute(first.command)
    bench.reply(UNKNOWN)
    assert bench.acknowledged == {}
    assert bench.reply().command == ResetNexus(first.path)
    second = bench.open[0]
    assert second.command == first.command
    assert second.path != first.path
    bench.reply()
    bench.reply()
    assert bench.acknowledged == {1: 2, 2: 3}
    assert bench.lun.journal().broken is None
    assert bench.timers == {}


def test_late_reply_with_an_old_token_is_ignored() -> None:
    bench = held(Bench().power_on())
    bench.append("a")
    old = bench.open[0]
    bench.reply(UNKNOWN)
    bench.feed(ScsiCompleted(old.token, GOOD))
    bench.feed(ScsiCompleted(999, GOOD))
    assert bench.acknowledged == {}


def test_reservation_conflict_stops_the_vm_immediately() -> None:
    bench = held(Bench().power_on())
    bench.append("a", "b")
    bench.feed(Fetch(9, 1, 1))
    sent = len(bench.sent)
    bench.reply(CONFLICT)
    assert bench.stopped is not None
    assert bench.stopped.cause == "fenced"
    assert bench.refused == {1: "unknown", 2: "stopped", 9: "stopped"}
    bench.feed(PathAllowed(LUN, B))
    bench.append("c", first=3)
    while bench.next_timer():
        pass
    assert len(bench.sent) == sent
    assert bench.refused[3] == "stopped"


def test_a_unit_attention_after_a_preempt_leads_to_the_conflict() -> None:
    """A preempted initiator first gets REGISTRATIONS PREEMPTED, and the conflict on its retry (SPC-4)."""
    bench = held(Bench().power_on())
    bench.append("a")
    bench.reply(PREEMPTED)
    assert bench.stopped is None
    bench.reply(CONFLICT)
    assert bench.stopped is not None
    assert bench.stopped.cause == "fenced"


@pytest.mark.parametrize("failure", [UNKNOWN, BUSY, PREEMPTED])
def test_unresponsive_disk_stops_the_vm_at_the_disk_timeout(failure: Result) -> None:
    """Until then the guest retries with backoff."""
    bench = Bench().power_on()
    bench.answer = lambda _: failure
    bench.append("a")
    while bench.stopped is None:
        assert bench.next_timer() is not None
        assert bench.now <= DISK_TIMEOUT_US
    assert bench.stopped.cause == "disk"
    assert bench.now == DISK_TIMEOUT_US
    assert 100 < len(bench.sent) < 400
    assert bench.refused == {1: "unknown"}


def test_write_succeeds_if_the_array_returns_in_time() -> None:
    bench = Bench().power_on()
    bench.answer = lambda submit: UNKNOWN if bench.now < 30_000_000 else bench.lun.execute(submit.command)
    bench.append("a")
    while not bench.acknowledged:
        assert bench.next_timer() is not None
    assert bench.now < 31_000_000
    assert bench.timers == {}


def test_vm_without_a_path_sends_nothing_until_one_comes_up() -> None:
    bench = Bench().power_on()
    sent = len(bench.sent)
    bench.feed(PathChanged(A, False))
    bench.append("a")
    assert len(bench.sent) == sent
    assert list(bench.timers.values()) == [DISK_TIMEOUT_US]
    bench.feed(PathAllowed(LUN, B))
    assert bench.sent[-1].path == B
    assert bench.acknowledged == {1: 2}
    assert bench.timers == {}


def test_a_vm_that_never_sees_a_path_gives_up() -> None:
    bench = Bench(paths=()).power_on()
    bench.next_timer()
    assert bench.now == DISK_TIMEOUT_US
    assert bench.stopped is not None
    assert bench.stopped.cause == "disk"


def test_missing_lun_fails_without_retries() -> None:
    bench = Bench(answer=lambda _: Result(Status.CHECK_CONDITION, Sense(SenseKey.ILLEGAL_REQUEST, 0x25, 0)))
    bench.power_on()
    assert bench.stopped is not None
    assert bench.stopped.cause == "disk"
    assert "25h/00h" in bench.stopped.reason


def test_malformed_data_does_not_raise() -> None:
    bench = Bench(answer=lambda _: GOOD).power_on()
    while bench.stopped is None:
        bench.next_timer()
    assert bench.stopped.cause == "disk"


# Stopping


def test_graceful_shutdown_finishes_accepted_appends_and_refuses_new_ones() -> None:
    bench = held(Bench().power_on())
    bench.append("a", "b", "c")
    bench.feed(ShutDown("moved"))
    bench.append("d", first=4)
    assert bench.stopped is None
    while bench.open:
        bench.reply()
    assert bench.stopped == Stopped("shutdown", "moved")
    assert sorted(bench.acknowledged) == [1, 2, 3]
    assert bench.refused == {4: "stopping"}


def test_idle_vm_shuts_down_immediately() -> None:
    bench = Bench().power_on()
    bench.feed(ShutDown("moved"))
    assert bench.stopped == Stopped("shutdown", "moved")


def test_power_off_is_immediate_and_final() -> None:
    bench = held(Bench().power_on())
    bench.append("a", "b")
    bench.feed(PowerOff("killed"))
    assert bench.stopped == Stopped("terminated", "killed")
    assert bench.refused == {1: "unknown", 2: "stopped"}
    bench.feed(PowerOff("again"))
    bench.reply(UNKNOWN)
    assert bench.open == []


# Reading


def test_fetch_reads_only_durable_records_from_the_disk() -> None:
    bench = Bench().power_on()
    bench.append("a", "b", "c")
    held(bench)
    bench.append("d", first=4)
    bench.feed(Fetch(50, 2, 100))
    assert bench.open[1].command == Read(JOURNAL_BLOCK + 1, 3)
    bench.open.reverse()
    bench.reply()
    (fetched,) = [effect for effect in bench.seen if isinstance(effect, Fetched)]
    assert [record.payload for record in fetched.records] == [b"a", b"b", b"c"]


def test_a_record_that_was_damaged_on_the_disk_is_reported() -> None:
    bench = Bench().power_on()
    bench.append("a", "b")
    bench.lun.data[(JOURNAL_BLOCK + 1) * BLOCK_BYTES + 50] ^= 1
    bench.feed(Fetch(50, 1, 10))
    bench.feed(Fetch(51, 9, 10))
    bench.feed(Fetch(52, 0, 10))
    assert bench.refused == {50: "damaged", 52: "size"}
    assert Fetched(51, ()) in bench.seen


# Crashes


def run_until_crash(lun: Lun, fencing_token: int, crash_at: int, kept: int | None) -> Bench:
    """Run ten appends in bursts, and crash at command `crash_at` after writing `kept` of its blocks."""
    steps = 0

    def answer(submit: SubmitScsi) -> Result | None:
        nonlocal steps
        steps += 1
        if steps - 1 < crash_at:
            return None
        if steps - 1 == crash_at and isinstance(submit.command, Write):
            lun.execute(submit.command, kept)
        return None

    bench = Bench(lun, fencing_token=fencing_token, node=1 + fencing_token % 3, answer=answer, format_blank=True)
    bench.power_on()
    sent = 0
    while bench.open and steps <= crash_at:
        if bench.guest.state is VmState.ONLINE and sent < 10:
            bench.append(*(f"g{fencing_token}-{n}" for n in range(sent, sent + 5)), first=sent + 1)
            sent += 5
        bench.reply()
        if bench.online and not bench.open and sent < 10:
            bench.append(f"g{fencing_token}-{sent}", first=sent + 1)
            sent += 1
    return bench


@pytest.mark.parametrize("kept", [0, 1, 3, None], ids=["nothing", "one block", "some blocks", "everything"])
def test_every_acknowledged_record_survives_a_crash_at_every_step(kept: int | None) -> None:
    for crash_at in range(20):
        lun = Lun(600)
        promised: dict[int, bytes] = {}
        for fencing_token in range(1, 6):
            bench = run_until_crash(lun, fencing_token, crash_at, kept)
            for ticket, sequence in bench.acknowledged.items():
                assert sequence not in promised
                promised[sequence] = f"g{fencing_token}-{ticket - 1}".encode()
        final = Bench(lun, fencing_token=9, node=2, format_blank=True).power_on()
        assert final.online
        found = lun.journal()
        assert found.broken is None
        by_number = {record.sequence: record.payload for record in found.records}
        assert {number: by_number.get(number) for number in promised} == promised
