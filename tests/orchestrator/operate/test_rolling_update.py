"""Tests for the order of a rolling update, and for how it is described."""

import tomllib

from frontends.cli.cluster.nodes import update
from orchestrator.demos import patch_night
from orchestrator.operate.procedures.rolling_update import order
from tests.repo.tree import ROOT
from tests.support.snapshots import answer, snapshot, with_node


def test_update_order_skips_evicted_nodes_and_ends_with_the_leader() -> None:
    """Node 2 is the leader and owns the only VM."""
    reply = answer(2, [])
    assert [node.id for node in order(snapshot(reply))] == [1, 3, 2]
    reply = with_node(reply, 3, outside=True)
    assert [node.id for node in order(snapshot(reply))] == [1, 2]


def test_help_says_that_only_the_cluster_service_restarts() -> None:
    cmdlets = tomllib.loads((ROOT / "clients/powershell/ClusterAwareUpdating/cmdlets.toml").read_text())["cmdlets"]
    for text in (cmdlets["Invoke-CauRun"]["synopsis"], update.help, patch_night.__doc__):
        assert "cluster service" in str(text)
