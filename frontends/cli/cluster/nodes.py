"""`hvc add node`, `hvc remove node|affinityrule`, `hvc clear node|diskreservation`: what belongs to the cluster or not.

`orchestrator.operate` asks the cluster, whose leader decides what may be removed.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from frontends.cli.terminal import complete
from frontends.cli.terminal.options import WAIT, LabSelector, lab_options, operate

if TYPE_CHECKING:
    from orchestrator.observe.observer import Observer


@click.command()
@click.argument("node", shell_complete=complete.nodes)
@click.option("--to", "target", metavar="NODE", shell_complete=complete.nodes, help="Prefer this node for the VMs.")
@click.option("--force", is_flag=True, help="Turn off VMs that no other node can take.")
@click.option("--pause-only", is_flag=True, help="Pause the node, but leave its VMs on it.")
@WAIT
@lab_options
def drain(
    node: str, target: str | None, force: bool, pause_only: bool, wait_s: float | None, selector: LabSelector
) -> None:
    """Pause a node and move its VMs to other nodes.

    A paused node keeps its vote, but accepts no VMs until `hvc resume`. Unless you pass --wait, the command returns
    only when the node is empty and safe to restart. (Suspend-ClusterNode returns immediately unless you pass -Wait.)

    \b
    hvc drain HyperV-2
    hvc resume HyperV-2 --failback immediate
    """
    from orchestrator.operate import nodes

    operate(selector, lambda observer: nodes.pause(observer, node, not pause_only, force, target, wait_s))


@click.command()
@click.argument("node", shell_complete=complete.nodes)
@click.option(
    "--failback",
    type=click.Choice(["none", "immediate", "policy"]),
    default="none",
    show_default=True,
    help="What a drain moved away: stays, returns at once, or as its policy says.",
)
@WAIT
@lab_options
def resume(node: str, failback: Any, wait_s: float | None, selector: LabSelector) -> None:
    """Let a paused node take VMs again.

    A failback is complete when this returns, however long it takes; with --wait it may not be.
    """
    from orchestrator.operate import nodes

    operate(selector, lambda observer: nodes.resume(observer, node, failback, wait_s))


@click.command()
@click.argument("node", shell_complete=complete.nodes)
@click.option("--shutdown", is_flag=True, help="Shut down the whole host. The cluster cannot refuse this.")
@lab_options
def stop(node: str, shutdown: bool, selector: LabSelector) -> None:
    """Stop a node gracefully, after moving its VMs.

    With --shutdown, the VMs are migrated, or saved if drain_on_shutdown is off. A VM that no other node can take is
    stopped according to its offline_action.
    """
    from orchestrator.operate import faults

    operate(selector, lambda observer: (faults.shutdown if shutdown else faults.stop)(observer, node))


@click.command()
@click.argument("nodes", nargs=-1, metavar="[NODE...]")
@click.option("--dry-run", is_flag=True, help="Show the order and do nothing.")
@lab_options
def update(nodes: tuple[str, ...], dry_run: bool, selector: LabSelector) -> None:
    """Go round the nodes: drain one, restart it as a patch would, resume it and give it its VMs back; then the next.

    Those with the fewest VMs are first and the leader is last, unless nodes are named. Stops at the first step that
    fails.

    \b
    hvc update --dry-run
    hvc update
    """

    from orchestrator.operate import rolling_update
    from orchestrator.operate.done import Done

    async def work(observer: Observer) -> Done:
        if dry_run:
            return Done("\n".join(node.name for node in await rolling_update.planned(observer, nodes)))
        return await rolling_update.update(observer, nodes, click.echo)

    operate(selector, work)


@click.group("add")
def add() -> None:
    """Put something into the cluster while it runs."""


@add.command("node")
@click.argument("name")
@lab_options
def add_node(name: str, selector: LabSelector) -> None:
    """Add a node that was evicted, or that the lab file has `outside`; its process is started if it is dead.

    \b
    hvc add node HyperV-3
    """
    from orchestrator.operate import nodes

    operate(selector, lambda observer: nodes.add(observer, name))


@click.group("remove")
def remove() -> None:
    """Take something out of the cluster while it runs."""


@remove.command("node")
@click.argument("name")
@click.option("--force", is_flag=True, help="Although it has VMs: they are turned off, and start on the others.")
@lab_options
def remove_node(name: str, force: bool, selector: LabSelector) -> None:
    """Evict a node, whether it is up or not: it has no vote any more, and does not join until it is added again.

    Refused where quorum would be lost, and while it has VMs: drain it first.

    \b
    hvc suspend node HyperV-3 --drain
    hvc remove node HyperV-3
    """
    from orchestrator.operate import nodes

    operate(selector, lambda observer: nodes.evict(observer, name, force))


@remove.command("affinityrule")
@click.argument("name")
@lab_options
def remove_affinityrule(name: str, selector: LabSelector) -> None:
    """Remove an affinity rule; it binds nobody any more."""
    from orchestrator.operate import settings

    operate(selector, lambda observer: settings.remove_affinity_rule(observer, name))


@remove.command("config")
@click.argument("name")
@click.option("--force", is_flag=True, help="Although nobody can say whether it was evicted.")
@lab_options
def remove_config(name: str, force: bool, selector: LabSelector) -> None:
    """Remove the cluster's configuration from a node that was evicted; it waits with an empty disk to be added.

    \b
    hvc clear node HyperV-3
    hvc add node HyperV-3
    """
    from orchestrator.operate import nodes

    operate(selector, lambda observer: nodes.clear(observer, name, force))


@remove.command("reservation")
@click.argument("disks", nargs=-1, required=True, metavar="DISK...")
@click.option(
    "--node",
    metavar="NODE",
    shell_complete=complete.nodes,
    help="Which node does it; its owner if left out, or the leader.",
)
@lab_options
def remove_reservation(disks: tuple[str, ...], node: str | None, selector: LabSelector) -> None:
    """Remove from a disk what hosts outside the cluster have registered there: their keys and their reservation.

    The cluster's own keys stay, and a VM that runs keeps its disk. Whatever was cleared cannot write there any more: be
    sure that it is not meant to. A disk is called by its LUN, as in `2`, `LUN2` or `Cluster Disk 2`.

    \b
    hvc get reservations                     who is registered where
    hvc clear diskreservation 2
    hvc online D1                            a VM that failed for it is tried again
    """
    from orchestrator.operate import settings

    operate(selector, lambda observer: settings.clear_disk_reservation(observer, disks, node))
