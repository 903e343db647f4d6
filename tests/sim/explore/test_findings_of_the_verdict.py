"""A seed that only the verdict fails is saved as a scenario that fails in the same way."""

from pathlib import Path

import pytest

from frontends.cli.sim.findings import shrink
from model.lab.scenario_file import parse
from runs.verdict import availability
from sim.explore.campaign import Campaign, run_one
from sim.faults.labs import Plan
from sim.scenario.run import run


@pytest.mark.search
def test_finding_keeps_the_check_of_outages(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(availability, "_accounted_periods", lambda *_: [])  # no fault explains any gap
    campaign = Campaign(Plan(nodes=2, vms=1, minutes=1), random_lab=False, first=1, count=20)
    failed = next(done for seed in campaign.seeds() if (done := run_one(campaign, seed)).broken)
    shrink(campaign, failed, tmp_path, as_json=True)
    scenario = parse("finding", (tmp_path / f"finding-{failed.seed}.toml").read_text())
    verdict = run(scenario, with_verdict=True).verdict
    assert verdict is not None
    assert availability.ACCOUNTED in [check.name for check in verdict.problems]
