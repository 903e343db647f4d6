"""Named, reschedulable timers for a node's core, on the asyncio event loop."""

import asyncio
import time
from collections.abc import Callable

from model.cluster.vocabulary import Instant


class Timer:
    """One scheduled timer. When due it is queued, and it is delivered only if `Timers.take` still accepts it."""

    def __init__(self, name: str, at: int) -> None:
        self.name = name
        self.at = at
        self.handle: asyncio.TimerHandle | None = None
        self.fired = False


class Timers:
    """The timers of one core. `due` is called on the event loop's thread for each timer that expires."""

    def __init__(self, due: Callable[[Timer], None]) -> None:
        self._due = due
        self._loop = asyncio.get_running_loop()
        self._active: dict[str, Timer] = {}

    def set(self, name: str, at: Instant) -> None:
        """Set or reschedule a timer (CLOCK_MONOTONIC, microseconds).

        Postponing, by far the most common case, only updates the deadline. The handle re-arms itself when it fires.
        """
        timer = self._active.get(name)
        if timer is not None and not timer.fired and at >= timer.at:
            timer.at = at
            return
        if timer is not None and timer.handle is not None:
            timer.handle.cancel()
        self._active[name] = timer = Timer(name, at)
        self._arm(timer)

    def cancel(self, name: str) -> None:
        """Cancel a timer if it exists."""
        timer = self._active.pop(name, None)
        if timer is not None and timer.handle is not None:
            timer.handle.cancel()

    def take(self, timer: Timer) -> bool:
        """Consume an expired timer. Return False if it has since been rescheduled or cancelled."""
        if self._active.get(timer.name) is not timer:
            return False
        del self._active[timer.name]
        return True

    def clear(self) -> None:
        """Cancel all timers."""
        for name in tuple(self._active):
            self.cancel(name)

    def _arm(self, timer: Timer) -> None:
        # Round up to whole milliseconds; uvloop would round down.
        left_ms = max(0, -((time.monotonic_ns() // 1000 - timer.at) // 1000))
        timer.handle = self._loop.call_later(left_ms / 1000, self._fire, timer)

    def _fire(self, timer: Timer) -> None:
        timer.handle = None
        if time.monotonic_ns() // 1000 < timer.at:
            self._arm(timer)
            return
        timer.fired = True
        self._due(timer)
