"""Find the labs that run as compose projects. This uses the `docker` command, so it works outside an event loop."""

import json
import shutil
import subprocess
import tempfile
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from model.errors import Exit, Failure

from . import folder_labs, project_record
from .engine import PROJECT, SERVICE
from .project_record import ProjectRecord

DEFINITION_SERVICE: Final = "definition"
"""The service that mounts the lab file and issues the credentials."""
TIMEOUT_S: Final = 60.0
LOOKUP_TIMEOUT_S: Final = 10.0
"""For a command that has not asked for Docker."""
_CLUSTERS_LABEL: Final = "hvcluster.clusters"
_START: Final = "start one with `hvc up --compose` or `docker compose up -d`"


@dataclass(frozen=True, slots=True, kw_only=True)
class ListedProject:
    """A project that has containers, of which `running` run. `clusters` names the lab and then its guest clusters."""

    name: str
    clusters: tuple[str, ...]
    compose_file: Path
    running: int
    is_accepted: bool = True
    """Whether `definition` has accepted the last start. If not, as in a copied folder, another lab may be running."""

    def has_cluster(self, lab: str | None) -> bool:
        """Return True if `lab` is None, or names one of its clusters as NAME or LAB/NAME."""
        return not lab or set(lab.lower().split("/")) <= set(map(str.lower, self.clusters))


def listed(timeout_s: float = TIMEOUT_S) -> list[ListedProject]:
    """Return the labs on the Docker engine, without the temporary ones of scenarios. Raises Failure."""
    labels = [f'{{{{.Label "{label}"}}}}' for label in (PROJECT, _CLUSTERS_LABEL, f"{PROJECT}.config_files")]
    template = "\t".join(["{{.State}}", "{{.Status}}", *labels])
    output = run_docker("ps", "-a", f"--filter=label={PROJECT}", "--format", template, timeout_s=timeout_s)
    rows = [line.split("\t", 4) for line in output.splitlines()]
    running = Counter(name for state, _, name, _, _ in rows if state in ("running", "paused"))
    found = {}
    for _, status, name, clusters, files in rows:
        if clusters:
            found[name] = ListedProject(
                name=name,
                clusters=tuple(clusters.split()),
                compose_file=_first_file(files),
                running=running[name],
                is_accepted=status.startswith("Exited (0)"),
            )
    return [found[name] for name in sorted(found)]


def _first_file(label: str) -> Path:
    """Return the first of the absolute paths that Compose has joined with commas. A path may contain one too."""
    return Path(label.partition(",/")[0])


def choose(projects: Sequence[ListedProject], lab: str | None, folder: Path) -> str:
    """Return the project that has the cluster `lab` (NAME or LAB/NAME). Raises Failure unless there is exactly one.

    Projects whose compose file is in `folder` are preferred, and then running ones. Beside a lab file, the project of
    another folder must be named.
    """
    matching = [project for project in projects if project.has_cluster(lab)]
    nearest = folder_labs.lab_folder(folder)
    own = _started_in(folder, matching) or _started_in(nearest or folder, matching)
    if matching and not own and not lab and nearest is not None:
        lines = ["no lab runs in containers for this folder"]
        lines += [f"the project {project.name} was started from {project.compose_file}" for project in matching]
        raise Failure(Exit.NOT_FOUND, "\n".join(lines), f"{_START}; or choose a project with --project NAME")
    matching = own or matching
    matching = [project for project in matching if project.running] or matching
    if not matching:
        text = f"no lab {lab!r} runs in containers" if lab else "no lab runs in containers"
        raise Failure(Exit.NOT_FOUND, text, _START)
    if len(matching) > 1:
        names = ", ".join(project.name for project in matching)
        raise Failure(Exit.USAGE, f"there are several compose projects: {names}", "choose one with --project NAME")
    return matching[0].name


def running_in(folder: Path) -> list[ListedProject]:
    """Return the running projects of a folder; none without a usable Docker. Raises Failure if the engine hangs."""
    try:
        projects = listed(LOOKUP_TIMEOUT_S)
    except Failure as error:
        if error.status is not Exit.TIMEOUT:
            return []
        text = f"cannot tell whether this folder's compose project runs: {error.text}"
        raise error.reworded(text, "add --compose to wait longer; or set HVC_COMPOSE=0 for a local lab") from None
    return [project for project in _started_in(folder, projects) if project.running and project.is_accepted]


def _started_in(folder: Path, projects: Sequence[ListedProject]) -> list[ListedProject]:
    return [project for project in projects if project.compose_file.parent.resolve() == folder]


def compose_file_of(project: str) -> Path | None:
    """Return the file that any project's containers were created from, or None if it has none. Raises Failure."""
    template = f'{{{{.Label "{PROJECT}.config_files"}}}}'
    files = run_docker("ps", "-a", f"--filter=label={PROJECT}={project}", "--format", template).splitlines()
    return _first_file(files[0]) if files else None


def definition_container(project: str) -> tuple[str, str]:
    """Return the id and the image of the container that read the lab file. Raises Failure."""
    filters = (f"--filter=label={PROJECT}={project}", f"--filter=label={SERVICE}={DEFINITION_SERVICE}")
    found = run_docker("ps", "-a", *filters, "--format", "{{.ID}} {{.Image}}").split()
    if not found:
        raise Failure(Exit.NOT_FOUND, f"compose project {project!r} has no `definition` container", _START)
    return found[0], found[1]


def copy_out(project: str, path: Path, folder: Path) -> None:
    """Copy a file or folder that the `definition` service wrote into `folder`. Raises Failure."""
    container, image = definition_container(project)
    remedy = f"see whether the lab file was accepted: `docker compose -p {project} logs definition`"
    try:
        run_docker("cp", f"{container}:{path}", str(folder), remedy=remedy)
    except Failure:
        # Docker mounts all that a container has before it copies, and the lab file may have moved since.
        mounts = json.loads(run_docker("inspect", "--format={{json .Mounts}}", container))
        volumes = [f"--volume={mount['Name']}:{mount['Destination']}" for mount in mounts if mount["Type"] == "volume"]
        reader = run_docker("create", "--pull=never", "--network=none", *volumes, image, "true").strip()
        try:
            run_docker("cp", f"{reader}:{path}", str(folder), remedy=remedy)
        finally:
            run_docker("rm", reader)


def read_record(project: str) -> ProjectRecord:
    """Return what a project was started with. Raises Failure."""
    with tempfile.TemporaryDirectory(prefix="hvc-record-") as folder:
        copy_out(project, project_record.DEFINITION.with_name(project_record.FILE), Path(folder))
        return project_record.load(Path(folder))


def run_docker(*arguments: str, remedy: str = "check that Docker is running", timeout_s: float = TIMEOUT_S) -> str:
    """Run a short `docker` command and return its output. Raises Failure."""
    if shutil.which("docker") is None:
        raise Failure(Exit.REFUSED, "docker is not installed", "install it, or use a local lab: `hvc up`")
    try:
        done = subprocess.run(["docker", *arguments], capture_output=True, text=True, timeout=timeout_s, check=False)
    except subprocess.TimeoutExpired:
        raise Failure(Exit.TIMEOUT, f"docker {arguments[0]} timed out after {timeout_s:g} s", remedy) from None
    if done.returncode:
        raise Failure(Exit.REFUSED, f"docker {arguments[0]}: {done.stderr.strip()}", remedy)
    return done.stdout
