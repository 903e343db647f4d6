"""A scenario on real processes writes to the VMs that its steps add, and verifies those writes."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from model import operations as op
from model.lab.scenario_file import parse
from orchestrator.clients.probe import Probe
from orchestrator.driver.state import LabDir
from orchestrator.launch import launcher
from orchestrator.observe.observer import Observer
from orchestrator.operate.operations import perform
from orchestrator.scenario import run
from orchestrator.scenario.cluster import ClusterUnderTest
from orchestrator.scenario.lab import lab_for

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
        launcher.tied(lab_for(scenario), LabDir(tmp_path / "lab"), options) as driver,
        Observer(driver) as observer,
        Probe({}) as probe,
    ):

        async def written() -> None:
            await observer.until(lambda _: "Web" in probe.stats, "a client for Web", run.HEALTHY_S)
            for _ in range(2):  # the first write may have been sent earlier
                assert await probe.until_acknowledged("Web", time.monotonic(), run.HEALTHY_S)

        await observer.until_healthy(run.HEALTHY_S)
        cluster = ClusterUnderTest(driver, observer, launcher.silent)
        cluster.injector.clients.probe = probe
        runner = run.ScenarioRunner(scenario, [cluster])
        try:
            assert await runner.step(add) == ""
            await perform(observer, op.TakeCheckpoint("Web", "early"))
            await written()
            await perform(observer, op.RestoreCheckpoint("Web", "early"))
            await written()
            assert await runner.step(remove) == ""
            await observer.until(lambda now: now.quorum and not now.group("Web"), "the removal", run.HEALTHY_S)
            assert await runner.step(add) == ""
            await written()
            await probe.pause()
            first, second = await cluster.injector.clients.verify()
        finally:
            await runner.end()
    assert first.lost
    assert (second.problems, second.acknowledged > 0) == ((), True)
