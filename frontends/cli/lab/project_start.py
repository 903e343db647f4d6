"""The work of the services `definition` and `ready`, which run at every `docker compose up`.

`definition` has no network, and all other services wait for it. So it never fails because of an edit: it leaves the
services as they were, and `ready` reports the reason. `ready` then applies an edit that `definition` has accepted.
`definition` fails itself, and leaves the volumes as they were, only in an upgrade (see `project_upgrade`) and for
another lab file than the project's own (see `project_ownership`).
"""

import contextlib
import csv
import os
import socket
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from frontends.cli.terminal.options import HEALTHY_TIMEOUT_S
from model.changes.keys import HOSTS
from model.changes.version import LabVersion
from model.errors import Exit, Failure
from model.formats import upgrades
from model.formats.version import FORMAT
from model.lab import first_start
from model.lab.lab import Lab
from model.values import Value, replace
from orchestrator.driver import applied as records
from orchestrator.driver import project_record, stored
from orchestrator.driver.applied import AppliedLab, EditedLab
from orchestrator.driver.project_record import PortUser, ProjectRecord
from orchestrator.images.disk_sizes import with_image_disks
from orchestrator.launch import (
    compose_file,
    container_configs,
    container_credentials,
    container_mounts,
    container_ports,
    launcher,
    project_ownership,
    project_upgrade,
    unrecorded,
)
from orchestrator.trust import require
from orchestrator.waiting import reporting
from runtime.process import container_health, durable_files

from .edits import DISK_VARIABLE, ERASE_VARIABLE, EditRequest, one_at_a_time, print_progress, upgrade_note
from .host_access import container_digests, lab_request
from .lab_files import print_not_emulated, read_lab
from .setup import install_images, until_served

if TYPE_CHECKING:
    from orchestrator.driver.driver import Driver
    from orchestrator.observe.snapshot import Snapshot

CHECKED_FILE: Final = "checked.json"
ERASE_FILE: Final = "erase-used"
OPTIONS_HINT: Final = (
    f"with Compose alone, the variables {ERASE_VARIABLE} and {DISK_VARIABLE} take the values of --erase and --disk: "
    f"`docker compose rm -f ready && {ERASE_VARIABLE}=DISK,DISK docker compose up -d`"
)


class CheckedFile(Value):
    """What `definition` has made of the lab file: the version that it has accepted, or else its error."""

    version: LabVersion | None = None
    status: int = Exit.OK
    text: str = ""
    remedy: str = ""


@dataclass(frozen=True)
class ComposeFile:
    """What the compose file or stack tells `definition`. `parts` and `ports` are None if it lists none."""

    lab_file: Path
    parts: str | None
    ports: str | None
    regenerate: str
    trust: bool
    trusted_lab: str | None
    swarm: bool

    def read(self, *, was_secure: bool) -> Lab:
        """Return the lab if it is valid and trusted, and if the compose file fits it. Raises Failure."""
        remedy = "run `hvc up --compose`, which writes the compose file again"
        try:
            lab = read_lab(self.lab_file, edit=container_mounts.relocate)
        except Failure as error:  # such as a witness's folder that is not mounted
            raise Failure(error.status, error.text, error.remedy or f"if it names a new path, {remedy}") from None
        request = lab_request(self.lab_file, lab)
        trusted = set(self.trusted_lab.split(",")) if self.trusted_lab else set()
        # Before format 15, a compose file had the fingerprint of the whole lab file.
        consent = self.trust or container_digests(lab) <= trusted or request.fingerprint in trusted
        require(request, consent=consent, how=f"run `hvc up --compose --trust`, or `{self.regenerate} --trust`")
        if self.parts is not None:
            needed = compose_file.parts_of(lab, self.lab_file, swarm=self.swarm)
            compose_file.require_parts(needed, self.parts.split(","), f"{remedy}, or `{self.regenerate}`")
        print_not_emulated(lab)
        return launcher.secured(lab, requested=was_secure and not os.environ.get(launcher.SECURE_VARIABLE))

    def listed_ports(self) -> dict[PortUser, int]:
        return container_ports.parse_ports(self.ports or "")

    def require_first_ports(self, lab: Lab) -> None:
        """Raise Failure unless the ports follow the order of the lab file, as they did before format 13."""
        first = project_record.first_ports(lab)
        for (cluster, name), port in self.listed_ports().items():
            if first.get(cluster, {}).get(name, port) != port:
                text = f"the compose file would give {name} another port, because it was written for an edited lab file"
                raise Failure(Exit.REFUSED, text, f"delete the compose file, and run `{self.regenerate}`")


def _was_secure(root: Path | None) -> bool:
    return root is not None and container_credentials.are_secure(root)


def _prepare_services(lab: Lab, record: ProjectRecord, root: Path | None) -> None:
    if root is not None:
        container_credentials.issue(root, record, secure=lab.secure)
    if lab.witness_directory is not None:
        launcher.make_share(lab.witness_directory, record.cluster.id)
    container_configs.make_nested_folders(record)


def create_project(file: ComposeFile, definition: Path, root: Path | None) -> ProjectRecord:
    """Write all that a new project needs. `root` is the folder for the credentials. Raises Failure."""
    lab = file.read(was_secure=_was_secure(root))
    sized = with_image_disks(lab)
    first_start.require_space(sized)
    stored.save_project_format(definition)
    record = project_record.record_of(sized)
    if file.ports is not None:
        record = replace(record, ports=container_ports.of_switches(lab, file.listed_ports(), None))
    _prepare_services(lab, record, root)
    applied = AppliedLab.created(LabVersion.of(lab, file.lab_file.name))
    project_ownership.record_inside(file.lab_file, definition.parent)
    records.save(definition.parent, applied)
    _save_checked(definition, CheckedFile(applied.version))
    has_data = container_configs.array_has_catalogs()
    container_configs.save(
        lab, definition.parent, definition.absolute(), swarm=file.swarm, has_data=has_data, record=record
    )
    return record


def resume_project(file: ComposeFile, definition: Path, root: Path | None, project: str) -> ProjectRecord:
    """Configure the services of a project with data for its lab file, if that can be applied. Raises Failure."""
    folder = definition.parent
    found_format = stored.check_project_format(definition, project)
    project_ownership.check_inside(file.lab_file, folder, project)
    earlier = project_record.load(folder, stored.project_remedy(project))
    with contextlib.ExitStack() as stack:
        try:
            stack.enter_context(one_at_a_time(folder))
        except Failure:  # `docker compose start` during an `up`
            return earlier
        is_unrecorded = unrecorded.is_unrecorded(folder, found_format)
        applied = None if is_unrecorded else records.load(folder, stored.project_remedy(project))
        try:
            lab = file.read(was_secure=_was_secure(root))
            version = LabVersion.of(lab, file.lab_file.name)
            if applied is None:
                applied = unrecorded.record_of_project(version, folder)
                unrecorded.require_no_saved_guests(container_configs.ARRAY_FOLDER)
                file.require_first_ports(lab)
            edited = EditedLab.compare(applied, version, earlier.cluster, container_mounts.relocate)
        except Failure as error:
            if found_format != FORMAT:  # the services cannot start with the configuration of another version
                raise
            click.echo(f"The services keep their configuration, because {error}", err=True)
            _save_checked(definition, CheckedFile(None, error.status, error.text, error.remedy))
            return earlier
        applied = applied.with_processes_for(edited.version.lab, earlier.definitions[HOSTS])
        ports = container_ports.of_switches(edited.version.lab, file.listed_ports(), earlier.ports)
        if found_format != FORMAT:
            has_run = container_health.exemptions_file(definition).exists()
            project_upgrade.require_readable_array(project, has_run=has_run)
            click.echo(f"  note: {upgrade_note(found_format)}", err=True)
            project_upgrade.keep_earlier_files(folder, project)
        project_ownership.record_inside(file.lab_file, folder)
        records.save(folder, applied)
        stored.save_project_format(definition)
        record = container_configs.save_edited(applied, earlier, ports, definition)
        _prepare_services(applied.process_lab, record, root)
        _save_checked(definition, CheckedFile(edited.version))
        return record


def _save_checked(definition: Path, checked: CheckedFile) -> None:
    durable_files.write(definition.with_name(CHECKED_FILE), records.encode(checked))


def take_choices(folder: Path) -> EditRequest:
    """Return the request with HVC_ERASE and HVC_DISK, but only at this container's first start.

    The variables stay in the container, and must not allow what a later `docker compose start` finds in the lab file.
    """
    request = EditRequest(_listed_in(ERASE_VARIABLE), _listed_in(DISK_VARIABLE))
    if not request.erase and not request.answers:
        return request
    used_by, container = folder / ERASE_FILE, socket.gethostname().encode()
    if used_by.exists() and used_by.read_bytes() == container:
        text = f"{ERASE_VARIABLE} and {DISK_VARIABLE} were for an earlier start of this container, and are ignored"
        click.echo(f"  note: {text}", err=True)
        return EditRequest()
    durable_files.write(used_by, container)
    return request


def _listed_in(variable: str) -> tuple[str, ...]:
    (values,) = csv.reader([os.environ.get(variable, "")])
    return tuple(filter(None, map(str.strip, values)))


async def finish_start(definition: Path, request: EditRequest, timeout_s: float | None) -> Snapshot:
    """Do the work of `ready`, and return the lab's state. Raises Failure."""
    from orchestrator.changes import lost_edits
    from orchestrator.changes.processes import ProjectProcesses
    from orchestrator.driver.in_container import InContainer

    driver: Driver = InContainer(definition)
    with reporting(print_progress), one_at_a_time(definition.parent):
        await project_upgrade.finish(definition.parent, HEALTHY_TIMEOUT_S)
        checked = upgrades.load(CheckedFile, definition.with_name(CHECKED_FILE).read_bytes())
        if checked.version is None:
            raise Failure(Exit(checked.status), checked.text, checked.remedy)
        applied = records.load(definition.parent)
        edited = EditedLab.since(applied, checked.version)
        await install_images(checked.version.lab, driver, timeout_s)
        try:
            plan = await request.plan(driver, applied, edited, timeout_s)
        except Failure as error:
            if error.code != records.EDIT_REFUSED:
                raise
            raise error.reworded(f"{error.text}\n({OPTIONS_HINT})", error.remedy) from None
        if plan is not None:
            driver = await request.apply_plan(ProjectProcesses(definition), driver, applied, edited, plan, timeout_s)
    snapshot = await until_served(driver, timeout_s)
    request.report.note(*await lost_edits.notes_on(driver, checked.version.lab))
    return snapshot
