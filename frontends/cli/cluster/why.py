"""`hvc why`: explain the state of a VM, role or node."""

import asyncio
import json

import click

from frontends.cli.terminal import complete
from frontends.cli.terminal.options import LabSelector, current_driver, json_option, lab_options
from model.cluster.definition import ClusterDefinition
from model.cluster.settings import AVAILABLE_STORAGE, CORE_GROUP
from model.cluster.vocabulary import GroupState
from model.errors import Exit, Failure
from model.history.brief import with_node_names
from orchestrator.driver.driver import Driver, LabMember, service_processes

from .logs import warn_unreadable


@click.command()
@click.argument("name", shell_complete=complete.groups_and_nodes)
@click.option(
    "--fencing-token",
    type=click.IntRange(min=1),
    metavar="N",
    help="Explain the earlier assignment that had fencing token N.",
)
@json_option
@lab_options
def why(name: str, fencing_token: int | None, as_json: bool, selector: LabSelector) -> None:
    """Explain the state of a VM, role or node.

    The first line gives the present state and trouble: failed client requests, stopped services, slow SCSI commands,
    lost paths and missed heartbeats. These are measured, so they include faults that other tools have caused.

    For a VM or role, the command traces the latest assignment back to its root cause, using the logs of all nodes,
    including dead ones. Times are relative to that cause. Exits with status 1 if the assignment does not appear in any
    log.

    For a node, "Cluster Group" or "Available Storage", it shows the most recent changes, each followed by the node that
    logged it. Guest clusters are searched too; if two clusters use a name, write CLUSTER/NAME. For a service such as
    array or bus-a, it shows the state of the process.

    \b
    hvc why D1
    hvc why D1 --fencing-token 2
    hvc why HyperV-1
    """
    from orchestrator.operate.nested.lab_health import find_in_lab

    driver = current_driver(selector)
    if not fencing_token and name.lower() not in map(str.lower, _names_in(driver.definition)):
        process = asyncio.run(service_processes(driver)).get(name.lower())
        if process is not None:
            _print_process(name.lower(), process, as_json=as_json)
            return
    driver, name = asyncio.run(find_in_lab(driver, "VM, role or node", name, _names_in))
    groups = [group.name for group in driver.definition.groups]
    nodes = [node.name for node in driver.definition.nodes]
    if name in groups:
        asyncio.run(_explain_group(driver, name, fencing_token or 0, as_json=as_json))
    elif fencing_token:
        kind = "node" if name in nodes else "core group"
        raise Failure(
            Exit.USAGE, f"--fencing-token applies to VMs and roles, but {name} is a {kind}", "remove the option"
        )
    else:
        asyncio.run(_list_changes(driver, name, as_json=as_json))


def _names_in(cluster: ClusterDefinition) -> list[str]:
    groups = [group.name for group in cluster.groups]
    return [*groups, *(node.name for node in cluster.nodes), CORE_GROUP, AVAILABLE_STORAGE]


def _print_process(name: str, process: LabMember, *, as_json: bool) -> None:
    now = f"{name} is {process.condition}"
    if process.disconnected:
        now += f", and disconnected from {', '.join(process.disconnected)}"
    if as_json:
        click.echo(json.dumps({"process": process.name, "current_state": f"{now}.", "steps": []}, indent=2))
    else:
        click.echo(f"{now}.\nFor what the nodes have noticed, see `hvc log {name}`.")


async def _explain_group(driver: Driver, name: str, fencing_token: int, *, as_json: bool) -> None:
    from orchestrator.observe.documents import json_models
    from orchestrator.observe.observer import Observer
    from orchestrator.observe.why import explanation

    try:
        async with Observer(driver) as observer:
            result = await explanation.why(observer, name, fencing_token)
    except explanation.NeverStarted as error:
        document: dict[str, object] = dict.fromkeys(json_models.Explanation.__annotations__) | {
            "group": name,
            "current_state": error.now,
            "fencing_token": 0,
            "summary": "It has never been started.",
            "candidates": [],
            "steps": [],
            "unknown": [],
        }
        click.echo(json.dumps(document, indent=2) if as_json else f"{error.now}\nIt has never been started.")
        return
    warn_unreadable(result.records, driver)
    if as_json:
        click.echo(json.dumps(explanation.as_document(result, driver.definition), indent=2))
        return
    lines = explanation.format_lines(result.account, driver.definition, result.unknown)
    row = result.snapshot.group(name)
    if not fencing_token and (
        row is None or not result.snapshot.quorum or row.state not in (GroupState.ONLINE, GroupState.PENDING)
    ):
        lines = [f"Last start: {lines[0]}", *lines[1:], f"Now: {result.now}"]
    click.echo("\n".join([result.now, *lines]))


async def _list_changes(driver: Driver, name: str, *, as_json: bool) -> None:
    """Print the present state and the latest changes of a node or a core group."""
    from orchestrator.observe.events import records
    from orchestrator.observe.events.logs import stamp
    from orchestrator.observe.observer import Observer
    from orchestrator.observe.why import core_history, node_history

    async with Observer(driver) as observer:
        found, snapshot = await records.read(observer), await observer.snapshot()
    warn_unreadable(found, driver)
    definition = driver.definition
    node = next((node.id for node in definition.nodes if node.name == name), None)
    if node is None:
        now = core_history.describe(snapshot, name)
        changes = [
            (core_history.label(fact, snapshot), fact) for fact in core_history.recent_changes(found.facts, name)
        ]
    else:
        now = node_history.describe(snapshot, node)
        changes = [(node_history.label(fact), fact) for fact in node_history.recent_changes(found.facts, node)]
    steps = [
        {
            "time": stamp(fact.wall_us),
            "node": definition.node_name(fact.node),
            "fact": fact.kind,
            "code": fact.code,
            "change": label,
            "reason": with_node_names(fact.reason, definition),
        }
        for label, fact in changes
    ]
    if as_json:
        click.echo(
            json.dumps({"group" if node is None else "node": name, "current_state": now, "steps": steps}, indent=2)
        )
        return
    click.echo(now)
    for step in steps:
        click.echo(f"  {step['time']}  {step['change']}: {step['reason']} [{step['node']}]")
