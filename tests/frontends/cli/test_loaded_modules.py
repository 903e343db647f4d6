"""Frequent commands spend most of their time on imports, so they must not load what they do not use."""

import subprocess
import sys
from pathlib import Path

import pytest

from hvcluster_client import Lab

pytestmark = [pytest.mark.system, pytest.mark.smoke]

PROGRAM = """
import atexit, sys
from hvcluster.__main__ import main

atexit.register(lambda: print(*sys.modules))
main()
"""
UNUSED_BY_BOTH = {
    "aiohttp", "aiomqtt", "cryptography", "fastapi", "jinja2", "pydantic", "structlog", "uvloop",
    "analysis", "frontends.api", "node", "orchestrator.driver.compose", "orchestrator.launch", "san", "sim",
}  # fmt: skip


def loaded_by(state: Path | None, *arguments: str) -> set[str]:
    command = [sys.executable, "-c", PROGRAM, *arguments, f"--state={state}"]
    output = subprocess.check_output(command, text=True)
    return set(output.splitlines()[-1].split())


def test_status_and_kill_load_only_what_they_use(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("HVC_SECURE", raising=False)
    with Lab.up(nodes=1, witness=None) as lab:
        status = loaded_by(lab.state_dir, "status")
        kill = loaded_by(lab.state_dir, "kill", "HyperV-1")
    assert "orchestrator.driver.local" in status & kill
    assert (
        status & {*UNUSED_BY_BOTH, "model.operations", "model.scenario.faults", "orchestrator.operate.nested.drivers"}
        == set()
    )
    assert kill & {*UNUSED_BY_BOTH, "google.protobuf", "grpc", "orchestrator.observe", "rich"} == set()
