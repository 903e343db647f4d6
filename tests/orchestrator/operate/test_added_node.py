"""`hvc add node` returns only when the node has joined."""

from pathlib import Path

import pytest

from model.errors import Exit
from tests.support.hvc import Hvc
from tests.support.lab import Lab, running

pytestmark = pytest.mark.system

LAB = """
cluster = { name = "JOIN", timing = "lab", profile = "ws2022" }
network = { secure = true }
node = [{ name = "HV1" }, { name = "HV2" }, { name = "HV3" }]
"""


@pytest.mark.parametrize("is_dead", [False, True], ids=["running", "dead"])
def test_cluster_survives_a_failure_right_after_a_node_is_added(is_dead: bool, tmp_path: Path) -> None:
    with running(Lab(Hvc(tmp_path), "JOIN", LAB)) as lab:
        lab.ok("remove", "node", "HV3")
        lab.run("move", "Cluster Group", "--to", "HV1")  # refused if HV1 leads already
        if is_dead:
            lab.ok("kill", "HV3")
        lab.ok("add", "node", "HV3")
        lab.ok("kill", "HV1")
        lab.ok("set", "node", "HV2", "--processors", "8")  # needs quorum


def test_adding_a_frozen_node_fails_until_it_is_thawed(tmp_path: Path) -> None:
    with running(Lab(Hvc(tmp_path), "JOIN", LAB)) as lab:
        lab.ok("remove", "node", "HV3")
        lab.ok("freeze", "HV3")
        refused = lab.run("add", "node", "HV3")
        assert (refused.returncode, "hvc thaw HV3" in refused.stderr) == (Exit.REFUSED, True), refused.stderr
        lab.ok("thaw", "HV3")
        lab.ok("add", "node", "HV3")
