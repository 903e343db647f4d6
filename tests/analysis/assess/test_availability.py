"""The expected downtime per year, against values computed by hand."""

import json
import math
from dataclasses import astuple
from pathlib import Path

import pytest

from analysis.assess import availability_text
from analysis.assess.availability import Range, availability_of
from analysis.assess.rates import DEFAULT_RATES, FailureRate, parse_rates
from analysis.assess.result import (
    Assessment,
    CaseOutcome,
    CaseResult,
    Condition,
    DownReason,
    Downtime,
    FailureKind,
    PairOrder,
    PlacementStep,
    VmFate,
    VmResult,
)
from frontends.cli import run
from model.errors import Exit, Failure
from model.values import replace
from tests.analysis.assess.designs import SHARE, case, design_text
from tests.repo import tree

RATES = {
    FailureKind.HOST: FailureRate(4379, 4, confirmed=True),  # 8766 / (4379 + 4) = twice a year
    FailureKind.ARRAY: FailureRate(87654, 6, confirmed=True),  # every ten years
    FailureKind.DRAIN: FailureRate(729.5, 1, confirmed=True),  # twelve times a year
}


def outcome(restarted: str = "", down: str = "", reason: DownReason = DownReason.MEMORY) -> CaseOutcome:
    """Return an outcome. Each letter is a VM, and a restart takes 300 s."""
    vms = [VmResult(name, VmFate.RESTARTED, "H1", "H2", Downtime(detection=20, start=280)) for name in restarted]
    vms += [VmResult(name, VmFate.DOWN, "H1", reason=reason) for name in down]
    return CaseOutcome(True, tuple(vms), Condition("H1"))


def assessed(*results: CaseResult) -> Assessment:
    return Assessment("SMALL", "ws2022", 2, 4, results)


H1 = CaseResult(case("host H1"), (outcome("ABC"),))
H2 = CaseResult(case("host H2"), (outcome("D"),))
ARRAY = CaseResult(case("array SAN"), (outcome(down="ABCD", reason=DownReason.STORAGE),))


def test_survived_failure_costs_a_restart_and_any_other_a_repair() -> None:
    """Each VM restarts twice a year for 300 s, and loses the array for 6 h every ten years: 600 s + 2,160 s."""
    found = availability_of(assessed(H1, H2, ARRAY), RATES)
    assert astuple(found.total) == pytest.approx((2760, 2760))
    assert astuple(found.unavoidable) == pytest.approx((2160, 2160))
    assert "46 min a year (99.991 % available)" in availability_text.summary(found)
    assert availability_text.rows(found) == [
        ("Storage array", "every 10 years", "6 h", "yours", "36 min"),
        ("Host", "2 times a year", "4 h", "yours", "10 min"),
    ]


def test_verdict_that_depends_on_placement_gives_a_range() -> None:
    """At worst C waits for the repair: 2 x (300 + 300 + 14,400) s / 4 VMs, instead of 2 x 900 s / 4."""
    unlucky = replace(outcome("AB", "C"), bad_order=(PlacementStep("C", ""),))
    found = availability_of(assessed(replace(H1, outcomes=(unlucky, outcome("ABC")))), RATES)
    assert astuple(found.total) == pytest.approx((450, 7500))
    assert found.worst_vm == ("C", 28_800)
    assert availability_text.figure(found) == "7.5 min to 2.1 h"


def test_second_failure_counts_for_the_time_that_both_last() -> None:
    """H1 is down for 8 of 8,766 h, H2 fails twice a year, and the two repairs of 4 h overlap for 2 h.

    The array's VMs are already counted with the array, and simultaneous failures have no rate.
    """
    everything = (outcome(down="ABCD"),)
    pairs = (
        CaseResult(case("host H1", "host H2", PairOrder.AFTER), everything),
        CaseResult(case("host H1", "host H2", PairOrder.TOGETHER), everything),
        CaseResult(case("host H1", "array SAN", PairOrder.AFTER), everything),
    )
    found = availability_of(assessed(H1, H2, ARRAY, *pairs), RATES)
    assert found.by_kind["pair"].high_s == pytest.approx(8 / 8766 * 2 * 7200)
    assert "a third failure" in " ".join(availability_text.caveats(found))


def test_vm_that_cannot_leave_a_drained_host_is_not_down() -> None:
    vms = (VmResult("A", VmFate.STRANDED, "H1", "H1"), VmResult("B", VmFate.MIGRATED, "H1", "H2", Downtime(stop=2)))
    found = availability_of(assessed(CaseResult(case("drain H1"), (replace(outcome(), vms=vms),))), RATES)
    assert found.total.high_s == pytest.approx(12 * 2 / 4)


def test_what_is_left_out_is_named_and_the_figure_is_a_lower_limit() -> None:
    """One VM never ran, so D's 600 s are shared by three."""
    growth = CaseResult(case("growth CSV1"), (outcome(down="AB"),))
    assessment = assessed(replace(H1, not_assessed=("Unknown.",)), H2, growth)
    found = availability_of(replace(assessment, already_down=outcome(down="C").vms), RATES)
    assert availability_text.figure(found) == "at least 3.3 min"
    assert "%" not in availability_text.summary(found)
    caveats = " ".join(availability_text.caveats(found))
    for part in ("not assessed: host H1.", "no rate: growth CSV1.", "before any failure: 1 VM.", "--depth 2"):
        assert part in caveats


def test_lab_whose_vms_never_run_has_no_availability() -> None:
    found = availability_of(replace(assessed(H2), already_down=outcome(down="ABCD").vms), RATES)
    assert availability_text.figure(found) == "unknown"
    assert availability_text.summary(found) == "There is no estimate, because every VM is down before any failure."


def test_nothing_assessed_gives_no_figure() -> None:
    found = availability_of(assessed(replace(H1, not_assessed=("Unknown.",))))
    assert (availability_text.figure(found), availability_text.as_document(found)["high_s"]) == ("unknown", None)


def test_short_downtime_is_never_shown_as_zero() -> None:
    assert availability_text.format_range(Range(0, 0.2)) == "under 1 s"


def test_rates_file_overrides_only_what_it_sets() -> None:
    text = "[rates]\nhost = { mttf_h = 100, mttr_h = 2 }\narray = { mttr_h = 48 }\nsite = { mttf_h = inf }"
    assert parse_rates("rates.toml", text.encode()) == {
        **DEFAULT_RATES,
        FailureKind.HOST: FailureRate(100, 2, confirmed=True),
        FailureKind.ARRAY: FailureRate(87660, 48, confirmed=False),
        FailureKind.SITE: FailureRate(math.inf, 1, confirmed=True),
    }


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("", "there are no rates"),
        ("[rates.hots]", "did you mean 'host'"),
        ("[rates.host]\nmttf_h = 0", "rates.toml:2: .*invalid value for mttf_h"),
        ("[rates.host]\nmttr_h = nan", "invalid value for mttr_h"),
        ("[rates.growth]\nmttf_h = 9", "mttr_h is missing"),
    ],
)
def test_invalid_rates_file_is_rejected(text: str, expected: str) -> None:
    with pytest.raises(Failure, match=expected):
        parse_rates("rates.toml", text.encode())


def test_guide_lists_the_default_rates() -> None:
    guide = (tree.ROOT / "docs" / "how-to" / "assess.md").read_text(encoding="utf-8")
    block = guide.partition("```toml\n[rates]")[2].partition("```")[0]
    expected = {kind: replace(rate, confirmed=True) for kind, rate in DEFAULT_RATES.items()}
    assert parse_rates("guide", f"[rates]{block}".encode()) == expected


def test_command_uses_the_given_rates(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """The array fails once a year for 10 h, and the only VM restarts when its host fails."""
    lab, rates = tmp_path / "lab.toml", tmp_path / "rates.toml"
    lab.write_text(design_text(["", "", ""], [""], SHARE))
    rates.write_text("[rates]\narray = { mttf_h = 8756, mttr_h = 10 }\nhost = { mttf_h = 4379, mttr_h = 4 }")
    assert run(["assess", str(lab), "--no-advice", "--json", "--rates", str(rates)]) == Exit.OK
    report = json.loads(capsys.readouterr().out)
    restart_s = max(failure["downtime_s"] for failure in report["failures"] if failure["kind"] == "host")
    by_kind = report["yearly_downtime"]["by_kind"]
    assert (by_kind["array"]["high_s"], by_kind["host"]["high_s"]) == pytest.approx((36_000, 2 * restart_s), abs=0.01)
    assert restart_s > 0
    assert run(["assess", str(lab), "--only", "hosts", "--rates", str(rates)]) == Exit.USAGE
