"""The part of `hvc up` that applies an edited lab file, and prints its plan."""

import contextlib
import fcntl
import shlex
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from frontends.cli.terminal.options import timeout_or_default
from model.errors import Exit, Failure
from model.formats.counts import count
from model.formats.version import FORMAT, OTHER_VERSION
from orchestrator import safe_output
from orchestrator.driver import stored
from orchestrator.driver.state import LabDir, ProcessRole, ProcessState

if TYPE_CHECKING:
    from model.changes.version import LabVersion
    from model.lab.lab import Lab
    from orchestrator.changes.applying import LabPlan, LabProcesses
    from orchestrator.changes.present_disks import DiskChoices
    from orchestrator.driver.applied import AppliedLab, EditedLab
    from orchestrator.driver.driver import Addresses, Driver
    from orchestrator.driver.ownership import LabClaim
    from orchestrator.observe.snapshot import Snapshot

LOCK_FILE: Final = "applied.lock"
ERASE_VARIABLE: Final = "HVC_ERASE"
DISK_VARIABLE: Final = "HVC_DISK"
EDIT_CODES: Final = ("edit-refused", "edit-unfinished")
UNCHECKED: Final = "the steps are planned and checked when the cluster runs"
erase_option = click.option(
    "--erase",
    multiple=True,
    metavar="DISK",
    help="Erase this one disk if the lab file needs a new one or no longer has it (repeatable). Give the end of its "
    "path, or a VM that has no other disk.",
)
disk_option = click.option(
    "--disk",
    "answers",
    multiple=True,
    metavar="ENTRY=DISK",
    help="Say which kept disk a VM, or its further disk VM/NAME, stands for; `new` is an empty one (repeatable).",
)


def print_progress(text: str) -> None:
    safe_output.echo(safe_output.styled(f"  {text}", dim=True), err=True)


def upgrade_note(found_format: int) -> str:
    return f"starting the lab upgrades it from format {found_format} to {FORMAT}, which earlier versions refuse"


def outdated_compose_file(command: str) -> Failure:
    """Return the error for a compose file that another version has written with `command`."""
    # The files of early versions have another name for this option.
    words = ["--destination" if word in ("-o", "--output") else word for word in shlex.split(command)]
    remedy = f"run `{shlex.join(words)}` in the compose file's folder"
    return Failure(Exit.REFUSED, "another version of hvcluster wrote the compose file", remedy)


def unreachable_guests(lab: str, options: str) -> Failure:
    """Return the error for a lab with real VMs that another version runs. The `options` of `hvc down` select it."""
    text = f"another version of hvcluster runs {lab}, so this one cannot shut down its guests; nothing was changed"
    remedy = f"stop the lab with that version; or allow a power cut of any that run: `hvc down --turn-off {options}`"
    return Failure(Exit.REFUSED, text, remedy, code=OTHER_VERSION)


def _joined(values: tuple[str, ...]) -> str:
    return ",".join(f'"{value}"' if "," in value else value for value in values)


@dataclass
class UpReport:
    """The result of `hvc up --json`. None stands for something that this command could not find out."""

    name: str = ""
    edits: list[dict[str, Any]] | None = field(default_factory=list)
    steps: list[str] | None = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    groups: list[dict[str, Any]] | None = None

    def describe(self, snapshot: Snapshot, addresses: Addresses) -> None:
        """Add where each VM and role is."""
        addresses = addresses.for_users(snapshot.definition)
        self.groups = []
        for group in snapshot.groups:
            self.groups.append(
                {
                    "name": group.name,
                    "state": group.state.name.lower(),
                    "owner": snapshot.node_name(group.owner),
                    "address": addresses.of(group.name),
                    "ports": addresses.ports_of(group.name),
                }
            )

    def note(self, *texts: str) -> None:
        for text in texts:
            if text not in self.notes:
                self.notes.append(text)
                click.echo(f"  note: {text}", err=True)


@dataclass
class EditRequest:
    """The options of `hvc up` that concern an edit, and what has been printed about it."""

    erase: tuple[str, ...] = ()
    answers: tuple[str, ...] = ()
    dry_run: bool = False
    report: UpReport = field(default_factory=UpReport)
    is_shown: bool = False

    def choices(self) -> DiskChoices:
        """Return the values of --erase and --disk. Raises Failure (USAGE)."""
        from orchestrator.changes.present_disks import DiskChoices

        return DiskChoices.parse(self.erase, self.answers)

    def variables(self) -> dict[str, str]:
        """Return the variables that pass --erase and --disk to the service `ready`."""
        return {ERASE_VARIABLE: _joined(self.erase), DISK_VARIABLE: _joined(self.answers)}

    def has_work(self, applied: AppliedLab, edited: EditedLab) -> bool:
        """Return True unless the lab and its processes are as the file describes them."""
        from model.changes.states import EditFinished

        if edited.edits or self.erase or self.answers:
            return True
        return applied.state != EditFinished() or applied.has_rebuilt_image(edited.version)

    async def plan(
        self, driver: Driver, applied: AppliedLab, edited: EditedLab, timeout_s: float | None
    ) -> LabPlan | None:
        """Return the plan, or None if the lab is as its file describes it. Raises Failure."""
        if not self.has_work(applied, edited):
            return None
        from orchestrator.changes.applying import plan_lab

        return await plan_lab(driver, applied, edited, self.choices(), await timeout_or_default(timeout_s, driver))

    def show(self, applied: AppliedLab, edited: EditedLab, plan: LabPlan | None) -> None:
        """Print the edits with their lines, and the steps if there is a plan. A second call prints nothing."""
        from model.changes.edits import KeyLines
        from orchestrator.driver.applied import located

        if self.is_shown:
            return
        self.is_shown = True
        lines = KeyLines(edited.version)
        found = sorted(((lines.line(edit.key), edit) for edit in edited.edits), key=lambda pair: pair[0] or 0)
        self.report.edits = [{"line": line, "key": edit.pattern, "text": str(edit)} for line, edit in found]
        if found:
            click.echo(f"{count(len(found), 'edit')} since the lab file was last applied:")
        for _, edit in found:
            click.echo(f"  {located(edited.version, lines, edit.key)}: {edit}")
        if applied.unfinished.keys:
            click.echo("An earlier edit was not finished.")
        if plan is None:
            self.report.steps = None
            self.report.note(UNCHECKED)
            return
        self.report.steps = plan.steps()
        if self.report.steps:
            click.echo("\n  ".join(("Plan:", *self.report.steps)))
        self.report.note(*plan.notes)

    async def apply_plan(
        self,
        processes: LabProcesses,
        driver: Driver,
        applied: AppliedLab,
        edited: EditedLab,
        plan: LabPlan,
        timeout_s: float | None,
    ) -> Driver:
        """Print a plan and take its steps. Return a driver for the changed lab. Raises Failure."""
        from orchestrator.changes.applying import EditRun

        self.show(applied, edited, plan)
        timeout_s = await timeout_or_default(timeout_s, driver)
        run = EditRun(processes, edited, self.choices(), print_progress, timeout_s)
        driver = await run.run(plan)
        self.report.note(*run.notes)
        return driver

    async def preview(
        self, driver: Driver | None, applied: AppliedLab, edited: EditedLab, timeout_s: float | None
    ) -> None:
        """Print what an edit would do. Without the `driver` of a running lab, there is no plan. Raises Failure."""
        plan = None if driver is None else await self.plan(driver, applied, edited, timeout_s)
        if self.has_work(applied, edited):
            self.show(applied, edited, plan)
        else:
            click.echo("The lab file has not changed since it was last applied.")


@contextlib.contextmanager
def one_at_a_time(folder: Path, name: str = LOCK_FILE) -> Iterator[None]:
    """Keep other commands from applying an edit to the lab in `folder`. Raises Failure if one is doing so."""
    with (folder / name).open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            text = "another `up` is applying the lab file"
            raise Failure(
                Exit.REFUSED, text, "wait until it has finished, and try again", code="edit-refused"
            ) from None
        yield


class LocalEditor:
    """Applies the file of a local lab that may have data, and may be running."""

    def __init__(self, lab: Lab, file: Path, directory: LabDir, request: EditRequest, timeout_s: float | None) -> None:
        from model.changes.version import LabVersion

        self._version: LabVersion = LabVersion.of(lab, str(file))
        self._directory = directory
        self._request = request
        self._timeout_s = timeout_s
        self.report = request.report
        self.report.name = lab.name

    def _compare(self) -> tuple[AppliedLab, EditedLab]:
        from model.changes.keys import HOSTS
        from orchestrator.driver import applied as records
        from orchestrator.launch import launcher

        applied, initial = launcher.applied_lab(self._directory, self._version)
        return applied, records.EditedLab.compare(applied, self._version, initial[HOSTS])

    async def preview(self) -> None:
        """Do the work of --dry-run. Raises Failure if the edit cannot be applied."""
        from model.lab import first_start
        from orchestrator.driver.local import Local
        from orchestrator.launch import launcher

        launcher.require_startable(self._version.lab)
        if not self._directory.has_data:
            first_start.require_space(self._version.lab)
            click.echo(f"{self._version.lab.name} has no data yet, and would be created.")
            return
        applied, edited = self._compare()
        driver = None
        if launcher.is_running(self._directory):
            launcher.require_ports(edited.version.lab, self._directory)
            driver = Local(self._directory)
        self._note_upgrade()
        if not self._directory.applied.exists() and not edited.edits:
            click.echo(
                "The cluster is as its file describes it. The lab has no record of its ports and LUNs to compare."
            )
            return
        await self._request.preview(driver, applied, edited, self._timeout_s)

    def _note_upgrade(self) -> None:
        if (found := stored.check_format(self._directory)) != FORMAT:
            self.report.note(upgrade_note(found))

    async def can_continue(self, stop_lab: Callable[[LabDir], Awaitable[object]], claim: LabClaim) -> bool:
        """Return True if the lab runs, and its processes can stay. Raises Failure if the edit cannot be applied.

        Its dead processes are started. If the edit needs all processes to restart, the lab is stopped.
        """
        from model.changes import limits
        from orchestrator.driver.local import Local
        from orchestrator.launch import launcher

        directory = self._directory
        if not launcher.is_running(directory):
            if directory.has_data:
                self._compare()  # so that a refusal names the file as the user has written it
                self._note_upgrade()
            return False
        with await directory.lock():  # another `hvc up` may be starting the lab
            claim.check(directory)
            applied, edited = self._compare()
            stored.require_own_processes(directory)
            claim.record(directory)
        launcher.require_startable(self._version.lab)
        driver = Local(directory)
        if edited.edits:
            launcher.require_ports(edited.version.lab, directory)
        await _start_dead_processes(driver)
        if limits.WHOLE_LAB not in applied.restarts_for(edited.version.lab, driver.initial_definition):
            return True
        if driver.runtime.tied_to:
            text = f"the edit restarts the whole lab, which belongs to the command with pid {driver.runtime.tied_to}"
            raise Failure(Exit.REFUSED, text, "stop that command, and run it again", code="edit-refused")
        with one_at_a_time(directory.path):
            self._request.show(applied, edited, await self._request.plan(driver, applied, edited, self._timeout_s))
            await stop_lab(directory)
        return False

    async def apply(self, driver: Driver) -> Driver:
        """Apply the edit to the running lab, and return a driver for the result. Raises Failure."""
        applied, edited = self._compare()
        if not self._request.has_work(applied, edited):
            return driver
        from orchestrator.changes.processes import LocalProcesses

        with one_at_a_time(self._directory.path):
            applied, edited = self._compare()  # another command may have applied it just now
            plan = await self._request.plan(driver, applied, edited, self._timeout_s)
            if plan is None:
                return driver
            processes = LocalProcesses(self._directory)
            return await self._request.apply_plan(processes, driver, applied, edited, plan, self._timeout_s)

    async def note_lost_edits(self, driver: Driver) -> None:
        """Print how the settled lab differs from its file after a disaster. Raises Failure."""
        from orchestrator.changes import lost_edits
        from orchestrator.driver import applied as records

        self.report.note(*await lost_edits.notes_on(driver, records.load(self._directory.path).version.lab))


async def _start_dead_processes(driver: Driver) -> None:
    """Start what has died or was stopped, as `docker compose up` does. The storage and the brokers come first."""
    dead = [member for member in await driver.members() if member.state is ProcessState.DEAD and member.is_needed]
    for member in sorted(dead, key=lambda member: member.role in (ProcessRole.NODE, ProcessRole.SWITCH)):
        print_progress(f"starting {member.name}")
        await driver.start(member.name)
