"""The pytest plugin, tested by running pytest on sample test files."""

import os
from pathlib import Path

import pytest

from tests.clients.plugin_runs import FAILOVER, run
from tools import client

pytestmark = pytest.mark.system

SHARED = """
import pytest

pytestmark = pytest.mark.cluster(nodes=3, vms=["web"], name="SHARED")

def test_injects_faults(shared_cluster):
    shared_cluster.kill("HyperV-2")
    shared_cluster.freeze("san")
    shared_cluster.first = True

def test_gets_the_same_lab_after_reset(shared_cluster):
    assert shared_cluster.status().healthy
    assert shared_cluster.first
    shared_cluster.set_node("HyperV-3", weight=0)

def test_gets_a_new_lab_after_settings_changed(shared_cluster):
    assert not hasattr(shared_cluster, "first")
    assert shared_cluster.status().cluster == "SHARED"

@pytest.mark.cluster(nodes=1, vms=0, witness=None)
def test_own_marker_gets_its_own_lab(shared_cluster):
    assert len(shared_cluster.status().nodes) == 1
"""
FAILS = """
def test_fails(cluster):
    cluster.kill("HyperV-2")
    cluster.wait_until(lambda status: status.nodes[1].state == "DOWN")
    assert cluster.status().healthy
"""


def test_examples_pass() -> None:
    done = run(client.CLIENT / "examples", "-c", os.devnull, ".")
    assert "2 passed" in done.stdout, done.stdout


def test_each_xdist_worker_gets_its_own_lab(tmp_path: Path) -> None:
    done = run(tmp_path, "-p", "xdist.plugin", "-n", "2", one=FAILOVER, two=FAILOVER)
    assert "2 passed" in done.stdout, done.stdout


def test_shared_lab_is_reset_or_replaced_between_tests(tmp_path: Path) -> None:
    done = run(tmp_path, shared=SHARED)
    assert "4 passed" in done.stdout, done.stdout


def test_failure_report_includes_the_timeline(tmp_path: Path) -> None:
    done = run(tmp_path, fails=FAILS)
    assert "1 failed" in done.stdout
    assert "hvcluster timeline" in done.stdout
    assert "HyperV-2 is dead" in done.stdout
    # The leader and its followers record the loss as different facts, and either may be first.
    assert "NODE_DOWN" in done.stdout or "NODE_LOSS_SEEN" in done.stdout
