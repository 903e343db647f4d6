"""The Chaos Toolkit extension, run through the `chaos` command."""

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
    """Run an experiment and return the exit status and the journal."""
    command = [str(Path(sys.executable).with_name("chaos")), "--no-version-check", "run", str(experiment)]
    environment = {**os.environ, "PYTHONPATH": str(client.CLIENT)}
    done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    journal = folder / "journal.json"
    assert journal.exists(), done.stderr
    return done.returncode, json.loads(journal.read_text())


def with_lab(folder: Path, **lab: object) -> Path:
    """Write a copy of the first example that uses different lab options."""
    experiment = load_experiment(str(EXAMPLES[0]))
    experiment["controls"][0]["provider"]["arguments"] = lab
    file = folder / "changed.json"
    file.write_text(json.dumps(experiment))
    return file


@pytest.mark.system
@pytest.mark.parametrize("experiment", EXAMPLES, ids=lambda path: path.stem)
def test_example_experiment_passes_and_rolls_back(tmp_path: Path, experiment: Path) -> None:
    status, journal = chaos(tmp_path, experiment)
    assert (status, journal["status"], journal["deviated"]) == (0, "completed", False)
    assert [run["output"] for run in journal["rollbacks"]] == [True]


@pytest.mark.system
def test_failed_initial_hypothesis_fails_the_job(tmp_path: Path) -> None:
    """If the probe returned False, the toolkit would report "completed" and exit with 0."""
    status, journal = chaos(tmp_path, with_lab(tmp_path, nodes=1, vms=["db"]))
    assert (status, journal["status"]) == (1, "failed")
    assert "there is no VM 'web'" in str(journal["steady_states"]["before"])
    assert journal["run"] == [], "no fault was injected"


@pytest.mark.system
@pytest.mark.parametrize("options", [{"profile": "ws1999"}, {"node": 3}], ids=["invalid", "misspelled"])
def test_lab_start_failure_fails_the_job(tmp_path: Path, options: dict[str, object]) -> None:
    """The toolkit ignores errors in a control, except InterruptExecution."""
    status, journal = chaos(tmp_path, with_lab(tmp_path, **options))
    assert (status, journal["status"]) == (1, "interrupted")


def test_discover_lists_actions_and_probes() -> None:
    found = {activity["name"] for activity in discover()["activities"]}
    assert {"kill", "cut", "freeze", "break_vm", "kill_host_of", "reset", "healthy", "online"} <= found
