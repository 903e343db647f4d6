"""Wait for work, and tell the user what a command is waiting for, once the wait has become noticeable.

Any code that may wait for long does so inside `waiting_for`. The command line chooses where the messages go with
`reporting`. By default they are discarded.
"""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Final

INTERVAL_S: Final = 1.5
"""The time until the first message, and between checks for a new reason."""
_REPORT: Final[ContextVar[Callable[[str], None] | None]] = ContextVar("report", default=None)


class RealClock:
    """The `runs.clock.Clock` of a running lab."""

    def now_s(self) -> float:
        return time.monotonic()

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)


@dataclass(slots=True)
class ActiveWait:
    """A wait in progress. The waiting code keeps `reason` up to date."""

    goal: str
    reason: str = ""

    def __str__(self) -> str:
        return f"waiting for {self.goal}{self.reason and f' ({self.reason})'}"


@contextlib.contextmanager
def reporting(report: Callable[[str], None] | None) -> Iterator[None]:
    """Send the messages of all waits in the block, and in the tasks that it starts, to `report`."""
    previous = _REPORT.set(report)
    try:
        yield
    finally:
        _REPORT.reset(previous)


@contextlib.contextmanager
def waiting_for(goal: str) -> Iterator[ActiveWait]:
    """Report "waiting for `goal`" if the block lasts for INTERVAL_S, and again whenever the reason has changed."""
    wait, report, loop = ActiveWait(goal), _REPORT.get(), asyncio.get_running_loop()
    timer: asyncio.TimerHandle

    def show(shown: str) -> None:
        nonlocal timer
        if report is not None and str(wait) != shown:
            report(str(wait))
        timer = loop.call_later(INTERVAL_S, show, str(wait))

    timer = loop.call_later(INTERVAL_S, show, "")
    try:
        yield wait
    finally:
        timer.cancel()


async def together(changes: Iterable[Awaitable[object]]) -> None:
    """Make changes at the same time. Raise the first error only when all have ended, so that none is left behind."""
    for result in await asyncio.gather(*changes, return_exceptions=True):
        if isinstance(result, BaseException):
            raise result
