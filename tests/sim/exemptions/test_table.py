"""Every exemption is used by a checker, tested from both sides, and listed in a campaign's report."""

import ast
import json
import re
from pathlib import Path

import pytest

from frontends.cli.sim.explore import _Screen
from sim.checkers import exemptions
from sim.checkers.exemptions import Exemption
from sim.checkers.survivors import MAX_NODES
from sim.explore.campaign import Campaign, CampaignReport, run_one
from sim.faults.labs import Plan

NAMES = {exemption.name for exemption in Exemption}
LARGE = Campaign(Plan(nodes=MAX_NODES + 1, vms=0, minutes=1, fault_every_s=5), random_lab=False, first=1, count=2)


def test_every_exemption_is_used_by_a_checker() -> None:
    used = set()
    for path in Path(exemptions.__file__).parent.glob("*.py"):
        used.update(re.findall(r"excuses\(\s*Exemption\.(\w+)", path.read_text(encoding="utf-8")))
    assert used == NAMES


def test_every_exemption_has_a_test_with_both_sides() -> None:
    tested = set()
    for path in Path(__file__).parent.glob("test_*.py"):
        for function in ast.parse(path.read_text(encoding="utf-8")).body:
            source = ast.unparse(function)
            if (
                isinstance(function, ast.FunctionDef)
                and function.name.startswith("test_")
                and "with reported(" in source
            ):
                tested.update(re.findall(r"with excused\(\w+, Exemption\.(\w+)\)", source))
    assert tested == NAMES, "write a test that has both `with excused(...)` and `with reported(...)`"


@pytest.mark.simulates(80_000)
def test_campaign_sums_the_counts_and_names_the_exemptions_that_never_applied(
    capsys: pytest.CaptureFixture[str],
) -> None:
    label = Exemption.TOO_MANY_SURVIVOR_SETS.label
    report = CampaignReport()
    counts = []
    for seed in LARGE.seeds():
        result = run_one(LARGE, seed)
        counts.append(result.coverage["exemptions"][label])
        report.add(result)

    _Screen(LARGE, as_json=True).finish(report)
    listed = json.loads(capsys.readouterr().out)["exemptions"]
    assert listed[label]["count"] == sum(counts)
    assert listed[Exemption.SPARE_KEY.label] == {"count": 0, "reason": Exemption.SPARE_KEY.value}

    _Screen(LARGE, as_json=False).finish(report)
    applied, never = capsys.readouterr().out.split("exemptions that never applied:")
    assert re.search(rf"^{label} +{sum(counts)} ", applied, re.MULTILINE)
    assert set(never.replace(",", "").split()) == {name for name, row in listed.items() if not row["count"]}
