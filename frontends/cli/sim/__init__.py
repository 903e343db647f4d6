"""The command group `hvc sim`. Its subcommands import the simulator, so they load on demand."""

import contextlib
import os
import signal
from collections.abc import Iterator
from typing import Final, NoReturn

import click

from frontends.cli import windows
from frontends.cli.terminal.groups import LazyGroup
from runtime.process.python_child import safe_multiprocessing

MAX_WORKERS: Final = 61 if windows.IS_WINDOWS else 256
"""On Windows, `ProcessPoolExecutor` cannot wait for more."""

workers_option = click.option(
    "--workers",
    type=click.IntRange(1, MAX_WORKERS),
    default=lambda: min(os.cpu_count() or 1, MAX_WORKERS),
    metavar="N",
    help="Number of worker processes. Default: one per CPU core.",
)


def _sim_commands() -> list[click.Command]:
    from . import explore, replay, run

    return [run.command, explore.command, replay.command]


@click.group(cls=LazyGroup, load=_sim_commands)
@click.pass_context
def sim(ctx: click.Context) -> None:
    """Run the cluster in the deterministic simulator.

    The simulator runs the same decision code as the real processes, with a simulated network, array and clock, and
    checks the invariants after every event. The same seed and options give the same history on any machine.

    \b
    hvc sim run node-killed         run an example scenario in virtual time
    hvc sim explore --seeds 200     try 200 random fault schedules
    """
    ctx.with_resource(safe_multiprocessing())
    ctx.with_resource(_kill_workers_on_interrupt())


@contextlib.contextmanager
def _kill_workers_on_interrupt() -> Iterator[None]:
    """Kill worker processes on Ctrl-C. Otherwise they would finish their current task, which can take a minute."""

    def stop(*_: object) -> NoReturn:
        from multiprocessing import active_children

        for child in active_children():
            child.kill()
        raise KeyboardInterrupt

    if signal.getsignal(signal.SIGINT) is not signal.default_int_handler:
        yield
        return
    signal.signal(signal.SIGINT, stop)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, signal.default_int_handler)
