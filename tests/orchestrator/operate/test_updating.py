"""`hvc update`: which nodes it goes round, and in which order."""

from __future__ import annotations

from orchestrator.operate.rolling_update import order
from tests.frontends.cli.test_tables import answer, snapshot


def test_members_alone_are_updated_those_with_the_fewest_vms_first() -> None:
    """Node 2 leads and has the VM; an evicted node is nobody's to restart."""
    said = answer(2, [])
    assert [node.id for node in order(snapshot(said))] == [1, 3, 2]
    said.nodes[2].outside = True
    assert [node.id for node in order(snapshot(said))] == [1, 2]
