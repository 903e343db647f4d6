"""Update the consent that a lab's nodes check, because they cannot read the user's own records."""

import tempfile
from collections.abc import Sequence
from pathlib import Path

from model.cluster.resources import ResourceDefinition
from orchestrator import trust
from orchestrator.driver import project_record
from orchestrator.driver.compose_projects import run_docker
from orchestrator.driver.state import LabDir
from runtime.security import consent


def _update(folder: Path, trusted: Sequence[ResourceDefinition], *, sees_scripts: bool) -> None:
    if consent.grant_files(folder):
        withdrawn_ns = trust.remembered_since_ns()
        consent.grant(folder, trusted, sees_scripts=sees_scripts)
        consent.withdraw(folder, before_ns=withdrawn_ns)


async def update_local(directory: LabDir, trusted: Sequence[ResourceDefinition]) -> None:
    """Renew the consent to `trusted`, and end any other that the user has withdrawn. Raises Failure or OSError."""
    for cluster in (directory, *directory.nested_dirs()):
        if consent.grant_files(cluster.path):
            with await directory.lock():
                _update(cluster.path, trusted, sees_scripts=True)


def update_project(project: str, image: str, trusted: Sequence[ResourceDefinition]) -> None:
    """Do as `update_local` in the volume of a compose project, which need not have containers."""
    volume = f"{project}_definition"
    if volume not in run_docker("volume", "ls", "--quiet").split():
        return
    inside = project_record.DEFINITION.parent
    container = run_docker("create", "--network=none", f"--volume={volume}:{inside}", image, "true").strip()
    try:
        with tempfile.TemporaryDirectory(prefix="hvc-consent-") as temporary:
            run_docker("cp", f"{container}:{inside}", temporary)
            folder = Path(temporary, inside.name)
            _update(folder, trusted, sees_scripts=False)
            copy_grants(folder, container)
    finally:
        run_docker("rm", "--volumes", container)  # named volumes stay


def copy_grants(folder: Path, container: str) -> None:
    """Copy the grants below `folder` to a container that has the volume `definition`. Raises Failure."""
    for file in consent.grant_files(folder):
        run_docker("cp", str(file), f"{container}:{project_record.DEFINITION.parent / consent.FOLDER}")
