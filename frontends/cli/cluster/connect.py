"""`hvc connect`: show the serial console of a real VM."""

from __future__ import annotations

import time
from typing import Final

import click

from frontends.cli.terminal import complete
from frontends.cli.terminal.options import LabSelector, current_driver, lab_options
from model.errors import Exit, Failure, find

POLL_S: Final = 0.1


@click.command()
@click.argument("vm", shell_complete=complete.groups)
@click.option("--log", "log_only", is_flag=True, help="Print the output so far, and exit.")
@lab_options
def connect(vm: str, log_only: bool, selector: LabSelector) -> None:
    """Show the serial console of a VM that has an image.

    The command prints the guest's output so far, from all nodes that ran it, and then follows the VM through moves and
    failovers until you press Ctrl-C. It does not send keyboard input to the guest.

    \b
    hvc connect DB
    hvc connect DB --log
    """
    from runtime.process import console_log

    driver = current_driver(selector)
    groups = {group.name: group for group in driver.definition.groups}
    name = find("VM", vm, list(groups))
    if not groups[name].is_real:
        raise Failure(Exit.REFUSED, f"{name} has no image, and so no console", "see its history with `hvc log`")
    folders = [folder for node in driver.definition.nodes if (folder := driver.data_directory(node.name)) is not None]
    if not folders:
        remedy = f"read console/{name} in the data directory of its node"
        raise Failure(Exit.REFUSED, "the nodes' files are not on this machine", remedy)
    position = console_log.Position()
    while True:
        for output in sorted(each for folder in folders for each in console_log.read(folder, name, position)):
            click.echo(output.data, nl=False)
            position = output.end
        if log_only:
            return
        time.sleep(POLL_S)
