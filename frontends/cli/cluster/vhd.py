"""`hvc vhd`: exchange virtual disks with other tools."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Coroutine
from pathlib import Path
from typing import Any, TypeVar

import click

from frontends.cli.terminal import complete
from frontends.cli.terminal.groups import SuggestingGroup
from frontends.cli.terminal.options import LabSelector, lab_options
from frontends.cli.terminal.output import FORMS, render
from model.errors import Exit, Failure
from model.formats.sizes import parse_size
from orchestrator import safe_output
from runtime.process import loop

T = TypeVar("T")
FILE = click.Path(path_type=Path, dir_okay=False)


@click.group("vhd", cls=SuggestingGroup)
def vhd() -> None:
    """Export, import, create and check virtual disks."""


def show_percent(percent: int) -> None:
    """Show the percentage done, if standard error is a terminal."""
    if sys.stderr.isatty():
        click.echo(f"\r{percent} %", nl=percent == 100, file=safe_output.unfiltered(sys.stderr))


async def until_stopped(work: Coroutine[Any, Any, T]) -> T:
    """Run `work`, cancelling it on a signal so that it can roll back and release the disk.

    Repeated signals are ignored: the `timeout` command sends two, and exiting on the second would leave the VM offline.
    """
    stop = loop.Stop()
    for number in loop.HANDLED:
        asyncio.get_running_loop().add_signal_handler(number, stop.request, f"received {number.name}")
    done = await loop.until_stopped(stop, work, "disk copy")
    if done is None:
        raise KeyboardInterrupt
    return done


@vhd.command("export")
@click.argument("vm", shell_complete=complete.groups)
@click.argument("file", type=FILE)
@lab_options
def export(vm: str, file: Path, selector: LabSelector) -> None:
    """Export an offline VM's disk as a fixed VHD.

    The disk's size is a whole number of MiB, so Hyper-V, cloud services and QEMU accept the file.

    \b
    hvc offline D1
    hvc vhd export D1 D1.vhd
    qemu-img info -f vpc D1.vhd
    """

    async def work() -> int:
        from orchestrator.disks import vhd_copy
        from orchestrator.observe.observer import Observer

        async with Observer(selector.driver()) as observer:
            return await vhd_copy.export(observer, vm, file, show_percent)

    size = asyncio.run(until_stopped(work()))
    click.echo(f"{file}: a fixed VHD of {size} bytes")


@vhd.command("import")
@click.argument("vm", shell_complete=complete.groups)
@click.argument("file", type=FILE)
@lab_options
def load(vm: str, file: Path, selector: LabSelector) -> None:
    """Overwrite an offline VM's disk with a file.

    FILE is a fixed or dynamic VHD. If qemu-img is installed, it may also be VHDX, VMDK, VDI, QCOW2 or raw.

    The VM can boot only from a blank disk or from one written by an emulated VM. In the second case, it appends to the
    existing journal. If the VM is a guest cluster node, it rejoins as a new member, so the other guest nodes must have
    quorum without it.

    \b
    hvc offline D1
    hvc vhd import D1 D1.vhd
    hvc online D1
    """

    async def work() -> int:
        from orchestrator.disks import vhd_copy
        from orchestrator.observe.observer import Observer

        async with Observer(selector.driver()) as observer:
            return await vhd_copy.load(observer, vm, file, show_percent)

    size = asyncio.run(until_stopped(work()))
    click.echo(f"imported {file} into {vm}: {size} bytes")
    from orchestrator.disks import vhd_file

    if vhd_file.COPIED in vhd_file.problems(file, minor=True):
        click.echo(f"  not imported: {vhd_file.COPIED}", err=True)


@vhd.command("create")
@click.argument("file", type=FILE)
@click.argument("size")
def create(file: Path, size: str) -> None:
    """Create a blank fixed VHD.

    \b
    hvc vhd create blank.vhd "64 MiB"
    """
    from orchestrator.disks import vhd_file

    count = parse_size(size)
    if count is None:
        raise Failure(Exit.USAGE, f"{size!r} is not a valid size", 'write a number and a unit, such as "64 MiB"')
    vhd_file.create(file, count)
    click.echo(f"{file}: a fixed VHD for a disk of {count} bytes")


@vhd.command("inspect")
@click.argument("file", type=FILE)
@click.option("-o", "--output", "form", type=click.Choice(FORMS), default="yaml", show_default=True)
def inspect(file: Path, form: str) -> None:
    """Show a virtual disk's properties, like Get-VHD.

    For a VHD, the output includes the size that QEMU would report. For other formats and differencing disks, it
    includes the command that converts the file to a fixed VHD.
    """
    from orchestrator.disks import vhd_file

    found = vhd_file.row(file)
    click.echo(render([found], ("Path", "VhdType", "Size"), ("FileSize", "Creator", "QemuSize"), form))


@vhd.command("check")
@click.argument("file", type=FILE)
def check(file: Path) -> None:
    """Check the integrity of a VHD file.

    This checks the footer and sizes, and a dynamic disk's header and block table. The parent of a differencing disk is
    not checked. Exits with status 1 if the file is damaged.
    """
    from orchestrator.disks import vhd_file
    from orchestrator.disks.formats import DIFFERENCING

    found = vhd_file.format_of(file)
    if found.name != "VHD":
        raise Failure(Exit.FAILED, f"{file} is in {found.name} format, not VHD", found.remedy(file))
    problems = vhd_file.problems(file, minor=True)
    if problems == [vhd_file.COPIED]:
        remedy = "convert the original again with `qemu-img convert -f vpc`; `hvc vhd import` accepts it as it is"
        raise Failure(Exit.FAILED, f"{file}: {vhd_file.COPIED}", remedy)
    if problems:
        raise Failure(Exit.FAILED, f"{file}: {'; '.join(problems)}", "copy it again from the original")
    if found.kind == DIFFERENCING:
        click.echo(f"{file}: an intact differencing VHD; its parent {found.parent or '(not named)'} was not checked")
        click.echo(f"to import it, {found.remedy(file)}")
    else:
        click.echo(f"{file}: an intact VHD")
