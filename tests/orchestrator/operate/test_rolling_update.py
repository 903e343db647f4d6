"""Tests for the order of a rolling update."""

from __future__ import annotations

from orchestrator.operate.rolling_update import order
from tests.support.snapshots import answer, snapshot, with_node


def test_update_order_skips_evicted_nodes_and_ends_with_the_leader() -> None:
    """Node 2 is the leader and owns the only VM."""
    reply = answer(2, [])
    assert [node.id for node in order(snapshot(reply))] == [1, 3, 2]
    reply = with_node(reply, 3, outside=True)
    assert [node.id for node in order(snapshot(reply))] == [1, 2]
