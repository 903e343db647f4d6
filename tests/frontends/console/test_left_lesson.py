"""A lesson without a browser: nobody looks at it any more. (A browser would bring an event loop of its own.)"""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from frontends.console.feed import lessons
from frontends.console.feed.lessons import Lessons, State

START_S = 60.0


def test_a_lesson_that_everybody_has_left_ends(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Nothing is left of a lesson whose browser was closed."""
    monkeypatch.setattr(lessons, "ALONE_S", 1.0)

    async def left() -> State:
        somebody = True
        taught = Lessons(tmp_path, lambda: somebody)
        running = asyncio.create_task(taught.run())
        await taught.begin("recovery")
        lesson = taught.lesson
        assert lesson is not None
        async with asyncio.timeout(START_S):
            while lesson.state is not State.WAITS:  # noqa: ASYNC110  (what is awaited happens in other processes)
                await asyncio.sleep(0.05)
            somebody = False
            while taught.running is not None:  # noqa: ASYNC110  (what is awaited happens in other processes)
                await asyncio.sleep(0.05)
        running.cancel()
        await asyncio.wait((running,))
        return lesson.state

    assert asyncio.run(left()) is State.ENDED
    assert list(tmp_path.iterdir()) == []
