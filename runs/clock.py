"""The time of a run, which is real in a running lab and virtual in the simulator.

Code that runs in both worlds is written as coroutines that wait only through a `Clock`. The simulator's clock advances
its world instead of suspending, so those coroutines need no event loop there.
"""

from collections.abc import Coroutine
from typing import Any, Protocol


class Clock(Protocol):
    """A monotonic clock, in seconds."""

    def now_s(self) -> float: ...

    async def sleep(self, seconds: float) -> None:
        """Let the lab run for this long."""
        ...


class ShownWait(Protocol):
    """A wait whose `reason` the user may see."""

    reason: str


def run_in_virtual_time[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Return the result of a coroutine that never suspends. Raises RuntimeError if it does."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    coroutine.close()
    raise RuntimeError("a coroutine in virtual time has waited for real I/O")
