"""`hvc checkpoint` and `hvc vm restore`: return a VM to an earlier state, or export one."""

import asyncio
import json
from pathlib import Path
from typing import TYPE_CHECKING

import click

from frontends.cli.terminal import complete
from frontends.cli.terminal.groups import SuggestingGroup
from frontends.cli.terminal.operations import add_commands
from frontends.cli.terminal.options import LabSelector, current_driver, json_option, lab_options
from model.formats.counts import count
from model.formats.wording import describe_size
from orchestrator.driver.driver import Driver

from .vhd import FILE, FORCE, export_files, show_percent, until_stopped

if TYPE_CHECKING:
    from orchestrator.disks.restores import ObservedDowntime


_VM = click.argument("vm", shell_complete=complete.groups)


@click.group(cls=SuggestingGroup)
def checkpoint() -> None:
    """Restore, rename or export a checkpoint.

    `hvc add checkpoint` takes one, `hvc get checkpoint` lists them, and `hvc remove checkpoint` removes them.
    """


@checkpoint.command("export")
@_VM
@click.argument("file", type=click.Path(path_type=Path))
@click.option("--name", default="", help="The checkpoint to export. Default: the latest.")
@FORCE
@json_option
@lab_options
def export(vm: str, file: Path, name: str, force: bool, as_json: bool, selector: LabSelector) -> None:
    """Export the disks of a checkpoint, while the VM keeps running.

    The formats and names of the files are as for `hvc vhd export`. If FILE is a directory, VM.vhd is written in it.

    \b
    hvc checkpoint export D1 monday.vhd --name monday
    qemu-img info -f vpc monday.vhd
    """
    driver, vm = _find_vm(vm, selector)
    path = file / f"{vm}.vhd" if file.is_dir() else file
    disks = export_files(selector, vm, path, name, force=force)
    files = [str(disk.file) for disk in disks]
    records = None if vm in driver.definition.real_vms else records_in(path)
    if as_json:
        document = {"vm": vm, "file": str(path), "files": files, "bytes": path.stat().st_size, "records": records}
        click.echo(json.dumps(document))
        return
    contents = describe_size(sum(disk.size for disk in disks))
    if records is not None:
        contents += f", {count(records, 'record')}"
    click.echo(f"saved {vm} to {', '.join(files)} ({contents})")


def records_in(file: Path) -> int | None:
    """Return the length of the journal in an exported file, or None if it has none or would have to be converted."""
    from model.storage.journal import TailFound
    from orchestrator.disks.journals import journal_in
    from orchestrator.images import vhd_file

    if vhd_file.format_of(file).name != "VHD":
        return None
    with vhd_file.opened(file) as image:
        found = journal_in(image)
    return found.tail.sequence if isinstance(found, TailFound) else None


@click.command("restore")
@_VM
@click.argument("file", type=FILE)
@json_option
@lab_options
def restore_vm(vm: str, file: Path, as_json: bool, selector: LabSelector) -> None:
    """Restore a VM from an exported disk, discarding all later writes.

    This repairs damage to the VM's own disk, which a failover cannot fix. Afterwards the VM is online, whatever its
    previous state. FILE comes from `hvc vhd export` or `hvc checkpoint export`; see also `hvc checkpoint restore`.

    FILE may come from another lab, and replaces the whole disk, so the VM must have no checkpoints. The VM's other
    disks are restored from the files that the export wrote beside it. A file that is missing, damaged or too large
    is rejected without stopping the VM. So is a VHD that was exported from another of the VM's disks.

    A restored guest cluster node rejoins as a new member, so the other guest nodes must have quorum without it. Restore
    guest nodes one at a time.

    \b
    hvc vm restore D1 monday.vhd
    hvc vm restore D1 monday.vhd --lab spare     restore a file in another lab
    """
    driver, vm = _find_vm(vm, selector)

    async def work(path: Path) -> tuple[int, ObservedDowntime]:
        from orchestrator.disks import restores
        from orchestrator.observe.observer import Observer

        async with Observer(driver) as observer:
            return await restores.restore(observer, vm, path, show_percent)

    size, absence = asyncio.run(until_stopped(work(file)))
    if as_json:
        click.echo(json.dumps({"vm": vm, "file": str(file), "bytes": size, **_downtime_json(absence)}))
        return
    click.echo(f"restored {vm} from {file}; {_describe_downtime(absence)}")
    for group in driver.definition.groups:
        if group.name == vm and group.data_disks:
            click.echo(f"its {count(len(group.data_disks), 'other disk')} came from the files beside {file}")
    if absence.before is not None and absence.after is not None:
        click.echo(f"its journal had {count(absence.before, 'record')} and now has {absence.after}")


add_commands(checkpoint)


def _find_vm(vm: str, selector: LabSelector) -> tuple[Driver, str]:
    driver = current_driver(selector)
    vms = [group.name for group in driver.definition.groups if not group.resources]
    return driver, driver.known_layout.find("VM", vm, vms)


def _downtime_json(absence: ObservedDowntime) -> dict[str, object]:
    wait = None if absence.seconds is None else round(absence.seconds * 1000, 1)
    return {
        "downtime_ms": wait,
        "records_before": absence.before,
        "records_after": absence.after,
    }


def _describe_downtime(absence: ObservedDowntime) -> str:
    if absence.seconds is None:
        return "it is online"
    return f"it is online again after {absence.seconds:.1f} s of downtime"
