"""`hvc connect`: attach to the serial console of a real VM."""

import asyncio
import contextlib
import os
import select
import termios
import tty
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

import click

from frontends.cli.terminal import complete
from frontends.cli.terminal.options import LabSelector, current_driver, lab_options
from model.errors import Failure

if TYPE_CHECKING:
    from orchestrator.operate.vms.serial_console import SerialConsole

POLL_S: Final = 0.05
DETACH: Final = b"\x1d"
"""Ctrl-], as in telnet and virsh."""
STDIN: Final = 0


@click.command()
@click.argument("vm", shell_complete=complete.groups)
@click.option("--log", "log_only", is_flag=True, help="Print the output so far, and exit.")
@lab_options
def connect(vm: str, log_only: bool, selector: LabSelector) -> None:
    """Attach to the serial console of a VM that has an image.

    The command prints the guest's output so far, from all nodes that ran it, and follows the VM through moves and
    failovers. Everything that you type goes to the guest, including Ctrl-C. Press Ctrl-] to detach.

    While attached, the guest controls your terminal, as over SSH. With --log, its control characters are escaped.

    \b
    hvc connect DB
    hvc connect DB --log
    """
    driver = current_driver(selector)

    async def work() -> None:
        from orchestrator.observe.observer import Observer
        from orchestrator.operate.vms.serial_console import SerialConsole

        async with Observer(driver) as observer:
            console = SerialConsole(observer, vm)
            if log_only:
                click.echo((await console.read()).decode(errors="replace").replace("\r\n", "\n"), nl=False)
                return
            click.echo(f"connected to {console.vm}; press Ctrl-] to detach", err=True)
            with _raw_input():
                await _attach(console)
            click.echo(err=True)

    asyncio.run(work())


async def _attach(console: SerialConsole) -> None:
    """Relay output and input until the user detaches. The output continues after the end of the input."""
    inputs = [STDIN]
    while True:
        if output := await console.read():
            click.echo(output, nl=False)
        if not select.select(inputs, [], [], 0)[0]:  # the event loop cannot watch a regular file
            await asyncio.sleep(POLL_S)
            continue
        if not (typed := os.read(STDIN, 4096)):
            inputs.clear()
        keys, detached, _ = typed.partition(DETACH)
        try:
            await console.write(keys)
        except Failure as error:
            click.echo(f"\nhvc: {error.text}", err=True)
        if detached:
            return


@contextlib.contextmanager
def _raw_input() -> Iterator[None]:
    """Make a terminal pass on every key at once, without echoing or interpreting it."""
    if not os.isatty(STDIN):
        yield
        return
    before = termios.tcgetattr(STDIN)
    try:
        tty.setraw(STDIN, termios.TCSANOW)
        raw = termios.tcgetattr(STDIN)
        raw[tty.OFLAG] = before[tty.OFLAG]
        termios.tcsetattr(STDIN, termios.TCSANOW, raw)
        yield
    finally:
        termios.tcsetattr(STDIN, termios.TCSADRAIN, before)
