"""What a fault of a site or rack does to the nodes, the witness and the array."""

from __future__ import annotations

import re

import pytest

from model.cluster.definition import ClusterDefinition, FileWitnessKind, NodeDefinition
from model.cluster.vocabulary import NodeId
from model.scenario.actions import describe_action
from model.scenario.fault_domains import domains, expand
from model.scenario.faults import FAULTS

NODES = (
    NodeDefinition(NodeId(1), "a1", site="A", rack="R1"),
    NodeDefinition(NodeId(2), "a2", site="A", rack="R2"),
    NodeDefinition(NodeId(3), "b", site="B", rack="R1"),
    NodeDefinition(NodeId(4), "c", site="C"),
)


def cluster(witness: str, array: str) -> ClusterDefinition:
    """Return a cluster with a file share witness. Each letter of `array` is a site."""
    share = FileWitnessKind.FILE_SHARE
    return ClusterDefinition("x", "x", NODES, file_witness=share, witness_site=witness, array_sites=tuple(array))


def test_racks_are_qualified_only_if_their_names_repeat() -> None:
    """A site that has only the witness is a target too."""
    assert " ".join(domains(cluster("W", ""))) == "site:A site:B site:C site:W rack:A/R1 rack:R2 rack:B/R1"


CASES = [
    ("", "", "kill site:A", "kill a1, kill a2"),
    ("A", "A", "kill site:A", "kill a1, kill a2, witness_kill, san_kill"),
    ("A", "AB", "kill site:A", "kill a1, kill a2, witness_kill"),
    ("A", "A", "kill rack:R2", "kill a2"),
    ("W", "A", "kill site:W", "witness_kill"),
    ("B", "B", "start site:B", "san_start, witness_start, start b"),
    ("", "", "cut site:B", "cut_routes b a1 a2 c, cut_witness b, cut_array b A"),
    ("W", "AB", "cut site:B", "cut_routes b a1 a2 c, cut_witness b"),
    ("A", "A", "cut rack:R2", "cut_routes a2 a1 b c, cut_witness a2, cut_array a2 A"),
    ("W", "", "cut site:W", "cut_witness a1, cut_witness a2, cut_witness b, cut_witness c"),
    ("B", "BC", "cut site:B", "cut_routes b a1 a2 c, cut_witness a1, cut_witness a2, cut_witness c"),
    ("W", "", "cut site:B site:C", "cut_routes b c"),
    ("W", "BC", "cut site:B site:C", "cut_routes b c"),
    ("B", "C", "cut site:B site:C", "cut_routes b c, cut_witness c, cut_array b A"),
    ("C", "B", "cut site:B site:C", "cut_routes b c, cut_witness b, cut_array c A"),
    ("W", "A", "cut site:B site:W", "cut_witness b"),
    ("", "", "heal site:B site:C", "heal b, heal c"),
    ("A", "A", "heal site:A", "heal a1, heal a2, heal b witness, heal b array, heal c witness, heal c array"),
    ("", "", "kill b", "kill b"),
]


@pytest.mark.parametrize(("witness", "array", "fault", "expected"), CASES)
def test_fault_of_a_domain_expands_to_its_parts(witness: str, array: str, fault: str, expected: str) -> None:
    """Each case gives the witness's site, the array's sites, the fault and its parts."""
    kind, target, *side = fault.split()
    values = {"target": target, "links": side} if side else {"target": target}
    parts = expand(cluster(witness, array), FAULTS[kind].from_values(values))
    lines = [re.sub(r"\w+=", "", describe_action(part)).replace(",", " ") for part in parts]
    assert ", ".join(lines) == expected
