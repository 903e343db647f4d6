"""A scenario on real processes writes to the VMs that its steps add, and verifies those writes."""

from pathlib import Path

import pytest

from model import operations as op
from model.lab.scenario_file import parse
from orchestrator.driver.state import LabDir
from orchestrator.launch import launcher
from orchestrator.operate.operations import perform
from orchestrator.recording.recorder import RunRecorder
from orchestrator.scenario import run
from orchestrator.scenario.lab import lab_for
from orchestrator.scenario.running_lab import HEALTHY_S, RunningScenarioLab
from runs.recording.recorder import RecorderOptions
from runs.scenario.runner import ScenarioRunner
from tests.support.timing import TIME_SCALE

pytestmark = pytest.mark.system

SCENARIO = """
why = "a test"
lab = { nodes = 2, vms = 1 }
step = [
    { do = "add_vm", name = "Web", storage = "LUN 9", size = "1 MiB", expect = { within_s = 60, served = "Web" } },
    { do = "remove_vm", name = "Web", force = true },
]
"""


async def test_writes_that_an_added_vm_loses_are_reported_even_after_its_removal(tmp_path: Path) -> None:
    """The first VM is rolled back without the scenario's knowledge. The next VM with its name is not blamed."""
    scenario, options = parse("added", SCENARIO), launcher.StartOptions(tied=True)
    add, remove = scenario.steps
    async with (
        launcher.tied(lab_for(scenario, time_scale=TIME_SCALE), LabDir(tmp_path / "lab"), options) as driver,
        run.attached(driver) as (cluster,),
        RunRecorder([cluster.observer], RecorderOptions("test", own_lab=True)) as recorder,
    ):
        observer = cluster.observer
        await observer.until_healthy(HEALTHY_S)
        cluster.injector.requests.recorder = recorder
        runner = ScenarioRunner(scenario, RunningScenarioLab([cluster]))

        async def written(client: str) -> None:
            await observer.until(lambda _: client in recorder.probe.stats, "a client", HEALTHY_S)
            assert await recorder.until_served(HEALTHY_S) == []

        assert await runner.step(add) == ""
        await perform(observer, op.TakeCheckpoint("Web", "early"))
        await written("Web")
        await perform(observer, op.RestoreCheckpoint("Web", "early"))
        await written("Web")
        assert await runner.step(remove) == ""
        await observer.until(lambda now: now.quorum and not now.group("Web"), "the removal", HEALTHY_S)
        assert await runner.step(add) == ""
        await written("Web (2)")
        await recorder.finish()
        results = (await recorder.verdict()).read_backs
    assert results["Web"].lost
    assert (results["Web (2)"].problems, results["Web (2)"].acknowledged > 0) == ((), True)
