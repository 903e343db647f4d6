"""A process's event loop and stop signals.

Only this module chooses between uvloop and asyncio's own loop; grpc.aio, aiomqtt and aiohttp run on both. The first
SIGTERM or SIGINT sets an event so that the process can stop gracefully. A second signal causes an immediate exit with
status 128 plus the signal number.
"""

import argparse
import asyncio
import gc
import os
import signal
import sys
from collections.abc import Callable, Coroutine
from typing import Any, Literal

HANDLED = (signal.SIGTERM, signal.SIGINT)
YOUNG_OBJECTS = 5_000
"""New objects between two garbage collections. With Python's default, they would interrupt a failover more often."""


class StopSignal:
    """A stop request. `event` is set by the first signal or by `request`; `signal` is the signal received, if any."""

    def __init__(self) -> None:
        self.event = asyncio.Event()
        self.signal: signal.Signals | None = None
        self.reason: str | None = None

    def request(self, reason: str) -> None:
        """Request a stop from within the process. Only the first reason is kept."""
        if not self.event.is_set():
            self.reason = reason
            self.event.set()

    def _signalled(self, number: signal.Signals) -> None:
        if self.signal is not None:
            sys.stderr.flush()
            os._exit(128 + number)
        self.signal = number
        self.request(f"received {number.name}")

    @property
    def exit_status(self) -> int:
        """Always 0: a graceful stop on SIGTERM or SIGINT is a success."""
        return 0


def install(*, hangup: bool = False) -> StopSignal:
    """Handle SIGTERM and SIGINT on the running loop and return their `StopSignal`. Call from the main thread.

    With `hangup`, closing the terminal also requests a stop, except under `nohup`.
    """
    stop = StopSignal()
    loop = asyncio.get_running_loop()
    for number in HANDLED:
        loop.add_signal_handler(number, stop._signalled, number)
    if hangup and signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:
        # This never counts as a second signal, because both the shell and the kernel send it.
        loop.add_signal_handler(signal.SIGHUP, stop.request, "received SIGHUP")
    return stop


async def until_stopped[T](stop: StopSignal, work: Coroutine[Any, Any, T], name: str = "work") -> T | None:
    """Run `work` and return its result. If a stop is requested first, cancel and await `work`, and return None.

    Exceptions from `work` propagate, even those raised during cancellation. Put the process's TaskGroup inside `work`,
    so that a stop cancels the whole group.
    """
    task = asyncio.create_task(work, name=name)
    stop_requested = asyncio.create_task(stop.event.wait(), name="stop signal")
    try:
        await asyncio.wait((task, stop_requested), return_when=asyncio.FIRST_COMPLETED)
    finally:
        stop_requested.cancel()
        if not task.done():
            task.cancel()
        await asyncio.wait((task, stop_requested))
    return None if task.cancelled() else task.result()


Loop = Literal["uvloop", "asyncio", "auto"]
CHOICES: tuple[Loop, ...] = ("auto", "uvloop", "asyncio")


def add_argument(parser: argparse.ArgumentParser) -> None:
    """Add `--loop auto|uvloop|asyncio`."""
    parser.add_argument(
        "--loop",
        choices=CHOICES,
        default="auto",
        help="event loop; auto uses uvloop if it is installed",
    )


def factory(loop: Loop) -> Callable[[], asyncio.AbstractEventLoop] | None:
    """Return the loop factory, or None for asyncio's default. Raises ImportError if uvloop is required but missing."""
    if loop == "asyncio":
        return None
    try:
        import uvloop
    except ImportError:
        if loop == "uvloop":
            raise
        return None
    return uvloop.new_event_loop


def run[T](main: Coroutine[Any, Any, T], loop: Loop = "auto") -> T:
    """Run `main` on a new loop and return its result, like `asyncio.run`.

    Objects loaded before this call live until the process exits, so they are excluded from garbage collection.
    """
    gc.freeze()
    gc.set_threshold(YOUNG_OBJECTS)
    with asyncio.Runner(loop_factory=factory(loop)) as runner:
        return runner.run(main)
