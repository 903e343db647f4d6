"""The lab monitor reconnects after failures, and fact streams have no gaps."""

import asyncio
import time
from collections.abc import Iterator

import pytest
from fastapi.routing import APIRoute

from frontends.api.live.monitor import LabMonitor, LiveLab
from frontends.api.routes import router
from model.cluster.vocabulary import NodeId
from model.errors import Failure
from model.history.recorded import CLIENT, RecordedFact
from orchestrator.driver.compose import Compose
from orchestrator.driver.driver import Driver
from orchestrator.driver.local import Local
from orchestrator.driver.state import LabDir
from orchestrator.observe.events import records
from orchestrator.observe.observer import Observer
from tests.frontends.console.conftest import Console

pytestmark = pytest.mark.system


async def test_monitor_reports_a_missing_project_and_connects_to_the_next_lab(console: Console) -> None:
    console.healthy()

    def choices() -> Iterator[Driver]:
        yield Compose("hvc-no-such-project")
        retried.set()
        while True:
            yield Local(LabDir(console.hvc.folder / "state" / "hvcluster" / "SHOWN"))

    retried = asyncio.Event()
    monitor = LabMonitor(choices().__next__)
    with pytest.raises(Failure, match="still connecting"):
        monitor.require_lab()
    following = asyncio.create_task(monitor.run())
    async with asyncio.timeout(20):
        await retried.wait()
        assert "docker" in f"{monitor.problem}"
        await monitor.wait_for_change(None)
    assert monitor.require_lab().definition.groups[0].name == "D1"
    following.cancel()
    with pytest.raises(asyncio.CancelledError):
        await following


async def test_stream_includes_facts_recorded_before_its_first_byte(console: Console) -> None:
    driver = Local(LabDir(console.hvc.folder / "state" / "hvcluster" / "SHOWN"))
    monitor = LabMonitor(lambda: driver)
    route = next(route for route in router(monitor).routes if isinstance(route, APIRoute) and route.name == "facts")
    async with Observer(driver) as observer, asyncio.timeout(20):
        monitor.lab = LiveLab(observer)
        monitor.lab.loaded.set()  # the lab is not followed, so that the stream has only the fact below
        response = await route.endpoint(follow=True)
        monitor.lab.fact_log.extend([RecordedFact(NodeId(1), 1, 1, 1, "SNAPSHOT_TAKEN", "in between", "")])
        assert "in between" in await anext(response.body_iterator)
        await response.body_iterator.aclose()


@pytest.mark.parametrize(("age_s", "recorded"), [(-60, [CLIENT]), (2, [])])
async def test_vm_that_comes_online_is_probed_unless_the_fact_is_late(
    console: Console, age_s: int, recorded: list[str]
) -> None:
    console.healthy()
    async with Observer(Local(LabDir(console.hvc.folder / "state" / "hvcluster" / "SHOWN"))) as observer:
        lab, at_us = LiveLab(observer), time.time_ns() // 1000 - age_s * 1_000_000
        about = {"group": "D1", "fencing_token": "1"}
        lab._apply([RecordedFact(NodeId(1), 1, at_us, at_us, "VM_ONLINE", "", "", about=about)])
        await asyncio.gather(*lab._probes)
    assert [fact.kind for fact in lab._waiting] == recorded


async def test_log_that_was_unread_at_the_start_is_inserted_in_time_order(
    console: Console, monkeypatch: pytest.MonkeyPatch
) -> None:
    console.healthy()
    read = records.read

    async def without_first_node(observer: Observer) -> records.Records:
        monkeypatch.setattr(records, "read", read)
        others = tuple(fact for fact in (await read(observer)).facts if fact.node != 1)
        return records.Records(others, (NodeId(1),), time.time_ns() // 1000)

    monkeypatch.setattr(records, "read", without_first_node)
    driver = Local(LabDir(console.hvc.folder / "state" / "hvcluster" / "SHOWN"))
    async with Observer(driver) as observer, asyncio.timeout(60), asyncio.TaskGroup() as group:
        expected = [(fact.node, fact.sequence) for fact in (await read(observer)).facts]
        lab = LiveLab(observer)
        following = group.create_task(lab.follow())
        await lab.loaded.wait()
        incomplete, changed = lab.fact_log, asyncio.Event()
        assert incomplete.unread == (driver.definition.node_name(NodeId(1)),)
        with lab.listening(changed.set):
            while lab.fact_log.unread:
                await changed.wait()
                changed.clear()
        following.cancel()
    assert [(fact.node, fact.sequence) for fact in lab.fact_log.facts][: len(expected)] == expected
    assert lab.fact_log.since(incomplete.total) == []
