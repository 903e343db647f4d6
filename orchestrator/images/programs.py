"""Run the programs that build an image."""

import os
import shutil
import subprocess
from pathlib import Path
from typing import Final

from model.errors import Exit, Failure

PACKAGES: Final = {
    "fakeroot": "fakeroot",
    "mcopy": "mtools",
    "mke2fs": "e2fsprogs",
    "mmdebstrap": "mmdebstrap debian-archive-keyring",
    "qemu-img": "qemu-utils",
    "syslinux": "syslinux",
}
"""The programs that a build needs, and their Debian packages."""
ERROR_LINES: Final = 15


def _search_path() -> str:
    return f"{os.environ.get('PATH', os.defpath)}:/usr/sbin:/sbin"  # users lack these on Debian


def missing_packages() -> list[str]:
    """Return the Debian packages of the programs that a build needs and this machine lacks."""
    return [package for program, package in PACKAGES.items() if shutil.which(program, path=_search_path()) is None]


def require_installed() -> None:
    """Raise Failure with the install command unless this machine can build images."""
    if missing := missing_packages():
        text = "building an image needs programs that are not installed"
        raise Failure(Exit.REFUSED, text, f"on Debian or Ubuntu: `sudo apt install {' '.join(missing)}`")


def run(goal: str, *command: str | Path, folder: Path | None = None, given: bytes = b"") -> bytes:
    """Run a program in `folder` with the input `given`, and return its output. Raises Failure "cannot `goal`"."""
    environment = os.environ | {"PATH": _search_path()}
    done = subprocess.run(command, cwd=folder, input=given, env=environment, capture_output=True, check=False)
    if done.returncode:
        # Docker's legacy builder prints the failed step's messages on standard output.
        output = b"" if b"\0" in done.stdout else done.stdout
        lines = (output + done.stderr).decode(errors="replace").strip().splitlines()[-ERROR_LINES:]
        raise Failure(Exit.FAILED, "\n".join([f"cannot {goal}; {command[0]} reports:", *lines]))
    return done.stdout
