"""The optional programs. A test declares them with `pytest.mark.needs(NAME, ...)`, and is skipped if one is missing."""

import functools
import os
import re
import shlex
import shutil
import subprocess
from collections.abc import Callable
from typing import Final, NamedTuple

import pytest

from model.errors import Failure
from orchestrator.images import programs as image_programs
from runtime.process import qemu
from tests.san.iscsi import libiscsi
from tools.spec.check import compiler

MORE_FOLDERS: Final = ("/usr/sbin", "/sbin", "/opt/pwsh/bin")
"""tests/conftest.py adds these to PATH. Debian's users lack the first two, and .ci/run puts PowerShell in the last."""
CHROMIUM: Final = shutil.which("chromium") or shutil.which("chromium-browser") or shutil.which("google-chrome")
WINE: Final = shlex.split(os.environ.get("HVC_WINE", "wine"))
MIN_WINE: Final = 10
EARLIER_COMMIT: Final = "74395871"
"""The build whose compose projects the tests upgrade."""
IMAGE_BUILDER: Final = (qemu.PROGRAM, *image_programs.PACKAGES)
"""The programs that build an image and boot it."""


class OptionalProgram(NamedTuple):
    """How to get a program, and how to find it if it is not enough that PATH has its name."""

    remedy: str
    probe: Callable[[], bool] | None = None


def _output(*command: str) -> str | None:
    """Return what a command prints, or None if it is missing or fails."""
    if shutil.which(command[0]) is None:
        return None
    done = subprocess.run(command, input="", capture_output=True, text=True, timeout=120, check=False)
    return None if done.returncode else done.stdout


def _succeeds(*command: str) -> bool:
    return _output(*command) is not None


def _has_docker() -> bool:
    from tests.docker import engine  # chooses ports when imported, so it must wait for this worker's range

    return not engine.missing()


def _has_ovmf() -> bool:
    try:
        qemu.uefi_files()
    except Failure:
        return False
    return True


def _has_pester() -> bool:
    return _succeeds("pwsh", "-NoProfile", "-Command", "Import-Module Pester -MinimumVersion 5.0 -ErrorAction Stop")


def _has_wine() -> bool:
    version = re.search(r"wine-(\d+)", _output(*WINE, "--version") or "")
    return version is not None and int(version[1]) >= MIN_WINE


def _debian(packages: str, probe: Callable[[], bool] | None = None) -> OptionalProgram:
    return OptionalProgram(f"apt install {packages}", probe)


PROGRAMS: Final = {
    **{name: _debian(packages) for name, packages in image_programs.PACKAGES.items()},
    "7z": _debian("p7zip-full"),
    "azurite-blob": OptionalProgram("npm install --global azurite"),
    "cc": _debian("gcc libc6-dev", lambda: compiler() is not None),
    "chromium": _debian("chromium", lambda: CHROMIUM is not None),
    "curl": _debian("curl"),
    "docker": OptionalProgram("`docker info` and `docker compose version` must work", _has_docker),
    "git-history": OptionalProgram("git fetch --unshallow", lambda: _succeeds("git", "cat-file", "-e", EARLIER_COMMIT)),
    "iscsi-dd": OptionalProgram("build it from libiscsi's examples"),
    "iscsi-inq": _debian("libiscsi-bin"),
    "iscsi-ls": _debian("libiscsi-bin"),
    "iscsi-test-cu": _debian("libiscsi-bin"),
    "libiscsi": _debian("libiscsi7", libiscsi.installed),
    "mdir": _debian("mtools"),
    "micromamba": OptionalProgram("see https://mamba.readthedocs.io"),
    "mosquitto": _debian("mosquitto"),
    "ovmf": _debian("ovmf", _has_ovmf),
    "pester": OptionalProgram("pwsh -Command Install-PSResource Pester", _has_pester),
    "prometheus": _debian("prometheus"),
    "promtool": _debian("prometheus"),
    "pwsh": OptionalProgram("conda install -c conda-forge powershell"),
    "qemu-img": _debian("qemu-utils qemu-block-extra"),
    "qemu-io": _debian("qemu-utils qemu-block-extra"),
    "qemu-system-x86_64": _debian("qemu-system-x86"),
    "spin": _debian("spin"),
    "tofu": OptionalProgram("conda install -c conda-forge opentofu"),
    "vhdiinfo": _debian("libvhdi-utils"),
    "wine": OptionalProgram(f"install Wine {MIN_WINE} or newer, or set HVC_WINE to its command", _has_wine),
    "winrm-fs": OptionalProgram("gem install winrm winrm-fs", lambda: _succeeds("ruby", "-rwinrm-fs", "-e", "")),
    "wrk": _debian("wrk"),
}


@functools.cache
def is_installed(name: str) -> bool:
    """Return True if this machine has one of the PROGRAMS."""
    probe = PROGRAMS[name].probe
    return shutil.which(name) is not None if probe is None else probe()


def needed_by(item: pytest.Item) -> set[str]:
    """Return the programs that a test declares."""
    names = set[str]()
    for marker in item.iter_markers("needs"):
        names.update(marker.args)
    return names


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Skip a test that needs a missing program, before its fixtures start."""
    names = needed_by(item)
    if unknown := names - PROGRAMS.keys():
        pytest.fail(f"add {', '.join(sorted(unknown))} to PROGRAMS in tests/programs.py", pytrace=False)
    for name in sorted(names):
        if not is_installed(name):
            pytest.skip(f"needs {name} ({PROGRAMS[name].remedy})")
