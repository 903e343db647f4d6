"""Logs of six weeks, built from the sample logs, recurring errors and harmless warnings."""

import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import cache
from pathlib import Path
from typing import Final

from hypothesis import given, settings
from hypothesis import strategies as st

from analysis.explain import report
from analysis.explain.analyse import LogReport, analyse
from analysis.explain.cause import Confidence
from analysis.explain.incidents import Incident
from analysis.explain.logs.read_log import encoding_of
from tests.analysis.explain.inline_logs import read_lines
from tests.conftest import amount

HERE: Final = Path(__file__).parent
SAMPLES: Final = {file.stem: file for file in sorted((*HERE.glob("logs/*.log"), *HERE.glob("cases/*.log")))}
BEGIN: Final = datetime(2025, 2, 4, tzinfo=UTC)
SPAN: Final = timedelta(weeks=6)
SLOT: Final = timedelta(hours=3)
"""Each sample starts in the first hour of a slot of its own."""
TIME: Final = re.compile(r"(\d{4}/\d\d/\d\d-\d\d:\d\d:\d\d\.\d{3})")
FORMAT: Final = "%Y/%m/%d-%H:%M:%S.%f"
HARMLESS: Final = (
    "ERR   Cluster network name resource 'Cluster Name' failed registration of one or more associated DNS name(s).",
    "WARN  [DCM] filter snapflt found at unsafe altitude 389400",
    "ERR   Cluster Shared Volume 'Volume2' ('Disk 2') has entered a paused state because of "
    "'STATUS_CLUSTER_CSV_AUTO_PAUSE_ERROR(c0130021)'.",
    "ERR   Software snapshot creation on Cluster Shared Volume(s) failed with error 'HrError(0x80042308)'.",
    "WARN  The IO operation at logical block address 0x1f00 for Disk 7 was retried.",
    "WARN  Cluster network 'Backup' is partitioned.",
    "ERR   The computer object associated with the cluster network name resource 'Old' could not be updated in domain",
    "WARN  [RES] Network Name <Old>: Unable to Logon. winError 1311",
    "ERR   [API] s_ApiOpenResourceEx: Resource Widget not found, status = 5007",
    "WARN  [DCM] the cache is cold",
)
CHRONIC: Final = "ERR   Cluster resource 'Forgotten' of type 'Generic Service' in clustered role 'Forgotten' failed."
CERTAINTY: Final = (Confidence.POSSIBLE, Confidence.LIKELY, Confidence.CERTAIN)
SCREEN_LINES: Final = 40
Row = tuple[datetime, str]


def row(at: datetime, message: str) -> Row:
    return at, f"00000f00.00000f04::{at.strftime(FORMAT)[:-3]} {message}"


@cache
def messages_of(name: str) -> list[tuple[timedelta, str]]:
    """Return the messages of a sample without its headers, each with its time from the start of the sample."""
    data = SAMPLES[name].read_bytes()
    timed = list[tuple[datetime, str]]()
    for line in data.decode(encoding_of(data)).splitlines():
        if found := TIME.search(line):
            timed.append((datetime.strptime(found[1], FORMAT).replace(tzinfo=UTC), line))
        elif timed and not line.startswith("[==="):
            timed[-1] = (timed[-1][0], f"{timed[-1][1]}\n{line}")
    if any("LOG BEGIN" in text for _, text in timed):  # in a longer log, a start without a stop is a crash
        timed.append(row(min(timed)[0] - timedelta(minutes=20), "INFO  [CS] Service Stopping..."))
    first = min(timed)[0]
    return [(at - first, text) for at, text in timed]


def placed(name: str, start: datetime) -> Iterator[Row]:
    for offset, text in messages_of(name):
        yield start + offset, TIME.sub((start + offset).strftime(FORMAT)[:-3], text, count=1)


def report_on(rows: Iterable[Row]) -> LogReport:
    texts = (text for _, text in sorted(rows, key=lambda row: row[0]))
    (found,) = analyse([read_lines("HV-9_cluster.log", ["Current node: name (HV-9) id (9)", *texts])])
    return found


@dataclass(frozen=True)
class Recurring:
    """A message that is logged throughout the six weeks, `burst` times in a row."""

    message: str
    period_minutes: int
    phase_s: int
    burst: int

    def rows(self) -> Iterator[Row]:
        period = timedelta(minutes=self.period_minutes)
        for count in range(SPAN // period):
            at = BEGIN + count * period + timedelta(seconds=self.phase_s) % period
            yield from (row(at + timedelta(seconds=second), self.message) for second in range(self.burst))


starts = st.dictionaries(
    st.integers(8, SPAN // SLOT - 1),
    st.tuples(st.sampled_from(list(SAMPLES)), st.integers(0, 3600)),
    min_size=1,
    max_size=12,
)
recurring = st.lists(
    st.builds(
        Recurring,
        st.sampled_from(HARMLESS),
        st.sampled_from((15, 60, 240, 24 * 60, 7 * 24 * 60)),
        st.integers(0, 7 * 24 * 3600),
        st.integers(1, 2),
    ),
    min_size=1,
    max_size=3,
)
warnings = st.lists(st.tuples(st.sampled_from(HARMLESS), st.integers(0, 11), st.integers(-900, 300)), max_size=6)
"""Single warnings: the message, the sample that it is near, and the seconds from the start of that sample."""


def assert_same_or_less_certain(found: Incident, alone: Incident) -> None:
    assert found.is_serious == alone.is_serious
    assert [cause.name for cause in found.causes[:1]] == [cause.name for cause in alone.causes[:1]]
    for cause in found.causes:
        same = (CERTAINTY.index(other.confidence) for other in alone.causes if other.name == cause.name)
        assert CERTAINTY.index(cause.confidence) <= max(same, default=CERTAINTY.index(Confidence.LIKELY))


@settings(max_examples=amount(12, 1000))
@given(starts, recurring, warnings, st.none() | st.integers(0, 3599))
def test_each_incident_is_found_once_with_the_cause_that_it_has_alone(
    starts: dict[int, tuple[str, int]],
    recurring: Sequence[Recurring],
    warnings: Sequence[tuple[str, int, int]],
    chronic_phase_s: int | None,
) -> None:
    """Noise may make a cause less certain. It never changes the cause, and the report still fits on a screen."""
    samples = [(name, BEGIN + slot * SLOT + timedelta(seconds=at)) for slot, (name, at) in sorted(starts.items())]
    expected = [incident for sample in samples for incident in report_on(placed(*sample)).incidents]
    rows = [incident for sample in samples for incident in placed(*sample)]
    rows += [row for noise in recurring for row in noise.rows()]
    rows += [row(samples[near % len(samples)][1] + timedelta(seconds=at), message) for message, near, at in warnings]
    if chronic_phase_s is not None:
        rows += Recurring(CHRONIC, 60, chronic_phase_s, 1).rows()
    whole = report_on(rows)
    found = [incident for incident in whole.incidents if incident.title != "Forgotten failed"]
    assert len(whole.incidents) - len(found) == (chronic_phase_s is not None)
    assert [(incident.at, incident.end) for incident in found] == [(incident.at, incident.end) for incident in expected]
    for incident, alone in zip(found, expected, strict=True):
        assert_same_or_less_certain(incident, alone)
    serious = [incident for incident in found if incident.is_serious]
    if serious and not serious[-1].repeats:
        assert whole.chosen is serious[-1]
    assert len([*report.text_lines(whole)]) <= SCREEN_LINES
