"""Finds the owner's credentials of a compose project, in one of its containers or from the host.

The `definition` service issues the credentials into volumes. Anyone who can use the Docker engine can read them.
"""

import atexit
import os
import shutil
import tempfile
from pathlib import Path
from typing import Final

from runtime.security.authority import OWNER
from runtime.security.credentials import FOLDER_VARIABLE, Credentials

from . import compose_projects, owner

ROOT: Final = "/credentials"
"""The mount point of a service's own credentials. The `definition` service has a folder for each service there."""


def inside() -> Credentials | None:
    """Return the credentials that this container was given, or None on the host. Raises Failure."""
    folder = os.environ.get(FOLDER_VARIABLE)
    return owner.load(Path(folder)) if folder else None


def copy_from(project: str) -> Credentials | None:
    """Copy the owner's credentials to a private folder, which is removed on exit. Raises Failure."""
    folder = Path(tempfile.mkdtemp(prefix="hvc-credentials-"))
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    compose_projects.copy_out(project, Path(ROOT, OWNER.name), folder)
    return owner.load(folder / OWNER.name)
