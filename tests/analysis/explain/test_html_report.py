"""The HTML report: its charts, its links and its limits."""

import re
from pathlib import Path

import pytest

from analysis.explain import html_report
from analysis.explain.analyse import analyse
from analysis.explain.logs.case import Case
from frontends import cli
from frontends.cli.terminal import extras
from tests.analysis.explain.inline_logs import log, read_lines

REMOVED = "ERR   Cluster node '{}' was removed from the active failover cluster membership."
LOST = (
    "ERR   Cluster Shared Volume 'Volume2' ('D') is no longer accessible from this cluster node because of error '5'."
)
DNS = "ERR   Cluster network name resource 'Shop' failed registration of one or more associated DNS name(s)."


def page_of(*cases: Case) -> str:
    return html_report.render(analyse(cases))


def labels(page: str) -> list[list[str]]:
    """Return the texts in each chart."""
    return [re.findall(r">([^<]+)</text>", chart) for chart in re.findall(r"<svg.*?</svg>", page, re.DOTALL)]


@pytest.fixture(scope="module")
def weeks() -> str:
    """An error recurs every hour. A volume is lost on the 10th, and HV-3 on the 18th."""
    noise = [f"{day:02} {hour:02}:30:00 {DNS}" for day in range(1, 19) for hour in range(24)]
    removed = f"18 02:41:07 {REMOVED.format('HV-3')}"
    return page_of(log(1, *sorted((*noise, f"10 14:07:00 {LOST}", removed))), log(2, removed))


def test_each_cause_has_its_date(weeks: str) -> None:
    rows = re.findall(r'(?s)<tr id="log1-incident.*?</tr>', weeks.partition(">Timeline<")[0])
    assert [("2024-05-18" in row, "2024-05-10" in row, "Volume2" in row) for row in rows] == [
        (True, False, False),
        (False, True, True),
    ]


def test_charts_show_the_whole_period_and_then_each_node(weeks: str) -> None:
    overview, steps = labels(weeks)
    assert {"Serious incidents", "Background", "1", "2"} <= {*overview}
    assert {"HV-1", "HV-2", "1", "2"} <= {*steps}


def test_each_step_quotes_its_line(weeks: str) -> None:
    rows = re.findall(r'(?s)<tr id="log1-step.*?</tr>', weeks)
    assert [re.findall(r"(HV-\d.log), line (\d+): Cluster node", row) for row in rows] == [
        [("HV-1.log", "414")],
        [("HV-2.log", "2")],
    ]


def test_page_needs_no_script_and_no_other_file(weeks: str) -> None:
    """Every link and reference leads to an element of the page."""
    targets = re.findall(r'(?:href="|src="|url\()([^")]*)', weeks)
    assert {"#log1-incident1", "#log1-step2"} <= {*targets}
    assert {*targets} <= {f"#{name}" for name in re.findall(r' id="([^"]*)"', weeks)}
    assert "<script" not in weeks


def test_names_in_a_chart_are_neither_markup_nor_formulas() -> None:
    name = "<i>$\\bad$節"
    page = page_of(read_lines("x.log", [f"Current node: name ({name}) id (1)", f"2024/05/01-10:00:00.000 {LOST}"]))
    assert "<i>" not in page
    assert "&lt;i&gt;$\\bad$節" in labels(page)[0]


def test_lines_without_a_time_are_listed_without_a_chart() -> None:
    page = page_of(read_lines("x.log", [LOST]))
    assert ("<svg" in page, "x.log, line 1" in page, "1900" in page) == (False, True, False)


def test_long_table_keeps_the_newest_incident_and_counts_the_rest(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(html_report, "MAX_ROWS", 1)
    page = page_of(log(1, f"10 14:07:00 {LOST}", f"18 02:41:07 {REMOVED.format('HV-3')}"))
    assert re.findall(r'id="log1-incident(\d)', page) == ["2"]
    assert "1 more" in page


def test_report_is_written_without_the_plot_extra(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(extras, "find_spec", lambda _: None)
    (tmp_path / "x.log").write_text(f"2024/05/01-10:00:00.000 {LOST}")
    cli.run(["explain", "--html", str(tmp_path / "x.html"), str(tmp_path / "x.log")])
    page = (tmp_path / "x.html").read_text(encoding="utf-8")
    assert ("<svg" in page, "x.log, line 1" in page) == (False, True)
    assert ".[plot]" in capsys.readouterr().err


@pytest.mark.system
@pytest.mark.needs("chromium")
@pytest.mark.parametrize(("width", "is_dark"), [(760, True), (1100, False)])
def test_page_is_legible_in_a_browser(weeks: str, width: int, is_dark: bool) -> None:
    """In a narrower window, the charts scroll."""
    from tools import page_checks

    with page_checks.chromium() as browser:
        page = browser.new_page(viewport={"width": width, "height": 800}, color_scheme="dark" if is_dark else "light")
        page.set_content(weeks)
        assert [*page_checks.layout_problems(page), *page_checks.accessibility_problems(page)] == []
