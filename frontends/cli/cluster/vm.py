"""`hvc vm`: actions on whole VMs."""

import asyncio
from pathlib import Path
from typing import Any

import click

from frontends.cli.terminal import complete
from frontends.cli.terminal.groups import SuggestingGroup
from frontends.cli.terminal.operations import add_commands
from frontends.cli.terminal.options import LabSelector, lab_options, print_result, result_json_option, trust_option
from orchestrator.operate.done import OperationResult

from .checkpoints import restore_vm
from .vhd import show_percent, until_stopped


@click.group("vm", cls=SuggestingGroup)
def vm() -> None:
    """Export, import, register, restore, rename or cluster a VM, or move its storage."""


@vm.command("export")
@click.argument("name", metavar="VM", shell_complete=complete.groups)
@click.argument("folder", type=click.Path(path_type=Path, file_okay=False))
@result_json_option
@lab_options
def export(name: str, folder: Path, selector: LabSelector) -> None:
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

    print_result(selector, asyncio.run(until_stopped(work())))


@vm.command("import")
@click.argument("path", type=click.Path(path_type=Path))
@click.option("--name", help="The VM's name. Default: the exported one.")
@click.option("--new-id", is_flag=True, help="Give the VM a new id, so that the original may still exist.")
@click.option("--volume", help="The shared volume for the disks. Default: the emptiest, or else new LUNs.")
@click.option("--node", help="The VM's host. Default: the node with the fewest VMs.")
@click.option("--switch", help='The virtual switch for its connected adapters, or "" to disconnect them.')
@trust_option
@result_json_option
@lab_options
def load(path: Path, selector: LabSelector, **choices: Any) -> None:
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

    print_result(selector, asyncio.run(until_stopped(work())))


vm.add_command(restore_vm)
add_commands(vm)
