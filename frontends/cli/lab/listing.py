"""`hvc labs`: list the labs on this machine."""

import json
import shutil
from collections.abc import Iterator
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Literal

import click

from frontends.cli.terminal.options import json_option, state_option
from model.errors import Failure
from model.formats.counts import count
from orchestrator.driver import state as states
from orchestrator.driver import stored
from orchestrator.driver.folder_labs import owner_of
from orchestrator.driver.state import LabDir, ProcessState, Unreadable, process_state
from orchestrator.driver.state_home import state_home


@dataclass(frozen=True, slots=True)
class ListedLab:
    """A lab of local processes, which has a `directory`, or of containers, which has a `project`.

    `running` counts its processes or containers that run. `file` is the lab file, if it is known, or the compose file.
    """

    name: str
    state: Literal["running", "stopped", "unknown"]
    guest_clusters: tuple[str, ...]
    running: int | None = None
    processes: int | None = None
    file: str | None = None
    directory: str | None = None
    project: str | None = None
    tied_to_pid: int | None = None

    def summary(self) -> str:
        """Return the text that follows the lab's name."""
        if self.project is not None:
            state = f"running  {count(self.running, 'container')}" if self.running else "stopped"
            return f"{state}  {self.file}  --compose --project {self.project}"
        if self.state == "unknown":
            return f"unknown  its state file is damaged or from another version; data in {self.directory}"
        if self.processes is None:
            return f"stopped  data in {self.directory}  {self.file or ''}".rstrip()
        tied = f"  tied to pid {self.tied_to_pid}" if self.tied_to_pid else ""
        return f"{self.state}  {self.running} of {self.processes} processes  {self.file}{tied}"


@click.command()
@state_option
@click.option("--local", is_flag=True, help="Do not ask Docker for labs in containers.")
@json_option
def labs(state: Path | None, local: bool, as_json: bool) -> None:
    """List the labs on this machine, including those in containers.

    A stopped lab keeps its data for the next `hvc up`. Remove the data with `hvc down --purge --lab NAME`.
    """
    found = [_local_lab(directory) for directory in states.labs(state or state_home())]
    if not local and shutil.which("docker") is not None:
        found += _projects()
    if as_json:
        click.echo(json.dumps([asdict(lab) for lab in found], indent=2))
        return
    for lab in found:
        click.echo(f"{lab.name:<16} {lab.summary()}")
        for nested in lab.guest_clusters:
            click.echo(f"  {nested:<14} guest cluster in VMs of {lab.name}")


def _local_lab(directory: LabDir) -> ListedLab:
    name, path = directory.name, str(directory.path)
    nested = tuple(cluster.name for cluster in directory.nested_dirs())
    try:
        stored.check_format(directory)
        runtime = directory.load()
    except Unreadable:
        return ListedLab(name, "unknown", nested, directory=path)
    owner = owner_of(directory)
    file = None if owner is None else owner.path
    if runtime is None:
        return ListedLab(name, "stopped", nested, running=0, file=file, directory=path)
    alive = sum(process_state(process, runtime.boot) is not ProcessState.DEAD for process in runtime.processes)
    return ListedLab(
        name,
        "running" if alive else "stopped",
        nested,
        running=alive,
        processes=len(runtime.processes),
        file=file or "",
        directory=path,
        tied_to_pid=runtime.tied_to or None,
    )


def _projects() -> Iterator[ListedLab]:
    from orchestrator.driver import compose_projects

    try:
        projects = compose_projects.listed()
    except Failure as error:
        click.echo(f"Labs in containers are not listed: {error.text}", err=True)
        return
    for project in projects:
        yield ListedLab(
            project.clusters[0],
            "running" if project.running else "stopped",
            project.clusters[1:],
            running=project.running,
            file=str(project.compose_file),
            project=project.name,
        )
