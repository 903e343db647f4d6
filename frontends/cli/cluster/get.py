"""`hvc get`: list the objects of a cluster or its array, one subcommand per kind."""

import asyncio
import ntpath
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

import click

from frontends.cli.grammar import KINDS, ObjectKind
from frontends.cli.lab.winrm import inventory
from frontends.cli.terminal import complete
from frontends.cli.terminal.groups import SuggestingGroup
from frontends.cli.terminal.options import LabSelector, lab_options
from frontends.cli.terminal.output import FORMS, render
from model.cluster.creation import ALL_WIPED, HOSTS_DISAGREE, REBUILD_REMEDY
from model.cluster.networks import networks_named
from model.errors import Exit, Failure, find
from model.operations.cluster import require_cluster
from orchestrator.driver.driver import Addresses, Driver
from orchestrator.driver.known_layout import find_listed

from . import logs

if TYPE_CHECKING:
    from orchestrator.observe.documents.columns import Column, Row
    from orchestrator.observe.snapshot import Snapshot


_OUTPUT = click.option(
    "-o", "--output", "form", type=click.Choice(FORMS), default="table", show_default=True, help="Output format."
)
_JSON = click.option("--json", "as_json", is_flag=True, help="The same as -o json.")
_COMPLETERS = {
    "vm": complete.groups,
    "group": complete.groups,
    "checkpoint": complete.groups,
    "device": complete.groups,
    "node": complete.nodes,
    "volume": complete.volumes,
}
_OF_ARRAY = ("lun", "reservation", "target", "session", "counter")
_BY_VM = ("checkpoint", "device")
"""The kinds whose rows are selected by the name of their VM, which may have none."""


def _command(noun: str, kind: ObjectKind) -> click.Command:
    columns = f"The columns match those of {kind.cmdlet}. " if kind.cmdlet else ""

    @click.command(noun, help=f"{kind.summary}\n\n{columns}Exits with status 8 if no node responds.")
    @click.argument("names", nargs=-1, metavar="[NAME]...", shell_complete=_COMPLETERS.get(noun))
    @_OUTPUT
    @_JSON
    @click.option(
        "--where",
        "filters",
        multiple=True,
        metavar="COLUMN=VALUE,...",
        help="Show only the rows in which COLUMN has one of the VALUEs.",
    )
    @lab_options
    def command(
        names: tuple[str, ...],
        form: str,
        as_json: bool,
        filters: tuple[str, ...],
        selector: LabSelector,
        use_second: bool = False,
    ) -> int:
        snapshot, addresses = asyncio.run(_snapshot(selector.driver()))
        table = f"{noun}-{kind.second_table.flag}" if kind.second_table and use_second else noun
        return _show(table, names, filters, "json" if as_json else form, snapshot, addresses)

    if kind.second_table is not None:
        command.params.insert(
            1, click.Option([f"--{kind.second_table.flag}", "use_second"], is_flag=True, help=kind.second_table.help)
        )
    return command


async def _snapshot(driver: Driver) -> tuple[Snapshot, Addresses]:
    from orchestrator.observe.observer import Observer
    from orchestrator.operate.nested.lab_health import lab_snapshot

    async with Observer(driver) as observer:
        return await lab_snapshot(observer), await driver.addresses()


def _show(
    noun: str, names: tuple[str, ...], filters: tuple[str, ...], form: str, snapshot: Snapshot, addresses: Addresses
) -> int:
    from orchestrator.observe.tables.inventory import NOUNS

    kind = NOUNS[noun]
    if kind.needs_cluster and snapshot.definition.bare and not snapshot.replies:
        raise Failure(Exit.UNREACHABLE, "no host is responding", "start one with `hvc start NODE`")
    if kind.needs_cluster:
        require_cluster(snapshot.definition)
    rows = kind.rows(snapshot, addresses)
    if names and (core := NOUNS.get(f"{noun}-core")):
        listed = {row["name"] for row in rows}
        rows = [*rows, *(row for row in core.rows(snapshot, addresses) if row["name"] not in listed)]
    if names:
        rows = _named(noun, names, rows, kind.columns[0].key, snapshot)
    for condition in filters:
        rows = _filtered(rows, condition, kind.columns + kind.wide)
    text = render(rows, kind.columns, kind.wide, form)
    if text:
        click.echo(text)
    if snapshot.is_wiped:
        click.echo(f"hvc: {ALL_WIPED}; {REBUILD_REMEDY}", err=True)
    elif not snapshot.replies:
        click.echo("hvc: no node is responding, so the list may be incomplete; see `hvc status`", err=True)
    elif not snapshot.is_complete:
        click.echo("hvc: the cluster has no quorum, so the list may be incomplete; see `hvc status`", err=True)
    elif not snapshot.quorum:
        problem = HOSTS_DISAGREE if snapshot.definition.bare else "the cluster has no quorum"
        click.echo(f"hvc: {problem}; showing the last known state", err=True)
    return Exit.OK if snapshot.replies else Exit.UNREACHABLE


def _named(noun: str, names: Sequence[str], rows: Sequence[Row], key: str, snapshot: Snapshot) -> list[Row]:
    """Return the rows that have one of these names under `key`. Raises Failure for an unknown name."""
    known: dict[str, list[Row]] = {}
    if noun in _BY_VM:
        known = {group.name: [] for group in snapshot.definition.groups if not group.resources}
    for row in rows:
        known.setdefault(row[key], []).append(row)
        if noun == "vhd":
            for alias in filter(None, (row["path"].replace("\\", "/"), ntpath.basename(row["path"]), row["vm"])):
                known.setdefault(alias, []).append(row)
    if not known and snapshot.best is None:
        raise Failure(Exit.UNREACHABLE, "no node is responding", "start one with `hvc start NODE`")
    what = "VM" if noun in ("vm", *_BY_VM) else noun.partition("-")[0]
    exact = []
    for name in names:
        networks = networks_named(snapshot.definition.settings.networks, name) if noun == "network" else []
        exact += [network.name for network in networks]
        if not networks:
            exact.append(find_listed(what, name, known, is_complete=snapshot.is_complete))
    return [row for name in dict.fromkeys(exact) for row in known[name]]


def _filtered(rows: Sequence[Row], condition: str, columns: Sequence[Column]) -> list[Row]:
    """Return the rows that match COLUMN=VALUE,... A column's JSON key and values work too. Raises Failure."""
    name, equals, values = condition.partition("=")
    if not equals:
        raise Failure(Exit.USAGE, f"invalid filter {condition!r}", "write COLUMN=VALUE, such as State=Up")
    known = {column.heading: column for column in columns} | {column.key: column for column in columns}
    column = known[find("column", name, known)]
    wanted = set(values.lower().split(","))
    return [row for row in rows if wanted & {str(column.value(row)).lower(), str(row.get(column.key)).lower()}]


def _array_command(noun: str, summary: str) -> click.Command:
    @click.command(noun, help=f"{summary}\n\nExits with status 8 if the array does not respond.")
    @_OUTPUT
    @_JSON
    @lab_options
    def command(form: str, as_json: bool, selector: LabSelector) -> None:
        from orchestrator.observe.observer import Observer
        from orchestrator.observe.tables import array_status

        async def work() -> str:
            async with Observer(selector.driver()) as observer:
                status = await array_status.query(observer)
            kind = array_status.LISTINGS[noun]
            return render(kind.rows(status), kind.columns, kind.wide, "json" if as_json else form)

        click.echo(asyncio.run(work()))

    return command


def _commands() -> Iterator[click.Command]:
    """Yield a command for each kind."""
    written = {command.name: command for command in (logs.get_log, logs.event, logs.journal, inventory)}
    for noun, kind in KINDS.items():
        if noun in written:
            yield written[noun]
        elif noun in _OF_ARRAY:
            yield _array_command(noun, kind.summary)
        else:
            yield _command(noun, kind)


get = SuggestingGroup(
    "get",
    help="""List VMs, nodes, events, LUNs or other objects.

    Tables have Windows' headings. JSON and YAML have the keys and values of `hvc status --json` and the API.

    \b
    hvc get vm
    hvc get group D1 -o yaml
    hvc get reservation
    hvc get event --id 1135 --since 1h
    """,
    commands=[*_commands()],
)
