"""Checks that every acknowledged write was read back.

A write that got no reply may or may not be stored. In a VM's journal, the checksum chain must also be unbroken, the
fencing token may decrease only on a restored disk, and each write must be at the position that its reply named.

The values are compared in a temporary database on disk, so memory does not grow with the length of a run.
"""

import contextlib
import math
import sqlite3
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final

from model.formats.counts import count
from model.formats.wording import listed

from . import records as rec
from .check import FAILED, INCONCLUSIVE, NOT_CHECKED, PASSED, CheckResult, worst_of
from .gaps import Gap
from .timeline import RunTimeline

NO_LOSS: Final = "hosts: no acknowledged write is lost"
MAX_PROBLEMS: Final = 10

_SCHEMA: Final = """
    create table written (client, value, sequence, at_s, acknowledged);
    create table stored (client, value, sequence);
    create table removed (client);
    create table disks (client, disk);
    create index written_values on written (client, value);
    create index stored_values on stored (client, value);
"""
_DUE: Final = "from written where client = :client and acknowledged and at_s <= :read_s"
_LOST: Final = f"""
    select count(*), min(sequence), min(at_s), max(at_s) {_DUE} and not exists (
        select 1 from stored where (client, value, sequence) = (written.client, written.value, written.sequence))
"""
_OVERWRITTEN: Final = f"select count(*) - count(distinct sequence) {_DUE} and sequence"
_DISCARD: Final = "update written set acknowledged = false where client = ? and sequence > ? and at_s >= ?"
_STORED_TWICE: Final = "select value from stored where client = :client group by value having count(*) > 1"
_NEVER_WRITTEN: Final = """
    select value from stored where client = :client except select value from written
    where client = :client or client in (
        select client from removed join disks using (client)
        where disk in (select disk from disks where client = :client))
"""
"""A new VM or role may have the kept disk of one that was removed, and so its values."""


@dataclass(frozen=True, slots=True)
class ReadBackResult:
    """One client's writes, compared with its latest read-back.

    Attributes:
        records: The number of records read, including those of other clients.
        damage: What is known to be wrong with the data.
        error: Why the data could not be read. That is no evidence of a loss.
        first_lost: The lowest position of a lost write in a VM's journal, or 0.
        lost_during: When the lost writes were acknowledged.
        read_s: When the read-back began, if it succeeded.
    """

    vm: str
    acknowledged: int = 0
    records: int = 0
    fencing_tokens: tuple[int, ...] = ()
    lost: int = 0
    damage: tuple[str, ...] = ()
    error: str = ""
    first_lost: int = 0
    lost_during: Gap | None = None
    read_s: float = 0.0

    @property
    def problems(self) -> tuple[str, ...]:
        """The damage and the error. It is empty only if the data was read and is intact."""
        return (*self.damage, self.error) if self.error else self.damage


@dataclass(slots=True)
class _ReadBack:
    began_s: float = float("inf")
    ended: rec.ReadBackEnded | None = None
    records: int = 0
    last: rec.StoredValue | None = None
    fencing_tokens: set[int] = field(default_factory=set)
    problems: list[str] = field(default_factory=list)

    def feed(self, stored: rec.StoredValue) -> None:
        self.records += 1
        if not stored.sequence:
            return
        self.fencing_tokens.add(stored.fencing_token)
        problem = "" if self.last is None else _chain_problem(self.last, stored)
        if problem and len(self.problems) < MAX_PROBLEMS:
            self.problems.append(problem)
        self.last = stored


def _chain_problem(before: rec.StoredValue, record: rec.StoredValue) -> str:
    at = record.sequence
    if at != before.sequence + 1:
        return f"record {at} follows record {before.sequence}"
    if record.previous != before.checksum:
        return f"record {at} does not continue the chain"
    if record.fencing_token < before.fencing_token and not record.after_restore:
        return f"the fencing token decreases from {before.fencing_token} to {record.fencing_token} at record {at}"
    return ""


def compare_writes(history: Iterable[rec.HistoryRecord]) -> dict[str, ReadBackResult]:
    """Return the result for each client that writes."""
    read_backs: dict[str, _ReadBack] = {}
    restores: list[rec.WritesDiscarded] = []
    with contextlib.closing(sqlite3.connect("")) as database:
        database.executescript(_SCHEMA)
        for record in history:
            match record:
                case rec.RequestEnded() if record.value:
                    is_acknowledged = record.outcome is rec.RequestOutcome.ACKNOWLEDGED
                    is_acknowledged &= not _was_discarded(record, restores)
                    row = (record.client, record.value, record.sequence, record.at_s, is_acknowledged)
                    database.execute("insert into written values (?, ?, ?, ?, ?)", row)
                case rec.ClientStarted(kind=rec.ClientKind.WRITER):
                    read_backs.setdefault(record.client, _ReadBack())
                    database.execute("insert into disks values (?, ?)", (record.client, record.disk))
                case rec.GroupRemoved():
                    database.execute("insert into removed values (?)", (record.client,))
                case rec.WritesDiscarded():
                    restores.append(record)
                    database.execute(_DISCARD, (record.client, record.after, record.taken_s))
                case rec.ReadBackBegan():
                    read_backs[record.client] = _ReadBack(record.at_s)
                    database.execute("delete from stored where client = ?", (record.client,))
                case rec.ValuesRead():
                    for stored in record.values:
                        read_backs[record.client].feed(stored)
                    rows = [(record.client, stored.value, stored.sequence) for stored in record.values if stored.value]
                    database.executemany("insert into stored values (?, ?, ?)", rows)
                case rec.ReadBackEnded():
                    read_backs[record.client].ended = record
                case _:
                    pass
        return {client: _compare(database, client, read_back) for client, read_back in read_backs.items()}


def _was_discarded(write: rec.RequestEnded, restores: Iterable[rec.WritesDiscarded]) -> bool:
    """Return True if a restore has overtaken the reply to a write, as when the VM's old host was frozen."""
    own = (restore for restore in restores if restore.client == write.client)
    return any(write.sent_s < restore.at_s and write.sequence > restore.after for restore in own)


def _compare(database: sqlite3.Connection, client: str, read_back: _ReadBack) -> ReadBackResult:
    names = {"client": client, "read_s": read_back.began_s}
    (acknowledged,) = database.execute(f"select count(*) {_DUE}", names).fetchone()
    ended = read_back.ended
    damage = list(read_back.problems)
    if ended is None or ended.error:
        error = "it was not read back" if ended is None else f"its data cannot be read: {ended.error}"
        # Two writes at one position prove a loss even now.
        (overwritten,) = database.execute(_OVERWRITTEN, names).fetchone()
        if overwritten:
            damage.insert(0, f"at least {overwritten:,} of {count(acknowledged, 'acknowledged write')} are lost")
        if ended is not None and ended.damaged:
            damage.append(f"its disk lacks a record that it has written ({ended.error})")
        return ReadBackResult(client, acknowledged, lost=overwritten, damage=tuple(damage), error=error)
    lost, first_lost, first_s, last_s = database.execute(_LOST, names).fetchone()
    if lost:
        damage.insert(0, f"{lost:,} of {count(acknowledged, 'acknowledged write')} are lost")
    if twice := database.execute(_STORED_TWICE, names).fetchone():
        damage.append(f"{twice[0]} is stored twice")
    if invented := database.execute(_NEVER_WRITTEN, names).fetchone():
        damage.append(f"{invented[0]} is stored but was never written")
    return ReadBackResult(
        client,
        acknowledged,
        records=read_back.records,
        fencing_tokens=tuple(sorted(read_back.fencing_tokens)),
        lost=lost,
        damage=tuple(damage),
        first_lost=first_lost or 0,
        lost_during=Gap(first_s, last_s) if lost else None,
        read_s=read_back.began_s,
    )


def check_writes(timeline: RunTimeline, results: Mapping[str, ReadBackResult]) -> CheckResult:
    """Pass if each writer was acknowledged before and after the faults, and all those writes were read back."""
    retired = timeline.retired_clients()
    problems = []
    for result in results.values():
        if result.damage:
            text = f"{result.vm}: {result.damage[0]}"
            problems.append(CheckResult(NO_LOSS, FAILED, text, client=result.vm, period=result.lost_during))
        elif result.vm not in retired and (missing := _missing_evidence(timeline, result)):
            problems.append(missing)
        elif result.vm in retired and result.acknowledged and (reason := _why_unread(timeline, result)):
            how = "removed" if result.vm in timeline.removed else "taken offline"
            text = f"{result.vm} was {how} with its writes, and {reason}"
            problems.append(CheckResult(NO_LOSS, INCONCLUSIVE, text, "do that while it is served"))
    if problems:
        return worst_of(problems)
    read = [result for result in results.values() if not result.error]
    if not read:
        return CheckResult(
            NO_LOSS, NOT_CHECKED, "no running VM takes the built-in writes", "use --client, or --workload and --verify"
        )
    writes = count(sum(result.acknowledged for result in read), "write")
    return CheckResult(NO_LOSS, PASSED, f"read back {writes} from {listed([result.vm for result in read])}")


def _why_unread(timeline: RunTimeline, result: ReadBackResult) -> str:
    """Return why the writes of a group that a step has stopped are unchecked, or ""."""
    is_from_earlier_stop = result.read_s < timeline.planned_stops_s[result.vm]
    has_run_again = any(gap.end_s > result.read_s for gap in timeline.clients[result.vm].gaps)
    if not result.error and is_from_earlier_stop and has_run_again:
        return "it was not read back after it last ran"
    return result.error


def _missing_evidence(timeline: RunTimeline, result: ReadBackResult) -> CheckResult | None:
    vm = result.vm
    stats = timeline.clients[vm]
    if vm in timeline.removed:
        text = f"{vm} or the disk with its writes has left the cluster, through a removal or a forced quorum"
        return CheckResult(NO_LOSS, INCONCLUSIVE, text, "remove the VM or disk only after the run")
    if result.error:
        return CheckResult(NO_LOSS, INCONCLUSIVE, f"{vm}: {result.error}", "end the run while it is online")
    is_running = not stats.error and stats in timeline.expected_clients()
    remedy = "make sure that its disk has room" if is_running else "see `hvc why`"
    if timeline.steps is not None and timeline.steps.problem:
        remedy = "the failed step has ended the run before the repair"
    if stats.first_s is None or stats.last_write_s is None:
        return CheckResult(NO_LOSS, INCONCLUSIVE, f"{vm} acknowledged no write", remedy)
    # A VM that is added later has missed some faults anyway, and the next step may come before its first write.
    first_fault_s = min((fault.began.at_s for fault in timeline.faults.values()), default=math.inf)
    has_early_fault = timeline.started_s[vm] < first_fault_s < stats.first_s
    was_awaited = timeline.began.criteria is not None  # a scenario with fixed times does not wait for its clients
    if was_awaited and has_early_fault:
        return CheckResult(NO_LOSS, INCONCLUSIVE, f"{vm} acknowledged no write before the faults", remedy)
    if stats.last_write_s < timeline.last_change_s:
        return CheckResult(NO_LOSS, INCONCLUSIVE, f"{vm} acknowledged no write after the faults", remedy)
    return None
