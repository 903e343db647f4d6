"""Build the container image from the running hvcluster, which may be a checkout or an installed wheel."""

import hashlib
import os
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final

from model.errors import Exit, Failure
from orchestrator.driver.compose_projects import run_docker

from .launcher import Progress

SOURCES: Final = Path(__file__).resolve().parents[2]
"""The root of a checkout, or hvcluster/app of a wheel. Both have the Dockerfile."""
VARIABLE: Final = "HVC_IMAGE"
_CHECKSUMS: Final = "/opt/hvcluster/sources.sha256"
"""The Dockerfile lists its sources there, so an image has the list even if Compose or `docker build` made it."""
_BUILD_VARIABLES: Final = ("PYTHON_IMAGE", "PIP_INDEX_URL", "PIP_TRUSTED_HOST")


def default_tag(*, qemu: bool) -> str:
    """Return the image that a compose file uses unless HVC_IMAGE is set."""
    return "hvcluster:qemu" if qemu else "hvcluster:latest"


def ensure(progress: Progress, *, qemu: bool) -> str:
    """Build the image if it is missing or from other sources, and return its tag. Raises Failure.

    One in HVC_IMAGE is never replaced.
    """
    chosen = os.environ.get(VARIABLE)
    tag = chosen or default_tag(qemu=qemu)
    exists = bool(run_docker("image", "ls", "--quiet", tag).strip())
    if not exists or not (chosen or has_current_sources(tag)):
        progress(f"building the image {tag}, which takes a few minutes the first time")
        build(tag, qemu=qemu)
    return tag


def build(tag: str, *, qemu: bool) -> None:
    """Run `docker build`, with its progress on standard error. Raises Failure."""
    run_docker("version")
    files = _context()
    command = ["docker", "build", f"--tag={tag}"]
    command += [f"--build-arg={name}" for name in _BUILD_VARIABLES if os.environ.get(name)]
    command += ["--build-arg=WITH_QEMU=1"] if qemu else []
    with tempfile.TemporaryDirectory(prefix="hvc-image-") as folder:
        for name, content in files.items():
            copy = Path(folder, name)
            copy.parent.mkdir(parents=True, exist_ok=True)
            copy.write_bytes(content)
        if subprocess.call([*command, folder], stdout=sys.__stderr__):
            remedy = f"see Docker's output above; behind a mirror or proxy, set {' or '.join(_BUILD_VARIABLES)}"
            raise Failure(Exit.FAILED, f"the image {tag} could not be built", remedy)


def _context() -> dict[Path, bytes]:
    """Return the files that .dockerignore admits, by their paths in a checkout."""
    lines = (SOURCES / ".dockerignore").read_text(encoding="utf-8").splitlines()
    roots = {line[1:]: SOURCES / line[1:] for line in lines if line.startswith("!")}
    if not roots["hvcluster"].is_dir():  # the wheel has these two above the application
        roots["protos/hvcluster/v1"] = SOURCES.parent / "v1"
        roots |= {f"hvcluster/{file.name}": file for file in SOURCES.parent.glob("*.py")}
    files = {}
    for name, root in roots.items():
        for file in root.rglob("*") if root.is_dir() else [root]:
            if file.is_file() and file.suffix not in (".pyc", ".vhdx"):  # an example may have built its disk
                files[name / file.relative_to(root)] = file.read_bytes()
    return files


def has_current_sources(tag: str) -> bool:
    """Return True if an image was built from this hvcluster's files. A checkout may have more of them than a wheel."""
    try:
        listed = run_docker("run", "--rm", "--network=none", "--entrypoint=cat", tag, _CHECKSUMS)
    except Failure:  # the image has no list
        return False
    own = {f"{hashlib.sha256(content).hexdigest()}  ./{name.as_posix()}" for name, content in _context().items()}
    return own <= set(listed.splitlines())
