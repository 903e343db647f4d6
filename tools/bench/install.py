"""Install hvcluster as docs/install.md says, without a lock file or a compiler, and use it.

Each Python is taken from PATH, or else from conda-forge with micromamba. pip needs a package index.
"""

import os
import shutil
import subprocess
import time
from pathlib import Path
from typing import Final

import click

from .harness import ROOT, BenchRun, Unavailable, entry, progress

SUPPORTED: Final = ("3.15",)
STEP_TIMEOUT_S: Final = 900
_PIP_INSTALL: Final = ("pip", "install", "--no-cache-dir")  # the cache may hold wheels that were compiled here
_LOG: Final = ROOT / "tests" / "analysis" / "explain" / "logs" / "owner-dies-disks-taken.log"
_CLIENT_TEST: Final = """
def test_vm_survives_host_failure(cluster):
    host = cluster.vm("D1").owner
    cluster.kill(host)
    assert cluster.wait_until_online("D1").owner != host
"""
_STEPS: Final = {
    "install": (*_PIP_INSTALL, str(ROOT)),
    "demo": ("hvc", "demo"),
    "explain": ("hvc", "explain", str(_LOG)),
    "extras": (*_PIP_INSTALL, f"{ROOT}[console,explain]", str(ROOT / "clients" / "python"), "pytest"),
    "client": ("pytest", "test_client.py"),
}


def _find_python(version: str, prefix: Path) -> str | None:
    """Return an interpreter of this version, installed in `prefix` if necessary, or None without micromamba."""
    python = shutil.which(f"python{version}")
    # pyenv has shims for inactive versions, and Debian packages ensurepip separately.
    if python and subprocess.call([python, "-c", "import ensurepip"], stderr=subprocess.DEVNULL) == 0:
        return python
    if shutil.which("micromamba") is None:
        return None
    create = ["micromamba", "create", "--yes", "--quiet", f"--prefix={prefix}", "--channel=conda-forge"]
    subprocess.run([*create, f"python={version}"], check=True, stdout=subprocess.DEVNULL, timeout=STEP_TIMEOUT_S)
    return str(prefix / "bin" / "python")


def _check(run: BenchRun, version: str, python: str) -> None:
    """Run the steps in a new virtual environment, outside the source tree, until one fails."""
    folder = run.folder / version
    subprocess.run([python, "-m", "venv", folder / "venv"], check=True, timeout=STEP_TIMEOUT_S)
    (folder / "test_client.py").write_text(_CLIENT_TEST, encoding="utf-8")
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("PYTHON", "HVC_"))}
    environment["XDG_STATE_HOME"] = str(folder / "state")
    environment |= {"PATH": str(folder / "venv" / "bin"), "CC": "no-compiler", "CXX": "no-compiler"}
    for name, step in _STEPS.items():
        progress(f"Python {version}: {' '.join(step)}")
        began_s = time.monotonic()
        done = subprocess.run(
            step, cwd=folder, env=environment, capture_output=True, text=True, timeout=STEP_TIMEOUT_S, check=False
        )
        if done.returncode:
            progress(done.stdout + done.stderr)
            run.problems.append(f"Python {version}: `{' '.join(step)}` ended with status {done.returncode}")
            return
        run.record(f"Python {version}", **{f"{name}_s": time.monotonic() - began_s})


@entry()
@click.option("--python", "versions", multiple=True, default=SUPPORTED, show_default=True, help="A version to check.")
def command(run: BenchRun, versions: tuple[str, ...]) -> None:
    missing = []
    for version in versions:
        python = _find_python(version, run.folder / f"python{version}")
        if python is None:
            missing.append(f"python{version}")
        else:
            _check(run, version, python)
    if missing and not run.problems:
        raise Unavailable(f"not installed: {', '.join(missing)}; put it or micromamba on PATH")
