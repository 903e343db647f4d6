"""Faults of the cluster networks on real processes."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from model.lab import lab_file
from orchestrator.clients.probe import Probe
from orchestrator.driver.state import LabDir
from orchestrator.launch import launcher
from orchestrator.launch.launcher import StartOptions
from orchestrator.observe.observer import Observer
from orchestrator.operate.faults import injection
from tests.support.lab import LAB
from tests.support.network_faults import NETWORK_FAULTS, NetworkFault, check_running_lab
from tests.support.timing import DETECTION_S, TIMEOUT_S, patient

pytestmark = pytest.mark.system


@pytest.fixture
async def observer(tmp_path: Path) -> AsyncIterator[Observer]:
    """Observe a lab in which a client writes all the time. Afterwards, check that no acknowledged write was lost."""
    lab = lab_file.parse(patient(LAB.format(name="NETS")))
    async with (
        launcher.tied(lab, LabDir(tmp_path / "NETS"), StartOptions(tied=True)) as driver,
        Observer(driver) as made,
    ):
        await made.until_healthy(TIMEOUT_S)
        async with Probe((await driver.addresses()).vms, interval_s=0.05) as probe:
            yield made
            await probe.pause()
            verdict = await probe.verify("D1")
    assert verdict.problems == ()
    assert verdict.acknowledged > 0


@pytest.mark.parametrize("fault", NETWORK_FAULTS, ids=str)
async def test_table_of_network_faults(observer: Observer, fault: NetworkFault) -> None:
    driver = observer.driver

    async def inject(bus: str) -> object:
        if fault.verb == "pull":
            return await injection.cut(driver, "HyperV-3", [f"bus:{bus}"])
        return await (injection.kill if fault.verb == "kill" else injection.freeze)(driver, f"bus-{bus}")

    async def repair(bus: str) -> object:
        if fault.verb == "pull":
            return await injection.heal(driver, "HyperV-3", [f"bus:{bus}"])
        return await (injection.start if fault.verb == "kill" else injection.thaw)(driver, f"bus-{bus}")

    await check_running_lab(observer, fault, inject, repair)


async def test_flapping_broker_removes_no_node_and_restarts_no_vm(observer: Observer) -> None:
    """Network B carries Raft, and each outage is of another length."""
    driver = observer.driver
    before = await observer.poll_all()
    for share in (0.05, 0.2, 0.6, 1.1):
        for inject, repair in ((injection.kill, injection.start), (injection.freeze, injection.thaw)):
            await inject(driver, "bus-B")
            await asyncio.sleep(share * DETECTION_S)
            await repair(driver, "bus-B")
            await asyncio.sleep(0.1 * DETECTION_S)
    after = await observer.until_healthy(TIMEOUT_S)
    assert [node.incarnation for node in after.nodes] == [node.incarnation for node in before.nodes]
    assert [group.fencing_token for group in after.groups] == [group.fencing_token for group in before.groups]
