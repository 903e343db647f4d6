"""Following a lab: the next one is taken up where one cannot be asked, and no fact is missed."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator

import pytest
from fastapi.routing import APIRoute

from frontends.api.feed.watch import Lab, Watch
from frontends.api.routes import router
from model.cluster.vocabulary import NodeId
from orchestrator.driver.compose import Compose
from orchestrator.driver.driver import Driver
from orchestrator.driver.local import Local
from orchestrator.driver.state import LabDir
from orchestrator.errors import Failure
from orchestrator.observe.observer import Observer
from orchestrator.observe.records import RecordedFact
from tests.frontends.console.conftest import Console


async def test_a_project_that_is_not_there_is_told_and_the_next_lab_is_shown(console: Console) -> None:
    """B: a lab that is started later appears by itself, also where the first answer was an engine's refusal."""
    console.healthy()

    def choices() -> Iterator[Driver]:
        yield Compose("hvc-nobody-started-this")
        asked.set()
        while True:
            yield Local(LabDir(console.hvc.folder / "state" / "hvcluster" / "SHOWN"))

    asked = asyncio.Event()
    watch = Watch(choices().__next__)
    with pytest.raises(Failure, match="looked for"):
        watch.of()
    following = asyncio.create_task(watch.run())
    async with asyncio.timeout(20):
        await asked.wait()
        assert "docker" in f"{watch.problem}"
        await watch.another(None)
    assert watch.of().definition.groups[0].name == "D1"
    following.cancel()
    with pytest.raises(asyncio.CancelledError):
        await following


async def test_a_follower_gets_the_facts_that_come_before_its_stream_begins(console: Console) -> None:
    """The API: who follows misses nothing, not even what is recorded between its question and the first byte."""
    driver = Local(LabDir(console.hvc.folder / "state" / "hvcluster" / "SHOWN"))
    watch = Watch(lambda: driver)
    route = next(each for each in router(watch).routes if isinstance(each, APIRoute) and each.name == "facts")
    async with Observer(driver) as observer, asyncio.timeout(20):
        watch.lab = Lab(observer)
        answer = await route.endpoint(follow=True)
        watch.lab.reel.extend([RecordedFact(NodeId(1), 1, 1, 1, "SNAPSHOT_TAKEN", "in between", "")])
        assert "in between" in await anext(answer.body_iterator)
        await answer.body_iterator.aclose()
