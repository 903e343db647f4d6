"""Helpers for tests that need a Docker engine."""

import os
import shutil
import subprocess
from pathlib import Path

from runtime.process import ports
from tests.support.timing import patient

PREFIX = f"hvcluster-test-{os.getpid()}"
"""Begins the name of every project, so that test runs on one engine do not collide."""
ROOT = Path(__file__).parents[2]
VM_PORT, CONSOLE_PORT = ports.free(2)
FREE_PORTS = {"HVC_VM_PORT": str(VM_PORT), "HVC_ADDED_VM_PORTS": "", "HVC_CONSOLE_PORT": str(CONSOLE_PORT)}
"""The variables that let the projects of several test processes run side by side."""
IMAGE = os.environ.get("HVC_IMAGE", "hvcluster:latest")


def patient_lab(folder: Path) -> Path:
    """Write compose/lab.toml to `folder` with the tests' detection time, and return the file."""
    lab = folder / "lab.toml"
    lab.write_text(patient((ROOT / "compose" / "lab.toml").read_text()))
    lab.chmod(0o644)
    return lab


def missing() -> str:
    """Return why Docker tests cannot run here, or "" if they can."""
    if shutil.which("docker") is None:
        return "docker is not installed"
    for command in (["docker", "info"], ["docker", "compose", "version"]):
        done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
        if done.returncode:
            return f"`{' '.join(command)}` fails: {done.stderr.strip()[:200]}"
    return ""


def compose(project: str, *arguments: str, status: int = 0) -> str:
    """Run `docker compose`, assert its exit status, and return stdout (plus stderr if `status` is not 0)."""
    environment = {**os.environ, **FREE_PORTS}
    command = ["docker", "compose", "-p", project, *arguments]
    done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, timeout=540, check=False)
    assert done.returncode == status, f"exit status {done.returncode}: {done.stderr[-3000:]}"
    return done.stdout + (done.stderr if status else "")
