"""Labs in containers: the work of `hvc new compose`, `hvc up --compose` and `hvc down --compose`."""

import asyncio
import contextlib
import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import click

from frontends.cli.terminal.examples import EXAMPLES
from frontends.cli.terminal.new_file import write_new
from frontends.cli.terminal.options import LabSelector, progress
from model.changes.version import LabVersion
from model.errors import Exit, Failure
from model.formats.version import FORMAT, OTHER_VERSION
from model.lab.lab import Lab
from model.values import replace
from orchestrator.driver import applied as records
from orchestrator.driver import compose, compose_projects, project_record, stored
from orchestrator.driver.applied import AppliedLab, EditedLab
from orchestrator.driver.compose import Compose
from orchestrator.driver.compose_projects import run_docker
from orchestrator.driver.driver import Addresses
from orchestrator.driver.engine import PROJECT, SERVICE
from orchestrator.driver.state import ProcessState
from orchestrator.driver.state_home import state_home
from orchestrator.launch import (
    compose_file,
    compose_folder,
    container_image,
    container_mounts,
    container_ports,
    grants,
    project_ownership,
    unrecorded,
)
from orchestrator.launch.compose_file import ComposeOptions
from orchestrator.observe.observer import Observer
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate.nested.drivers import nested_drivers
from orchestrator.operate.storage.unused_data import with_unused_data
from orchestrator.operate.vms.guest_power import power_cuts_at_stop, shut_down_guests
from orchestrator.trust import remember, require

from .edits import (
    DISK_VARIABLE,
    EditRequest,
    UpReport,
    one_at_a_time,
    outdated_compose_file,
    unreachable_guests,
    upgrade_note,
)
from .host_access import container_digests, lab_request

_NOTE: Final = re.compile(r"^ *note: (.*)$", re.MULTILINE)


def own_copy(lab_file: Path, folder: Path) -> Path:
    """Return the lab file to mount. An example is copied to `folder`, where it can be edited and outlasts upgrades."""
    if not lab_file.is_relative_to(EXAMPLES):
        return lab_file
    copy = folder / lab_file.name
    if copy.exists():
        progress(f"using {copy} instead of the example")
    else:
        write_new(copy, lab_file.read_text(encoding="utf-8"), force=False)  # follows no dangling link
        copy.chmod(0o644)
        progress(f"copied the example to {copy}")
    return copy


def write_file(lab: Lab, options: ComposeOptions, *, force: bool) -> None:
    """Write a compose file or stack, and the monitoring files that it mounts. Raises Failure."""
    if options.output.resolve() == options.lab_file.resolve():
        raise Failure(Exit.USAGE, f"{options.output} is the lab file", "choose another name with --destination")
    if not options.swarm:
        container_mounts.require_access(options.lab_file)
    for mount in container_mounts.mounts_of(options.lab_file):
        container_mounts.require_access(mount.source, writable=mount.writable)
    write_new(options.output, compose_file.render(lab, options), force=force)
    remember(compose_folder.services_request(options.output))  # it stays usable after an edit of the lab file
    watch = options.lab_file.with_name("watch")
    if options.monitoring and not watch.exists():
        shutil.copytree(container_image.SOURCES / "compose" / "watch", watch)


def print_differences(lab: Lab) -> None:
    for text in compose_file.differences(lab):
        click.echo(f"  note: {text}", err=True)


def trusted_accesses(lab: Lab) -> str:
    """Return the text that passes the user's consent to the containers, or "" if the lab needs none."""
    return ",".join(sorted(container_digests(lab)))


def _find_file(lab: Lab, lab_file: Path, project: str) -> tuple[Path, str]:
    """Return the lab's compose file in the working folder, which may not exist yet, and its project."""
    file, found_project = compose_folder.choose(Path(), lab, lab_file, project)
    if found_project is None and file.exists():
        raise Failure(Exit.REFUSED, f"{file} is not for {lab_file}", "name another project with --project NAME")
    return file, found_project or project or lab.name.lower()


def _options_to_write(
    lab: Lab, lab_file: Path, file: Path, project: str, reservations: contextlib.ExitStack, *, fresh: bool
) -> ComposeOptions | None:
    """Return the options with which the compose file must be written, or None if it can stay.

    A file that the user has edited always stays. `definition` then says whether it fits.
    The ports of a new file stay reserved until `reservations` is closed.
    Raises Failure for a file that stays and is too old, before Compose stops the lab.
    """
    trusted_lab = trusted_accesses(lab)
    if not file.exists():
        offset = compose_file.free_offset(lab, reservations)
        return ComposeOptions(
            lab_file=lab_file, output=file, project=project, port_offset=offset, trusted_lab=trusted_lab
        )
    options = compose_folder.options_in(file, lab_file)
    if options is None or not compose_file.is_unchanged(file.read_text(encoding="utf-8", errors="replace")):
        if written_by := compose_folder.outdated_command(file):
            raise outdated_compose_file(written_by)
        return None
    ports = container_ports.published(lab, {} if fresh else options.ports)
    is_current = _takes_answers(file) and compose_folder.trusted_lab_in(file) == trusted_lab
    witness = lab.own_witness is not None or (options.witness and not fresh)
    if (
        is_current
        and (ports, witness) == (options.ports, options.witness)
        and compose_folder.has_parts(file, lab, lab_file)
    ):
        return None
    return replace(options, ports=ports, trusted_lab=trusted_lab, witness=witness)


def _takes_answers(file: Path) -> bool:
    """Return True if a compose file passes --disk to `ready`. One from before format 15 does not."""
    return DISK_VARIABLE.encode() in file.read_bytes()


def _record_of(lab: Lab, lab_file: Path, project: str, report: UpReport) -> AppliedLab | None:
    """Return a project's record, or None if it has no container or no data to read that from.

    Raises Failure if `definition` would refuse the volumes. By then, Compose would have stopped the running lab.
    """
    with tempfile.TemporaryDirectory(prefix="hvc-record-") as temporary:
        folder = Path(temporary, project_record.DEFINITION.parent.name)
        with contextlib.suppress(Failure):
            compose_projects.copy_out(project, project_record.DEFINITION.parent, Path(temporary))
        definition = folder / project_record.DEFINITION.name
        if not definition.exists():
            return None
        try:
            found_format = stored.check_project_format(definition, project)
            if found_format != FORMAT:
                report.note(upgrade_note(found_format))
            project_record.load(folder, stored.project_remedy(project))
            if not unrecorded.is_unrecorded(folder, found_format):
                return records.load(folder, stored.project_remedy(project))
            return unrecorded.record_of_project(
                LabVersion.of(container_mounts.as_in_containers(lab), lab_file.name), folder
            )
        except Failure as error:
            raise error.reworded(error.text.replace(str(folder), f"{project}_definition"), error.remedy) from None


async def _compare(
    lab: Lab, lab_file: Path, project: str, report: UpReport
) -> tuple[Compose | None, AppliedLab, EditedLab] | None:
    """Compare a lab file with a project's record, or return None if it has no container to read that from.

    The driver is None unless the whole lab runs and replies to this machine. Raises Failure for a refused edit.
    """
    driver = Compose(project)
    applied = _record_of(lab, lab_file, project, report)
    if applied is None:
        return None
    version = LabVersion.of(replace(lab, secure=applied.version.lab.secure), lab_file.name)
    edited = EditedLab.compare(applied, version, driver.initial_definition, adapt=container_mounts.as_in_containers)
    if not all(member.state is ProcessState.RUNNING for member in await driver.members()):
        return None, applied, edited
    try:
        async with Observer(driver) as observer:
            replies = (await observer.poll()).replies
    except Failure as error:
        if error.code != OTHER_VERSION:
            raise
        _require_no_guests(project)
        return None, applied, edited  # Compose replaces those containers
    return driver if replies else None, applied, edited


def _require_no_guests(project: str) -> None:
    """Raise Failure if a project that another version runs may have real VMs. This version cannot shut them down."""
    _, image = compose_projects.definition_container(project)
    if image == container_image.default_tag(qemu=True) or Compose(project).initial_definition.real_vms:
        raise unreachable_guests(f"the project {project}", f"--compose --project {project}")


def dry_run(lab: Lab, lab_file: Path, project: str, request: EditRequest, *, adopt: bool) -> None:
    """Print what `start` would do with an edited lab file. Raises Failure if the edit cannot be applied."""
    file, name = _find_file(lab, lab_file, project)
    project_ownership.check(name, lab_file, file, adopts=adopt)
    request.report.name = lab.name
    with contextlib.ExitStack() as reservations:
        options = _options_to_write(lab, lab_file, file, project, reservations, fresh=False)
    if options is not None:
        request.report.note(f"{file} would be written, and Compose would create the services that differ")

    async def preview() -> None:
        if (found := await _compare(lab, lab_file, name, request.report)) is None:
            request.report.edits = request.report.steps = None
            click.echo(f"The project {name} has no containers, so the lab file cannot be compared with it.")
        else:
            await request.preview(*found, None)

    asyncio.run(preview())


async def _check_edit(lab: Lab, lab_file: Path, project: str, request: EditRequest) -> None:
    """Print the plan for an edit before Compose changes any service, if the lab can be asked. Raises Failure."""
    driver, applied, edited = await _compare(lab, lab_file, project, request.report) or (None, None, None)
    if driver is None or applied is None or edited is None:
        request.report.edits = request.report.steps = None
    elif (plan := await request.plan(driver, applied, edited, None)) is not None:
        request.show(applied, edited, plan)


def start(
    lab: Lab,
    lab_file: Path,
    project: str,
    variables: Mapping[str, str],
    request: EditRequest,
    *,
    fresh: bool,
    adopt: bool,
    trust: bool,
) -> str:
    """Start a lab with `docker compose up`, which waits for `ready`, and return its project. Raises Failure."""
    file, name = _find_file(lab, lab_file, project)
    with contextlib.ExitStack() as held:
        options = _options_to_write(lab, lab_file, file, project, held, fresh=fresh)
        if request.answers and options is None and not _takes_answers(file):
            remedy = f'add {DISK_VARIABLE}: "${{{DISK_VARIABLE}:-}}" to the environment of its service `ready`'
            raise Failure(Exit.REFUSED, f"{file} cannot pass --disk to the lab", remedy)
        requests = compose_folder.trust_requests(file, lab, lab_file, is_replaced=options is not None)
        require(lab_request(lab_file, lab), *requests, consent=trust)
        run_docker("compose", "version", remedy="install Docker's Compose plugin")
        state_home().mkdir(mode=0o700, parents=True, exist_ok=True)
        # Two runs of Compose would remove each other's containers.
        held.enter_context(one_at_a_time(state_home(), f"project.{name}.lock"))
        project_ownership.check(name, lab_file, file, adopts=adopt, erases=fresh)
        if not fresh:
            asyncio.run(_check_edit(lab, lab_file, name, request))
        if options is not None:
            write_file(lab, options, force=True)
            progress(f"wrote {file}")
        written = compose_folder.options_in(file, lab_file)
        image = container_image.ensure(progress, qemu=bool(lab.real_vms) or (written is not None and written.qemu))
        if fresh:
            asyncio.run(compose.remove(name))
        elif adopt:
            project_ownership.adopt(name, lab_file, image)
        # Remembered consent says nothing about scripts that only the hosts' containers have.
        grants.update_project(name, image, lab.resources if trust else ())
        if not _compose_up(name, file, {**variables, "HVC_TRUSTED_LAB": trusted_accesses(lab)}, request):
            remedy = f"the reason is above; `hvc down --compose --project {name}` removes its containers"
            raise Failure(Exit.REFUSED, f"{lab.name} did not come up as its file describes it", remedy)
    return name


def _compose_up(project: str, file: Path, variables: Mapping[str, str], request: EditRequest) -> bool:
    """Run `docker compose up`, and print what its services report. Return True if it has succeeded."""
    files = ["-f", str(file)]
    if (override := compose_folder.override_of(file)).exists():
        files += ["-f", str(override)]
    if request.erase or request.answers:  # a container takes that consent only once
        run_docker("compose", "-p", project, *files, "rm", "--force", "ready")
    _remove_unfinished_replacements(project)
    since = f"--since={time.time():.3f}"
    command = ["docker", "compose", "-p", project, *files, "up", "--no-build"]
    environment = {**os.environ, **variables, **request.variables()}
    if compose_projects.compose_file_of(project) is not None:
        # Compose replaces every service that depends on a replaced one, unless these two are replaced on their own.
        # The next command reports any error.
        alone = [*command, "--no-deps", "--no-start", "permissions", "definition"]
        subprocess.run(alone, capture_output=True, env=environment, check=False)
    command.append("--detach")
    progress(shlex.join(command))
    if subprocess.call(command, stdout=sys.__stderr__, env=environment):
        progress(_logs(project, files, since, "definition", "ready"))
        exited = run_docker("compose", "-p", project, *files, "ps", "--status=exited", "--services").split()
        for service in sorted(set(exited) - {"definition", "ready"}):
            if reason := _logs(project, files, since, "--tail=1", service):
                progress(f"{service} has exited: {reason}")
        return False
    if request.report.steps is None:  # the plan was not printed here
        lines = _logs(project, files, since, "ready").splitlines()
        progress("\n".join(line for line in lines if not _NOTE.match(line)))
    request.report.note(*_NOTE.findall(_logs(project, files, since, "definition", "ready")))
    _remove_orphans(project, files)
    return True


def _remove_unfinished_replacements(project: str) -> None:
    """Remove the containers that an interrupted Compose has left under temporary names, which it needs again."""
    filters = (f"label={PROJECT}={project}", "status=created", f"name=^[0-9a-f]{{12}}_{project}-")
    if containers := run_docker("ps", "-aq", *(f"--filter={text}" for text in filters)).split():
        run_docker("rm", *containers)


def _logs(project: str, files: list[str], *arguments: str) -> str:
    command = ["docker", "compose", "--ansi=never", "-p", project, *files, "logs", "--no-log-prefix", *arguments]
    output = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False).stdout
    # Compose 2.26 starts each line with an escape sequence, even with --ansi=never.
    return click.unstyle(output.decode(errors="replace")).rstrip()


def _remove_orphans(project: str, files: list[str]) -> None:
    """Remove the containers of hosts that have left the file. Compose would stop them before they are drained."""
    services = run_docker("compose", "-p", project, *files, "--profile", "*", "config", "--services").split()
    listing = run_docker(
        "ps", "-a", f"--filter=label={PROJECT}={project}", "--format", f'{{{{.ID}}}} {{{{.Label "{SERVICE}"}}}}'
    )
    for line in listing.splitlines():
        container, _, service = line.partition(" ")
        if service not in services:
            progress(f"removing the container of {service}")
            run_docker("rm", "--force", container)


async def observe(project: str) -> tuple[Snapshot, Addresses, list[str]]:
    """Return a project's state, its addresses, and lines about its guests' roles and its console."""
    driver = Compose(project)
    async with Observer(driver) as observer:
        snapshot = await with_unused_data(observer, await observer.snapshot(retry=True))
    addresses = await driver.addresses()
    lines = []
    for nested in nested_drivers(driver):
        roles = (await nested.addresses()).as_published()
        lines += [f"{role} in {nested.definition.name}, serving http://{at}/" for role, at in roles.vms.items()]
    for console in (await driver.published("console")).values():
        link = f"docker compose -p {project} exec console hvc console --link"
        lines.append(f"console at {console}; `{link}` prints the login link")
    return snapshot, addresses, lines


def stop(selector: LabSelector, *, purge: bool, turn_off: bool) -> None:
    """Remove a project's containers, and with `purge` its volumes. Raises Failure."""
    project = selector.project_name()
    listed = next((found for found in compose_projects.listed() if found.name == project), None)
    has_data = bool(run_docker("volume", "ls", "--quiet", f"--filter=name=^{project}_array-data$").strip())
    if listed is None and not (purge and has_data):
        raise Failure(Exit.NOT_FOUND, f"no lab runs as the project {project!r}", "`hvc labs` lists the projects")
    if listed is not None:
        if selector.lab is not None and selector.lab.lower() != listed.clusters[0].lower():
            raise Failure(Exit.REFUSED, f"the hosts of project {project} are {listed.clusters[0]}", "omit --lab")
        if purge and not (selector.project or selector.lab):
            _require_of_this_folder(project, listed.compose_file)
    if purge:
        progress(f"removing the containers of {project}")
        asyncio.run(compose.remove(project))
    else:
        asyncio.run(_stop(project, turn_off=turn_off, running=listed is not None and listed.running > 0))
    kept = f"in Docker volumes until `hvc down --compose --purge --project {project}`"
    click.echo(f"{project} is down; its data is {'gone' if purge else kept}.")


def _require_of_this_folder(project: str, file: Path) -> None:
    """Raise Failure (USAGE) unless a project's compose file is in the working folder, and names its own lab file."""
    remedy = f"to delete its data, add --project {project}"
    if file.parent.resolve() != Path.cwd():
        raise Failure(Exit.USAGE, f"the project {project} was started from another folder, with {file}", remedy)
    # A refused `docker compose up` leaves this folder's containers on the volumes of another.
    lab_file = compose_folder.lab_file_of(file)
    if lab_file is None or not lab_file.is_file():
        raise Failure(Exit.USAGE, f"the lab file of the project {project} was not found", remedy)
    owner = project_ownership.owner_of(project, lab_file, remedy)
    if owner is not None and not owner.is_file(lab_file):
        raise Failure(Exit.USAGE, f"the project {project} belongs to {owner}; nothing was deleted", remedy)


async def _stop(project: str, *, turn_off: bool, running: bool) -> None:
    try:
        if running:
            async with Observer(Compose(project)) as observer:
                before = await observer.poll()
                if not turn_off:
                    await shut_down_guests(observer, progress)
                for warning in await power_cuts_at_stop(observer, before):
                    progress(f"Warning: {warning}")
    except Failure as error:  # a lab must stop even if its nodes cannot be queried
        if error.code != OTHER_VERSION:
            progress(f"Warning: running guests may have been turned off, not shut down: {error.text}")
        elif not turn_off:
            _require_no_guests(project)
    progress(f"removing the containers of {project}")
    await compose.docker(*compose.command_for(project), "down", limit_s=compose.DOWN_TIMEOUT_S)
