"""Abandoned lessons. These tests use no browser, because Playwright runs its own event loop."""

import asyncio
from pathlib import Path
from types import SimpleNamespace

import pytest

from frontends.console.state import lessons
from frontends.console.state.lessons import LessonRunner, LessonState

pytestmark = pytest.mark.system

START_S = 60.0


def test_abandoned_lesson_ends_and_removes_its_lab(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lessons, "ABANDONED_S", 1.0)

    async def abandon() -> LessonState:
        visited = True
        runner = LessonRunner(tmp_path, lambda: visited)
        running = asyncio.create_task(runner.run())
        await runner.begin("recovery")
        lesson = runner.lesson
        assert lesson is not None
        async with asyncio.timeout(START_S):
            while lesson.state is not LessonState.WAITING:  # noqa: ASYNC110  (polls other processes)
                await asyncio.sleep(0.05)
            visited = False
            while runner.running is not None:  # noqa: ASYNC110  (polls other processes)
                await asyncio.sleep(0.05)
        running.cancel()
        await asyncio.wait((running,))
        return lesson.state

    assert asyncio.run(abandon()) is LessonState.ENDED
    assert list(tmp_path.iterdir()) == []


def test_new_lesson_survives_the_change_of_page(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A visitor starts a lesson on a long idle console, and every poll falls between two pages."""
    now_s, polls = 0.0, 0
    monkeypatch.setattr(lessons, "time", SimpleNamespace(monotonic=lambda: now_s))
    monkeypatch.setattr(lessons, "POLL_INTERVAL_S", 0.01)

    def has_visitors() -> bool:
        nonlocal polls
        polls += 1
        return False

    async def begin_late() -> bool:
        nonlocal now_s
        runner = LessonRunner(tmp_path, has_visitors)
        running = asyncio.create_task(runner.run())
        await asyncio.sleep(0)
        now_s += 2 * lessons.ABANDONED_S
        await runner.begin("recovery")
        enough = polls + 2
        while polls < enough:  # noqa: ASYNC110  (the runner signals nothing)
            await asyncio.sleep(0.01)
        survived = runner.running is not None
        running.cancel()
        await asyncio.wait((running,))
        return survived

    assert asyncio.run(begin_late())
