"""The extension for the Chaos Toolkit, run by its own program `chaos`."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from chaoslib.loader import load_experiment

from chaoshvcluster import discover
from tools import client

EXAMPLES = [client.CLIENT / "examples" / "host-dies.yaml"]


def chaos(folder: Path, experiment: Path) -> tuple[int, dict[str, Any]]:
    """Run an experiment; the exit status and what the toolkit wrote down."""
    command = [str(Path(sys.executable).with_name("chaos")), "--no-version-check", "run", str(experiment)]
    environment = {**os.environ, "PYTHONPATH": str(client.CLIENT)}
    done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    journal = folder / "journal.json"
    assert journal.exists(), done.stderr
    return done.returncode, json.loads(journal.read_text())


def changed(folder: Path, **lab: object) -> Path:
    """The first example with another lab."""
    experiment = load_experiment(str(EXAMPLES[0]))
    experiment["controls"][0]["provider"]["arguments"] = lab
    file = folder / "changed.json"
    file.write_text(json.dumps(experiment))
    return file


@pytest.mark.parametrize("experiment", EXAMPLES, ids=lambda path: path.stem)
def test_the_examples_hold(tmp_path: Path, experiment: Path) -> None:
    """As their users run them: the hypothesis holds before and after, and the rollback mends everything."""
    status, journal = chaos(tmp_path, experiment)
    assert (status, journal["status"], journal["deviated"]) == (0, "completed", False)
    assert [run["output"] for run in journal["rollbacks"]] == [True]


def test_a_hypothesis_that_never_held_fails_the_job(tmp_path: Path) -> None:
    """The lab has no VM of that name. The toolkit alone would end with "completed" and 0."""
    status, journal = chaos(tmp_path, changed(tmp_path, nodes=1, vms=["db"]))
    assert (status, journal["status"]) == (1, "failed")
    assert "there is no VM 'web'" in str(journal["steady_states"]["before"])
    assert journal["run"] == [], "nothing was broken"


def test_a_lab_that_does_not_start_fails_the_job(tmp_path: Path) -> None:
    """The toolkit passes over what goes wrong in a control, unless it interrupts the experiment."""
    status, journal = chaos(tmp_path, changed(tmp_path, profile="ws1999"))
    assert (status, journal["status"]) == (1, "interrupted")


def test_every_fault_is_found() -> None:
    """`chaos discover`: each with what it takes."""
    found = {activity["name"] for activity in discover()["activities"]}
    assert {"kill", "cut", "freeze", "break_vm", "kill_host_of", "mend", "healthy", "online"} <= found
