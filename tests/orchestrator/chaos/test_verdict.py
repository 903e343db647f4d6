"""The checks of `hvc chaos` on made-up records, and its reports."""

from __future__ import annotations

from pathlib import Path
from xml.etree import ElementTree

import pytest

from frontends.cli.terminal.reports import junit_report
from model.formats.junit import JunitCase, JunitOutcome
from orchestrator.chaos.html_report import render
from orchestrator.chaos.result import NO_FAULT, ChaosResult, FaultPeriod, KindDowntime, check_downtime, check_writes
from orchestrator.clients.journal_check import JournalVerdict
from orchestrator.clients.probe import ClientStats, Gap
from tests.support.hvc import Hvc


def recorded() -> ChaosResult:
    """Return a minute with a gap of 4 s during a kill, none during a drain, and one of 1 s without a fault."""
    stats = ClientStats("D1")
    stats.gaps += [Gap(10, 14), Gap(50, 51)]
    faults = [FaultPeriod("kill", "kill A", 10, 15, 17), FaultPeriod("drain", "drain B", 20, 25, 26)]
    return ChaosResult("LAB", 7, end_s=60, faults=faults, clients={"D1": stats})


@pytest.mark.parametrize(
    ("verdict", "outcome"),
    [
        (JournalVerdict("D1", 9, 9, (), ()), JunitOutcome.PASSED),
        (JournalVerdict("D1", 8, 9, (), ("x is lost",), frozenset("x")), JunitOutcome.FAILED),
        (JournalVerdict("D1", 9, 9, (), ("the chain is broken",)), JunitOutcome.FAILED),
        (JournalVerdict("D1", 0, 9, (), ("no reply",), complete=False), JunitOutcome.UNKNOWN),
        (JournalVerdict("D1", 9, 0, (), ()), JunitOutcome.UNKNOWN),
    ],
)
def test_run_passes_only_if_all_writes_were_read_back(verdict: JournalVerdict, outcome: JunitOutcome) -> None:
    check = check_writes([JournalVerdict("D2", 1, 1, (), ()), verdict])
    assert check.outcome is outcome
    assert ChaosResult("LAB", 7, checks=[check]).passed == (outcome is JunitOutcome.PASSED)


@pytest.mark.parametrize(
    ("limit_s", "stalls", "outcome"),
    [
        (None, [], JunitOutcome.SKIPPED),
        (4, [], JunitOutcome.PASSED),
        (3, [], JunitOutcome.FAILED),
        (3, [Gap(30, 40)], JunitOutcome.FAILED),
        (3, [Gap(11, 13)], JunitOutcome.UNKNOWN),
    ],
)
def test_long_gap_fails_unless_a_stall_explains_it(
    limit_s: int | None, stalls: list[Gap], outcome: JunitOutcome
) -> None:
    result = recorded()
    result.stalls = stalls
    check = check_downtime(result, limit_s)
    assert check.outcome is outcome
    assert "kill A" in check.text
    assert bool(result.busy_warning) == bool(stalls)


def test_gap_that_has_not_ended_is_not_within_the_limit() -> None:
    result = recorded()
    result.clients["D1"].open_gap = Gap(59, 60)
    assert check_downtime(result, 10).outcome is JunitOutcome.UNKNOWN


def test_gaps_count_for_the_fault_in_force() -> None:
    expected = [KindDowntime("kill", 1, 1, 4, 4), KindDowntime(NO_FAULT, 0, 1, 1, 1), KindDowntime("drain", 1, 0, 0, 0)]
    assert recorded().downtime_by_kind() == expected


def test_page_escapes_output_and_shows_an_unrepaired_fault() -> None:
    result = recorded()
    result.faults.append(FaultPeriod("kill-switch", "kill switch", 55))
    result.checks.append(JunitCase("--verify succeeds", JunitOutcome.FAILED, "<script>"))
    page = render(result)
    assert "&lt;script&gt;" in page
    assert "not repaired" in page
    assert "FAILED" in page


def test_junit_of_an_interrupted_run_is_well_formed_and_has_an_error(tmp_path: Path) -> None:
    def interrupted() -> None:
        with junit_report(tmp_path / "new" / "out.xml", "suite") as cases:
            cases.append(JunitCase("first", JunitOutcome.FAILED, "\x1b[31m<&"))
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        interrupted()
    root = ElementTree.parse(tmp_path / "new" / "out.xml").getroot()
    assert [root.get(key) for key in ("tests", "failures", "errors")] == ["2", "1", "1"]


def test_sim_run_writes_a_junit_case_for_each_scenario_and_seed(tmp_path: Path) -> None:
    (tmp_path / "wrong.toml").write_text('why = "x"\n[[step]]\nexpect = { within_s = 1, down = "all" }\n')
    assert Hvc(tmp_path)("sim", "run", "node-killed", "wrong.toml", "--seeds=2", "--junit=out.xml").returncode == 1
    cases = ElementTree.parse(tmp_path / "out.xml").iter("testcase")
    assert [case.find("failure") is not None for case in cases] == [False, False, True, True]
