"""Checks that no disk had two writers, by the rules in `model.history.invariants`."""

from collections.abc import Iterable, Iterator
from typing import Final

from model.formats.counts import count
from model.history import invariants
from model.history.recorded import RecordedFact
from model.status.health import summarize

from . import records as rec
from .check import FAILED, INCONCLUSIVE, PASSED, CheckResult

ONE_WRITER: Final = "hosts: never two writers"


class _ExecutedCommands:
    """The array's commands in a history, or only those to a LUN before it was `released`.

    Like the history, they can be iterated several times.
    """

    def __init__(self, history: Iterable[rec.HistoryRecord], released: rec.LunReleased | None = None) -> None:
        self._history = history
        self._released = released

    def __iter__(self) -> Iterator[invariants.ExecutedCommand]:
        released = self._released
        for record in self._history:
            if record == released:
                return
            if isinstance(record, rec.CommandsExecuted):
                yield from (row for row in record.commands if released is None or row.lun == released.lun)


def _facts(history: Iterable[rec.HistoryRecord], cluster: int) -> Iterator[RecordedFact]:
    return (record.fact for record in history if isinstance(record, rec.FactLogged) and record.cluster == cluster)


def check_writers(history: Iterable[rec.HistoryRecord]) -> CheckResult:
    """Pass if the history has the array's whole journal of the run, and neither that nor a fact breaks a rule."""
    executed = 0
    rejected = 0
    missed = 0
    has_written = False
    releases: dict[int, rec.LunReleased] = {}
    journal = rec.ArrayJournalRead((), "the array's journal was not read")
    for record in history:
        if isinstance(record, rec.CommandsExecuted):
            executed += len(record.commands)
            rejected += record.rejected
            missed += record.missed
        elif isinstance(record, rec.ArrayJournalRead):
            journal = record
        elif isinstance(record, rec.LunReleased):
            releases[record.lun] = record
        elif isinstance(record, rec.RequestEnded) and record.value:
            has_written |= record.outcome is rec.RequestOutcome.ACKNOWLEDGED
    to_check = [(_ExecutedCommands(history), layout) for layout in journal.layouts]
    to_check += [(_ExecutedCommands(history, released), released.layout) for released in releases.values()]
    violations: list[str] = []
    for commands, layout in to_check:
        violations += invariants.one_writer(commands, layout.group_luns, layout.vm_luns)
        if not missed:  # a missing claim would make the next write look wrong
            violations += invariants.one_writer_per_extent(commands, layout)
    for cluster in range(len(journal.layouts)):
        violations += invariants.one_leader_per_term(_facts(history, cluster))
        violations += invariants.one_owner_per_fencing_token(_facts(history, cluster))
    if violations:
        return CheckResult(ONE_WRITER, FAILED, summarize(list(dict.fromkeys(violations)), limit=3))
    if journal.error:
        return CheckResult(ONE_WRITER, INCONCLUSIVE, journal.error, "begin and end the run while the array runs")
    if missed:
        text = f"the array dropped {count(missed, 'command')} from its journal before they were read"
        return CheckResult(ONE_WRITER, INCONCLUSIVE, text, "write less during the run")
    if has_written and not executed:
        text = "the array's journal has none of the clients' writes"
        return CheckResult(ONE_WRITER, INCONCLUSIVE, text, "do not replace the array's files during a run")
    fencing = f"it rejected {count(rejected, 'late write')}" if rejected else "no late write tested its fencing"
    return CheckResult(ONE_WRITER, PASSED, f"checked {count(executed, 'command')} of the array; {fencing}")
