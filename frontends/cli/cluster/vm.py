"""`hvc vm`: export, import and rename whole VMs."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from typing import Any

import click

from frontends.cli.terminal import complete
from frontends.cli.terminal.groups import SuggestingGroup
from frontends.cli.terminal.operations import add_commands
from frontends.cli.terminal.options import LabSelector, json_option, lab_options, print_result, trust_option
from orchestrator.operate.done import OperationResult

from .vhd import show_percent, until_stopped


@click.group("vm", cls=SuggestingGroup)
def vm() -> None:
    """Export, import or rename a VM."""


@vm.command("export")
@click.argument("name", metavar="VM", shell_complete=complete.groups)
@click.argument("folder", type=click.Path(path_type=Path, file_okay=False))
@json_option
@lab_options
def export(name: str, folder: Path, as_json: bool, selector: LabSelector) -> None:
    """Export a VM's settings and disks to FOLDER/VM (Export-VM).

    The VM may keep running: its disks are then what a power cut at one moment would have left. The export has no
    checkpoints, memory or cluster role. A .vhdx disk needs qemu-img.

    \b
    hvc vm export D1 backup
    """

    async def work() -> OperationResult:
        from orchestrator.disks.vm_folders import export_vm
        from orchestrator.observe.observer import Observer

        async with Observer(selector.driver()) as observer:
            return await export_vm(observer, name, folder, show_percent)

    _show(asyncio.run(until_stopped(work())), selector, as_json=as_json)


@vm.command("import")
@click.argument("path", type=click.Path(path_type=Path))
@click.option("--name", help="The VM's name. Default: the exported one.")
@click.option("--new-id", is_flag=True, help="Give the VM a new id, so that the original may still exist.")
@click.option("--volume", help="The shared volume for the disks. Default: the emptiest, or else new LUNs.")
@click.option("--node", help="The VM's host. Default: the node with the fewest VMs.")
@click.option("--switch", help='The virtual switch for its connected adapters, or "" to disconnect them.')
@trust_option
@json_option
@lab_options
def load(path: Path, as_json: bool, selector: LabSelector, **choices: Any) -> None:
    """Create a VM from an exported folder (Import-VM -Copy).

    PATH is the VM's folder from `hvc vm export` or Export-VM in any lab, or the configuration file in it. The disks are
    copied. The VM is off and has no cluster role.

    A VM with an image needs --trust unless `hvc vm export` wrote it here. So does a link that leaves the folder.

    \b
    hvc vm import backup/D1                         after D1 was lost
    hvc vm import backup/D1 --new-id --name Test    a copy beside D1
    """

    async def work() -> OperationResult:
        from orchestrator.disks.vm_folders import import_vm
        from orchestrator.observe.observer import Observer

        async with Observer(selector.driver()) as observer:
            return await import_vm(observer, path, show_percent, **choices)

    _show(asyncio.run(until_stopped(work())), selector, as_json=as_json)


def _show(result: OperationResult, selector: LabSelector, *, as_json: bool) -> None:
    if as_json:
        click.echo(json.dumps({"message": result.text, "warnings": result.warnings}))
    else:
        print_result(selector, result)


add_commands(vm)


@click.group("register", cls=SuggestingGroup)
def register() -> None:
    """Register a VM that is on a LUN, but not in the cluster."""


add_commands(register)
