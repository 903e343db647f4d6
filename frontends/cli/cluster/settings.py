"""`hvc set` changes settings, and `hvc settings` saves and restores them.

Of the former, only `hvc set quorum` is written by hand, because it has the options of the cmdlet.
"""

import asyncio
from pathlib import Path

import click

from frontends.cli.terminal.groups import SuggestingGroup
from frontends.cli.terminal.operations import add_commands, perform
from frontends.cli.terminal.options import LabSelector, lab_options, result_json_option
from model import operations as op
from model.errors import Exit, Failure
from model.formats.counts import count


@click.group("set", cls=SuggestingGroup)
def set_() -> None:
    """Change policies, hardware, votes, quorum, affinity rules or group sets."""


@set_.command("quorum")
@click.option("--node-majority", is_flag=True, help="Do not use a witness.")
@click.option("--configured-witness", is_flag=True, help="Use the witness that was used last.")
@click.option("--disk-witness", metavar="DISK", help="Use this disk as the witness, such as LUN1, or `new`.")
@click.option("--disk-only", metavar="DISK", help="Give this disk the only vote.")
@click.option("--file-share-witness", is_flag=False, flag_value="", metavar="[SHARE]", help="Use a file share witness.")
@click.option("--cloud-witness", is_flag=True, help="Use a cloud witness.")
@click.option("--account-name", metavar="NAME", help="The storage account of the cloud witness.")
@result_json_option
@lab_options
def quorum(
    node_majority: bool,
    configured_witness: bool,
    disk_witness: str | None,
    disk_only: str | None,
    file_share_witness: str | None,
    cloud_witness: bool,
    account_name: str | None,
    selector: LabSelector,
) -> None:
    """Change the quorum configuration.

    Any witness can replace any other while the cluster runs, even if the old one is dead. The lab creates a LUN or
    starts a server that does not exist yet; it never connects to the share or account that you name. The cluster adds
    or removes one vote at a time. Identify a disk by its LUN, or by the name that `hvc get quorum` shows.

    \b
    hvc set quorum --node-majority
    hvc set quorum --disk-witness LUN4
    hvc set quorum --file-share-witness //fs2/witness
    hvc set quorum --disk-only LUN1      quorum depends on that disk alone
    """
    given: dict[op.WitnessChoice, bool] = {
        "none": node_majority,
        "configured": configured_witness,
        "disk": disk_witness is not None,
        "disk-only": disk_only is not None,
        "file-share": file_share_witness is not None,
        "cloud": cloud_witness,
    }
    wanted = [witness for witness, selected in given.items() if selected]
    if len(wanted) != 1:
        raise Failure(Exit.USAGE, "exactly one quorum option is required", "see `hvc set quorum --help`")
    if account_name is not None and not cloud_witness:
        raise Failure(Exit.USAGE, "--account-name requires --cloud-witness", "see `hvc set quorum --help`")
    disk, name = disk_witness or disk_only, file_share_witness or account_name
    perform(selector, op.SetQuorum(wanted[0], disk, name))


add_commands(set_)


@click.group(cls=SuggestingGroup)
def settings() -> None:
    """Save the cluster settings to a file, or restore them."""


@settings.command()
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False))
@lab_options
def save(file: Path, selector: LabSelector) -> None:
    """Save the cluster's policies, owners, rules, sets, quorum and desired states.

    Descriptions, and the settings of networks and VMs, are also saved. Data and virtual switches are not.

    \b
    hvc settings save monday.json
    """

    async def work() -> str:
        from orchestrator.changes import backups
        from orchestrator.observe.observer import Observer

        async with Observer(selector.driver()) as observer:
            now = await backups.current(observer)
        backups.save(file, now)
        cluster = now.configuration.definition
        groups, rules = count(len(cluster.groups), "group"), count(len(cluster.rules), "rule")
        voters = sum(node.weight for node in cluster.nodes if not node.outside)
        return f"{file}: {groups}, {rules}, {count(voters, 'node')} with a vote"

    click.echo(asyncio.run(work()))


@settings.command()
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False))
@click.option("--dry-run", is_flag=True, help="List the differences without applying them.")
@lab_options
def restore(file: Path, dry_run: bool, selector: LabSelector) -> None:
    """Restore the cluster settings on every node (an authoritative restore).

    Differences are applied one at a time. If the cluster refuses a change, the command stops and lists the remaining
    differences. VM placement and VM data do not change. A backup is refused if one of its VMs has been removed, even
    if a new VM has the same name. VMs and roles are brought online or taken offline, as they were in the backup.

    A VM must be off to get back a setting such as its memory size. Devices that were added or removed stay so. A VM's
    folders, version, checkpoint type and boot order are restored only if they had been set, and the limits of Dynamic
    Memory only if it was enabled.

    \b
    hvc settings restore monday.json --dry-run
    hvc settings restore monday.json
    """

    async def work() -> None:
        from orchestrator.changes import backups
        from orchestrator.observe.observer import Observer

        backup = backups.load(file)
        async with Observer(selector.driver()) as observer:
            done = await backups.restore(observer, backup, click.echo, dry_run=dry_run)
        if not done:
            click.echo("nothing differs")
        elif not dry_run:
            click.echo(f"settings restored in {count(done, 'step')}")

    asyncio.run(work())
