"""What must hold, 4: whatever the API is sent that its document does not allow, it refuses, and the lab goes on."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

from orchestrator.errors import Exit
from tests.conftest import WHOLE
from tests.frontends.console.conftest import Console
from tests.frontends.console.test_api import ask

CHECKS = (
    "status_code_conformance",
    "response_schema_conformance",
    "content_type_conformance",
    "negative_data_rejection",
)
"""A status of 500 is in no document, so the first of them finds it."""


def test_no_bad_input_is_taken_or_breaks_anything(console: Console) -> None:
    """Every call with wrong names, types and sizes; afterwards everything runs that ran, and no record is lost."""
    console.healthy()
    before = _generations(console.hvc("status", "--json").stdout)
    phases = "coverage,fuzzing" if WHOLE else "coverage"
    done = subprocess.run(
        [
            str(Path(sys.executable).with_name("schemathesis")), "run", f"{console.address}openapi.json",
            "--mode", "negative", "--phases", phases, "--checks", ",".join(CHECKS), "--seed", "1", "--no-color",
            "--continue-on-failure", "--exclude-path-regex", "/facts$", "--request-timeout", "30",
        ],
        capture_output=True,
        text=True,
        cwd=console.hvc.folder,
    )  # fmt: skip
    assert done.returncode == 0, done.stdout[-6000:]
    assert "generated" in done.stdout
    after = console.hvc("status", "--wait", "60", "--json")
    assert after.returncode == Exit.OK
    for group, generation in _generations(after.stdout).items():
        for each in range(before[group] + 1, generation + 1):
            reasons = [step["reason"] for step in ask(console, f"why/{group}?generation={each}")[1]["steps"]]
            silent = any(reason.startswith("nothing heard on any route") for reason in reasons)
            assert silent, "nobody but a host that got no processor for a second loses its VM"
    console.hvc.probe("D1", "SHOWN", 1)


def _generations(status: str) -> dict[str, int]:
    return {group["name"]: group["generation"] for group in json.loads(status)["groups"]}
