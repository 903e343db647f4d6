"""Runs the `console` code blocks of the tutorials and the quick tour, and compares the output with what they show."""

import json
import shlex
import shutil
from pathlib import Path

import pytest

from tests.clients.plugin_runs import FAILOVER
from tests.clients.powershell.reference_gaps import gaps
from tests.repo.tree import ROOT
from tests.support.hvc import Hvc
from tests.support.transcripts import assert_output, commands

README = (ROOT / "README.md").read_text(encoding="utf-8")
FEATURES = (ROOT / "docs" / "features-and-limits.md").read_text(encoding="utf-8")
TUTORIAL = (ROOT / "docs" / "tutorial.md").read_text(encoding="utf-8")
BUILD_TUTORIAL = (ROOT / "docs" / "tutorial-build-a-cluster.md").read_text(encoding="utf-8")
WITH_POWERSHELL, WITH_HVC = BUILD_TUTORIAL.split("## The same with hvc")
SMALL_EXPORT = {
    "Format": "hvcluster-export",
    "Version": 1,
    "Cluster": {"Name": "CONTOSO-HV", "ClusterFunctionalLevel": 11},
    "Quorum": {"WitnessType": "Cloud Witness"},
    "Nodes": [{"Name": name, "StoragePaths": [2]} for name in ("HV1", "HV2")],
    "Groups": [{"Name": name, "GroupType": "VirtualMachine"} for name in ("VM1", "VM2")],
}


@pytest.mark.system
def test_tutorial_and_quick_tour_work_as_shown(tmp_path: Path) -> None:
    hvc = Hvc(tmp_path)
    shutil.copy(ROOT / "tests/analysis/explain/logs/owner-dies-disks-taken.log", tmp_path / "HV-11_cluster.log")
    (tmp_path / "cluster.json").write_text(json.dumps(SMALL_EXPORT), encoding="utf-8")

    def run(command: str) -> str:
        program, *arguments = shlex.split(command)
        assert program == "hvc"
        done = hvc(*arguments)
        assert done.returncode == 0, f"`{command}` failed:\n{done.stdout}{done.stderr}"
        return done.stdout

    try:
        for command, expected in (*commands(TUTORIAL), *commands(FEATURES)):
            assert_output(command, expected, run(command))
    finally:
        hvc("down", "--purge")


@pytest.mark.system
@pytest.mark.parametrize(
    "part",
    [pytest.param(WITH_POWERSHELL, id="powershell", marks=pytest.mark.needs("pwsh")), pytest.param(WITH_HVC, id="hvc")],
)
def test_tutorial_builds_a_cluster_as_shown(part: str, tmp_path: Path) -> None:
    """What the reader types at PowerShell's prompt runs as one script. The page must name each difference it meets."""
    hvc = Hvc(tmp_path)
    try:
        for command, expected in commands(part):
            arguments = shlex.split(command)[1:]
            steps = [(command, expected)]
            if arguments[0] == "pwsh":
                steps = commands(part, "ps1con", "PS>")
                script = "; '<next>'; ".join(f". {{ {line} }} | Out-String -Width 200" for line, _ in steps)
                arguments += ["-c", f"$ErrorActionPreference = 'Stop'; {script}"]
            done = hvc(*arguments)
            assert done.returncode == 0, f"`{command}` failed:\n{done.stdout}{done.stderr}"
            assert [gap for gap in gaps(done) if gap not in part] == []
            for (line, shown), output in zip(steps, done.stdout.split("<next>"), strict=True):
                assert_output(line, shown, output)
    finally:
        hvc("down", "--purge")


def test_readme_shows_the_pytest_example_that_the_plugin_tests_run() -> None:
    assert f"```python{FAILOVER}```" in README
