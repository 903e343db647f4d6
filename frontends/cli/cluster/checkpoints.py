"""`hvc checkpoint` and `hvc restore`: checkpoints of VMs, and backups of VMs and of the cluster settings."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from typing import TYPE_CHECKING

import click

from frontends.cli.terminal import complete
from frontends.cli.terminal.groups import SuggestingGroup
from frontends.cli.terminal.operations import add_commands, perform
from frontends.cli.terminal.options import LabSelector, current_driver, json_option, lab_options
from model import operations as op
from model.errors import find
from model.formats.counts import count
from model.formats.wording import describe_size
from orchestrator.driver.driver import Driver

from .vhd import FILE, FORCE, export_files, show_percent, until_stopped

if TYPE_CHECKING:
    from orchestrator.disks.restores import ObservedDowntime


_VM = click.argument("vm", shell_complete=complete.groups)


@click.group(cls=SuggestingGroup)
def checkpoint() -> None:
    """Take, rename, export or remove checkpoints, or save the cluster settings."""


@checkpoint.command("vm")
@_VM
@click.argument("file", type=FILE, required=False)
@click.option("--name", default="", help='The name of the checkpoint. Default: a name such as "Checkpoint 1".')
@FORCE
@click.option("--json", "as_json", is_flag=True, help="With FILE, print JSON.")
@lab_options
def checkpoint_vm(vm: str, file: Path | None, name: str, force: bool, as_json: bool, selector: LabSelector) -> None:
    """Take a checkpoint of a VM, which keeps running.

    The checkpoint has every write that was acknowledged before the command, but not the VM's memory. It stays with the
    VM's disks and follows the VM to every node. On a shared volume it takes space until it is removed.

    With FILE, the VM is exported instead, as by `hvc vhd export`, and can be restored in any lab.

    \b
    hvc checkpoint vm D1 --name monday
    hvc restore vm D1 --name monday
    hvc checkpoint vm D1 monday.vhd      a backup outside the lab
    """
    _check_options(file, with_file={"--force": force, "--json": as_json}, without_file={"--name": name})
    if file is None:
        perform(selector, op.TakeCheckpoint(vm, name))
    else:
        _export(vm, file, None, selector, force=force, as_json=as_json)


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
    _export(vm, file, name, selector, force=force, as_json=as_json)


def _export(vm: str, file: Path, name: str | None, selector: LabSelector, *, force: bool, as_json: bool) -> None:
    driver, vm = _find_vm(vm, selector)
    path = file / f"{vm}.vhd" if file.is_dir() else file
    disks = export_files(selector, vm, path, name, force=force)
    files = [str(disk.file) for disk in disks]
    records = None if vm in driver.definition.real_vms else _records_in(path, vm)
    if as_json:
        document = {"vm": vm, "file": str(path), "files": files, "bytes": path.stat().st_size, "records": records}
        click.echo(json.dumps(document))
        return
    contents = describe_size(sum(disk.size for disk in disks))
    if records is not None:
        contents += f", {count(records, 'record')}"
    click.echo(f"saved {vm} to {', '.join(files)} ({contents})")


def _records_in(file: Path, vm: str) -> int | None:
    """Return the length of the journal in an exported file, or None if it has none or would have to be converted."""
    from model.storage.journal import TailFound
    from orchestrator.disks.journals import journal_in
    from orchestrator.images import vhd_file

    if vhd_file.format_of(file).name != "VHD":
        return None
    with vhd_file.opened(file) as image:
        found = journal_in(image, vm)
    return found.tail.sequence if isinstance(found, TailFound) else None


@click.group(cls=SuggestingGroup)
def restore() -> None:
    """Restore a VM from a checkpoint, or the cluster settings from a file."""


@restore.command("vm")
@_VM
@click.argument("file", type=FILE, required=False)
@click.option("--name", default="", help="The checkpoint to restore. Default: the latest.")
@click.option("--no-start", is_flag=True, help="Without FILE, leave the VM off.")
@click.option("--json", "as_json", is_flag=True, help="With FILE, print JSON.")
@lab_options
def restore_vm(vm: str, file: Path | None, name: str, no_start: bool, as_json: bool, selector: LabSelector) -> None:
    """Restore a VM from a checkpoint or an export, discarding all later writes.

    This repairs damage to the VM's own disk, which a failover cannot fix. Afterwards the VM is online, whatever its
    previous state. `hvc get checkpoint` lists the checkpoints, all of which are kept.

    FILE may come from another lab, and replaces the whole disk, so the VM must have no checkpoints. The VM's other
    disks are restored from the files that the export wrote beside it. A file that is missing, damaged or too large
    is rejected without stopping the VM. So is a VHD that was exported from another of the VM's disks.

    A restored guest cluster node rejoins as a new member, so the other guest nodes must have quorum without it. Restore
    guest nodes one at a time.

    \b
    hvc restore vm D1 --name monday
    hvc restore vm D1 monday.vhd --lab spare     restore a file in another lab
    """
    _check_options(file, with_file={"--json": as_json}, without_file={"--name": name, "--no-start": no_start})
    if file is None:
        perform(selector, op.RestoreCheckpoint(vm, name, start=not no_start))
        return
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


def _check_options(file: Path | None, *, with_file: dict[str, object], without_file: dict[str, object]) -> None:
    """Raise UsageError if an option is given that applies only with FILE, or only without it."""
    for option, value in (with_file if file is None else without_file).items():
        if value:
            raise click.UsageError(f"{option} applies only {'with' if file is None else 'without'} FILE")


@checkpoint.command("settings")
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False))
@lab_options
def checkpoint_settings(file: Path, selector: LabSelector) -> None:
    """Save the cluster's policies, owners, rules, sets, quorum and desired states.

    Descriptions, and the settings of networks and VMs, are also saved. Data and virtual switches are not.

    \b
    hvc checkpoint settings monday.json
    """

    async def work() -> str:
        from orchestrator.observe.observer import Observer
        from orchestrator.operate import backups

        async with Observer(selector.driver()) as observer:
            now = await backups.current(observer)
        backups.save(file, now)
        groups, rules = count(len(now.groups), "group"), count(len(now.rules), "rule")
        return f"{file}: {groups}, {rules}, {count(len(now.voters), 'node')} with a vote"

    click.echo(asyncio.run(work()))


@restore.command("settings")
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False))
@click.option("--dry-run", is_flag=True, help="List the differences without applying them.")
@lab_options
def restore_settings(file: Path, dry_run: bool, selector: LabSelector) -> None:
    """Restore the cluster settings on every node (an authoritative restore).

    Differences are applied one at a time. If the cluster refuses a change, the command stops and lists the remaining
    differences. VM placement and VM data do not change. A backup is refused if one of its VMs has been removed, even
    if a new VM has the same name. VMs and roles are brought online or taken offline, as they were in the backup.

    A VM must be off to get back a setting such as its memory size. Devices that were added or removed stay so. A VM's
    folders, version, checkpoint type and boot order are restored only if they had been set, and the limits of Dynamic
    Memory only if it was enabled.

    \b
    hvc restore settings monday.json --dry-run
    hvc restore settings monday.json
    """

    async def work() -> None:
        from orchestrator.observe.observer import Observer
        from orchestrator.operate import backups

        backup = backups.load(file)
        async with Observer(selector.driver()) as observer:
            if dry_run:
                steps = backups.differences(backup, await backups.current(observer))
                click.echo("\n".join(step.text for step in steps) or "nothing differs")
                return
            done = await backups.restore(observer, backup, click.echo)
        click.echo(f"settings restored in {count(done, 'step')}" if done else "nothing differs")

    asyncio.run(work())


add_commands(checkpoint)
add_commands(restore)


def _find_vm(vm: str, selector: LabSelector) -> tuple[Driver, str]:
    driver = current_driver(selector)
    return driver, find("VM", vm, [group.name for group in driver.definition.groups if not group.resources])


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
