"""Schemathesis sends requests that violate the OpenAPI schema. The API must refuse them without harming the lab."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from model.errors import Exit
from tests.conftest import nightly
from tests.frontends.console.conftest import Console

pytestmark = pytest.mark.system

CHECKS = (
    "status_code_conformance",
    "response_schema_conformance",
    "content_type_conformance",
    "negative_data_rejection",
)
"""The schema lists no status 500, so the first check catches server errors."""


@pytest.mark.parametrize("phases", ["coverage", *nightly("fuzzing")])
def test_invalid_requests_are_refused_and_the_lab_stays_healthy(console: Console, phases: str) -> None:
    console.healthy()
    before = _fencing_tokens(console.hvc("status", "--json").stdout)
    done = subprocess.run(
        [
            str(Path(sys.executable).with_name("schemathesis")), "run", f"{console.address}openapi.json",
            "--mode", "negative", "--phases", phases, "--checks", ",".join(CHECKS), "--seed", "1", "--no-color",
            "--continue-on-failure", "--exclude-path-regex", "/facts$", "--request-timeout", "30",
            "--header", f"Authorization: {console.headers['Authorization']}",
        ],
        capture_output=True,
        text=True,
        cwd=console.hvc.folder,
    )  # fmt: skip
    assert done.returncode == 0, done.stdout[-6000:]
    assert "generated" in done.stdout
    after = console.hvc("status", "--wait", "60", "--json")
    assert after.returncode == Exit.OK
    assert _fencing_tokens(after.stdout) == before
    console.hvc.probe("D1", "SHOWN", 1)


def _fencing_tokens(status: str) -> dict[str, int]:
    return {group["name"]: group["fencing_token"] for group in json.loads(status)["groups"]}
