"""The commands that read what nodes have recorded: `hvc get log`, `hvc get events` and `hvc why`."""

from __future__ import annotations

import asyncio
import json
import time
from pathlib import Path
from typing import TYPE_CHECKING

import click

from frontends.cli.terminal import complete
from frontends.cli.terminal.options import SECONDS, Choice, lab_options
from orchestrator.errors import Exit, Failure

if TYPE_CHECKING:
    from model.cluster.vocabulary import NodeId
    from orchestrator.driver.driver import Driver
    from orchestrator.observe.records import Records

# ----------------------------------------------------------------------------------------------------------------------
# `hvc get log` and `hvc get events`: the cluster log and the event log, in the product's form.
#
# `orchestrator.observe.logs` decides what a line says.


def complain_unread(found: Records, driver: Driver) -> None:
    """A word on standard error for each node whose record could not be read."""
    for node in found.unread:
        click.echo(f"hvc: nothing {driver.definition.node_name(node)} recorded can be read", err=True)


async def recorded(driver: Driver) -> Records:
    """The record of every node, and a word on standard error for each that could not be read. Raises Failure."""
    from orchestrator.observe import records
    from orchestrator.observe.observer import Observer

    async with Observer(driver) as observer:
        found = await records.read(observer)
    complain_unread(found, driver)
    if not found.facts and found.unread:
        raise Failure(Exit.UNREACHABLE, "no node's record can be read", "see `hvc status`")
    return found


async def numbers(driver: Driver, names: tuple[str, ...]) -> list[NodeId]:
    """The nodes that are named, each once; all of them when none is. Raises Failure."""
    from orchestrator.driver.driver import member
    from orchestrator.driver.state import Role

    found = [(await member(driver, name, Role.NODE)).node for name in names]
    return sorted(set(found)) or [node.id for node in driver.definition.nodes]


def now_us() -> int:
    """The machine's clock, as facts carry it."""
    return time.time_ns() // 1000


@click.command()
@click.option(
    "-n", "--node", "nodes", multiple=True, metavar="NODE", shell_complete=complete.nodes, help="Only these nodes."
)
@click.option("--time-span", type=SECONDS, metavar="MINUTES", help="Only the last so many minutes.")
@click.option("--use-local-time", is_flag=True, help="The machine's own time zone instead of GMT.")
@click.option("--destination", type=click.Path(path_type=Path), metavar="DIR", help="One NODE_cluster.log per node.")
@click.option("--level", type=click.IntRange(0, 5), default=3, show_default=True, help="ClusterLogLevel.")
@lab_options
def log(
    nodes: tuple[str, ...],
    time_span: float | None,
    use_local_time: bool,
    destination: Path | None,
    level: int,
    choice: Choice,
) -> None:
    """The cluster log of each node, in the product's form.

    Dead nodes are read from their files. Times are GMT, as the product's are.

    \b
    hvc get log --node HyperV-2 --time-span 5
    hvc get log --destination .        writes HyperV-1_cluster.log, ...
    """
    from orchestrator.observe import logs as cluster_log

    async def work(driver: Driver) -> None:
        wanted = await numbers(driver, nodes)
        found = await recorded(driver)
        begin = 0 if time_span is None else now_us() - int(time_span * 60e6)
        facts = [fact for fact in found.facts if fact.wall_us >= begin]
        logs = {
            f"{driver.definition.node_name(node)}_cluster.log": list(
                cluster_log.of_node(facts, driver.definition, node, use_local_time, level)
            )
            for node in wanted
            if node not in found.unread
        }
        if destination is not None:
            _write(logs, destination)
            return
        for name, lines in logs.items():
            if len(logs) > 1:
                click.echo(f"==> {name} <==")
            click.echo("".join(f"{each}\n" for each in lines), nl=False)

    asyncio.run(work(choice.driver()))


def _write(logs: dict[str, list[str]], folder: Path) -> None:
    """Write the files, and list them as Get-ClusterLog does."""
    folder.mkdir(parents=True, exist_ok=True)
    click.echo(f"{'Mode':<7} {'LastWriteTime':<19} {'Length':>10} Name")
    for name, lines in logs.items():
        path = folder / name
        path.write_text("".join(f"{each}\n" for each in lines), encoding="utf-8")
        stat = path.stat()
        when = time.strftime("%Y/%m/%d %H:%M:%S", time.localtime(stat.st_mtime))
        click.echo(f"{'-a----':<7} {when:<19} {stat.st_size:>10} {name}")


@click.command()
@click.option(
    "-n", "--node", "nodes", multiple=True, metavar="NODE", shell_complete=complete.nodes, help="Only these nodes."
)
@click.option("--id", "ids", multiple=True, type=int, help="Only these event ids.")
@click.option("--since", metavar="WHEN", help="30s, 90 (minutes), 2h, 1d ago, or a time as the log shows it (GMT).")
@click.option("--channel", type=click.Choice(["System", "Operational"], case_sensitive=False), help="Only this one.")
@click.option("--last", type=click.IntRange(min=1), metavar="N", help="Only the newest N.")
@click.option("--json", "as_json", is_flag=True, help="One JSON object per line.")
@lab_options
def events(
    nodes: tuple[str, ...],
    ids: tuple[int, ...],
    since: str | None,
    channel: str | None,
    last: int | None,
    as_json: bool,
    choice: Choice,
) -> None:
    """The event log: every recorded fact that the product has an event id for, oldest first.

    \b
    hvc get events --id 1135 --since 1h
    hvc Get-WinEvent -LogName Microsoft-Windows-FailoverClustering/Operational
    """
    from model.history.event_ids import EVENTS
    from orchestrator.observe import logs as event_log
    from orchestrator.observe.logs import stamp

    for number in ids:
        if number not in EVENTS:
            known = ", ".join(str(each) for each in EVENTS)
            raise Failure(Exit.NOT_FOUND, f"event {number} is none of a cluster of VMs", f"known are {known}")
    begin = 0 if since is None else event_log.since_us(since, now_us())
    if begin is None:
        raise Failure(Exit.USAGE, f"{since!r} is no time", "write 30s, 90, 2h, 1d or 2026-05-31T14:00")

    async def work(driver: Driver) -> None:
        wanted = await numbers(driver, nodes)
        found = await recorded(driver)
        rows = [
            entry
            for entry in event_log.entries(found.facts, driver.definition)
            if entry.fact.node in wanted and entry.fact.wall_us >= begin and (not ids or entry.event.id in ids)
            if channel is None or entry.event.channel.name.lower() == channel.lower()
        ]
        for entry in rows[-last:] if last is not None else rows:
            if as_json:
                click.echo(json.dumps(event_log.row(entry)))
                continue
            level, where = entry.event.level.name.capitalize(), entry.event.channel.name.capitalize()
            when = stamp(entry.fact.wall_us)
            click.echo(f"{when}  {entry.event.id:<5} {level:<12} {where:<12} {entry.computer:<12} {entry.message}")

    asyncio.run(work(choice.driver()))


# ----------------------------------------------------------------------------------------------------------------------
# `hvc why`: the account of where a group is, for people and for scripts.


@click.command()
@click.argument("group", shell_complete=complete.groups)
@click.option("--generation", type=click.IntRange(min=1), help="An earlier assignment instead of the newest.")
@click.option("--json", "as_json", is_flag=True, help="For scripts; keys are added, never renamed.")
@lab_options
def why(group: str, generation: int | None, as_json: bool, choice: Choice) -> int:
    """The state of a group now and its cause; then its newest assignment, from the first cause on.

    Reads what all nodes recorded, dead ones included; times count from the first recorded cause. Exit status 1
    when no record says who gave the group to its owner.

    \b
    hvc why D1
    hvc why D1 --generation 2
    """

    from orchestrator.observe import explanation
    from orchestrator.observe.observer import Observer

    driver = choice.driver()

    async def work() -> explanation.Explanation:
        async with Observer(driver) as observer:
            return await explanation.why(observer, group, generation or 0)

    try:
        answer = asyncio.run(work())
    except explanation.NeverStarted as error:
        if as_json:
            raise
        click.echo(f"{error.now}\nIt has never been started.")
        return Exit.OK
    complain_unread(answer.records, driver)
    if as_json:
        click.echo(json.dumps(explanation.as_document(answer, driver.definition), indent=2))
        return Exit.OK
    click.echo(answer.now)
    lines = explanation.format_lines(answer.account, driver.definition, answer.unknown)
    row = answer.snapshot.group(answer.account.group)
    if not generation and (row is None or not answer.snapshot.quorum or row.state not in ("ONLINE", "PENDING")):
        lines = [f"Its last start: {lines[0]}", *lines[1:], f"Now: {answer.now}"]
    for line in lines:
        click.echo(line)
    return Exit.OK
