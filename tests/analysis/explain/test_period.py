"""Reading a chosen period from long logs."""

import json
import random
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime, timedelta
from io import BytesIO
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from analysis.explain.logs import inputs, read_log
from analysis.explain.logs.case import PHRASES, read_source
from analysis.explain.logs.events import Kind
from analysis.explain.logs.period import MARGIN, Period
from frontends import cli
from model.errors import Exit, Failure

BEGIN = datetime(2024, 12, 10, tzinfo=UTC)
TIMES = [BEGIN + number * timedelta(minutes=97, seconds=1) for number in range(600)]
REMOVED = "Cluster node '{}' was removed from the active failover cluster membership."
LOCAL = "The time zone offset of this machine is -60 minutes\nThe logs were generated using local time\n"


def row(time: datetime, text: str, separator: str = "-") -> str:
    return f"00000b1c.00000a8c::{time:%Y/%m/%d}{separator}{time:%H:%M:%S}.000 ERR   {text}\n"


def source(rows: Iterable[str], encoding: str = "utf-16") -> inputs.Source:
    return inputs.from_stream("x.log", BytesIO("".join(rows).replace("\n", "\r\n").encode(encoding)))


def explain(capsys: pytest.CaptureFixture[str], folder: Path, *options: str) -> tuple[int, str, str]:
    status = cli.run(["explain", *options, str(folder)])
    return status, *capsys.readouterr()


@settings(max_examples=30, deadline=None)
@given(
    ends=st.lists(st.sampled_from(TIMES), min_size=2, max_size=2).map(sorted),
    open_end=st.sampled_from(["since", "until", "neither"]),
    is_shuffled=st.booleans(),
    encoding=st.sampled_from(["utf-16", "utf-8"]),
    separator=st.sampled_from("- "),
)
def test_skipping_loses_no_line_of_the_period(
    ends: Sequence[datetime], open_end: str, is_shuffled: bool, encoding: str, separator: str
) -> None:
    """Six weeks span a new year. Blocks have a few lines, and a line lies exactly on each end of the margin."""
    times = random.Random(1).sample(TIMES, len(TIMES)) if is_shuffled else TIMES
    since, until = (None if open_end == "since" else ends[0]), (None if open_end == "until" else ends[1])
    if since and until:
        until = max(until, since + 2 * MARGIN)
    wanted = [(at, n) for n, at in enumerate(times, 1) if (since or TIMES[0]) <= at <= (until or TIMES[-1])]
    period = Period(since and since + MARGIN, until and until - MARGIN)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(inputs, "CHUNK", 500)
        patch.setattr(read_log, "EXCERPT", 0)
        (log,) = inputs.read(source((row(at, "上 failed", separator) for at in times), encoding), PHRASES, None, period)
    assert [(line.time, line.number) for line in log.lines] == sorted(wanted)
    assert (log.first, log.last, log.total) == (min(wanted)[0], max(wanted)[0], len(TIMES))


def test_blocks_outside_the_period_are_not_parsed(monkeypatch: pytest.MonkeyPatch) -> None:
    parsed: list[object] = []
    monkeypatch.setattr(read_log, "EXCERPT", 0)
    monkeypatch.setattr(read_log._Scanner, "_read_block", lambda scanner: parsed.append(scanner))
    read_log.parse("x", (row(at, "failed") for at in TIMES), PHRASES, Period(TIMES[300], TIMES[302]))
    assert len(parsed) == 3


def test_concatenated_logs_keep_their_own_nodes_and_clocks() -> None:
    """Each file brings its byte order mark. The log of HV-1 comes in two parts."""
    utc = "The logs were generated using Coordinated Universal Time (UTC)\n"
    parts = [(LOCAL, 1, 1), (utc, 2, 0), (LOCAL, 1, 1)]
    rows = [
        text
        for clock, node, hours in parts
        for text in (
            f"\ufeff[=== Cluster ===]\n{clock}Current node: name (HV-{node}) id ({node})\n",
            *(row(at + timedelta(hours=hours), "failed") for at in TIMES),
        )
    ]
    logs = inputs.read(source(rows), PHRASES, None, Period(TIMES[500], TIMES[500]))
    found = {log.node: [(line.time, line.number) for line in log.lines] for log in logs}
    assert found == {"HV-1": [(TIMES[500], 505), (TIMES[500], 1712)], "HV-2": [(TIMES[500], 1108)]}


def test_last_of_many_repeated_errors_is_kept_with_its_time() -> None:
    """No bound applies to recognised lines."""
    times = [BEGIN + timedelta(seconds=number) for number in range(2 * read_log.FOLD_AFTER)]
    (case,) = read_source(source(row(at, REMOVED.format("HV-2")) for at in times))
    assert [event.line.time for event in case.of(Kind.VIEW)] == times


def test_since_leaves_out_an_old_incident(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "a.log").write_text(row(TIMES[0], REMOVED.format("HV-3")) + row(TIMES[99], REMOVED.format("HV-2")))
    _, report, _ = explain(capsys, tmp_path, "--since", "2024-12-15")
    assert ("HV-2" in report, "HV-3" in report) == (True, False)


@pytest.mark.parametrize(("since", "until"), [("03:30", "04:00"), ("02:30Z", "03:00 UTC"), ("4:30+02:00", "5:00+02")])
def test_period_is_the_same_in_local_and_utc_logs(
    since: str, until: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Without an offset, a time is local if any log is. The chosen events are at 02:41 UTC."""
    for name, header, offset in (("a.log", "", 0), ("b.log", LOCAL, 1)):
        times = {hour: BEGIN + timedelta(hours=hour + offset, minutes=41) for hour in (1, 2, 3)}
        rows = [row(at, REMOVED.format(f"{name[0]}-host{hour}")) for hour, at in times.items()]
        (tmp_path / name).write_text(header + "".join(rows))
    _, report, _ = explain(capsys, tmp_path, "--json", f"--since=2024-12-10 {since}", f"--until=2024/12/10-{until}")
    assert [name for name in (f"{a}-host{b}" for a in "ab" for b in "123") if name in report] == ["a-host2", "b-host2"]


def test_export_without_offsets_is_cut_by_its_clock_readings() -> None:
    rows = ["Level,Date and Time,Source,Event ID,Task Category\n"]
    rows += [f"Error,3/18/2025 {hour}:41:00 AM,Disk,7,None,Bad\n" for hour in (3, 2, 1)]
    (log,) = inputs.read(source(rows), PHRASES, None, Period.parse("2025-03-18 02:30+01:00", "2025-03-18 03:00+01:00"))
    assert ([line.at.hour for line in log.lines], log.total) == ([2], 3)


def test_start_after_a_clean_stop_before_the_period_is_no_crash(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    rows = row(TIMES[0], "Service Stopping...") + row(TIMES[99], "----+ LOG BEGIN +----")
    (tmp_path / "a.log").write_text(rows.replace("ERR ", "INFO"))
    assert "unexpected" not in explain(capsys, tmp_path, "--since", "2024-12-15")[1]


def test_period_without_lines_names_what_the_log_covers(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "a.log").write_text(row(TIMES[1], "failed") + row(TIMES[0], "failed"))
    status, _, error = explain(capsys, tmp_path, "--until", "2024-12-01")
    assert status == Exit.NOT_FOUND
    assert "2024-12-10 00:00 to 2024-12-10 01:37 UTC" in error


@pytest.mark.parametrize(
    ("since", "until"), [("tonight", None), ("2025-02-30", None), (None, "0001-01-01"), ("2025-03-02", "2025-03-01")]
)
def test_invalid_period_is_a_usage_error(since: str | None, until: str | None) -> None:
    with pytest.raises(Failure) as raised:
        Period.parse(since, until).in_zone(UTC)
    assert raised.value.status == Exit.USAGE


@pytest.mark.parametrize("zone", ["", "Z"])
def test_swapped_period_is_reported_once(zone: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    for name in ("a.log", "b.log"):
        (tmp_path / name).write_text(row(TIMES[0], "failed"))
    status, _, error = explain(capsys, tmp_path, f"--since=2024-12-12 10:00{zone}", "--until=2024-12-01")
    assert (status, error.count("--until is earlier")) == (Exit.USAGE, 1)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
@pytest.mark.parametrize(("named", "is_guess"), [("HV-2", False), ("HV-20", True)])
def test_node_name_outside_the_period_shows_that_logs_belong_together(
    encoding: str, named: str, is_guess: bool, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    for node, early in ((1, f"sent a message to {named} today"), (2, "idle")):
        text = f"Current node: name (HV-{node}) id ({node})\n" + row(TIMES[0], early) + row(TIMES[99], "failed")
        (tmp_path / f"{node}.log").write_text(text, encoding=encoding)
    (report,) = json.loads(explain(capsys, tmp_path, "--json", "--since=2024-12-15")[1])
    assert report["is_guess"] is is_guess
