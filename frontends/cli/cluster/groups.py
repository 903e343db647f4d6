"""Commands that move groups and take them online or offline."""

from typing import Any, get_args

import click

from frontends.cli.terminal import complete
from frontends.cli.terminal.operations import command, perform
from frontends.cli.terminal.options import WAIT, LabSelector, lab_options, result_json_option
from model import operations as op
from model.errors import Exit, Failure

online, offline, power = command(op.Online), command(op.Offline), command(op.PowerVm)


@click.command()
@click.argument("name", metavar="VM", shell_complete=complete.groups)
@click.argument("node", required=False, shell_complete=complete.nodes)
@click.option(
    "--to",
    "target",
    metavar="NODE",
    shell_complete=complete.nodes,
    help="Destination node, in place of the argument. Default: the best available node.",
)
@click.option(
    "--type",
    "how",
    type=click.Choice(get_args(op.MoveType)),
    default="live",
    show_default=True,
    help=(
        "live: copy memory while the VM runs. quick: save the VM and resume it on the destination. "
        "offline-action: follow the VM's policy. The other types reboot the VM."
    ),
)
@click.option("--ignore-locked", is_flag=True, help="Move the VM even if its policy locks it.")
@click.option("--cancel", is_flag=True, help="Cancel the VM's live migration; the VM stays where it is.")
@WAIT
@result_json_option
@lab_options
def move(
    name: str,
    node: str | None,
    target: str | None,
    how: Any,
    ignore_locked: bool,
    cancel: bool,
    wait_s: float | None,
    selector: LabSelector,
) -> None:
    """Move a VM or role to another node.

    During a live migration, clients see a pause of tens of milliseconds and no errors. Any VMs tied to this one by a
    same-node affinity rule move with it.

    \b
    hvc move D1 --to HyperV-2
    hvc move D1 --type quick
    hvc move D1 --cancel
    """
    if node and target:
        raise Failure(Exit.USAGE, "the destination is given twice", "omit NODE or --to")
    if cancel:
        perform(selector, op.CancelMove(name))
    else:
        perform(selector, op.Move(name, target or node, how, ignore_locked), wait_s)
