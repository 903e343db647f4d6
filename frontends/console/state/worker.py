"""Runs simulations in a separate process, so that they never block the console."""

import asyncio
import signal
from collections.abc import Callable
from multiprocessing import get_context
from multiprocessing.connection import Connection
from typing import Any, TypeAlias

from model.errors import Exit, Failure
from runtime.process.python_child import safe_multiprocessing

Report: TypeAlias = Callable[[Any], None]
"""Passes a picklable value from the process to the console."""


async def in_process[T](work: Callable[[Report], T], report: Report = lambda _: None) -> T:
    """Call the picklable function `work` in a new process, and return its result. Cancelling kills the process.

    Raises Failure if `work` raises an exception, or if the process dies.
    """
    context = get_context("spawn")  # a process that has threads must not fork
    pipe, other_end = context.Pipe()
    process = context.Process(target=_serve, args=(other_end,), daemon=True)
    with other_end, safe_multiprocessing():
        process.start()
    try:
        await asyncio.to_thread(pipe.send, work)
        while True:
            kind, value = await asyncio.to_thread(pipe.recv)
            if kind == "result":
                result: T = value
                return result
            if kind == "error":
                raise Failure(Exit.FAILED, *value)
            report(value)
    except EOFError, OSError:
        raise Failure(Exit.FAILED, "the simulator process died", "check the free memory, and try again") from None
    finally:
        process.kill()


def _serve(console: Connection) -> None:
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # Ctrl-C reaches the whole process group
    work = console.recv()
    try:
        console.send(("result", work(lambda value: console.send(("report", value)))))
    except ValueError as error:
        console.send(("error", (str(error), "choose another failure or starting point")))
    except Exception as error:
        console.send(("error", (f"the simulation failed: {error}", "see the console's log")))
        raise
