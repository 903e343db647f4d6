"""`hvc status` and `hvc wait`: show the health of a lab, or wait until it is healthy."""

import asyncio
import itertools
import json
from collections import Counter
from typing import TYPE_CHECKING

import click

from frontends.cli.terminal import complete
from frontends.cli.terminal.options import (
    TIME,
    LabSelector,
    json_option,
    lab_options,
    timeout_option,
    timeout_or_default,
)
from model.errors import Exit, Failure
from model.status.health import Health, summarize
from model.status.redundancy import warning_line
from model.status.unregistered import registration_note
from orchestrator import safe_output
from orchestrator.driver.driver import Addresses, Driver

if TYPE_CHECKING:
    from rich.console import RenderableType

    from orchestrator.observe.snapshot import Snapshot

REFRESH_S = 0.5


@click.command()
@click.option("-a", "--all", "show_all", is_flag=True, help="List every problem, VM and LUN, with placement reasons.")
@click.option("-w", "--watch", is_flag=True, help="Refresh the screen until Ctrl-C.")
@click.option("--check", is_flag=True, help="Print one line with the lab's health, and set the exit status to match.")
@click.option("--wait", type=TIME, help="Maximum time to wait for the lab to become healthy.")
@json_option
@lab_options
def status(show_all: bool, watch: bool, check: bool, wait: float | None, as_json: bool, selector: LabSelector) -> int:
    """Show health, problems, quorum, nodes, VMs and LUNs.

    Exit status: 0 if any node responds, 8 if none does, 5 if --wait times out, 4 if waiting cannot help.

    If you pass --check, the exit status follows the convention of monitoring plugins: 0 healthy, 1 degraded, 2 down
    (no quorum), 3 no lab found.
    """
    if watch and (check or as_json or wait):
        raise Failure(Exit.USAGE, "--watch cannot be combined with --check, --wait or --json", "remove one of them")

    async def work(driver: Driver) -> int:
        from orchestrator.observe.observer import Observer
        from orchestrator.observe.snapshot import unverified_note
        from orchestrator.operate.nested.lab_health import lab_snapshot, lab_status, until_lab_healthy
        from orchestrator.operate.storage.unused_data import with_unused_data

        if watch:
            await _watch(selector, driver, show_all=show_all)
        async with Observer(driver) as observer:
            snapshot = await lab_snapshot(observer) if wait is None else await until_lab_healthy(observer, wait)
            if not (as_json or check):
                snapshot = await with_unused_data(observer, snapshot)
        if as_json:
            click.echo(json.dumps(await lab_status(driver, snapshot), indent=2))
        elif check:
            problems = selector.qualify(summarize(snapshot.reported_problems()))
            line = f"{driver.definition.name} is {snapshot.verdict().value}{problems and f': {problems}'}"
            line += "; the hosts are not in a cluster" if snapshot.replies and snapshot.definition.bare else ""
            line += unverified_note(snapshot.unverified(), "; ")
            line += selector.qualify(registration_note(snapshot.definition, "; "))
            warning = warning_line(snapshot)
            click.echo(f"{line}; {warning}" if warning else line)
        else:
            addresses = await driver.addresses()
            safe_output.rich_console().print(_screen(selector, driver, snapshot, addresses, show_all=show_all))
        if check:
            return [*Health].index(snapshot.verdict())
        return Exit.OK if snapshot.replies else Exit.UNREACHABLE

    return asyncio.run(work(selector.driver()))


def _screen(
    selector: LabSelector, driver: Driver, snapshot: Snapshot, addresses: Addresses, *, show_all: bool
) -> RenderableType:
    from frontends.cli.terminal import tables

    return tables.status(
        snapshot, addresses, show_all=show_all, is_nested=driver.hosts is not None, qualify=selector.qualify
    )


async def _watch(selector: LabSelector, driver: Driver, *, show_all: bool) -> None:
    from rich.live import Live

    from model.values import replace
    from orchestrator.observe.observer import Observer
    from orchestrator.operate.nested.lab_health import lab_snapshot
    from orchestrator.operate.storage.unused_data import with_unused_data

    surveyed: Snapshot | None = None
    async with Observer(driver) as observer:
        with Live(console=safe_output.rich_console(), screen=True, auto_refresh=False) as live:
            while True:
                snapshot, addresses = await lab_snapshot(observer), await driver.addresses()
                if surveyed is None or surveyed.unread_luns() != snapshot.unread_luns():
                    surveyed = await with_unused_data(observer, snapshot)
                snapshot = replace(snapshot, unused_data=surveyed.unused_data)
                live.update(_screen(selector, driver, snapshot, addresses, show_all=show_all), refresh=True)
                await asyncio.sleep(REFRESH_S)


@click.command()
@click.argument("vms", nargs=-1, metavar="[VM]...", shell_complete=complete.groups)
@timeout_option
@json_option
@lab_options
def wait(vms: tuple[str, ...], timeout: float | None, as_json: bool, selector: LabSelector) -> None:
    """Wait until the lab is healthy, or until the given VMs are served.

    A VM is served when a client's request that needs its disk completes within 2 s. Exits with status 5 on
    timeout, and with 4 as soon as only an operator can help, for example because a node is paused or the VM is off.

    The roles of guest clusters count as VMs. If two clusters use the same name, write CLUSTER/NAME.

    A VM with an image must also pass its readiness probe. Without one, it is "running, not verified".

    \b
    hvc kill HyperV-1 && hvc wait D1     wait for the failover
    hvc start HyperV-1 && hvc wait       wait for full recovery
    """
    from orchestrator.observe.observer import Observer
    from orchestrator.operate.procedures import whole_cluster

    async def work() -> whole_cluster.ServedGroups:
        async with Observer(selector.driver()) as observer:
            timeout_s = await timeout_or_default(timeout, observer.driver)
            return await whole_cluster.until_served(observer, vms, timeout_s)

    served = asyncio.run(work())
    message = whole_cluster.describe_served(served).text
    if not as_json:
        click.echo(message)
        return
    owners: dict[str, str | None] = {}
    not_verified = []
    uses = Counter(itertools.chain(*(set(names) for _, names in served)))
    for snapshot, names in served:
        groups = [group for group in snapshot.groups if group.name in names or not names]
        for group in groups:
            key = f"{snapshot.definition.name}/{group.name}" if uses[group.name] > 1 else group.name
            owners[key] = snapshot.node_name(group.owner) if group.owner else None
        not_verified += [vm for vm in snapshot.unverified() if vm in names or not names]
    click.echo(json.dumps({"message": message, "owners": owners, "not_verified": not_verified}))
