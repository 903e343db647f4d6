"""Every kind of expectation can fail on real processes, and a lab is not healthy when clients cannot reach a VM."""

import re
from pathlib import Path

import pytest

from model.lab.scenario_file import parse
from orchestrator.driver.state import LabDir
from orchestrator.launch import launcher
from orchestrator.observe.observer import Observer
from orchestrator.operate.faults import injection
from orchestrator.scenario import run, running_lab
from orchestrator.scenario.cluster import ClusterUnderTest
from orchestrator.scenario.lab import lab_for
from runs.scenario.runner import ScenarioRunner
from tests.scenarios import reply_cases
from tests.scenarios.unmet_cases import CASES, SETUP, UNANSWERED, UNANSWERED_REASON, scenario_with

pytestmark = pytest.mark.system


async def test_every_kind_of_expectation_fails_on_processes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """All cases share one lab. Each fails for its own reason, with and without `hold`."""
    setup = parse("unmet", SETUP)
    options = launcher.StartOptions(tied=True)
    async with launcher.tied(lab_for(setup), LabDir(tmp_path / "lab"), options) as driver, Observer(driver) as observer:
        await observer.until_healthy(running_lab.HEALTHY_S)
        running = running_lab.RunningScenarioLab([ClusterUnderTest(driver, observer, launcher.silent)])
        runner = ScenarioRunner(setup, running)
        try:
            assert await runner.run_steps(0.0) == ""
            monkeypatch.setattr(running_lab, "SLACK_S", 0.0)
            for kind, case in CASES.items():
                for hold in (False, True):
                    reason = await runner.step(scenario_with(case, hold=hold).steps[-1])
                    assert re.search(case.reason, reason), (kind, hold, reason)
        finally:
            await running.end()

        # The cluster still reports D2 as Online when its host has lost the clients' network.
        for node in driver.definition.nodes:
            await injection.cut(driver, node.name, ["network:Production"])
        addresses = (await driver.addresses()).vms
        assert (await observer.snapshot()).unhealthy()[:2] == [  # the leader may already know that D2 has no target
            "D1 does not serve clients: the application in the VM has crashed",
            f"D2 does not serve clients: the connection to {addresses['D2']} failed",
        ]


async def test_answered_fails_on_processes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(running_lab, "SLACK_S", 0.0)
    result = await run.run(parse("slow", UNANSWERED), tmp_path)
    assert result.broken.endswith(UNANSWERED_REASON)


async def test_reply_is_compared_with_the_step_on_processes(tmp_path: Path) -> None:
    lab, options = lab_for(reply_cases.CASES["refused"].scenario()), launcher.StartOptions(tied=True)
    async with launcher.tied(lab, LabDir(tmp_path / "lab"), options) as driver, Observer(driver) as observer:
        await observer.until_healthy(running_lab.HEALTHY_S)
        for case in reply_cases.CASES.values():
            running = running_lab.RunningScenarioLab([ClusterUnderTest(driver, observer, launcher.silent)])
            runner = ScenarioRunner(case.scenario(), running)
            try:
                case.check(await runner.run_steps(0.0))
            finally:
                await running.end()


async def test_step_gets_the_refusal_of_hvc_unless_it_skips_the_lun_check(tmp_path: Path) -> None:
    result = await run.run(parse("overwrites", reply_cases.OVERWRITES), tmp_path)
    assert result.broken == ""
