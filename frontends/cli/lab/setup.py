"""Start and stop labs: `hvc up` and `hvc down`."""

import asyncio
import contextlib
import dataclasses
import json
import os
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import click

from frontends.cli.terminal.examples import EXAMPLES, FileOrExample
from frontends.cli.terminal.extras import require_extra
from frontends.cli.terminal.options import (
    LabSelector,
    json_option,
    lab_options,
    names_project,
    project_option,
    state_option,
    timeout_option,
    timeout_or_default,
    trust_option,
)
from model.cluster.vocabulary import NodeState, NodeStatus
from model.errors import Exit, Failure
from model.formats.counts import count
from model.lab.lab import Lab
from orchestrator.driver import folder_labs, ownership, stored
from orchestrator.driver.ownership import LabClaim, OwningFile
from orchestrator.driver.state import LabDir, Unreadable, labs, marked
from orchestrator.waiting import reporting
from runtime.process import loop

from .edits import EDIT_CODES, EditRequest, LocalEditor, disk_option, erase_option, print_progress, unreachable_guests
from .lab_files import DEFAULT_LAB, print_guest_clusters, print_not_emulated, read_lab, read_trusted_lab

if TYPE_CHECKING:
    from orchestrator.driver.driver import Addresses, Driver
    from orchestrator.launch.launcher import StartOptions
    from orchestrator.observe.obstacles import Blocked
    from orchestrator.observe.snapshot import Snapshot

_STILL_RUNNING = "the lab is still running: see `hvc status` and `hvc log`, or stop it with `hvc down`"


@click.command()
@click.argument("file", type=FileOrExample("labs"), default=DEFAULT_LAB)
@click.option("--foreground", is_flag=True, help="Stay in the foreground, and stop the lab when this command exits.")
@click.option("--compose", is_flag=True, envvar="HVC_COMPOSE", help="Run the lab in containers, with the console.")
@project_option
@click.option("--fresh", is_flag=True, help="Discard the data from earlier runs of this lab.")
@click.option("--adopt", is_flag=True, help="Make FILE the file of the existing lab, as after moving its folder.")
@click.option("--dry-run", is_flag=True, help="Print the plan for an edited lab file, and change nothing.")
@erase_option
@disk_option
@click.option(
    "--chaos/--no-chaos",
    default=None,
    help="Whether the lab's processes accept faults such as `hvc cut`. Default: as at the last start, or yes.",
)
@click.option("--console", is_flag=True, help="Also start the web console; it stops with the lab.")
@click.option(
    "--winrm", is_flag=True, help="Give each node a WinRM endpoint: a password-protected shell on this machine."
)
@click.option("--winrm-https", is_flag=True, help="The same as --winrm, but with HTTPS.")
@timeout_option
@state_option
@click.option(
    "--secure/--no-secure",
    default=None,
    help="Use certificates and mutual TLS. HVC_SECURE=1 does the same. Default: as at the last start.",
)
@trust_option
@json_option
def up(
    file: Path,
    secure: bool | None,
    trust: bool,
    foreground: bool,
    compose: bool,
    project: str,
    fresh: bool,
    adopt: bool,
    dry_run: bool,
    erase: tuple[str, ...],
    answers: tuple[str, ...],
    as_json: bool,
    chaos: bool | None,
    console: bool,
    winrm: bool,
    winrm_https: bool,
    timeout: float | None,
    state: Path | None,
) -> int:
    """Start a lab or apply the edits of its file, and wait until it is healthy.

    FILE is a lab file (default: lab.toml) or the name of an example: two-nodes, two-sites, guest-cluster,
    converged-networks or bare-hosts. The lab runs in the background until you run `hvc down`. Labs with different names
    can run side by side. A lab belongs to the file that started it; another file with its name needs --adopt.

    If the file has changed since it was last applied, the command prints a plan and carries it out. Data stays, and so
    does what operators have changed, unless the edit touches it. An edit that cannot be applied changes nothing. Dead
    processes of a running lab are started.

    A VM with an image must pass its readiness probe. Without one, it is "running, not verified".

    A restarted lab keeps --secure and --no-chaos. If a problem needs an operator, the command names it once the other
    VMs run, and exits with status 4, or with 0 for a paused node, wiped hosts or a VM that awaits registration.
    A guest cluster needs all its VMs. The lab keeps running.

    --compose writes the lab's compose file to this folder unless one fits, and builds the image if needed. A
    compose file that hvc did not write, an override file and .env need --trust. The option is implied while
    this folder's project runs FILE, except with --fresh or --erase.

    \b
    hvc up
    hvc up --dry-run              what would an edit of lab.toml do?
    hvc up --erase DB/DB.vhd      also give DB its new image
    hvc up --compose guest-cluster
    hvc up two-sites --console
    hvc up --foreground           Ctrl-C stops the lab
    """
    if fresh and (dry_run or erase or answers):
        raise Failure(
            Exit.USAGE, "--fresh erases everything, and has no plan", "omit --dry-run, --erase and --disk, or --fresh"
        )
    is_for_local = foreground or winrm or winrm_https or chaos is False
    compose = compose or names_project()
    if not (compose or is_for_local):
        project = _running_project(file, LabSelector(None, state, False, project), erases=fresh or bool(erase))
        compose = bool(project)
    if compose and is_for_local:
        raise Failure(Exit.USAGE, "--foreground, --no-chaos and --winrm are for local labs", "omit them or --compose")
    if foreground and as_json:
        raise Failure(Exit.USAGE, "--foreground has no result to print", "omit it or --json")
    request = EditRequest(erase, answers, dry_run)
    with contextlib.redirect_stdout(sys.stderr) if as_json else contextlib.nullcontext():
        if compose:
            status = _up_in_containers(
                file, project, timeout, request, secure=secure, fresh=fresh, adopt=adopt, trust=trust
            )
        else:
            # A dry run does not remember its consent.
            lab = read_lab(file) if dry_run and trust else read_trusted_lab(file, consent=trust)
            scheme = "https" if winrm_https else "http" if winrm else ""
            claim = _claim(file, state, adopts=adopt, erases=fresh)
            flags = _LocalFlags(secure, chaos, console, scheme, foreground, fresh, claim)
            with _explaining_changed_example(file):
                status = _up_locally(lab, file, LabSelector(lab.name, state, False, "").home(), flags, timeout, request)
    if as_json and status == Exit.OK:
        click.echo(json.dumps(dataclasses.asdict(request.report) | {"dry_run": dry_run}))
    return status


def _running_project(file: Path, selector: LabSelector, *, erases: bool) -> str:
    """Return the project of this folder that runs a lab file, or "". Raises Failure if it may not be what is meant."""
    compose_files = folder_labs.compose_files(Path())
    if not compose_files:
        return ""
    from orchestrator.launch.compose_folder import lab_file_of

    mounted = Path(file.name) if file.is_relative_to(EXAMPLES) else file  # a project runs a copy of an example
    fitting = [found.resolve() for found in compose_files if lab_file_of(found) == mounted.resolve()]
    if not fitting:
        return ""
    names = [project.name for project in selector.implied_projects if project.compose_file.resolve() in fitting]
    if not names:
        print_progress(
            f"using local processes; for the lab of {fitting[0].name}, which has its own data, add --compose"
        )
        return ""
    owners = map(folder_labs.owner_of, labs(selector.home()))
    has_local_lab = any(owner is not None and owner.is_file(file) for owner in owners)
    if erases or has_local_lab or len(names) > 1:
        text = f"{mounted} runs in containers, but the command may mean another lab; nothing was changed"
        choices = " or ".join(f"--project {name}" for name in names)
        raise Failure(Exit.USAGE, text, f"for the containers, add {choices}; for a local lab, set HVC_COMPOSE=0")
    return names[0]


def _claim(file: Path, state: Path | None, *, adopts: bool, erases: bool) -> LabClaim:
    folder = file.parent.resolve()
    example = file.stem if folder == (EXAMPLES / "labs").resolve() else ""
    command = ["hvc", "up", example or str(file)]
    if state is not None:
        command += ["--state", str(state)]
    owner = OwningFile(str(folder / file.name), example, str(Path.cwd()))
    return LabClaim(owner, tuple(command), adopts=adopts, erases=erases)


@contextlib.contextmanager
def _explaining_changed_example(file: Path) -> Iterator[None]:
    """Give a refused edit of an example another remedy, because that file is not the user's."""
    try:
        yield
    except Failure as error:
        if error.code != "edit-refused" or not file.is_relative_to(EXAMPLES):
            raise
        remedy = (
            "the example differs from the file that the lab was started with; to keep the lab, run `hvc new examples`, "
            f"undo these edits in examples/labs/{file.name}, and run `hvc up examples/labs/{file.name} --adopt`"
        )
        raise error.reworded(error.text, remedy) from None


@dataclasses.dataclass(frozen=True)
class _LocalFlags:
    """The options for a local lab. None means as at the last start, and `winrm` is as for `bring_up`."""

    secure: bool | None
    chaos: bool | None
    console: bool
    winrm: str
    foreground: bool
    fresh: bool
    claim: LabClaim


def _up_locally(
    lab: Lab, file: Path, home: Path, flags: _LocalFlags, timeout_s: float | None, request: EditRequest
) -> int:
    from orchestrator.launch import grants
    from orchestrator.launch.launcher import StartOptions, is_running, secured

    directory = LabDir(home / lab.name)
    if not flags.fresh:
        stored.check_format(directory)  # before a file of a newer version is taken for a damaged one
    flags.claim.check(directory)  # and again under the lab's lock, because another file may be starting it
    last = stored.last_options(directory)
    lab = secured(lab, requested="--secure" in last if flags.secure is None else flags.secure)
    allow_faults = "--no-chaos" not in last if flags.chaos is None else flags.chaos
    is_up = not flags.fresh and is_running(directory)
    editor = LocalEditor(lab, file, directory, request, timeout_s)
    if request.dry_run:
        with reporting(print_progress):
            asyncio.run(editor.preview())
        return Exit.OK
    if is_up and allow_faults == ("--no-chaos" in last):
        raise Failure(Exit.REFUSED, "--chaos and --no-chaos cannot change while the lab runs", "run `hvc down` first")
    kept_winrm = "https" if "--winrm-https" in last else "http" if "--winrm" in last else ""
    winrm = (is_up and kept_winrm) or flags.winrm
    console = flags.console or (is_up and "--console" in last)
    chosen = {
        "--secure": lab.secure,
        "--no-chaos": not allow_faults,
        "--console": console,
        "--winrm": winrm == "http",
        "--winrm-https": winrm == "https",
    }
    recorded = tuple(option for option, is_set in chosen.items() if is_set)
    given = {"--secure": flags.secure, "--no-chaos": flags.chaos}
    if kept := [option for option, value in given.items() if value is None and option in last]:
        print_progress(f"keeping {' and '.join(kept)} from the last start")
    if dropped := [option for option in last if option not in recorded]:
        print_progress(f"starting without {' and '.join(dropped)}, unlike the last start")
    start = StartOptions(
        flags.foreground,
        allow_faults,
        flags.fresh,
        str(file.absolute()),
        recorded,
        applies_edits=True,
        claim=flags.claim,
    )
    asyncio.run(grants.update_local(directory, lab.resources))
    return asyncio.run(bring_up(lab, directory.path, start, timeout_s, console=console, winrm=winrm, editor=editor))


def _up_in_containers(
    file: Path,
    project: str,
    timeout_s: float | None,
    request: EditRequest,
    *,
    secure: bool | None,
    fresh: bool,
    adopt: bool,
    trust: bool,
) -> int:
    from orchestrator.launch.launcher import SECURE_VARIABLE

    from . import containers

    if request.dry_run:
        if file.is_relative_to(EXAMPLES) and Path(file.name).exists():
            file = containers.own_copy(file, Path())
        containers.dry_run(read_lab(file), file, project, request, adopt=adopt)
        return Exit.OK
    file = containers.own_copy(file, Path())
    lab = read_lab(file)
    variables = {} if secure is None else {SECURE_VARIABLE: str(int(secure))}
    if timeout_s is not None:
        variables["HVC_TIMEOUT"] = str(timeout_s)
    project = containers.start(lab, file, project, variables, request, fresh=fresh, adopt=adopt, trust=trust)
    containers.print_differences(lab)
    snapshot, addresses, lines = asyncio.run(containers.observe(project))
    request.report.name = lab.name
    if snapshot.replies:
        _print_summary(lab, snapshot, addresses, _options_for(project), lines)
        request.report.describe(snapshot, addresses)
    else:  # as with Docker Desktop and rootless engines
        click.echo(f"{lab.name} is up, but its nodes do not reply to this machine, which --compose needs.")
        click.echo(f"Try: docker compose -p {project} exec console hvc status")
        click.echo("\n".join(lines))
    return Exit.OK


def _options_for(project: str) -> str:
    """Return the options that the next command in this folder needs to act on a running project."""
    selector = LabSelector(None, None, False, os.environ.get("HVC_PROJECT", ""))
    with contextlib.suppress(Failure):
        if "HVC_STATE" not in os.environ and [found.name for found in selector.implied_projects] == [project]:
            return ""
    return f" --compose --project {project}"


async def until_served(driver: Driver, timeout_s: float | None) -> Snapshot:
    """Wait as `hvc up` does for a lab whose processes Docker has started, and return its state. Raises Failure."""
    with reporting(print_progress):
        snapshot, blocked = await _settle(driver, await timeout_or_default(timeout_s, driver))
    for cluster in blocked:
        text = "\n".join(cluster.obstacles.values())
        if not (_only_idle_nodes(cluster) or cluster.snapshot.is_wiped):
            raise Failure(Exit.REFUSED, text, "see `hvc status --compose`")
        print_progress(text)
    return snapshot


def _report_obstacles(blocked: list[Blocked], *, is_tied: bool) -> None:
    """Print what keeps a lab from being healthy. Raises Failure unless the user has caused it, or the lab is tied."""
    texts = [text for task in blocked for text in task.obstacles.values()]
    if not is_tied and not all(_only_paused(task) or task.snapshot.is_wiped for task in blocked):
        raise Failure(Exit.REFUSED, "\n".join(texts), _STILL_RUNNING)
    for text in texts:
        click.echo(f"hvc: {text}", err=True)


def _prepare_front_ends(*, console: bool, winrm: str) -> None:
    """Raise Failure if the console or WinRM is wanted, but cannot run here."""
    from .winrm import prepare_winrm

    if console:
        require_extra("console")
    if winrm:
        prepare_winrm()


async def _start_or_continue(
    lab: Lab, directory: LabDir, start: StartOptions, editor: LocalEditor | None
) -> tuple[Driver, bool]:
    """Return a driver for the running lab, and whether this call has started it. Raises Failure."""
    from orchestrator.driver.local import Local
    from orchestrator.launch import launcher

    if editor is not None and not (start.tied or start.fresh):
        assert start.claim is not None, "only a lab with a file can be edited"
        if await editor.can_continue(_stop_lab, start.claim):
            stored.save_options(directory, start.recorded)
            return Local(directory), False
    return await launcher.up(lab, directory, start, print_progress), True


async def bring_up(
    lab: Lab,
    path: Path,
    start: StartOptions,
    timeout_s: float | None,
    *,
    console: bool,
    winrm: str = "",
    editor: LocalEditor | None = None,
) -> int:
    """Start a lab, print a summary and return the exit status. If `start.tied` is set, run until interrupted.

    `winrm` is "http", "https", or "" for no WinRM. With an `editor`, the lab may be running or have an edited file.
    Raises Failure if the lab does not start or does not become healthy.
    """
    from orchestrator.driver import front_ends

    from .console import start_console
    from .winrm import start_winrm

    _prepare_front_ends(console=console, winrm=winrm)
    stop = loop.install()
    directory = LabDir(path)
    started = False

    async def work() -> bool:
        nonlocal started
        driver, started = await _start_or_continue(lab, directory, start, editor)
        running = front_ends.running(directory)
        try:
            endpoints = ""
            if winrm and "winrm" not in running:
                endpoints = await start_winrm(directory, https=winrm == "https", tied=start.tied)
            await install_images(lab, driver, timeout_s)
            if editor is not None:
                driver = await editor.apply(driver)
            snapshot, blocked = await _settle(driver, await timeout_or_default(timeout_s, driver))
            if editor is not None:
                await editor.note_lost_edits(driver)
        except asyncio.CancelledError:
            if started:
                await _stop_lab(directory)
            raise
        except Failure as error:
            if start.tied or not directory.is_started or error.code in EDIT_CODES:
                raise
            raise Failure(error.status, error.text, _STILL_RUNNING) from None
        _print_summary(lab, snapshot, await driver.addresses())
        if editor is not None:
            editor.report.describe(snapshot, await driver.addresses())
        if endpoints:
            click.echo(endpoints)
        if console and "console" not in running:
            click.echo(await asyncio.to_thread(start_console, directory, tied=start.tied))
        _report_obstacles(blocked, is_tied=start.tied)
        return True

    try:
        with reporting(print_progress):
            finished = await loop.until_stopped(stop, work(), "up")
        if finished is None:
            result = "the lab was stopped" if started or not directory.is_started else "`hvc up` finishes the edit"
            click.echo(f"hvc: interrupted; {result}", err=True)
            return 130
        if start.tied:
            click.echo("Press Ctrl-C to stop the lab.", err=True)
            await stop.event.wait()
    finally:
        if start.tied and started:
            await _stop_lab(directory, only_own=True)
    return Exit.OK


async def _stop_lab(directory: LabDir, *, turn_off: bool = False, only_own: bool = False) -> int:
    """Stop a lab as `launcher.down` does. Shut its guests down first unless `turn_off` is set, and print power cuts."""
    from orchestrator.launch import launcher

    driver = launcher.with_real_vms(directory, only_own=only_own)
    if driver is None:
        return await launcher.down(directory, progress=print_progress, only_own=only_own)
    # These import gRPC, which a lab without real VMs does not need here.
    from orchestrator.observe.observer import Observer
    from orchestrator.operate.done import OperationResult
    from orchestrator.operate.vms.guest_power import reporting_power_cuts, shut_down_guests

    stopped = 0

    async def stop() -> OperationResult:
        nonlocal stopped
        if not turn_off:
            await shut_down_guests(observer, print_progress)
        stopped = await launcher.down(directory, progress=print_progress, only_own=only_own)
        return OperationResult("")

    try:
        async with Observer(driver) as observer:
            with reporting(print_progress):
                warnings = (await reporting_power_cuts(observer, stop)).warnings
    except Failure as error:  # a lab must stop even if its nodes cannot be queried
        warnings = (f"running guests may have been turned off, not shut down: {error.text}",)
        stopped += await launcher.down(directory, progress=print_progress, only_own=only_own)
    for warning in warnings:
        click.echo(f"Warning: {warning}", err=True)
    return stopped


async def install_images(lab: Lab, driver: Driver, timeout_s: float | None) -> None:
    """Copy the images of the VMs that a lab was created with, unless that is done. Raises Failure."""
    if not lab.real_vms:
        return
    from orchestrator.disks import images
    from orchestrator.observe.observer import Observer
    from orchestrator.observe.obstacles import Blocked

    with contextlib.suppress(Blocked):  # `_settle` reports it
        async with Observer(driver) as observer:
            await images.install(observer, lab, print_progress, await timeout_or_default(timeout_s, driver))


async def _settle(driver: Driver, timeout_s: float) -> tuple[Snapshot, list[Blocked]]:
    """Wait until a lab and its guest clusters are as healthy as they can become without an operator.

    Return the lab's snapshot, and the obstacles of each cluster that has any. Raises Failure as `Observer.until` does.
    """
    from orchestrator.observe.observer import Observer
    from orchestrator.observe.obstacles import Blocked, remaining, remaining_in_guests
    from orchestrator.operate.nested.drivers import nested_drivers
    from orchestrator.operate.storage.unused_data import with_unused_data

    snapshots: list[Snapshot] = []
    blocked = []
    clusters: list[Driver] = [driver, *nested_drivers(driver)]
    for cluster in clusters:
        obstacles = remaining if cluster is driver else remaining_in_guests(snapshots[0])
        try:
            async with Observer(cluster) as observer:
                snapshots.append(await observer.until_healthy(timeout_s, obstacles=obstacles))
        except Blocked as error:
            snapshots.append(error.snapshot)
            blocked.append(error)
            if not _only_idle_nodes(error):  # a guest cluster may lack the VMs that it needs
                break
    async with Observer(driver) as observer:
        return await with_unused_data(observer, snapshots[0]), blocked


def _only_paused(blocked: Blocked) -> bool:
    """Return True if the only obstacles are paused nodes. Like an offline VM, they are an operator's choice."""
    return set(blocked.obstacles) <= {node.name for node in blocked.snapshot.nodes if node.state is NodeState.PAUSED}


def _only_idle_nodes(blocked: Blocked) -> bool:
    """Return True if the only obstacles are paused or quarantined nodes, so that every VM is served."""
    nodes = blocked.snapshot.nodes
    idle = {node.name for node in nodes if node.state is NodeState.PAUSED or node.status is NodeStatus.QUARANTINED}
    return set(blocked.obstacles) <= idle


def _print_summary(
    lab: Lab, snapshot: Snapshot, addresses: Addresses, options: str = "", more: Sequence[str] = ()
) -> None:
    """Print what runs now, which includes the VMs that were added since the lab was created."""
    from model.status.redundancy import warning_line
    from model.status.unregistered import registration_note
    from orchestrator.driver.driver import describe_address
    from orchestrator.observe.snapshot import unverified_note

    running = {name for node in snapshot.replies for name in snapshot.running(node)}
    groups = [group for group in snapshot.definition.groups if group.name in running]
    off = len(snapshot.definition.groups) - len(groups)
    vms = [group.name for group in groups if not group.resources]
    roles = f", {count(len(groups) - len(vms), 'role')}" if len(groups) > len(vms) else ""
    online = f"{count(len(vms), 'VM')}{roles} online" + (f", {off} offline" if off else "")
    cluster = snapshot.definition
    hosts = count(len(lab.nodes), "node")
    if cluster.bare:
        hosts = f"{count(len(lab.nodes), 'host')} without a cluster"
    elif cluster.record.name:
        hosts = f"cluster {cluster.name} with {count(len(lab.nodes) - len(snapshot.outside()), 'node')}"
    click.echo(f"{lab.name} is up: {hosts}, {online}.")
    nested = {node.name for inner in lab.nested for node in inner.nodes}
    addresses = addresses.for_users(snapshot.definition)
    for vm in vms[:8]:
        group, address = snapshot.group(vm), addresses.of(vm)
        owner = snapshot.node_name(group.owner) if group is not None else "-"
        serving = ", a guest node" if vm in nested else f", serving http://{address}/" if address else ""
        if guest_ports := addresses.ports_of(vm):
            serving = f", at {describe_address(address, guest_ports)}"
        click.echo(f"  {vm} on {owner}{serving}")
    if len(vms) > 8:
        click.echo(f"  ... and {len(vms) - 8} more: hvc status")
    for floating in addresses.floating:
        if published := addresses.ports_of(floating.address):
            click.echo(f"  floating address {floating.name}, at {describe_address(None, published)}")
    if note := unverified_note(snapshot.unverified(), "  "):
        click.echo(note)
    if note := registration_note(cluster, "  "):
        click.echo(note)
    for note in snapshot.unused_data:
        click.echo(f"  {note}")
    first = snapshot.group(vms[0]) if vms else None
    target = snapshot.node_name(first.owner) if first is not None else lab.nodes[0].name
    if warning := warning_line(snapshot):
        click.echo(f"  {warning}", err=True)
    print_guest_clusters(lab, options)
    for line in more:
        click.echo(f"  {line}")
    print_not_emulated(lab)
    steps = "hvc cluster test; hvc add cluster Cluster1" if cluster.bare else f"hvc kill {target}; hvc log"
    click.echo(f"Try{', each with' if options else ''}{options}: hvc status; {steps}; hvc down")


@click.command()
@click.option("--purge", is_flag=True, help="Also delete the lab's data and logs.")
@click.option("--turn-off", is_flag=True, help="Cut the power of VMs with an image instead of shutting them down.")
@lab_options
def down(purge: bool, turn_off: bool, selector: LabSelector) -> None:
    """Stop all processes of a lab.

    The guests of VMs with an image are shut down first, and boot again at the next `hvc up`. A guest is turned off,
    with a warning, if it takes more than 30 s or its offline_action is turn-off. --purge does not wait for guests.

    The lab's data is kept for the next `hvc up` unless you pass --purge. To purge a stopped lab, name it with --lab, or
    run the command in the directory that contains its lab.toml. To purge the lab of another folder, name it too.
    To purge a lab in containers, always add --compose.

    \b
    hvc down
    hvc down --purge --lab TWO
    hvc down --purge --compose
    """
    from orchestrator.launch import launcher

    # If --purge implied the project, repeating the command for a local lab would delete a second lab.
    if purge and selector.lab is None and selector.implied_projects:
        remedy = "to delete the project's data, add --compose; for a local lab, add --lab NAME"
        raise Failure(Exit.USAGE, "this folder's lab runs in containers; nothing was deleted", remedy)
    if selector.compose or (not purge and selector.uses_compose):
        from . import containers

        containers.stop(selector, purge=purge, turn_off=turn_off)
        return
    directory = selector.directory(stopped=purge)
    if directory.hosts is not None:
        remedy = f"stop the host lab instead: `hvc down --lab {directory.hosts.name}`"
        raise Failure(Exit.REFUSED, f"{directory.name} runs in VMs of lab {directory.hosts.name!r}", remedy)
    if purge and selector.lab is None:
        _require_intended(directory)
    if not purge and not directory.is_started and not marked(directory.path):
        remedy = "remove its data with `hvc down --purge`, or start it with `hvc up`"
        raise Failure(Exit.NOT_FOUND, f"lab {directory.name!r} is not running", remedy)
    if not (purge or turn_off):
        _require_guests_reachable(directory)
    if purge:
        stopped = asyncio.run(launcher.down(directory, purge, print_progress))
    else:
        stopped = asyncio.run(_stop_lab(directory, turn_off=turn_off))
    data = "gone" if purge else f"in {directory.path}"
    click.echo(f"{directory.name} is down ({count(stopped, 'process', 'processes')} stopped); its data is {data}.")
    try:
        stored.check_format(directory)
    except Unreadable as error:
        click.echo(f"This version cannot start it again: {error}", err=True)


def _require_guests_reachable(directory: LabDir) -> None:
    """Raise Failure (REFUSED) if another version runs a lab with real VMs, whose guests this one cannot shut down."""
    try:
        stored.require_own_processes(directory)
    except Failure:
        if directory.accelerator.exists() and marked(directory.path):
            raise unreachable_guests(f"lab {directory.name!r}", f"--lab {directory.name}") from None


def _require_intended(directory: LabDir) -> None:
    """Raise Failure (USAGE) unless it is clear that `--purge` without `--lab` refers to this lab.

    It is clear if ./lab.toml describes this lab, or if this lab is running and ./lab.toml does not describe another lab
    that has stored data. It is never clear for the lab of another folder, or of another file with the same name.
    """
    try:
        local_name = read_lab(Path(DEFAULT_LAB)).name
    except Failure:
        local_name = None
    by_name = f"to delete that lab's data, name it: `hvc down --purge --lab {directory.name}`"
    owner = ownership.load(directory.path, by_name) or folder_labs.owner_of(directory)
    if owner is not None:
        only_shares_name = local_name == directory.name and not owner.is_file(Path(DEFAULT_LAB))
        if only_shares_name or not folder_labs.is_of_folder(owner, Path()):
            raise Failure(Exit.USAGE, f"lab {directory.name!r} belongs to {owner}; nothing was deleted", by_name)
    elif directory.has_data and not directory.is_started:
        raise Failure(Exit.USAGE, f"lab {directory.name!r} has not recorded its file; nothing was deleted", by_name)
    if local_name == directory.name:
        return
    if local_name is not None and LabDir(directory.path.with_name(local_name)).has_data:
        text = f"{DEFAULT_LAB} describes lab {local_name!r}, but the running lab is {directory.name!r}"
        raise Failure(Exit.USAGE, text, "use --lab NAME to choose which lab to remove")
    if not directory.is_started:
        raise Failure(
            Exit.USAGE,
            "no lab is running",
            f"to remove a stopped lab, name it: `hvc down --purge --lab {directory.name}`",
        )
