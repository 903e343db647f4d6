"""The shortest run of compose.yaml that shows a failover: only the cluster's own services, and one kill."""

import time

import pytest

from orchestrator.clients.probe import Probe
from orchestrator.driver.compose import Compose, docker, remove
from orchestrator.observe.observer import Observer
from tests.docker import engine

PROJECT = f"{engine.PREFIX}-failover"
SERVICES = ("bus-a", "bus-b", "array", "hyperv-1", "hyperv-2", "hyperv-3", "switch")
WAIT_S = 60.0

pytestmark = [pytest.mark.system, pytest.mark.smoke, pytest.mark.needs("docker")]


@pytest.mark.usefixtures("image")
async def test_vm_fails_over_without_losing_a_write_when_its_owner_is_killed() -> None:
    driver = Compose(PROJECT)
    try:
        engine.compose(PROJECT, "up", "-d", "--no-build", *SERVICES)
        async with Observer(driver) as observer:
            snapshot = await observer.until_healthy(WAIT_S)
            before = snapshot.group("D1")
            assert before is not None
            async with Probe((await driver.addresses()).vms) as probe:
                assert await probe.until_acknowledged("D1", 0.0, WAIT_S)
                await docker("kill", f"{PROJECT}-{snapshot.node_name(before.owner).lower()}-1")
                after = (await observer.until_online_after("D1", before.fencing_token, WAIT_S)).group("D1")
                assert after is not None
                assert after.owner != before.owner
                assert await probe.until_acknowledged("D1", time.monotonic(), WAIT_S)
                await probe.pause()
                assert (await probe.verify("D1")).problems == ()
    finally:
        await remove(PROJECT, "-f", str(engine.ROOT / "compose.yaml"))
