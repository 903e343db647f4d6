"""What a fault of a site or rack does to the nodes, the witness and the array."""

import pytest

from model.cluster.definition import ClusterDefinition, FileWitnessKind, NodeDefinition
from model.cluster.vocabulary import NodeId
from model.scenario.actions import describe_action
from model.scenario.fault_domains import domains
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
    ("A", "A", "kill site:A", "kill a1, kill a2, kill witness, kill san"),
    ("A", "AB", "kill site:A", "kill a1, kill a2, kill witness"),
    ("A", "A", "kill rack:R2", "kill a2"),
    ("W", "A", "kill site:W", "kill witness"),
    ("B", "B", "start site:B", "start san, start witness, start b"),
    ("", "", "cut site:B", "cut b route:a1 route:a2 route:c, cut b witness, cut b array:A"),
    ("W", "AB", "cut site:B", "cut b route:a1 route:a2 route:c, cut b witness"),
    ("A", "A", "cut rack:R2", "cut a2 route:a1 route:b route:c, cut a2 witness, cut a2 array:A"),
    ("W", "", "cut site:W", "cut a1 witness, cut a2 witness, cut b witness, cut c witness"),
    ("B", "BC", "cut site:B", "cut b route:a1 route:a2 route:c, cut a1 witness, cut a2 witness, cut c witness"),
    ("W", "", "cut site:B site:C", "cut b route:c"),
    ("W", "BC", "cut site:B site:C", "cut b route:c"),
    ("B", "C", "cut site:B site:C", "cut b route:c, cut c witness, cut b array:A"),
    ("C", "B", "cut site:B site:C", "cut b route:c, cut b witness, cut c array:A"),
    ("W", "A", "cut site:B site:W", "cut b witness"),
    ("", "", "heal site:B site:C", "heal b, heal c"),
    ("A", "A", "heal site:A", "heal a1, heal a2, heal b witness, heal b array, heal c witness, heal c array"),
    ("", "", "kill b", "kill b"),
    ("A", "A", "kill all", "kill a1, kill a2, kill b, kill c"),
]


@pytest.mark.parametrize(("witness", "array", "fault", "expected"), CASES)
def test_fault_of_a_domain_expands_to_its_parts(witness: str, array: str, fault: str, expected: str) -> None:
    """Each case gives the witness's site, the array's sites, the fault and its parts."""
    kind, target, *side = fault.split()
    values = {"target": target, "links": side} if side else {"target": target}
    parts = FAULTS[kind].from_values(values).parts(cluster(witness, array))
    assert ", ".join(map(describe_action, parts)) == expected
