"""`hvc checkpoint` and `hvc restore`: save a VM or the cluster settings to a file, and restore them."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Coroutine
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from frontends.cli.terminal import complete
from frontends.cli.terminal.options import LabSelector, lab_options
from orchestrator.errors import find

from .vhd import FILE, tell

if TYPE_CHECKING:
    from orchestrator.disks.checkpoint import Absence
    from orchestrator.driver.driver import Driver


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
def checkpoint_vm(vm: str, file: Path | None, force: bool, as_json: bool, selector: LabSelector) -> None:
    """Write a VM to one file, VM.vhd if none is named: all that is needed to have it back, on any hardware.

    A VM that runs is taken offline (saved, usually) while its disk is read, and brought online again; one that has
    failed is not. If anything fails, there is no file and the VM is as it was. The file is a fixed VHD that other tools
    open as well.

    \b
    hvc checkpoint vm D1                  D1.vhd
    hvc checkpoint vm D1 monday.vhd
    hvc restore vm D1 monday.vhd          and it is Monday again
    """
    driver, vm = _meant(vm, selector)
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


@click.group()
def restore() -> None:
    """Restore a VM or the cluster settings from a file."""


@restore.command("vm")
@click.argument("vm", shell_complete=complete.groups)
@click.argument("file", type=FILE)
@click.option("--json", "as_json", is_flag=True, help="For scripts.")
@lab_options
def restore_vm(vm: str, file: Path, as_json: bool, selector: LabSelector) -> None:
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
    driver, vm = _meant(vm, selector)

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


@checkpoint.command("settings")
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False))
@lab_options
def checkpoint_settings(file: Path, selector: LabSelector) -> None:
    """Write what has been set in a running cluster to a file: policies, owners, rules, votes, what is to be online.

    \b
    hvc backup monday.json
    """

    async def work() -> str:
        from orchestrator.observe.observer import Observer
        from orchestrator.operate import backups

        async with Observer(selector.driver()) as observer:
            now = await backups.current(observer)
        backups.save(file, now)
        return f"{file}: {len(now.groups)} groups, {len(now.rules)} rules, {len(now.voters)} nodes with a vote"

    click.echo(asyncio.run(work()))


@restore.command("settings")
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False))
@click.option("--dry-run", is_flag=True, help="Show what differs, and do nothing.")
@lab_options
def restore_settings(file: Path, dry_run: bool, selector: LabSelector) -> None:
    """Put the settings of a backup back, on every node, whatever has been set since (an authoritative restore).

    Each difference is a request that the cluster may refuse; the first refusal ends it, and says what is left. Where
    groups run is not changed, and nothing that VMs have written.

    \b
    hvc restore monday.json --dry-run
    hvc restore monday.json
    """

    async def work() -> None:
        from orchestrator.observe.observer import Observer
        from orchestrator.operate import backups

        kept = backups.load(file)
        async with Observer(selector.driver()) as observer:
            if dry_run:
                steps = backups.differences(kept, await backups.current(observer))
                click.echo("\n".join(step.text for step in steps) or "nothing differs")
                return
            done = await backups.restore(observer, kept, click.echo)
        click.echo(f"{done} settings restored" if done else "nothing differs")

    asyncio.run(work())


def _meant(vm: str, selector: LabSelector) -> tuple[Driver, str]:
    driver = selector.driver()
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
