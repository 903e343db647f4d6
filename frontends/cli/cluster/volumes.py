"""`hvc volume` and `hvc lun`: the state and space of Cluster Shared Volumes, and whole LUNs."""

from pathlib import Path

import click

from frontends.cli.terminal import complete
from frontends.cli.terminal.groups import SuggestingGroup
from frontends.cli.terminal.operations import add_commands
from frontends.cli.terminal.options import LabSelector, lab_options, operate, result_json_option
from model.operations import lun_number

from . import lun_files
from .vhd import FILE, FORCE, show_percent, until_stopped


@click.group(cls=SuggestingGroup)
def lun() -> None:
    """Export, import or erase a LUN, or read its file."""


@click.group(cls=SuggestingGroup)
def volume() -> None:
    """Control a shared volume and its space.

    `hvc get volume` shows whether a volume is online, and `hvc get volume --per-node` how each node reaches it.

    While a volume is full, its VMs are Paused-Critical on whichever node runs them. They resume by themselves once
    there is free space. `hvc get volume -o wide` shows the free space.
    """


add_commands(lun)
add_commands(volume)


@volume.command()
@click.argument("vm", shell_complete=complete.groups)
@result_json_option
@lab_options
def resume(vm: str, selector: LabSelector) -> None:
    """Check that a paused VM has resumed, or show why it cannot.

    \b
    hvc volume resume D1
    """
    from orchestrator.operate.storage import volumes

    operate(selector, lambda observer: volumes.resume_vm(observer, vm))


lun.add_command(lun_files.ls)
lun.add_command(lun_files.check)
lun.add_command(lun_files.extract)


@lun.command("format")
@click.argument("lun")
@click.option("--force", is_flag=True, help="Erase the LUN although it holds something.")
@result_json_option
@lab_options
def format_(lun: str, force: bool, selector: LabSelector) -> None:
    """Erase a LUN that is outside the cluster or in Available Storage.

    Without --force, this only says what the LUN holds, and exits with status 4 unless it is blank.

    \b
    hvc lun format 7
    hvc lun format 7 --force
    """
    from orchestrator.disks.whole_luns import format_lun

    operate(selector, lambda observer: until_stopped(format_lun(observer, lun, force=force)))


@lun.command()
@click.argument("lun", metavar="LUN|VOLUME")
@click.argument("file", type=FILE)
@FORCE
@result_json_option
@lab_options
def export(lun: str, file: Path, force: bool, selector: LabSelector) -> None:
    """Copy a whole LUN, with its disks, checkpoints and VMs, to a sparse file.

    The VMs on the LUN must be off. A LUN of more than 8 TiB continues in FILE.1, FILE.2 and so on.

    \b
    hvc lun export Volume1 volume1.lun
    """
    from orchestrator.disks.whole_luns import export_lun

    operate(selector, lambda observer: until_stopped(export_lun(observer, lun, file, show_percent, force=force)))


@lun.command("import")
@click.argument("file", type=FILE)
@click.option("--lun", metavar="N", help="The number of the new LUN. Default: the first free one.")
@result_json_option
@lab_options
def import_(file: Path, lun: str | None, selector: LabSelector) -> None:
    """Copy a LUN's file to a new LUN.

    FILE comes from `hvc lun export`, or is a LUN's file of a stopped lab. Afterwards, `hvc add volume` or
    `hvc add disk` gives the cluster the disks on it.

    \b
    hvc lun import volume1.lun --lun 7
    hvc add volume 7
    """
    from orchestrator.disks.whole_luns import import_lun

    number = None if lun is None else lun_number(lun)
    operate(selector, lambda observer: until_stopped(import_lun(observer, file, number, show_percent)))
