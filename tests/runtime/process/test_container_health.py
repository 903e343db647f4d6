"""Docker's health check passes for a member of a cluster with quorum."""

import os
import subprocess
from pathlib import Path

import pytest
import yaml

from model.cluster.vocabulary import NodeId, NodeStatus, ServiceState
from model.status.membership import why_no_member
from model.status.view import NodeView, View
from runtime.process import container_health
from tests.repo.tree import ROOT

NODE = NodeId(1)


@pytest.mark.parametrize(
    ("view", "is_member"),
    [
        (View(NODE, nodes=(NodeView(NODE, "A"), NodeView(NodeId(2), "B", outside=True))), True),
        (View(NODE, service=ServiceState.JOINING), False),
        (View(NODE, service=ServiceState.ISOLATED), False),
        (View(NODE, nodes=(NodeView(NODE, "A", outside=True),)), False),
        (View(NODE, nodes=(NodeView(NODE, "A", status=NodeStatus.QUARANTINED),)), False),
    ],
)
def test_only_an_admitted_node_with_quorum_is_a_member(view: View, is_member: bool) -> None:
    assert (why_no_member(view) == "") is is_member


@pytest.mark.system
def test_check_of_the_compose_file_needs_a_recent_good_report(tmp_path: Path) -> None:
    file = tmp_path / "health"
    script = yaml.safe_load((ROOT / "compose.yaml").read_text())["x-node"]["healthcheck"]["test"][-1]
    check = ["bash", "-c", script.replace("$$", "$").replace(str(container_health.FILE), str(file))]
    assert subprocess.call(check) == 1
    container_health.write(file, "up", healthy=True)
    assert subprocess.check_output(check) == b"up\n"
    container_health.write(file, "isolated", healthy=False)
    assert subprocess.call(check) == 1
    file.write_text("1000000000 up\n")
    assert subprocess.call(check) == 1


def test_exemption_applies_to_the_named_nodes_and_expires(tmp_path: Path) -> None:
    definition = tmp_path / "cluster.json"
    assert not container_health.is_exempt(definition, 12)
    container_health.exempt(definition, [12])
    assert container_health.is_exempt(definition, 12)
    assert not container_health.is_exempt(definition, 1)
    os.utime(container_health.exemptions_file(definition), (0, 0))
    assert not container_health.is_exempt(definition, 12)


def test_swarm_has_no_health_check_that_would_kill_nodes() -> None:
    assert "healthcheck" not in (ROOT / "compose" / "stack.yaml").read_text()
