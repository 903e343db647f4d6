"""The commands that make a file of a VM, and a VM of a file: `hvc vhd`, `hvc checkpoint vm` and `hvc restore vm`."""

from __future__ import annotations

import asyncio
import json
import sys
from collections.abc import Coroutine
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from frontends.cli.terminal import complete
from frontends.cli.terminal.options import Choice, lab_options
from frontends.cli.terminal.output import FORMS, render
from orchestrator import safe_output
from orchestrator.errors import Exit, Failure, find

if TYPE_CHECKING:
    from orchestrator.disks.checkpoint import Absence
    from orchestrator.driver.driver import Driver

# ----------------------------------------------------------------------------------------------------------------------
# `hvc vhd`: the virtual disks of VMs, from and for other tools.
#
# `orchestrator.disks.vhd_copy` reads and writes the disk of a VM, `orchestrator.disks.vhd_file` the file.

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
def export(vm: str, file: Path, choice: Choice) -> None:
    """Write the disk of a VM that is offline to a file: a fixed VHD of whole MiB, which Hyper-V, clouds and QEMU open.

    \b
    hvc offline D1
    hvc vhd export D1 D1.vhd
    qemu-img info -f vpc D1.vhd
    """

    async def work() -> int:
        from orchestrator.disks import vhd_copy
        from orchestrator.observe.observer import Observer

        async with Observer(choice.driver()) as observer:
            return await vhd_copy.export(observer, vm, file, tell)

    size = asyncio.run(work())
    click.echo(f"{file}: a fixed VHD of {size} bytes")


@vhd.command("import")
@click.argument("vm", shell_complete=complete.groups)
@click.argument("file", type=FILE)
@lab_options
def load(vm: str, file: Path, choice: Choice) -> None:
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

        async with Observer(choice.driver()) as observer:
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


# ----------------------------------------------------------------------------------------------------------------------
# `hvc checkpoint vm` and `hvc restore vm`: write a VM to one file, and put it back from there.
#
# `orchestrator.disks.checkpoint` does the work.

Done = tuple[int, "Absence"]


@click.group()
def checkpoint() -> None:
    """Keep a VM as it is now."""


@checkpoint.command("vm")
@click.argument("vm", shell_complete=complete.groups)
@click.argument("file", type=FILE, required=False)
@click.option("--force", is_flag=True, help="Replace a file that is there already.")
@click.option("--json", "as_json", is_flag=True, help="For scripts.")
@lab_options
def checkpoint_vm(vm: str, file: Path | None, force: bool, as_json: bool, choice: Choice) -> None:
    """Write a VM to one file, VM.vhd if none is named: all that is needed to have it back, on any hardware.

    A VM that runs is taken offline (saved, usually) while its disk is read, and brought online again; one that has
    failed is not. If anything fails, there is no file and the VM is as it was. The file is a fixed VHD that other tools
    open as well.

    \b
    hvc checkpoint vm D1                  D1.vhd
    hvc checkpoint vm D1 monday.vhd
    hvc restore vm D1 monday.vhd          and it is Monday again
    """
    driver, vm = _meant(vm, choice)
    wanted = file or Path(f"{vm}.vhd")

    async def work() -> Done:
        from orchestrator.disks import checkpoint as checkpoints
        from orchestrator.observe.observer import Observer

        async with Observer(driver) as observer:
            return await checkpoints.checkpoint(observer, vm, wanted, tell, force=force)

    size, absence = asyncio.run(_until_stopped(work()))
    if as_json:
        click.echo(json.dumps({"vm": vm, "file": str(wanted), "bytes": size, **_numbers(absence)}))
        return
    click.echo(f"{wanted}: {vm} in one file of {size} bytes; {_wait(absence)}")


@click.command("restore-vm")
@click.argument("vm", shell_complete=complete.groups)
@click.argument("file", type=FILE)
@click.option("--json", "as_json", is_flag=True, help="For scripts.")
@lab_options
def restore_vm(vm: str, file: Path, as_json: bool, choice: Choice) -> None:
    """Put a VM back to what a file has of it. What was written to its disk since then is gone.

    This mends what a failover cannot: a fault on the VM's own disk, which goes with it to every host. Hardware does not
    matter: the file may come from a lab of other nodes. One that is damaged, too large or not of this VM is refused
    while the VM runs on. Afterwards the VM is online, whatever it was before.

    A node of a guest cluster has forgotten what it agreed to, and joins the others anew. So those have to run and to
    hold quorum without it: restore one node after the other.

    \b
    hvc checkpoint vm D1 monday.vhd
    hvc restore vm D1 monday.vhd
    hvc restore vm D1 monday.vhd --lab spare     the same VM on other hosts
    """
    driver, vm = _meant(vm, choice)

    async def work() -> Done:
        from orchestrator.disks import checkpoint as checkpoints
        from orchestrator.observe.observer import Observer

        async with Observer(driver) as observer:
            return await checkpoints.restore(observer, vm, file, tell)

    size, absence = asyncio.run(_until_stopped(work()))
    if as_json:
        click.echo(json.dumps({"vm": vm, "file": str(file), "bytes": size, **_numbers(absence)}))
        return
    click.echo(f"{vm} has the disk of {file}; {_wait(absence)}")
    if absence.before is not None and absence.after is not None:
        click.echo(f"its journal had {absence.before} records, and goes on behind {absence.after}")


def _meant(vm: str, choice: Choice) -> tuple[Driver, str]:
    driver = choice.driver()
    return driver, find("VM", vm, [group.name for group in driver.definition.groups if not group.resources])


async def _until_stopped(work: Coroutine[Any, Any, Done]) -> Done:
    """A signal ends the work as a failure would: what it has begun is put right first.

    However many come: `timeout` sends two, and a hard exit at the second would leave the VM offline.
    """
    from runtime.process import loop

    stop = loop.Stop()
    for number in loop.HANDLED:
        asyncio.get_running_loop().add_signal_handler(number, stop.request, f"received {number.name}")
    done = await loop.until_stopped(stop, work, "checkpoint")
    if done is None:
        raise KeyboardInterrupt
    return done


def _numbers(absence: Absence) -> dict[str, object]:
    wait = None if absence.seconds is None else round(absence.seconds * 1000, 1)
    return {
        "online": absence.online,
        "downtime_ms": wait,
        "records_before": absence.before,
        "records_after": absence.after,
    }


def _wait(absence: Absence) -> str:
    if not absence.online:
        return "it did not run before, and does not now"
    if absence.seconds is None:
        return "it is online"
    return f"it is online again, and was offline to its clients for {absence.seconds:.1f} s"
