"""The pytest plugin as its users have it: test files of theirs, run by a pytest of their own."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

from tools import client

TEN_LINES = """
def test_a_vm_survives_its_host(cluster):
    def vm(now):
        return now["groups"][0]

    host = vm(cluster.cluster())["owner"]
    cluster.kill(host)
    cluster.wait(lambda now: vm(now)["owner"] != host and vm(now)["state"] == "ONLINE")
"""
RUINS = """
import pytest

pytestmark = pytest.mark.cluster(nodes=3, vms=["web"], name="SHARED")

def test_ruins_what_can_be_mended(shared_cluster):
    shared_cluster.kill("HyperV-2")
    shared_cluster.freeze("san")
    shared_cluster.first = True

def test_has_the_same_lab_in_good_health(shared_cluster):
    assert shared_cluster.cluster()["healthy"]
    assert shared_cluster.first
    shared_cluster.set_node("HyperV-3", weight=0)

def test_has_another_lab_where_settings_were_left(shared_cluster):
    assert not hasattr(shared_cluster, "first")
    assert shared_cluster.cluster()["cluster"] == "SHARED"

@pytest.mark.cluster(nodes=1, vms=0, witness=None)
def test_says_itself_what_lab_it_needs(shared_cluster):
    assert len(shared_cluster.cluster()["nodes"]) == 1
"""
FAILS = """
def test_expects_too_much(cluster):
    cluster.kill("HyperV-2")
    cluster.wait(lambda now: now["nodes"][1]["state"] == "DOWN")
    assert cluster.cluster()["healthy"], "no host may ever die"
"""


def run(folder: Path, *options: str, **files: str) -> subprocess.CompletedProcess[str]:
    """A pytest of its own on these files, without the plugins that our own tests need."""
    for name, text in files.items():
        (folder / f"test_{name}.py").write_text(text)
    command = [
        sys.executable,
        "-m",
        "pytest",
        "-p",
        "hvcluster_client.pytest_plugin",
        "-p",
        "no:cacheprovider",
        *options,
    ]
    environment = {**os.environ, "PYTHONPATH": str(client.FILE.parents[1]), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    return subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)


def test_the_examples_hold() -> None:
    """clients/python/examples: files that people copy."""
    done = run(client.CLIENT / "examples", "-c", os.devnull, ".")
    assert "2 passed" in done.stdout, done.stdout


def test_ten_lines_are_enough(tmp_path: Path) -> None:
    """Side by side with pytest-xdist, each test has a lab of its own."""
    done = run(tmp_path, "-p", "xdist.plugin", "-n", "2", one=TEN_LINES, two=TEN_LINES)
    assert "2 passed" in done.stdout, done.stdout


def test_what_one_test_ruins_the_next_does_not_find(tmp_path: Path) -> None:
    """What can be mended is mended; otherwise there is another lab."""
    done = run(tmp_path, ruins=RUINS)
    assert "4 passed" in done.stdout, done.stdout


def test_a_failed_test_tells_what_happened_in_its_lab(tmp_path: Path) -> None:
    """The report has the state of the lab, and the facts since the test began."""
    done = run(tmp_path, fails=FAILS)
    assert "1 failed" in done.stdout
    assert "lab of hvcluster, since the test began" in done.stdout
    assert "HyperV-2 is dead" in done.stdout
    assert "NODE_DOWN" in done.stdout
