"""`hvc new`, `check`, `up`, `down`, `labs`, `version`.

The work is done by `orchestrator.lab.lab_file` and `orchestrator.launch.launcher`.
"""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import TYPE_CHECKING

import click

from frontends.cli.terminal.examples import FileOrExample
from frontends.cli.terminal.extras import require_extra
from frontends.cli.terminal.options import SECONDS, LabSelector, lab_options, state_option, trust_option
from orchestrator import safe_output
from orchestrator.errors import Exit, Failure

from .lab_files import DEFAULT_LAB, format_contents, print_guest_clusters, read_lab

if TYPE_CHECKING:
    from orchestrator.driver.driver import Driver
    from orchestrator.driver.local import Local
    from orchestrator.driver.state import LabDir
    from orchestrator.lab.lab import Lab
    from orchestrator.launch.launcher import StartOptions
    from orchestrator.observe.snapshot import Snapshot

HEALTHY_S = 60.0


@click.command()
@click.argument("file", type=FileOrExample("labs"), default=DEFAULT_LAB)
@click.option("--foreground", is_flag=True, help="Stay; the lab ends with this command, however it ends.")
@click.option("--fresh", is_flag=True, help="Forget what an earlier run of this lab saved.")
@click.option("--no-chaos", is_flag=True, help="Processes take no faults (`hvc cut` is refused).")
@click.option("--console", is_flag=True, help="Show it in the browser as well; the console ends with the lab.")
@click.option("--timeout", type=SECONDS, default=HEALTHY_S, show_default=True, help="Seconds to become healthy.")
@state_option
@trust_option
def up(
    file: Path,
    trust: bool,
    foreground: bool,
    fresh: bool,
    no_chaos: bool,
    console: bool,
    timeout: float,
    state: Path | None,
) -> int:
    """Start a lab and return when it is healthy: every node up, every VM serving.

    The lab goes on after this command; end it with `hvc down`, from anywhere.

    \b
    hvc up                        starts lab.toml
    hvc up two.toml               a second lab beside it (give its cluster another name)
    hvc up --foreground           stays, and Ctrl-C ends the lab
    hvc up --console              and says where to see it in the browser
    """
    from orchestrator.driver.state import LabDir
    from orchestrator.launch.launcher import StartOptions

    lab = read_lab(file, trusted=trust)
    selector = LabSelector(lab.name, state, False, "")
    directory = LabDir(selector.home() / lab.name)
    start = StartOptions(tied=foreground, chaos=not no_chaos, fresh=fresh, lab_file=str(file.absolute()))
    return asyncio.run(bring_up(lab, directory.path, start, timeout, console=console))


async def bring_up(lab: Lab, path: Path, start: StartOptions, timeout_s: float, *, console: bool) -> int:
    """Start a lab, tell about it, and stay if it is tied to this process; returns the exit status. Raises Failure."""
    from orchestrator.driver.state import LabDir
    from orchestrator.launch import launcher
    from orchestrator.operate.guest_lab import GuestLab
    from runtime.process import loop

    from .console import beside

    if console:
        require_extra("console")
    stop = loop.install()
    directory = LabDir(path)

    started = False

    async def work() -> bool:
        nonlocal started
        driver = await launcher.up(lab, directory, start, tell)
        started = True
        try:
            snapshot = await healthy(driver, timeout_s)
            for guest in lab.guests:
                await healthy(GuestLab(directory.guest(guest.name)), timeout_s)
        except asyncio.CancelledError:
            await launcher.down(directory, progress=tell)
            raise
        except Failure as error:
            if start.tied and error.status is Exit.REFUSED:  # the lab runs without a node
                click.echo(f"hvc: {error.text}", err=True)
                return True
            if start.tied or not directory.runs:
                raise
            raise Failure(
                error.status, error.text, "the lab stays up: see `hvc status`, `hvc log`; end it: `hvc down`"
            ) from None
        _announce(lab, snapshot, driver)
        if console:
            click.echo(f"See it in the browser: {await asyncio.to_thread(beside, directory, tied=start.tied)}")
        return True

    try:
        if await loop.until_stopped(stop, work(), "up") is None:
            click.echo("hvc: interrupted; nothing stays started", err=True)
            return 130
        if start.tied:
            click.echo("The lab ends with this command (Ctrl-C).", err=True)
            await stop.event.wait()
    finally:
        if start.tied and started:
            await launcher.down(directory, progress=tell, only_own=True)
    return Exit.OK


async def healthy(driver: Driver, timeout_s: float) -> Snapshot:
    """Wait until a lab is healthy, and print what is missing meanwhile.

    Raises Failure: TIMEOUT; NOT_FOUND if another command stops the lab; REFUSED if a process has failed, as soon as the
    other processes run all groups.
    """
    from orchestrator.driver.state import Life
    from orchestrator.observe.observer import Observer

    said = ""

    def show(snapshot: Snapshot) -> None:
        nonlocal said
        missing = snapshot.unhealthy()
        text = "; ".join(missing[:4]) + (f"; and {len(missing) - 4} more" if len(missing) > 4 else "")
        if text and text != said:
            tell(f"waiting: {text}")
        said = text
        if all(member.life is Life.DEAD for member in snapshot.members):
            raise Failure(Exit.NOT_FOUND, "the lab was stopped before it became healthy", "start it with `hvc up`")
        failed = [f"{member.name} is {member.condition}" for member in snapshot.members if member.reason]
        if failed and _serves(snapshot):
            raise Failure(Exit.REFUSED, "\n".join(failed))

    async with Observer(driver) as observer:
        return await observer.until_healthy(timeout_s, show)


def _serves(snapshot: Snapshot) -> bool:
    """Return True if every group that should run is online on a node that responds."""
    best = snapshot.best
    if best is None or not snapshot.has_leader:
        return False
    return all(row.state == "ONLINE" and row.owner in snapshot.replies for row in best.groups if row.desired_online)


def tell(text: str) -> None:
    """Progress, for a person."""
    safe_output.echo(safe_output.styled(f"  {text}", dim=True), err=True)


def _announce(lab: Lab, snapshot: Snapshot, driver: Local) -> None:
    from orchestrator.lab.lab import count

    click.echo(f"{lab.name} is up: {count(len(lab.nodes), 'node')}, {format_contents(lab)} online.")
    addresses = {
        vm.vm: f", for its clients at http://{vm.host}:{vm.port}/"
        for vm in driver.runtime.ports
        if vm.vm not in driver.guest_nodes
    }
    for vm in lab.vms[:8]:
        group = snapshot.group(vm.name)
        owner = snapshot.node_name(group.owner) if group is not None else "-"
        click.echo(f"  {vm.name} on {owner}{addresses.get(vm.name, ', a guest node')}")
    if len(lab.vms) > 8:
        click.echo(f"  ... and {len(lab.vms) - 8} more: hvc status")
    first = snapshot.group(lab.vms[0].name) if lab.vms else None
    target = snapshot.node_name(first.owner) if first is not None else lab.nodes[0].name
    print_guest_clusters(lab)
    click.echo(f"Try: hvc status; hvc kill {target}; hvc log; hvc down")


@click.command()
@click.option("--purge", is_flag=True, help="Remove its data and logs as well.")
@click.option("--keep-data", is_flag=True, help="Keep them (the default).")
@lab_options
def down(purge: bool, keep_data: bool, selector: LabSelector) -> None:
    """End every process of a lab, wherever it was started from.

    Its data stays, so that the next `hvc up` continues with it; --purge removes it. To purge a stopped lab,
    name it with --lab, or run the command beside its lab.toml.

    \b
    hvc down
    hvc down --purge --lab TWO
    """
    from orchestrator.driver.state import marked
    from orchestrator.lab.lab import count
    from orchestrator.launch import launcher

    if purge and keep_data:
        raise Failure(Exit.USAGE, "--purge and --keep-data exclude each other", "choose one")
    if selector.compose:
        raise Failure(Exit.USAGE, "a compose project is not ended here", "run `docker compose down`")
    directory = selector.directory(stopped=purge)
    if directory.hosts is not None:
        remedy = f"end that one: `hvc down --lab {directory.hosts.name}`"
        raise Failure(Exit.REFUSED, f"{directory.name} runs in VMs of lab {directory.hosts.name!r}", remedy)
    if purge and selector.lab is None:
        _require_intended(directory)
    if not purge and not directory.runs and not marked(directory.path):
        remedy = "remove its data with `hvc down --purge`, or start it with `hvc up`"
        raise Failure(Exit.NOT_FOUND, f"lab {directory.name!r} is not running", remedy)
    ended = asyncio.run(launcher.down(directory, purge, tell))
    data = "gone" if purge else f"in {directory.path}"
    click.echo(f"{directory.name} is down ({count(ended, 'process', 'processes')} ended); its data is {data}.")


def _require_intended(directory: LabDir) -> None:
    """Raise Failure USAGE unless it is clear that `--purge` without `--lab` means this lab.

    It is clear if lab.toml here describes the lab, or if the lab runs and lab.toml describes no other stored lab.
    """
    from orchestrator.driver.state import LabDir

    try:
        here = read_lab(Path(DEFAULT_LAB), trusted=True).name
    except Failure:
        here = None
    if here == directory.name:
        return
    if here is not None and LabDir(directory.path.with_name(here)).has_data:
        text = f"{DEFAULT_LAB} describes lab {here!r}, but the running lab is {directory.name!r}"
        raise Failure(Exit.USAGE, text, "name the lab to remove with --lab NAME")
    if not directory.runs:
        raise Failure(
            Exit.USAGE,
            "no lab is running",
            f"to remove a stopped lab, name it: `hvc down --purge --lab {directory.name}`",
        )


@click.command()
@state_option
def labs(state: Path | None) -> None:
    """List the labs of this machine: name, state, processes and lab file.

    A stopped lab has data for its next `hvc up`; `hvc down --purge --lab NAME` removes it.
    """
    from orchestrator.driver import state as states

    for directory in states.labs(state or states.state_home()):
        name, said = directory.name, _lab_line(directory)
        click.echo(f"{name:<16} {said}")
        for guest in directory.guests():
            click.echo(f"  {guest.name:<14} guest cluster in VMs of {name}")


def _lab_line(directory: LabDir) -> str:
    from orchestrator.driver.state import Life, Unreadable, life

    try:
        runtime = directory.load()
    except Unreadable:
        return f"unknown  its record is damaged or from another version; data in {directory.path}"
    if runtime is None:
        return f"stopped  data in {directory.path}"
    living = sum(life(p, runtime.boot) is not Life.DEAD for p in runtime.processes)
    tied = f"  tied to pid {runtime.tied_to}" if runtime.tied_to else ""
    state = "running" if living else "stopped"
    return f"{state}  {living} of {len(runtime.processes)} processes  {runtime.lab_file}{tied}"
