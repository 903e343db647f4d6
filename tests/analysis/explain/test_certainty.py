"""When a cause is certain, and what a log with missing lines may claim."""

from functools import cache
from io import BytesIO
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from analysis.explain import wording
from analysis.explain.analyse import LogReport, analyse
from analysis.explain.cause import Confidence
from analysis.explain.logs import inputs
from analysis.explain.logs.case import PHRASES, build_case
from analysis.explain.logs.read_log import encoding_of
from analysis.explain.quorum import quorum
from model.errors import Failure
from tests.analysis.explain.inline_logs import causes, causes_in, log, lost, read_lines
from tests.conftest import amount

HERE = Path(__file__).parent
FILES = sorted((*HERE.glob("logs/*"), *HERE.glob("cases/*")))
STATED = "01 10:00:00 WARN  [RES] Network Name <FILES>: Search for existing computer account failed. status 80072030"


@pytest.mark.parametrize(
    ("other", "doubt"),
    [
        ("01 10:00:00 INFO  [RCM] tick", ""),
        ("01 09:00:00 ERR   [XYZ] broken", ""),
        ("01 10:00:01 WARN  [XYZ] slow", ""),
        ("01 09:59:00 ERR   [XYZ] broken", "not understood"),
        ("01 10:01:00 WARN  [XYZ] call failed, status 21", "not understood"),
        (f"01 09:59:30 {lost(2, '1 3')}", "another failure precedes it"),
        ("01 09:59:30 ERR   [RCM] Arbitrating resource 'Q' returned error 21", "another failure precedes it"),
    ],
)
def test_stated_cause_is_certain_unless_something_near_it_is_unexplained(other: str, doubt: str) -> None:
    """Distant errors and warnings without a code do not count."""
    (cause,) = (cause for cause in causes(log(1, STATED, other)) if cause.name == "account-missing")
    assert (cause.confidence is Confidence.CERTAIN) == (not doubt)
    assert doubt in cause.doubt


def test_contradicted_cause_is_only_possible() -> None:
    """A restart was requested, but the computer did not shut down cleanly."""
    stop = "01 10:00:00 INFO  [CS] Service Stopping..."
    crash = "01 10:01:00 ERR   The system has rebooted without cleanly shutting down first."
    assert causes(log(1, stop))[0].confidence is Confidence.CERTAIN
    died, stopped = causes(log(1, stop, crash))
    assert (died.name, stopped.confidence) == ("node-died", Confidence.POSSIBLE)


def test_partly_read_file_has_no_certain_cause() -> None:
    """The unread part may contradict it."""
    case = log(1, STATED)
    case.log.damage.append("chunk 2 is corrupt")
    assert causes(case)[0].confidence is Confidence.LIKELY


def test_membership_change_alone_does_not_show_that_quorum_was_kept() -> None:
    """The log may end just before the line that reports the loss."""
    view = f"01 10:00:00 {lost(2, '1')}"
    assert quorum(log(1, view)) == "unknown"
    assert quorum(log(1, view, "01 10:00:09 INFO  [RHS] Resource Shop has come online")).startswith("held after")


def test_stop_after_a_loss_is_not_the_cause_even_without_times() -> None:
    """The order of the lines is all that a forum post gives."""
    pasted = read_lines("x.log", ["ERR [QUORUM] Node 1: Lost quorum (1)", "INFO [CS] Service Stopping..."])
    assert [cause.name for cause in causes(pasted)] == ["cut-off"]


def test_restart_does_not_explain_a_loss_after_the_node_is_back() -> None:
    """The System log shows the return as a join."""
    found = causes(
        log(
            1,
            "01 10:00:00 INFO  The process a.exe has initiated the restart of computer HV-1",
            "01 10:03:00 INFO  This node has successfully joined the failover cluster 'C'.",
            f"01 10:06:00 {lost(2, '1 3')}",
        )
    )
    assert [cause.name for cause in found] == ["node-died", "stopped-on-purpose"]


@cache
def rows_of(file: Path) -> list[str]:
    data = file.read_bytes()
    return data.decode(encoding_of(data)).splitlines(keepends=True)


def explain_rows(file: Path, rows: list[str]) -> list[LogReport]:
    """Explain some of a file's lines. Return no report if they are refused as unreadable."""
    source = inputs.from_stream(file.name, BytesIO("".join(rows).encode()))
    try:
        return analyse(map(build_case, inputs.read(source, PHRASES)))
    except Failure:
        return []


@pytest.mark.parametrize("file", FILES, ids=lambda file: file.name)
@settings(max_examples=amount(25, 1000), deadline=None)
@given(data=st.data())
def test_removing_lines_never_gives_another_certain_cause_or_an_all_clear(file: Path, data: st.DataObject) -> None:
    """The answer may become less certain or unknown."""
    rows = rows_of(file)
    (whole,) = explain_rows(file, rows)
    chosen = data.draw(st.sets(st.sampled_from(range(len(rows)))))
    is_kept = data.draw(st.booleans())  # remove a few lines, or all but a few
    for part in explain_rows(file, [row for at, row in enumerate(rows) if (at in chosen) == is_kept]):
        for cause in causes_in(part):
            if cause.confidence is Confidence.CERTAIN:
                assert (cause.name, cause.subjects <= whole.focus.causes[0].subjects) == (
                    whole.focus.causes[0].name,
                    True,
                )
        assert part.focus.causes or wording.NO_CAUSE in wording.notes(part)
        assert part.focus.causes or not part.is_explained
        if quorum(whole.cluster.cases[0]).startswith(("lost", "not reached")):
            assert quorum(part.cluster.cases[0]).startswith(("lost", "not reached", "unknown"))
