"""The commands that read what nodes have recorded: `hvc get log`, `hvc get events` and `hvc why`."""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import TYPE_CHECKING

import click

from frontends.cli.terminal import complete
from frontends.cli.terminal.options import SECONDS, LabSelector, lab_options
from orchestrator.errors import Exit, Failure

if TYPE_CHECKING:
    from model.cluster.vocabulary import NodeId
    from orchestrator.driver.driver import Driver
    from orchestrator.observe.observer import NodeFact, Observer
    from orchestrator.observe.records import Records

RECONNECT_S = 0.5
SETTLE_S = 0.3
"""How long `--follow` buffers facts, so that lines from different nodes are printed in time order."""
_NODES = click.option(
    "-n",
    "--node",
    "nodes",
    multiple=True,
    metavar="NODE",
    shell_complete=complete.nodes,
    help="Show only this node (repeatable).",
)


def warn_unreadable(found: Records, driver: Driver) -> None:
    """A word on standard error for each node whose record could not be read."""
    for node in found.unread:
        click.echo(f"hvc: nothing {driver.definition.node_name(node)} recorded can be read", err=True)


async def recorded(driver: Driver) -> Records:
    """The record of every node, and a word on standard error for each that could not be read. Raises Failure."""
    from orchestrator.observe import records
    from orchestrator.observe.observer import Observer

    async with Observer(driver) as observer:
        found = await records.read(observer)
    warn_unreadable(found, driver)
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


@click.command("log")
@_NODES
@click.option("--time-span", type=SECONDS, metavar="MINUTES", help="Only the last so many minutes.")
@click.option("--use-local-time", is_flag=True, help="The machine's own time zone instead of GMT.")
@click.option("--destination", type=click.Path(path_type=Path), metavar="DIR", help="One NODE_cluster.log per node.")
@click.option("--level", type=click.IntRange(0, 5), default=3, show_default=True, help="ClusterLogLevel.")
@lab_options
def get_log(
    nodes: tuple[str, ...],
    time_span: float | None,
    use_local_time: bool,
    destination: Path | None,
    level: int,
    selector: LabSelector,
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

    asyncio.run(work(selector.driver()))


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
@_NODES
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
    selector: LabSelector,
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
                click.echo(json.dumps(event_log.row(entry, driver.definition)))
                continue
            level, where = entry.event.level.name.capitalize(), entry.event.channel.name.capitalize()
            when = stamp(entry.fact.wall_us)
            click.echo(f"{when}  {entry.event.id:<5} {level:<12} {where:<12} {entry.computer:<12} {entry.message}")

    asyncio.run(work(selector.driver()))


@click.command()
@click.option("-f", "--follow", is_flag=True, help="Then go on with what happens.")
@_NODES
@click.option("-k", "--kind", "kinds", multiple=True, metavar="KIND", help="Only these facts, e.g. GROUP_ASSIGNED.")
@click.option("--json", "as_json", is_flag=True, help="One JSON object per line.")
@lab_options
def log(follow: bool, nodes: tuple[str, ...], kinds: tuple[str, ...], as_json: bool, selector: LabSelector) -> None:
    """The cluster log of all nodes, merged by time; what dead nodes wrote is read from their files.

    \b
    hvc log -f -k GROUP_ASSIGNED -k VM_ONLINE
    hvc log --node HyperV-2
    """
    from model.formats.suggestions import suggest
    from model.history.facts import FactKind
    from orchestrator.errors import Failure

    for kind in kinds:
        if kind.upper() not in FactKind.__members__:
            remedy = suggest(kind, FactKind.__members__) or "see docs/glossary.md"
            raise Failure(Exit.NOT_FOUND, f"there is no fact {kind!r}", remedy)
    wanted = {kind.upper() for kind in kinds}

    async def work(driver: Driver) -> None:
        from orchestrator.driver.driver import member
        from orchestrator.driver.state import Role
        from orchestrator.observe.observer import Observer
        from orchestrator.observe.records import as_model

        ids = {(await member(driver, name, Role.NODE)).node for name in nodes}
        async with Observer(driver) as observer:
            async for told in _facts(observer, driver, follow):
                if (not ids or told.node in ids) and (not wanted or told.line.kind in wanted):
                    name = driver.definition.node_name(told.node)
                    click.echo(json.dumps(as_model(told, driver.definition)) if as_json else _log_line(told, name))

    asyncio.run(work(selector.driver()))


async def _facts(observer: Observer, driver: Driver, follow: bool) -> AsyncIterator[NodeFact]:
    if not follow:
        from orchestrator.observe import records

        for fact in (await records.read(observer)).facts:
            yield records.as_node_fact(fact)
        return
    addresses = await driver.addresses()
    waiting: list[NodeFact] = []
    arrived = asyncio.Event()

    async def listen(node: int) -> None:
        """One node's stream, taken up again when its process returns."""
        number = next(known for known in addresses.nodes if known == node)
        while True:
            async for told in observer.facts(number, addresses.nodes[number], follow=True):
                waiting.append(told)
                arrived.set()
            await asyncio.sleep(RECONNECT_S)

    async with asyncio.TaskGroup() as group:
        for node in addresses.nodes:
            group.create_task(listen(node), name=f"facts of node {node}")
        while True:
            await arrived.wait()
            arrived.clear()
            await asyncio.sleep(SETTLE_S)
            ready, waiting[:] = sorted(waiting, key=lambda t: (t.line.monotonic_us, t.node, t.line.sequence)), []
            for told in ready:
                yield told


def _log_line(told: NodeFact, name: str) -> str:
    """Date and time, node, level, component, text, event; `hvc get log` writes the product's form."""
    from model.history.event_ids import level_of

    seconds, micros = divmod(told.line.wall_us, 1_000_000)
    stamp = time.strftime("%Y/%m/%d-%H:%M:%S", time.gmtime(seconds))
    event = f" event {told.line.event_id}" if told.line.event_id else ""
    level = level_of(told.line.kind, told.line.event_id).column
    return f"{stamp}.{micros // 1000:03d} {name:<12} {level:<5} {told.line.line}{event}"


@click.command()
@click.option("--lun", type=int, help="Only this LUN.")
@click.option(
    "--refused", is_flag=True, help="Only what was not GOOD: reservation conflicts, CHECK CONDITION and BUSY."
)
@click.option("--conflicts", is_flag=True, help="Only RESERVATION CONFLICT: what a reservation kept from the LUN.")
@lab_options
def journal(lun: int | None, refused: bool, conflicts: bool, selector: LabSelector) -> None:
    """The array's journal: every command that changed something or was refused, with the key it came under.

    \b
    hvc get journal --lun 2 --conflicts       late writes that the array kept out
    hvc get journal --refused                 these, and whatever else was not GOOD
    """

    async def work(driver: Driver) -> None:
        from orchestrator.observe import array_status
        from orchestrator.observe.observer import Observer

        async with Observer(driver) as observer:
            rows = [row for row in await observer.journal() if lun is None or row.lun == lun]
        if refused:
            rows = array_status.refused(rows)
        if conflicts:
            rows = array_status.conflicts(rows)
        for row in rows:
            click.echo(array_status.journal_line(row))

    asyncio.run(work(selector.driver()))
