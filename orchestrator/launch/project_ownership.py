"""Which lab file a compose project belongs to. The record is in the volume `definition`, so it outlasts `down`.

Compose tells a container nothing about its folder, and a variable that only `hvc up` sets would make Compose replace
the services. So a lab file is identified by the source of its mount: its path within its file system.
"""

import csv
import io
import os
import re
import shlex
from pathlib import Path
from typing import Final

from model.errors import Exit, Failure
from orchestrator.driver import compose_projects, ownership, project_record
from orchestrator.driver.compose_projects import run_docker
from orchestrator.driver.ownership import OwningFile

from . import compose_folder, container_image
from .launcher import silent

MOUNTED_FILE: Final = Path("/lab.toml")
_FOLDER: Final = project_record.DEFINITION.parent
_MOUNTS: Final = Path("/proc/self/mountinfo")
_ADOPT: Final = ("hvc", "compose", "adopt")


def mount_source(mounts: str, file: Path) -> str:
    """Return what is mounted at `file`, or its own path. `mounts` has the format of proc_pid_mountinfo(5)."""
    for line in mounts.split("\n"):
        match line.split(" "):
            case [_, _, _, source, target, *_] if target == str(file):
                source = source.removesuffix("//deleted")  # an editor has just replaced the file
                return re.sub(r"\\([0-7]{3})", lambda escape: chr(int(escape[1], 8)), source)
    return str(file.resolve())


def _mounted(file: Path) -> OwningFile:
    mounts = _MOUNTS.read_text(encoding="utf-8", errors="replace") if _MOUNTS.exists() else ""
    return OwningFile(mount_source(mounts, file))


def record_inside(file: Path, folder: Path) -> None:
    """In a container, make the mounted lab file the project's owner. Raises OSError."""
    ownership.save(folder, _mounted(file))


def check_inside(file: Path, folder: Path, project: str) -> None:
    """In a container, raise Failure (REFUSED) if the project belongs to another file than the mounted one."""
    adopt_and_start = (
        f"`docker compose -p {project} run --rm definition {shlex.join(_ADOPT)} && docker compose -p {project} up -d`"
    )
    owner = ownership.load(folder, f"if this is the project's own lab file, run {adopt_and_start}")
    mounted = _mounted(file)
    if owner is None or owner == mounted:
        return
    text = (
        f"the project {project} belongs to {owner}, not to {mounted}; its data was not changed\n"
        "if Compose has stopped that lab, start it again from its own folder\n"
        "do not run `docker compose down -v` here: Compose would delete that lab's data"
    )
    remedy = (
        f"for a separate lab, run `docker compose -p {_other_name(project, Path(mounted.path))} up -d`; "
        f"or, if this is that file in a new place, run {adopt_and_start}"
    )
    raise Failure(Exit.REFUSED, text, remedy)


def check(project: str, lab_file: Path, compose_file: Path, *, adopts: bool, erases: bool = False) -> None:
    """Raise Failure (REFUSED) if a project has the data of another lab file, or containers of another compose file."""
    started_from = compose_projects.compose_file_of(project)
    if started_from is not None and started_from.resolve() == compose_file.resolve():
        started_from = None
    up = ["hvc", "up", "--compose", str(lab_file), "--project"]
    separate = f"run `{shlex.join([*up, _other_name(project, lab_file.resolve())])}`"
    if _has_volume(project):
        if adopts:
            return
        adopt_command = shlex.join([*up, project, "--adopt"])
        last_file = None if started_from is None else compose_folder.lab_file_of(started_from)
        owner = owner_of(project, lab_file, f"if this is the project's own lab file, run `{adopt_command}`")
        if owner is None and started_from is not None:  # only the containers of an earlier version show the file
            owner = OwningFile(str(last_file or started_from))
        if owner is None and erases:
            raise ownership.unknown_owner(f"the project {project}", separate=separate, adopt=adopt_command)
        if owner is not None and not owner.is_file(lab_file):
            file = OwningFile(str(lab_file.resolve()))
            raise ownership.refusal(f"the project {project}", owner, file, separate=separate, adopt=adopt_command)
        if last_file != lab_file.resolve():  # any containers are from before a move, or from a refused start
            return
    if started_from is not None:
        remedy = f"for a separate lab, {separate}; or stop that one: `docker compose -p {project} down`"
        raise Failure(Exit.REFUSED, f"the project {project} was started from {started_from}", remedy)


def adopt(project: str, lab_file: Path, image: str) -> None:
    """Make a lab file the owner of a project, if that exists. `image` must be of this version. Raises Failure."""
    if _has_volume(project):
        _run_with_mounts(project, lab_file, image, *_ADOPT)


def owner_of(project: str, lab_file: Path, remedy: str) -> OwningFile | None:
    """Return the recorded owner of an existing project, for a comparison with `lab_file`.

    Raises Failure, with `remedy` if the record is damaged.
    """
    record = _FOLDER / ownership.FILE
    script = f"grep -aF ' {MOUNTED_FILE} ' {_MOUNTS}; if [ -e {record} ]; then printf '\\0'; cat {record}; fi"
    mounts, has_record, data = _run_with_mounts(project, lab_file, _any_image(), "sh", "-c", script).partition("\0")
    if not has_record:
        return None
    owner = ownership.decode(data.encode(), Path(_volume(project)), remedy)
    source = Path(mount_source(mounts, MOUNTED_FILE))
    return OwningFile(str(as_on_host(Path(owner.path), known_source=source, known_path=lab_file.resolve())))


def as_on_host(source: Path, *, known_source: Path, known_path: Path) -> Path:
    """Return the user's path for the source of a mount, assuming the file system of a file for which both are known."""
    while known_source.name and known_source.name == known_path.name:
        known_source = known_source.parent
        known_path = known_path.parent
    return known_path / source.relative_to(known_source) if source.is_relative_to(known_source) else source


def _other_name(project: str, lab_file: Path) -> str:
    return f"{project}-{re.sub('[^a-z0-9]', '', lab_file.parent.name.lower()) or 2}"


def _volume(project: str) -> str:
    return f"{project}_{_FOLDER.name}"


def _has_volume(project: str) -> bool:
    return bool(run_docker("volume", "ls", "--quiet", f"--filter=name=^{_volume(project)}$").strip())


def _run_with_mounts(project: str, lab_file: Path, image: str, *command: str) -> str:
    """Run a command in a container that sees the volume and the lab file as `definition` does."""
    bind = io.StringIO()
    csv.writer(bind).writerow(["type=bind", f"source={lab_file.resolve()}", f"target={MOUNTED_FILE}", "readonly"])
    mounts = (f"--mount={bind.getvalue().rstrip()}", f"--volume={_volume(project)}:{_FOLDER}")
    return run_docker("run", "--rm", "--pull=never", "--network=none", "--cap-drop=ALL", *mounts, image, *command)


def _any_image() -> str:
    """Return an image of any version of hvcluster. One is built only if the engine has none."""
    chosen = os.environ.get(container_image.VARIABLE)
    tags = [chosen] if chosen else [container_image.default_tag(qemu=qemu) for qemu in (False, True)]
    for tag in tags:
        if run_docker("image", "ls", "--quiet", tag).strip():
            return tag
    return container_image.ensure(silent, qemu=False)
