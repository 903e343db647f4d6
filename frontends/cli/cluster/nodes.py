"""`hvc add node`, `hvc remove node|affinityrule`, `hvc clear node|diskreservation`: what belongs to the cluster or not.

`orchestrator.operate` asks the cluster, whose leader decides what may be removed.
"""

from __future__ import annotations

import click

from frontends.cli.terminal import complete
from frontends.cli.terminal.options import Choice, lab_options, operate


@click.group("add")
def add() -> None:
    """Put something into the cluster while it runs."""


@add.command("node")
@click.argument("name")
@lab_options
def add_node(name: str, choice: Choice) -> None:
    """Add a node that was evicted, or that the lab file has `outside`; its process is started if it is dead.

    \b
    hvc add node HyperV-3
    """
    from orchestrator.operate import nodes

    operate(choice, lambda observer: nodes.add(observer, name))


@click.group("remove")
def remove() -> None:
    """Take something out of the cluster while it runs."""


@remove.command("node")
@click.argument("name")
@click.option("--force", is_flag=True, help="Although it has VMs: they are turned off, and start on the others.")
@lab_options
def remove_node(name: str, force: bool, choice: Choice) -> None:
    """Evict a node, whether it is up or not: it has no vote any more, and does not join until it is added again.

    Refused where quorum would be lost, and while it has VMs: drain it first.

    \b
    hvc suspend node HyperV-3 --drain
    hvc remove node HyperV-3
    """
    from orchestrator.operate import nodes

    operate(choice, lambda observer: nodes.evict(observer, name, force))


@remove.command("affinityrule")
@click.argument("name")
@lab_options
def remove_affinityrule(name: str, choice: Choice) -> None:
    """Remove an affinity rule; it binds nobody any more."""
    from orchestrator.operate import settings

    operate(choice, lambda observer: settings.remove_affinity_rule(observer, name))


@click.group("clear")
def clear() -> None:
    """Clear a machine of what a cluster has left there, or a disk of what other hosts have."""


@clear.command("node")
@click.argument("name")
@click.option("--force", is_flag=True, help="Although nobody can say whether it was evicted.")
@lab_options
def clear_node(name: str, force: bool, choice: Choice) -> None:
    """Remove the cluster's configuration from a node that was evicted; it waits with an empty disk to be added.

    \b
    hvc clear node HyperV-3
    hvc add node HyperV-3
    """
    from orchestrator.operate import nodes

    operate(choice, lambda observer: nodes.clear(observer, name, force))


@clear.command("diskreservation")
@click.argument("disks", nargs=-1, required=True, metavar="DISK...")
@click.option(
    "--node",
    metavar="NODE",
    shell_complete=complete.nodes,
    help="Which node does it; its owner if left out, or the leader.",
)
@lab_options
def clear_diskreservation(disks: tuple[str, ...], node: str | None, choice: Choice) -> None:
    """Remove from a disk what hosts outside the cluster have registered there: their keys and their reservation.

    The cluster's own keys stay, and a VM that runs keeps its disk. Whatever was cleared cannot write there any more: be
    sure that it is not meant to. A disk is called by its LUN, as in `2`, `LUN2` or `Cluster Disk 2`.

    \b
    hvc san reservations                     who is registered where
    hvc clear diskreservation 2
    hvc online D1                            a VM that failed for it is tried again
    """
    from orchestrator.operate import settings

    operate(choice, lambda observer: settings.clear_disk_reservation(observer, disks, node))
