"""The terminal table stays short and inside its width, whatever the size of the cluster."""

import pytest
from rich.cells import cell_len

from analysis.assess.html_report import format_html
from analysis.assess.result import (
    Assessment,
    CaseOutcome,
    CaseResult,
    Condition,
    DownReason,
    PlacementStep,
    Verdict,
    VmFate,
    VmResult,
)
from analysis.assess.rows import MAX_ROWS, problems_of, rows_of
from analysis.assess.table import format_table
from model.formats.wording import format_duration
from model.values import replace
from tests.analysis.assess.designs import case


def result(first: str, second: str = "", down: range = range(0)) -> CaseResult:
    vms = (VmResult(f"Server {n}", VmFate.DOWN, "H1", "", None, DownReason.MEMORY, "it is full " * 20) for n in down)
    return CaseResult(case(first, second), (CaseOutcome(True, tuple(vms), Condition("H1")),))


@pytest.mark.parametrize("width", [80, 100])
def test_table_of_the_largest_cluster_merges_rows_and_fits_the_width(width: int) -> None:
    """Each of 64 hosts leaves other VMs down, and the row names the worst."""
    results = tuple(result(f"host HOST-NUMBER-{n}", down=range(125 * n, 125 * n + 60 + n)) for n in range(64))
    text = format_table(Assessment("LARGE", "ws2022", 64, 8000, results), width)
    assert max(map(len, text.splitlines())) == width
    assert len(text.splitlines()) < 18
    assert "60 to 123" in text
    assert "Shown for host HOST-NUMBER-63;" in text


def test_table_shows_only_pairs_that_do_more_harm_than_their_parts() -> None:
    """The other pairs are counted."""
    singles = (result("host H1", down=range(1)), result("host H2"), result("host H3"))
    pairs = (result("host H1", "host H2", range(1)), result("host H1", "host H3", range(2)))
    text = format_table(Assessment("SMALL", "ws2022", 3, 2, (*singles, *pairs)))
    assert ("Host H1 and host H3" in text, "Host H1 and host H2" in text) == (True, False)
    assert "Not shown: 1 pair" in text


def four_verdicts() -> Assessment:
    """Return one host for each verdict. In the order that goes wrong, the 41st of 50 VMs finds no host."""
    order = tuple(PlacementStep(f"Server {n}", "" if n == 40 else "H1") for n in range(50))
    unlucky = result("host H2", down=range(40, 41))
    results = (
        replace(result("host H1"), assumptions=("The reserve is 2 GiB.",)),
        replace(unlucky, outcomes=(replace(unlucky.worst, bad_order=order), *result("host H2").outcomes)),
        replace(result("host H3"), not_assessed=("The pool is unknown.",)),
        result("host H4", down=range(2)),
    )
    return Assessment("SMALL", "ws2022", 4, 50, results)


def test_rows_keep_verdicts_apart_and_put_the_most_urgent_first() -> None:
    rows = rows_of(four_verdicts())
    assert [(row.label, row.result.verdict) for row in rows.shown] == [
        ("Host H4", Verdict.FAILS),
        ("Host H2", Verdict.DEPENDS),
        ("Host H3", Verdict.NOT_ASSESSED),
        ("Host H1", Verdict.SURVIVES),
    ]


def test_table_and_page_show_the_bad_order_what_is_missing_and_the_assumptions() -> None:
    """A case that is not assessed shows no figures, although its outcome looks harmless."""
    text, page = " ".join(format_table(four_verdicts()).split()), format_html(four_verdicts())
    assert "Server 4 goes to H1; (35 more steps); Server 40 finds no host; (9 more steps)." in text
    assert "Host H3 not assessed ? ? ? The pool is unknown." in text
    assert "Host H1 survives* 0 0 none * Assumes [1]" in text
    assert "[1] The reserve is 2 GiB." in text
    lines = {host: next(line for line in page.splitlines() if f">Host {host}</a>" in line) for host in ("H1", "H3")}
    assert 'href="#assumption-1" title="The reserve is 2 GiB."' in lines["H1"]
    assert ("The pool is unknown." in lines["H3"], "Survives" in lines["H3"]) == (True, False)
    assert "Server 40 finds no host" in page


def test_merged_row_keeps_an_assumption_that_only_one_of_its_cases_has() -> None:
    results = [result(f"host H{n}", down=range(n, 2 * n + 1)) for n in range(8)]
    results[0] = replace(results[0], assumptions=("H0 is like the others.",))
    (row,) = rows_of(Assessment("SMALL", "ws2022", 8, 20, tuple(results))).shown
    assert (row.label, row.assumptions) == ("Any one host (8)", ("H0 is like the others.",))


def test_row_of_two_hosts_says_which_one_it_explains() -> None:
    """The same VM is down in all three cases: twice for lack of memory, on different hosts, and once preempted."""
    whys = ((DownReason.MEMORY, "H2 is full"), (DownReason.MEMORY, "H1 is full"), (DownReason.PREEMPTED, ""))
    outcomes = (
        CaseOutcome(True, (VmResult("DB", VmFate.DOWN, "H1", "", None, *why),), Condition("H1")) for why in whys
    )
    results = tuple(CaseResult(case(f"host H{n}"), (outcome,)) for n, outcome in enumerate(outcomes, 1))
    both, third = rows_of(Assessment("SMALL", "ws2022", 3, 1, results)).shown
    assert (both.label, third.label) == ("Host H1 or H2", "Host H3")
    assert next(problems_of(both, 6)).startswith("Shown for host H1;")


def test_assumptions_of_a_row_are_listed_by_number() -> None:
    first = replace(result("host H1", down=range(1)), assumptions=("One.",))
    second = replace(result("host H2"), assumptions=("Two.", "One."))
    assert "* Assumes [1], [2]" in format_table(Assessment("SMALL", "ws2022", 2, 1, (first, second)))


def test_survived_hosts_are_called_the_others() -> None:
    results = (result("host H1"), result("host H2", down=range(1)), result("host H3"))
    assessment = Assessment("SMALL", "ws2022", 3, 2, results)
    assert [row.label for row in rows_of(assessment).shown] == ["Host H2", "Any other host (2)"]
    assert rows_of(assessment, complete=False).shown[1].label == "Host H1 or H3"


def test_rows_beyond_the_limit_are_counted_by_verdict() -> None:
    kinds = ("host", "site", "rack", "link", "path")
    pairs = (result(f"{a} A", f"{b} B", range(n)) for a in kinds for b in kinds for n in (1, 2))
    rows = rows_of(Assessment("SMALL", "ws2022", 8, 20, tuple(pairs)))
    assert (len(rows.shown), "10 more cases (fails: 10)" in rows.omitted) == (MAX_ROWS, True)


def test_columns_stay_aligned_with_double_width_names() -> None:
    text = format_table(Assessment("東京", "ws2022", 2, 2, (result("host " + "東京ホスト" * 4),)), 80)
    assert cell_len(next(line for line in text.splitlines() if line.endswith("none"))) == 80
    assert max(map(cell_len, text.splitlines())) == 80


def test_durations_use_the_largest_fitting_units() -> None:
    """A short pause is never shown as 0."""
    assert [format_duration(seconds) for seconds in (0.0001, 0.9996, 59.7, 261)] == [
        "1 ms",
        "1 s",
        "1 min",
        "4 min 21 s",
    ]
