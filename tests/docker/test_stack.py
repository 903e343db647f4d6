"""compose/stack.yaml: the lab as a Docker Swarm stack, on a single engine. `make bench NAME=swarm` uses three."""

import json
import os
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import pytest

from frontends.cli import run as hvc
from tests.docker import engine

STACK = "hvcluster-stack"
OURS = f"label=com.docker.stack.namespace={STACK}"
WAIT_S = 120.0

pytestmark = [pytest.mark.system, pytest.mark.needs("docker")]


def docker(*arguments: str) -> str:
    """Run `docker` and return its output."""
    environment = {**os.environ, "HVC_VM_PORT": str(engine.VM_PORT)}
    command = ["docker", *arguments]
    done = subprocess.run(command, cwd=engine.ROOT, env=environment, capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, f"{' '.join(command)}: {done.stderr[-2000:]}"
    return done.stdout.strip()


def until(seen: Callable[[], object], what: str) -> None:
    """Poll until `seen` returns a true value."""
    end = time.monotonic() + WAIT_S
    while not seen():
        assert time.monotonic() < end, f"timed out after {WAIT_S:g} s waiting until {what}"
        time.sleep(0.2)


def container(service: str) -> str:
    """Return the id of a service's running container, or "" if there is none."""
    return docker("ps", "--quiet", "--filter", f"label=com.docker.swarm.service.name={STACK}_{service}")


@pytest.fixture
def stack(image: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Deploy the stack. Afterwards, remove it and leave the swarm if this fixture created it."""
    assert hvc(["security", "issue", str(engine.ROOT / "compose" / "lab.toml"), str(tmp_path / "credentials")]) == 0
    monkeypatch.setenv("HVC_STACK_CREDENTIALS", str(tmp_path / "credentials"))
    monkeypatch.setenv("HVC_SERIAL", STACK)
    for name in ("1", "2", "3", "ARRAY"):
        monkeypatch.setenv(f"HVC_ENGINE_{name}", docker("info", "--format", "{{.Name}}"))
    override = tmp_path / "override.yaml"
    override.write_text(json.dumps({"version": "3.9", "configs": {"lab": {"file": str(engine.patient_lab(tmp_path))}}}))
    had_swarm = docker("info", "--format", "{{.Swarm.LocalNodeState}}") == "active"
    if not had_swarm:
        docker("swarm", "init", "--advertise-addr", "127.0.0.1")
    try:
        docker("stack", "deploy", "--compose-file", "compose/stack.yaml", "--compose-file", str(override), STACK)
        yield
    finally:
        docker("stack", "rm", STACK)
        until(lambda: not docker("ps", "--all", "--quiet", "--filter", OURS), "all containers are gone")
        if volumes := docker("volume", "ls", "--quiet", "--filter", OURS).split():
            docker("volume", "rm", *volumes)
        until(lambda: not docker("network", "ls", "--quiet", "--filter", OURS), "all networks are gone")
        if not had_swarm:
            docker("swarm", "leave", "--force")


def served() -> dict[str, Any]:
    """Return D1's description of itself, or {} if it does not reply."""
    try:
        with urlopen(f"http://127.0.0.1:{engine.VM_PORT}/", timeout=5) as response:
            description: dict[str, Any] = json.load(response)
            return description
    except OSError:
        return {}


def test_vm_fails_over_when_its_host_container_is_killed(stack: None) -> None:
    """The swarm starts the host again, and it rejoins. The orchestrator's container runs throughout."""
    until(lambda: container("orchestrator"), "the orchestrator is running")
    orchestrator = container("orchestrator")
    docker("exec", orchestrator, "hvc", "status", "--wait", str(WAIT_S))
    before = served()
    host = before["node_name"].lower()
    docker("kill", container(host))
    until(lambda: served().get("node_name", host).lower() != host, "D1 serves on another host")
    docker("exec", orchestrator, "hvc", "status", "--wait", str(WAIT_S))
    assert served()["fencing_token"] > before["fencing_token"]


def test_stack_is_refused_unless_its_services_are_pinned(monkeypatch: pytest.MonkeyPatch) -> None:
    """An array that the swarm moved to another engine would start with empty disks."""
    for name in ("1", "2", "3"):
        monkeypatch.setenv(f"HVC_ENGINE_{name}", "any")
    monkeypatch.delenv("HVC_ENGINE_ARRAY", raising=False)
    with pytest.raises(AssertionError, match="HVC_ENGINE_ARRAY"):
        docker("stack", "deploy", "--compose-file", "compose/stack.yaml", STACK)
