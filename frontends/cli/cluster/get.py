"""`hvc get`: shows one kind of thing of a lab, such as its nodes, groups or events.

Each noun is a command, imported when it is called. Logs and events are in `logs`. All others take one look at the lab
and print rows of `orchestrator.observe.inventory` in the form that was asked for.
"""

from __future__ import annotations

import asyncio
import importlib
from typing import TYPE_CHECKING, Final

import click

from frontends.cli.terminal.options import Choice, lab_options
from frontends.cli.terminal.output import FORMS, render
from orchestrator.errors import Exit, Failure, find

if TYPE_CHECKING:
    from orchestrator.driver.driver import Addresses, Driver
    from orchestrator.observe.inventory import Row
    from orchestrator.observe.snapshot import Snapshot


def _command(noun: str, what: str, cmdlet: str) -> click.Command:
    @click.command(noun, help=f"{what}\n\nExit status 8: no node answers. Columns are those of {cmdlet}.")
    @click.argument("names", nargs=-1, metavar="[NAME]...")
    @click.option("-o", "--output", "form", type=click.Choice(FORMS), default="table", show_default=True)
    @click.option("--where", "filters", multiple=True, metavar="COLUMN=VALUE,...", help="Only rows with such a value.")
    @lab_options
    def command(names: tuple[str, ...], form: str, filters: tuple[str, ...], choice: Choice) -> int:
        snapshot, addresses = asyncio.run(_look(choice.driver()))
        return _show(noun, names, filters, form, snapshot, addresses)

    return command


async def _look(driver: Driver) -> tuple[Snapshot, Addresses]:
    from orchestrator.observe.observer import Observer

    async with Observer(driver) as observer:
        return await observer.snapshot(), await driver.addresses()


def _show(
    noun: str, names: tuple[str, ...], filters: tuple[str, ...], form: str, snapshot: Snapshot, addresses: Addresses
) -> int:
    from orchestrator.observe.inventory import NOUNS

    kind = NOUNS[noun]
    rows = kind.rows(snapshot, addresses)
    if names:
        known: dict[str, list[Row]] = {}
        for row in rows:
            known.setdefault(str(row[kind.columns[0]]), []).append(row)
        if not known and snapshot.best is None:
            raise Failure(Exit.UNREACHABLE, "no node answers", "start one with `hvc start NODE`")
        rows = [row for name in dict.fromkeys(find(noun, name, known) for name in names) for row in known[name]]
    for condition in filters:
        column, values = _filter(condition, (*kind.columns, *kind.wide))
        rows = [row for row in rows if str(row[column]).lower() in values]
    text = render(rows, kind.columns, kind.wide, form)
    if text:
        click.echo(text)
    if snapshot.replies and not snapshot.quorum:
        click.echo("hvc: quorum is not held: this is what was known last", err=True)
    return Exit.OK if snapshot.replies else Exit.UNREACHABLE


def _filter(text: str, columns: tuple[str, ...]) -> tuple[str, list[str]]:
    """A column, and the values that it is to have one of, in lower case. Raises Failure."""
    name, equals, values = text.partition("=")
    if not equals:
        raise Failure(Exit.USAGE, f"{text!r} names no value", "write COLUMN=VALUE, such as State=Up")
    return find("column", name, columns), values.lower().split(",")


node = _command("node", "The nodes, and whether they are members.", "Get-ClusterNode")
group = _command("group", "The groups (roles), where they are and in which state.", "Get-ClusterGroup")
resource = _command("resource", "The resources of all groups, and the witness.", "Get-ClusterResource")
resourcedependency = _command("resourcedependency", "What each resource depends on.", "Get-ClusterResourceDependency")
ownernode = _command("ownernode", "Who may own what, in the order of preference.", "Get-ClusterOwnerNode")
sharedvolume = _command("sharedvolume", "The shared volumes, and who coordinates them.", "Get-ClusterSharedVolume")
csv = _command("csv", "The shared volumes, and how each node reaches them.", "Get-ClusterSharedVolumeState")
quorum = _command("quorum", "The witness and the votes.", "Get-ClusterQuorum")
network = _command("network", "The heartbeat networks.", "Get-ClusterNetwork")
networkinterface = _command("networkinterface", "Each node's way to each network.", "Get-ClusterNetworkInterface")
faultdomain = _command("faultdomain", "Sites and the nodes in them.", "Get-ClusterFaultDomain")
affinityrule = _command("affinityrule", "Which groups share a node or keep apart.", "Get-ClusterAffinityRule")
groupset = _command("groupset", "Which groups start after which.", "Get-ClusterGroupSet")
cluster = _command("cluster", "The cluster; with -o json or yaml also its properties.", "Get-Cluster")


NOUNS: Final[dict[str, tuple[str, str, str]]] = {
    "node": ("get", "node", "Nodes: Name, ID, State (Get-ClusterNode)."),
    "group": ("get", "group", "Groups, or roles: Name, OwnerNode, State (Get-ClusterGroup)."),
    "resource": ("get", "resource", "Resources of the groups, and the witness (Get-ClusterResource)."),
    "resourcedependency": (
        "get",
        "resourcedependency",
        "What each resource depends on (Get-ClusterResourceDependency).",
    ),
    "ownernode": ("get", "ownernode", "Preferred and possible owners (Get-ClusterOwnerNode)."),
    "sharedvolume": ("get", "sharedvolume", "Shared volumes: Name, State, Node (Get-ClusterSharedVolume)."),
    "csv": ("get", "csv", "Shared volumes, as each node reaches them (Get-ClusterSharedVolumeState)."),
    "quorum": ("get", "quorum", "Witness and votes (Get-ClusterQuorum)."),
    "network": ("get", "network", "Heartbeat networks (Get-ClusterNetwork)."),
    "networkinterface": ("get", "networkinterface", "Nodes' interfaces (Get-ClusterNetworkInterface)."),
    "faultdomain": ("get", "faultdomain", "Sites and their nodes (Get-ClusterFaultDomain)."),
    "affinityrule": ("get", "affinityrule", "Rules for groups (Get-ClusterAffinityRule)."),
    "groupset": ("get", "groupset", "Start order (Get-ClusterGroupSet)."),
    "cluster": ("get", "cluster", "The cluster and its properties (Get-Cluster)."),
    "log": ("logs", "log", "The cluster log, in the product's form (Get-ClusterLog)."),
    "events": ("logs", "events", "The event log: what has an event id in the product (Get-WinEvent)."),
}
_ALSO: Final = {"dependency": "resourcedependency", "event": "events", "logs": "log"}


class Nouns(click.Group):
    """A group whose commands are imported on demand; a plural means the same."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(NOUNS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        wanted = cmd_name.lower()
        names = (wanted, _ALSO.get(wanted, ""), wanted.removesuffix("s"))
        entry = next((NOUNS[name] for name in names if name in NOUNS), None)
        if entry is None:
            return None
        command = getattr(importlib.import_module(f".{entry[0]}", __package__), entry[1])
        assert isinstance(command, click.Command)
        return command

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        with formatter.section("Commands"):
            formatter.write_dl([(name, entry[2]) for name, entry in NOUNS.items()])


@click.group(cls=Nouns)
def get() -> None:
    """Show one kind of thing of a lab: -o table, wide, json, yaml or name.

    \b
    hvc get group D1 -o wide
    hvc get log --node HyperV-2 --time-span 5
    hvc get events --id 1135 --since 1h
    """
