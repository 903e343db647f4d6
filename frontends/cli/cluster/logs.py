"""Commands that print logs: `hvc log`, `hvc get log`, `hvc get event` and `hvc get journal`."""

import asyncio
import contextlib
import json
import time
from collections import deque
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

import click

from frontends.cli.terminal import complete
from frontends.cli.terminal.options import LabSelector, lab_options
from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import NodeId
from model.errors import Exit, Failure, find
from model.formats.suggestions import suggest
from model.history.brief import is_about_process
from model.history.event_ids import EVENTS, level_of
from model.history.facts import FactKind
from model.history.recorded import RecordedFact
from orchestrator.driver.driver import Driver, LabMember, member, service_processes
from orchestrator.driver.known_layout import find_listed
from orchestrator.driver.state import ProcessRole, ProcessState

if TYPE_CHECKING:
    from model.history.events import ClusterEvent
    from orchestrator.observe.events.records import Records

_CHANNELS = {"SYSTEM": "System", "OPERATIONAL": "Operational", "VMMS": "VMMS", "HA": "HA"}
_NODES = click.option(
    "-n",
    "--node",
    "nodes",
    multiple=True,
    metavar="NODE",
    shell_complete=complete.nodes,
    help="Show only this node (repeatable).",
)
_SINCE = click.option(
    "--since", metavar="WHEN", help="Show only what followed a GMT time, or lies within a period such as 30s, 5m or 2h."
)


def warn_unreadable(found: Records, driver: Driver) -> None:
    """Print a note for each node whose log could not be read."""
    _note_unread(map(driver.definition.node_name, found.unread))


def _note_unread(nodes: Iterable[str]) -> None:
    for node in nodes:
        click.echo(f"note: the log of {node} is left out, because that node does not respond", err=True)


async def _read_records(driver: Driver) -> Records:
    """Read every node's log. Raises Failure if none is readable."""
    from orchestrator.observe.events import records
    from orchestrator.observe.observer import Observer

    async with Observer(driver) as observer:
        found = await records.read(observer)
    warn_unreadable(found, driver)
    if not found.facts and found.unread:
        raise Failure(Exit.UNREACHABLE, "cannot read any node's log", "see `hvc status`")
    return found


async def _node_ids(driver: Driver, names: tuple[str, ...]) -> list[NodeId]:
    """Return the sorted ids of the named nodes, or of all nodes. Raises Failure for an unknown name."""
    found = [(await member(driver, name, ProcessRole.NODE)).node for name in names]
    return sorted(set(found)) or [node.id for node in driver.definition.nodes]


def now_us() -> int:
    return time.time_ns() // 1000


def _begin_us(since: str | None) -> int:
    """Return the time that `--since` stands for. Raises Failure USAGE."""
    from orchestrator.observe.events.logs import since_us

    begin = 0 if since is None else since_us(since, now_us())
    if begin is None:
        raise Failure(Exit.USAGE, f"{since!r} is not a valid time", "write 30s, 90m, 2h, 1d or 2026-05-31T14:00")
    return begin


@click.command("log")
@_NODES
@_SINCE
@click.option("--use-local-time", is_flag=True, help="Use local time instead of GMT.")
@click.option(
    "--destination",
    type=click.Path(path_type=Path),
    metavar="DIR",
    help="Write one NODE_cluster.log file per node to DIR.",
)
@click.option("--log-level", "level", type=click.IntRange(0, 5), default=3, show_default=True, help="ClusterLogLevel.")
@lab_options
def get_log(
    nodes: tuple[str, ...],
    since: str | None,
    use_local_time: bool,
    destination: Path | None,
    level: int,
    selector: LabSelector,
) -> None:
    """Print each node's cluster log in the Get-ClusterLog format.

    The logs of dead nodes are read from disk. Times are GMT, as in Windows Server.

    \b
    hvc get log --node HyperV-2 --since 5m
    hvc get log --destination .        writes HyperV-1_cluster.log, ...
    """
    from orchestrator.observe.events import logs as cluster_log

    begin = _begin_us(since)

    async def work(driver: Driver) -> None:
        wanted = await _node_ids(driver, nodes)
        found = await _read_records(driver)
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
            click.echo("".join(f"{line}\n" for line in lines), nl=False)

    asyncio.run(work(selector.driver()))


def _write(logs: dict[str, list[str]], folder: Path) -> None:
    """Write one file per node to `folder`, and list the files as Get-ClusterLog does."""
    folder.mkdir(parents=True, exist_ok=True)
    click.echo(f"{'Mode':<7} {'LastWriteTime':<19} {'Length':>10} Name")
    for name, lines in logs.items():
        path = folder / name
        path.write_text("".join(f"{line}\n" for line in lines), encoding="utf-8")
        stat = path.stat()
        when = time.strftime("%Y/%m/%d %H:%M:%S", time.localtime(stat.st_mtime))
        click.echo(f"{'-a----':<7} {when:<19} {stat.st_size:>10} {name}")


@click.command()
@_NODES
@click.option("--id", "ids", multiple=True, type=int, help="Show only this event id (repeatable).")
@_SINCE
@click.option(
    "--channel",
    type=click.Choice(list(_CHANNELS.values()), case_sensitive=False),
    help="Show only this event channel. HA is Hyper-V-High-Availability.",
)
@click.option("--last", type=click.IntRange(min=1), metavar="N", help="Show only the last N events.")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object per line.")
@lab_options
def event(
    nodes: tuple[str, ...],
    ids: tuple[int, ...],
    since: str | None,
    channel: str | None,
    last: int | None,
    as_json: bool,
    selector: LabSelector,
) -> None:
    """List Windows failover clustering events, oldest first.

    \b
    hvc get event --id 1135 --since 1h
    hvc get event --channel Operational --last 20
    """
    from orchestrator.observe.events import logs as event_log
    from orchestrator.observe.events.logs import stamp

    for number in ids:
        if number not in EVENTS:
            known = ", ".join(map(str, EVENTS))
            raise Failure(Exit.NOT_FOUND, f"unknown event id {number}", f"known ids: {known}")
    begin = _begin_us(since)

    async def work(driver: Driver) -> None:
        wanted = await _node_ids(driver, nodes)
        found = await _read_records(driver)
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
            level, where = entry.event.level.name.capitalize(), _CHANNELS[entry.event.channel.name]
            when = stamp(entry.fact.wall_us)
            click.echo(f"{when}  {entry.event.id:<5} {level:<12} {where:<12} {entry.computer:<12} {entry.message}")

    asyncio.run(work(selector.driver()))


@click.command()
@click.argument("names", nargs=-1, metavar="[NAME]...", shell_complete=complete.groups_and_nodes)
@click.option("-f", "--follow", is_flag=True, help="Keep printing new entries until Ctrl-C.")
@click.option("--tail", "last", type=click.IntRange(min=1), metavar="N", help="Begin with the last N entries.")
@_NODES
@click.option(
    "-k",
    "--kind",
    "kinds",
    multiple=True,
    metavar="KIND",
    help="Show only entries of this kind, such as GROUP_ASSIGNED.",
)
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object per line.")
@click.option("--verbose", is_flag=True, help="Show every entry of the nodes' logs, as --kind and --json do.")
@click.option("--brief", is_flag=True, hidden=True, expose_value=False)  # existing compose files pass it
@lab_options
def log(
    names: tuple[str, ...],
    follow: bool,
    last: int | None,
    nodes: tuple[str, ...],
    kinds: tuple[str, ...],
    as_json: bool,
    verbose: bool,
    selector: LabSelector,
) -> None:
    """Print what has happened in the lab, in the words of the console.

    The events come from the logs of all nodes, also those of guest clusters, and their times are UTC. A NAME selects
    the events about that VM, role or node, or about a service such as array or bus-a.

    No node logs that a process was killed, or what a client gets. With --follow, the command watches the processes,
    sends each of the first 16 VMs and roles a request every second, and prints what it finds two seconds later.

    \b
    hvc log --follow D1
    hvc log -f -k GROUP_ASSIGNED -k VM_ONLINE
    hvc log --verbose --node HyperV-2
    """
    for kind in kinds:
        if kind.upper() not in FactKind.__members__:
            remedy = suggest(kind, FactKind.__members__) or "`hvc log --json` shows the kind of each entry"
            raise Failure(Exit.NOT_FOUND, f"unknown log entry kind {kind!r}", remedy)
    wanted = {kind.upper() for kind in kinds}
    form = "json" if as_json else "entries" if verbose or kinds else "events"
    asyncio.run(_print_log(selector.driver(), _LogFilter(names, nodes, wanted), follow=follow, last=last, form=form))


@dataclass(frozen=True)
class _LogFilter:
    """The entries that `hvc log` prints. An empty field selects all."""

    names: Collection[str]
    nodes: Collection[str]
    kinds: Collection[str]

    def resolved(self, drivers: list[Driver], processes: Mapping[str, LabMember]) -> _LogFilter:
        """Return the filter with exact names. The hosts come first in `drivers`. Raises Failure for an unknown name."""
        clusters = [driver.definition for driver in drivers]
        is_complete = all(driver.known_layout.is_complete for driver in drivers)
        nodes: list[str] = []
        groups: list[str] = []
        for cluster in clusters:
            nodes += [node.name for node in cluster.nodes]
            groups += [group.name for group in cluster.groups]
        by_id = {str(node.id): node.name for node in clusters[0].nodes}
        exact = {name: name for name in groups + nodes}
        for service, process in processes.items():
            exact.setdefault(service, process.name)
        found = [find_listed("VM, role, node or service", name, exact, is_complete=is_complete) for name in self.names]
        return _LogFilter(
            [exact[name] for name in found],
            [find("node", by_id.get(name, name), nodes) for name in self.nodes],
            self.kinds,
        )

    def selects(self, fact: RecordedFact, cluster: ClusterDefinition) -> bool:
        node = cluster.node_name(fact.node)
        about = fact.about
        subjects = {node, about.get("group"), *about.get("groups", "").split(",")}
        subjects.add(cluster.node_name(NodeId(fact.number("peer"))))
        if self.names and not any(name in subjects or is_about_process(fact, name) for name in self.names):
            return False
        return (not self.nodes or node in self.nodes) and (not self.kinds or fact.kind in self.kinds)


async def _print_log(driver: Driver, wanted: _LogFilter, *, follow: bool, last: int | None, form: str) -> None:
    from orchestrator.driver.local import Local
    from orchestrator.observe.events.merged_log import MergedLog
    from orchestrator.observe.events.records import as_model
    from orchestrator.observe.observer import Observer
    from orchestrator.operate.nested.lab_health import guest_clusters

    def new_lines() -> Iterator[str]:
        for fact, cluster in merged.new_facts():
            if not wanted.selects(fact, cluster):
                continue
            if form == "json":
                yield json.dumps(as_model(fact, cluster))
            else:
                yield _log_line(fact, cluster.node_name(fact.node))
        for main_event in merged.new_events():
            if any(wanted.selects(fact, main_event.definition) for fact in main_event.reports):
                yield _event_line(main_event, driver.definition)

    def show() -> None:
        nonlocal last
        for line in deque(new_lines(), maxlen=last):
            click.echo(line)
        last = None  # it limits only the past

    def note_pause(failure: Failure) -> None:
        click.echo(f"note: the log is paused, because {failure.text}; {failure.remedy or 'it tries again'}", err=True)

    async with contextlib.AsyncExitStack() as stack:
        clusters = [await stack.enter_async_context(Observer(level)) for level in (driver, *guest_clusters(driver))]
        wanted = wanted.resolved([cluster.driver for cluster in clusters], await service_processes(driver))
        merged = MergedLog(clusters, events=form == "events")
        if follow:
            if form == "events":
                now = time.strftime("%H:%M:%S", time.gmtime())
                click.echo(f"note: events before {now} UTC come from the nodes' logs alone", err=True)
            await merged.follow(show, note_pause)
        else:
            unread = await merged.read()
            show()
            _note_unread(unread)
            for process in await driver.members():
                if process.is_needed and process.state is not ProcessState.RUNNING:
                    click.echo(
                        f"note: {process.name} is {process.condition}, which the nodes may not have logged", err=True
                    )
            if not isinstance(driver.hosts or driver, Local) and form == "events":
                click.echo("note: `docker compose logs orchestrator` also has the containers and a client", err=True)


def _event_line(main_event: ClusterEvent, selected: ClusterDefinition) -> str:
    from orchestrator.observe.events.logs import stamp

    place = main_event.place(selected)
    return f"{stamp(main_event.fact.wall_us, form='%H:%M:%S')} {main_event.source:<8}  {place}{main_event.text}"


def _log_line(entry: RecordedFact, name: str) -> str:
    """Format the time, node, level, component, text and event id."""
    seconds, micros = divmod(entry.wall_us, 1_000_000)
    stamp = time.strftime("%Y/%m/%d-%H:%M:%S", time.gmtime(seconds))
    event = f" event {entry.event_id}" if entry.event_id else ""
    level = level_of(entry.kind, entry.event_id).column
    return f"{stamp}.{micros // 1000:03d} {name:<12} {level:<5} {entry.line}{event}"


@click.command()
@click.option("--lun", type=int, help="Show only this LUN.")
@click.option("--refused", is_flag=True, help="Show only RESERVATION CONFLICT, CHECK CONDITION and BUSY.")
@click.option("--conflicts", is_flag=True, help="Show only RESERVATION CONFLICT.")
@lab_options
def journal(lun: int | None, refused: bool, conflicts: bool, selector: LabSelector) -> None:
    """Print the array's journal of SCSI commands.

    The journal lists every command that changed something or was refused, with its reservation key.

    \b
    hvc get journal --lun 2 --conflicts       late writes that were fenced
    hvc get journal --refused                 every status other than GOOD
    """

    async def work(driver: Driver) -> None:
        from orchestrator.observe.observer import Observer
        from orchestrator.observe.tables import array_status

        async with Observer(driver) as observer:
            rows = [row for row in await observer.journal() if lun is None or row.lun == lun]
        if refused:
            rows = array_status.refused(rows)
        if conflicts:
            rows = array_status.conflicts(rows)
        for row in rows:
            click.echo(array_status.journal_line(row))

    asyncio.run(work(selector.driver()))
