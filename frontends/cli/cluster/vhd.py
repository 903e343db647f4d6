"""The commands that make a file of a VM, and a VM of a file: `hvc vhd`, `hvc checkpoint vm` and `hvc restore vm`."""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import click

from frontends.cli.terminal import complete
from frontends.cli.terminal.options import LabSelector, lab_options
from frontends.cli.terminal.output import FORMS, render
from orchestrator import safe_output
from orchestrator.errors import Exit, Failure

if TYPE_CHECKING:
    pass


FILE = click.Path(path_type=Path, dir_okay=False)


@click.group("vhd")
def vhd() -> None:
    """Virtual disks of VMs."""


def tell(percent: int) -> None:
    """Show how much is done, if standard error is a terminal."""
    if sys.stderr.isatty():
        click.echo(f"\r{percent} %", nl=percent == 100, file=safe_output.unfiltered(sys.stderr))


@vhd.command("export")
@click.argument("vm", shell_complete=complete.groups)
@click.argument("file", type=FILE)
@lab_options
def export(vm: str, file: Path, selector: LabSelector) -> None:
    """Write the disk of a VM that is offline to a file: a fixed VHD of whole MiB, which Hyper-V, clouds and QEMU open.

    \b
    hvc offline D1
    hvc vhd export D1 D1.vhd
    qemu-img info -f vpc D1.vhd
    """

    async def work() -> int:
        from orchestrator.disks import vhd_copy
        from orchestrator.observe.observer import Observer

        async with Observer(selector.driver()) as observer:
            return await vhd_copy.export(observer, vm, file, tell)

    size = asyncio.run(work())
    click.echo(f"{file}: a fixed VHD of {size} bytes")


@vhd.command("import")
@click.argument("vm", shell_complete=complete.groups)
@click.argument("file", type=FILE)
@lab_options
def load(vm: str, file: Path, selector: LabSelector) -> None:
    """Replace the disk of a VM that is offline by that of a file. What was on it is gone.

    The file is a VHD, fixed or dynamic, or whatever `qemu-img` makes one of, if that is installed: VHDX, VMDK, VDI,
    QCOW2, a raw disk.

    A VM goes on where the journal on the disk ends. It starts from a blank disk as well, but not from one that holds
    anything else. A node of a guest cluster joins the others anew: those have to run, and to hold quorum without it.

    \b
    hvc offline D1
    hvc vhd import D1 D1.vhd
    hvc online D1
    """

    async def work() -> int:
        from orchestrator.disks import vhd_copy
        from orchestrator.observe.observer import Observer

        async with Observer(selector.driver()) as observer:
            return await vhd_copy.load(observer, vm, file, tell)

    size = asyncio.run(work())
    click.echo(f"{vm} has the disk of {file}: {size} bytes")
    from orchestrator.disks import vhd_file

    if vhd_file.COPIED in vhd_file.problems(file, minor=True):
        click.echo(f"  left out of it: {vhd_file.COPIED}", err=True)


@vhd.command("create")
@click.argument("file", type=FILE)
@click.argument("size")
def create(file: Path, size: str) -> None:
    """Make a new fixed VHD that reads as zeros.

    \b
    hvc vhd create blank.vhd "64 MiB"
    """
    from orchestrator.disks import vhd_file
    from orchestrator.lab.lab import parse_size

    count = parse_size(size)
    if count is None:
        raise Failure(Exit.USAGE, f"{size!r} is no size", 'write a whole number and a unit, such as "64 MiB"')
    vhd_file.create(file, count)
    click.echo(f"{file}: a fixed VHD for a disk of {count} bytes")


@vhd.command("inspect")
@click.argument("file", type=FILE)
@click.option("-o", "--output", "form", type=click.Choice(FORMS), default="yaml", show_default=True)
def inspect(file: Path, form: str) -> None:
    """Tell what a virtual disk says of itself, by the names of Get-VHD; of a VHD, the size that QEMU makes of it.

    Of another format, or a differencing disk: the command that makes a fixed VHD of it.
    """
    from orchestrator.disks import vhd_file

    found = vhd_file.row(file)
    click.echo(render([found], ("Path", "VhdType", "Size"), ("FileSize", "Creator", "QemuSize"), form))


@vhd.command("check")
@click.argument("file", type=FILE)
def check(file: Path) -> None:
    """Check that a VHD file is whole: footer, sizes and, of a dynamic one, header and block table.

    Exit status 1: it is not. The parent of a differencing disk is not checked.
    """
    from orchestrator.disks import vhd_file

    found = vhd_file.format_of(file)
    if found.name != "VHD":
        raise Failure(Exit.FAILED, f"{file} is no VHD, but of format {found.name}", found.remedy(file))
    wrong = vhd_file.problems(file, minor=True)
    if wrong == [vhd_file.COPIED]:
        remedy = "convert the original again with `qemu-img convert -f vpc`; `hvc vhd import` accepts it as it is"
        raise Failure(Exit.FAILED, f"{file}: {vhd_file.COPIED}", remedy)
    if wrong:
        raise Failure(Exit.FAILED, f"{file}: {'; '.join(wrong)}", "copy it anew from where it came")
    if found.kind == vhd_file.DIFFERENCING:
        click.echo(f"{file}: an intact differencing VHD; its parent {found.parent or '(not named)'} was not checked")
        click.echo(f"to import it, {found.remedy(file)}")
    else:
        click.echo(f"{file}: a whole VHD")
