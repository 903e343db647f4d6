"""Commands for node maintenance and cluster membership."""

import json
from pathlib import Path
from typing import TYPE_CHECKING, TextIO

import click
from click.core import ParameterSource

from frontends.cli.terminal import complete
from frontends.cli.terminal.groups import SuggestingGroup
from frontends.cli.terminal.operations import add_commands, command, perform
from frontends.cli.terminal.options import (
    WAIT,
    LabSelector,
    json_option,
    lab_options,
    operate,
    progress,
    result_json_option,
    result_of,
)
from model import operations as op
from model.cluster.guest_setup import ADAPTER_MODELS, DISK_BUSES
from model.errors import Exit, Failure
from model.values import replace
from orchestrator.operate.done import OperationResult

from .vhd import FILE, until_stopped

if TYPE_CHECKING:
    from orchestrator.observe.observer import Observer


@click.command()
@click.argument("node", shell_complete=complete.nodes)
@click.option(
    "--to", "target", metavar="NODE", shell_complete=complete.nodes, help="Preferred destination for the VMs."
)
@click.option("--force", is_flag=True, help="Turn off VMs that cannot move. They boot on another node if one can.")
@click.option("--pause-only", is_flag=True, help="Pause the node, but leave its VMs on it.")
@WAIT
@result_json_option
@lab_options
def drain(
    node: str, target: str | None, force: bool, pause_only: bool, wait_s: float | None, selector: LabSelector
) -> None:
    """Pause a node and move its VMs to other nodes.

    A paused node keeps its vote, but accepts no VMs until you run `hvc resume`. The command returns when the node's
    clustered VMs are online elsewhere, and fails if one of them goes down or does not come online. It also fails if
    one does not move, unless you pass --force. --wait sets a time limit. (Suspend-ClusterNode returns immediately
    unless you pass -Wait.)

    \b
    hvc drain HyperV-2
    hvc resume HyperV-2 --failback immediate
    """
    perform(selector, op.Pause(node, not pause_only, force, target), wait_s)


resume = command(op.Resume)


@click.command()
@click.argument("node", shell_complete=complete.nodes)
@click.option("--shutdown", is_flag=True, help="Shut down the whole host. The cluster cannot refuse this.")
@result_json_option
@lab_options
def stop(node: str, shutdown: bool, selector: LabSelector) -> None:
    """Stop a node gracefully, after moving its VMs.

    With --shutdown, the VMs are migrated, or saved if drain_on_shutdown is off. A VM that cannot move is
    stopped according to its offline_action.
    """
    perform(selector, (op.Shutdown if shutdown else op.Stop)(node))


@click.command()
@click.argument("nodes", nargs=-1, metavar="[NODE...]", shell_complete=complete.nodes)
@click.option(
    "--max-retries-per-node", default=3, metavar="N", help="How often to retry a node, from 0 to 64. Default: 3."
)
@click.option(
    "--max-failed-nodes",
    type=int,
    metavar="N",
    help="Stop when more nodes than this have failed. Default: a third of the nodes.",
)
@click.option("--require-all-nodes-online", is_flag=True, help="Do not begin if a node is down.")
@click.option("--dry-run", is_flag=True, help="Print the order in which the nodes would be updated, and exit.")
@json_option
@lab_options
def update(
    nodes: tuple[str, ...],
    max_retries_per_node: int,
    max_failed_nodes: int | None,
    require_all_nodes_online: bool,
    dry_run: bool,
    as_json: bool,
    selector: LabSelector,
) -> None:
    """Drain each node in turn, restart its host, and resume it.

    This is a rolling update that installs nothing. Each node gets its VMs back before the next node is drained.
    Unless you list the nodes yourself, those with the fewest VMs go first and the leader goes last.

    After each failback, the programs of the node's roles must pass a health check at least 10 s after their start.
    Failures after that are not part of the result.

    A node whose drain keeps failing is resumed without a restart, and has failed. So has a node that is down, whose
    failback fails, whose roles keep failing, or whose restart has left a VM without a role off. The exit status is 0
    only if no node has failed. --json prints the result of each node, also after a failure.

    \b
    hvc update --dry-run
    hvc update
    hvc update --max-failed-nodes 0 --require-all-nodes-online
    """

    from orchestrator.operate.procedures import rolling_update

    limits = rolling_update.UpdateLimits(max_retries_per_node, max_failed_nodes, require_all_nodes_online)

    async def work(observer: Observer) -> OperationResult:
        if dry_run:
            names = [node.name for node in await rolling_update.planned(observer, nodes)]
            if as_json:
                click.echo(json.dumps(names))
            return OperationResult("\n".join(names))
        started = await rolling_update.begin(observer, nodes, limits, progress if as_json else click.echo)
        try:
            return await started.finish()
        finally:
            if as_json:
                click.echo(json.dumps(started.record.document() | {"warnings": started.warnings}))

    click.echo(result_of(selector, work).line(selector.options()), err=as_json)


@click.group("add", cls=SuggestingGroup)
def add() -> None:
    """Add a VM, node, volume, checkpoint or another object."""


@click.group("remove", cls=SuggestingGroup)
def remove() -> None:
    """Remove a VM, node, volume, checkpoint or another object."""


def _add_vm(
    selector: LabSelector,
    operation: op.AddVm,
    wait_s: float | None,
    file: Path | None,
    ports: tuple[int, ...],
    iso: Path | None,
    user_data: TextIO | None,
    **setup: object,
) -> None:
    """Add a VM. Only the command line offers an image, because it is a file of the user who runs the command."""
    if iso is not None and file is None:
        raise Failure(Exit.USAGE, "only a VM with an image reads an ISO", "add --image")
    if user_data is not None:
        setup["user_data"] = user_data.read()
    operation = replace(operation, setup={key: value for key, value in setup.items() if value})
    operation = replace(operation, image=file.name if file else "", ports=tuple(map(str, ports)))
    if file is None:
        perform(selector, operation, wait_s)
        return
    operation.check()
    from orchestrator.disks import images

    sized = click.get_current_context().get_parameter_source("size") is not ParameterSource.DEFAULT
    operate(
        selector,
        lambda observer: until_stopped(images.add_vm(observer, operation, file, progress, sized=sized, iso=iso)),
    )


_IMAGE = click.option(
    "--image",
    "file",
    type=FILE,
    help="Run this bootable VHD, VHDX, qcow2 or raw file under QEMU. By default, the disk has its size.",
)
_PORTS = click.option(
    "--port", "ports", type=int, multiple=True, help="With --image, a TCP port of the guest for clients. Repeatable."
)
_GUEST_OPTIONS = (
    click.option("--iso", type=FILE, help="With --image, an ISO file for the DVD drive."),
    click.option(
        "--env",
        "environment",
        multiple=True,
        metavar="NAME=VALUE",
        help="With an --image from `hvc vhd build`, set a variable. Repeatable.",
    ),
    click.option(
        "--user-data",
        type=click.File(encoding="utf-8-sig", errors="surrogateescape"),
        help="With --image, a text file for cloud-init.",
    ),
    click.option("--disk-bus", type=click.Choice(DISK_BUSES), help="With --image, the disks' bus. Default: virtio."),
    click.option(
        "--adapter-model", type=click.Choice(ADAPTER_MODELS), help="With --image, the network adapter. Default: virtio."
    ),
)
add.add_command(command(op.AddVm, _IMAGE, _PORTS, *_GUEST_OPTIONS, run=_add_vm))
add_commands(add)


@remove.command("switch")
@click.argument("name")
@click.option("--node", "host", metavar="NODE", required=True, shell_complete=complete.nodes, help="The switch's host.")
@result_json_option
@lab_options
def remove_switch(name: str, host: str, selector: LabSelector) -> None:
    """Remove a virtual switch from a host (Remove-VMSwitch).

    The VMs on its network can then no longer run on that host. It is refused while one of them runs there.

    \b
    hvc remove switch Production --node HyperV-2
    hvc add switch Production --node HyperV-2
    """
    perform(selector, op.SetSwitch(name, host, present=False))


add_commands(remove)


@click.group(cls=SuggestingGroup)
def node() -> None:
    """Erase an evicted node's cluster configuration."""


@node.command()
@click.argument("name")
@click.option("--force", is_flag=True, help="Proceed even if the eviction cannot be confirmed.")
@result_json_option
@lab_options
def clear(name: str, force: bool, selector: LabSelector) -> None:
    """Erase an evicted node's cluster configuration (Clear-ClusterNode).

    \b
    hvc node clear HyperV-3
    hvc add node HyperV-3
    """
    from orchestrator.operate.cluster import nodes

    operate(selector, lambda observer: nodes.clear(observer, name, force))


add_commands(node)
