"""`hvc vhd`: change virtual disks, and exchange them with other tools."""

import asyncio
import json
import sys
from collections.abc import Coroutine
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from frontends.cli.terminal import complete
from frontends.cli.terminal.groups import SuggestingGroup
from frontends.cli.terminal.operations import add_commands
from frontends.cli.terminal.options import LabSelector, json_option, lab_options, progress
from frontends.cli.terminal.output import FORMS, render
from model.errors import Exit, Failure
from model.formats.sizes import parse_size
from model.formats.wording import describe_size
from orchestrator import safe_output
from orchestrator.observe.documents.columns import columns
from runtime.process import loop

if TYPE_CHECKING:
    from orchestrator.disks.exports import ExportedDisk

FORCE = click.option("--force", is_flag=True, help="Overwrite existing files.")
FILE = click.Path(path_type=Path, dir_okay=False)


@click.group("vhd", cls=SuggestingGroup)
def vhd() -> None:
    """Build, export, import, grow, move, hold and check virtual disks."""


def show_percent(percent: int) -> None:
    """Show the percentage done, if standard error is a terminal."""
    if sys.stderr.isatty():
        click.echo(f"\r{percent} %", nl=percent == 100, file=safe_output.unfiltered(sys.stderr))


def _bytes(size: str) -> int:
    count = parse_size(size)
    if count is None:
        raise Failure(Exit.USAGE, f"{size!r} is not a valid size", 'write a number and a unit, such as "64 MiB"')
    return count


async def until_stopped[T](work: Coroutine[Any, Any, T]) -> T:
    """Run `work`, cancelling it on a signal so that it can roll back and release the disk.

    Repeated signals are ignored: the `timeout` command sends two, and exiting on the second would leave the VM offline.
    """
    stop = loop.StopSignal()
    for number in loop.HANDLED:
        asyncio.get_running_loop().add_signal_handler(number, stop.request, f"received {number.name}")
    done = await loop.until_stopped(stop, work, "disk copy")
    if done is None:
        raise KeyboardInterrupt
    return done


def export_files(
    selector: LabSelector, source: str, file: Path, checkpoint: str | None, *, force: bool
) -> list[ExportedDisk]:
    """Export the disks of a VM or of a checkpoint, or one disk. Raises Failure."""

    async def work() -> list[ExportedDisk]:
        from orchestrator.disks import exports
        from orchestrator.observe.observer import Observer

        async with Observer(selector.driver()) as observer:
            return await exports.export(observer, source, file, show_percent, checkpoint=checkpoint, force=force)

    return asyncio.run(until_stopped(work()))


@vhd.command("export")
@click.argument("source", metavar="VM|DISK", shell_complete=complete.groups)
@click.argument("file", type=FILE)
@FORCE
@json_option
@lab_options
def export(source: str, file: Path, force: bool, as_json: bool, selector: LabSelector) -> None:
    """Export the disks of a VM, which may keep running, or one disk.

    The name of FILE gives the format: .vhd (fixed), .raw or .img, and with qemu-img also .vhdx or .qcow2. A VM's other
    disks are written beside it, as in D1-HardDrive1.vhd. DISK is a path or file name from `hvc get vhd`.

    The files of a running VM are what a power cut at one moment would have left. Each disk's size is a whole number of
    MiB, so Hyper-V, cloud services and QEMU accept it.

    \b
    hvc vhd export D1 D1.vhd
    qemu-img info -f vpc D1.vhd
    hvc vhd export data.vhdx copy.qcow2
    """
    print_exported(export_files(selector, source, file, None, force=force), as_json=as_json)


def print_exported(disks: list[ExportedDisk], *, as_json: bool) -> None:
    """Print the name, format and size of each file."""
    from orchestrator.images import vhd_file

    if as_json:
        click.echo(json.dumps([{"file": str(disk.file), "size": disk.size} for disk in disks]))
        return
    for disk in disks:
        found = vhd_file.format_of(disk.file)
        click.echo(f"{disk.file}: a {found.kind.lower()} {found.name} disk of {describe_size(disk.size)}")


@vhd.command("import")
@click.argument("target", metavar="VM|DISK", shell_complete=complete.groups)
@click.argument("file", type=FILE)
@lab_options
def load(target: str, file: Path, selector: LabSelector) -> None:
    """Overwrite an offline VM's first disk, or another disk, with a file.

    DISK is a path or file name from `hvc get vhd`. It must be detached, or its VM offline.

    FILE is a fixed or dynamic VHD or VHDX. If qemu-img is installed, it may also be VMDK, VDI, QCOW2 or raw. A
    truncated file is refused, unless it is raw, which does not record its size. A .raw file is always read as raw.

    A VM with an image boots the operating system in FILE. Any other VM can boot only from a blank disk or from one
    written by such a VM, whose journal it then continues. If the VM is a guest cluster node, it rejoins as a new
    member, so the other guest nodes must have quorum without it.

    \b
    hvc offline D1
    hvc vhd import D1 D1.vhd
    hvc online D1
    """

    async def work() -> int:
        from orchestrator.disks import imports
        from orchestrator.observe.observer import Observer

        async with Observer(selector.driver()) as observer:
            return await imports.load(observer, target, file, show_percent)

    size = asyncio.run(until_stopped(work()))
    click.echo(f"imported {file} into {target}: {size} bytes")
    from orchestrator.images import vhd_file

    if vhd_file.COPIED in vhd_file.problems(file, minor=True):
        click.echo(f"  not imported: {vhd_file.COPIED}", err=True)


@vhd.command("create")
@click.argument("file", type=FILE)
@click.argument("size")
def create(file: Path, size: str) -> None:
    """Create a blank fixed VHD file on this machine. For a disk in a lab, use `hvc add vhd`.

    \b
    hvc vhd create blank.vhd "64 MiB"
    """
    from orchestrator.images import vhd_file

    count = _bytes(size)
    vhd_file.create(file, count)
    click.echo(f"{file}: a fixed VHD for a disk of {count} bytes")


@vhd.command("build")
@click.argument("source")
@click.argument("file", type=FILE)
@click.argument("command", nargs=-1, metavar="[-- COMMAND...]")
@click.option("-e", "--env", "environment", multiple=True, metavar="NAME=VALUE", help="Set a variable. Repeatable.")
@click.option("--user", default="", metavar="USER[:GROUP]", help="Run as this user. Default: the container's, or root.")
@click.option("--size", metavar="SIZE", help="The size of the disk. Default: whole GiB, with at least 512 MiB free.")
@click.option("--system", is_flag=True, help="Boot a full system: its own init, with all the kernel's modules.")
def build(
    source: str,
    file: Path,
    command: tuple[str, ...],
    environment: tuple[str, ...],
    user: str,
    size: str | None,
    system: bool,
) -> None:
    """Build a bootable image that runs an application.

    SOURCE is a Dockerfile or its folder, the name of a container image, or a root file system as a folder or tar file.
    The name of FILE ends with .vhdx, .vhd, .qcow2 or .raw. The VM runs the container's command with its environment and
    user, and starts it again if it ends. COMMAND replaces that command; a root file system needs one.

    With --system, /sbin/init or COMMAND runs as process 1 instead.

    The command does not need root. It downloads Debian's kernel once, to ~/.cache/hvcluster.

    \b
    hvc vhd build . app.vhdx
    hvc vhd build redis:7 redis.vhdx -- redis-server --appendonly yes
    hvc vhd build root.tar app.qcow2 --user app -- /usr/bin/server
    hvc vhd build debian.tar server.vhdx --system
    """
    from orchestrator.images import build as builder
    from orchestrator.images.application import Application

    if system and user:
        raise Failure(Exit.USAGE, "the init of a full system runs as root", "leave out --user")
    for variable in environment:
        if variable.find("=") < 1:
            raise Failure(Exit.USAGE, f"invalid variable {variable!r}", "write NAME=VALUE")
    wanted = None if size is None else _bytes(size)
    built = builder.build(source, file, Application(command, environment, user, is_system=system), wanted, progress)
    click.echo(f'{file}: a bootable disk of {describe_size(built)}; use it in a [[vm]] with image = "{file}"')


@vhd.command("inspect")
@click.argument("file", type=FILE)
@click.option("-o", "--output", "form", type=click.Choice(FORMS), default="yaml", show_default=True)
def inspect(file: Path, form: str) -> None:
    """Show a virtual disk's properties, like Get-VHD.

    For a VHD, the output includes the size that QEMU would report. For other formats and differencing disks, it
    includes the command that converts the file to a fixed VHD.
    """
    from orchestrator.images import vhd_file

    found = vhd_file.row(file)
    click.echo(render([found], columns("Path", "VhdType", "Size"), columns("FileSize", "Creator", "QemuSize"), form))


@vhd.command("check")
@click.argument("file", type=FILE)
def check(file: Path) -> None:
    """Check the integrity of a VHD file.

    This checks the footer and sizes, and a dynamic disk's header and block table. The parent of a differencing disk is
    not checked. Exits with status 1 if the file is damaged.
    """
    from orchestrator.images import vhd_file
    from orchestrator.images.formats import DIFFERENCING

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


add_commands(vhd)
