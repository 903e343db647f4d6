"""`hvc move`, `cancel-move`, `move-csv`, `online`, `offline`, `fail`, `pause`, `resume`, `probe`.

Each hands its arguments to `orchestrator.operate`, and prints what came of it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from frontends.cli.terminal import complete
from frontends.cli.terminal.options import WAIT, LabSelector, lab_options, operate, progress
from orchestrator.errors import Exit, Failure

if TYPE_CHECKING:
    pass


_KIND = click.option(
    "--kind", type=click.Choice(["group", "resource"]), help="What has that name; whichever does, if left out."
)


@click.command()
@click.argument("name", shell_complete=complete.groups)
@click.option(
    "--to",
    "--node",
    "target",
    metavar="NODE",
    shell_complete=complete.nodes,
    help="Where to; the best node if left out.",
)
@click.option(
    "--type",
    "how",
    type=click.Choice(["live", "quick", "shutdown", "shutdown-force", "turn-off", "offline-action"]),
    default="live",
    show_default=True,
    help="live: its memory travels while it runs; quick: it is saved and goes on there; after the others it boots. "
    "offline-action: as its policy says.",
)
@click.option("--ignore-locked", is_flag=True, help="Although its policy locks it from moving.")
@click.option("--cancel", is_flag=True, help="Cancel the VM's live migration; the VM stays where it is.")
@click.option("--volume", is_flag=True, help="NAME is a Cluster Shared Volume: move its coordinator role.")
@WAIT
@lab_options
def move(
    name: str,
    target: str | None,
    how: Any,
    ignore_locked: bool,
    cancel: bool,
    volume: bool,
    wait_s: float | None,
    selector: LabSelector,
) -> None:
    """Move a VM to another node, planned. Live: its clients wait for some hundredths of a second, and see no error.

    VMs that an affinity rule keeps with it (same-node) go along, and the answer names them.

    \b
    hvc move D1 --to HyperV-2
    hvc move D1 --type quick        it is saved on its disk, and goes on from that on the best of the other nodes
    hvc move D1 --type shutdown     it boots again there
    """
    from orchestrator.operate import groups

    if cancel and volume:
        raise Failure(Exit.USAGE, "--cancel and --volume cannot be combined", "only a live migration can be cancelled")
    if volume:
        operate(selector, lambda observer: groups.move_volume(observer, name, target))
    elif cancel:
        operate(selector, lambda observer: groups.cancel_move(observer, name))
    else:
        operate(selector, lambda observer: groups.move(observer, name, target, how, ignore_locked, wait_s, progress))


@click.command()
@click.argument("vm", shell_complete=complete.groups)
@_KIND
@WAIT
@lab_options
def online(vm: str, kind: Any, wait_s: float | None, selector: LabSelector) -> None:
    """Bring a VM, a group or a resource online again that an operator took offline.

    A resource brings along what it depends on.
    """
    from orchestrator.operate import groups

    operate(selector, lambda observer: groups.online(observer, vm, kind, wait_s))


@click.command()
@click.argument("vm", shell_complete=complete.groups)
@_KIND
@WAIT
@lab_options
def offline(vm: str, kind: Any, wait_s: float | None, selector: LabSelector) -> None:
    """Take a VM offline as its offline_action says (saved, usually), or a group or a resource.

    Only `hvc online` brings it back. A resource takes along what depends on it.
    """
    from orchestrator.operate import groups

    operate(selector, lambda observer: groups.offline(observer, vm, kind, wait_s))
