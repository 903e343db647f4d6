"""Tests for the quorum check that precedes the replacement of a guest node's disk."""

import pytest

from model.cluster.vocabulary import (
    NodeId,
    ServiceState,
)
from model.lab import lab_file
from model.status.view import (
    NodeView,
    View,
)
from model.values import replace
from orchestrator.driver.project_record import definition_of
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate.nested.disk_replacement import has_quorum_without

LAB = """[cluster]
name = "GUESTS"
[[node]]
name = "G1"
[[node]]
name = "G2"
[[node]]
name = "G3"
"""


def _reply(votes: tuple[int, ...], witness: int, service: str, quorum: bool) -> View:
    return View(
        NodeId(1),
        ServiceState[service],
        quorum=quorum,
        nodes=tuple(
            NodeView(NodeId(number), f"G{number}", dynamic_weight=vote) for number, vote in enumerate(votes, 1)
        ),
        needed=(sum(votes) + witness) // 2 + 1,
        witness_dynamic_weight=witness,
        witness_held_here=bool(witness),
    )


@pytest.mark.parametrize(
    ("votes", "witness", "services", "enough"),
    [
        ((1, 1, 0), 1, {1: "UP", 2: "UP"}, True),
        ((1, 1, 0), 1, {2: "UP"}, True),
        ((1, 1, 1), 0, {1: "UP", 2: "UP", 3: "UP"}, True),
        ((1, 1, 1), 0, {1: "UP", 2: "UP"}, False),
        ((1, 0, 0), 0, {1: "UP", 2: "UP"}, False),
        ((0, 1, 0), 0, {1: "UP", 2: "UP"}, True),
        ((0, 1, 0), 0, {1: "UP", 2: "JOINING"}, False),
        ((1, 1, 0), 1, {1: "UP"}, False),
        ((1, 1, 0), 1, {}, False),
    ],
)
def test_other_nodes_and_witness_need_a_majority(
    votes: tuple[int, ...], witness: int, services: dict[int, str], enough: bool
) -> None:
    replies = {NodeId(node): _reply(votes, witness, service, True) for node, service in services.items()}
    snapshot = Snapshot(definition_of(lab_file.parse(LAB)), replies, ())
    assert has_quorum_without(snapshot, "G1") is enough


def test_nodes_without_quorum_are_not_enough() -> None:
    """Their view of the votes may be out of date."""
    replies = {NodeId(2): _reply((0, 1, 0), 0, "UP", False)}
    assert not has_quorum_without(Snapshot(definition_of(lab_file.parse(LAB)), replies, ()), "G1")


def test_a_witness_that_no_node_holds_does_not_count() -> None:
    """A failed witness keeps its vote in the configuration, but cannot cast it."""
    replies = {NodeId(node): replace(_reply((1, 1, 0), 1, "UP", True), witness_held_here=False) for node in (1, 2)}
    assert not has_quorum_without(Snapshot(definition_of(lab_file.parse(LAB)), replies, ()), "G1")
