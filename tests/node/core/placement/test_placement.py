"""The rules that choose a group's owner."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from model.cluster.definition import Role, VirtualDisk
from model.cluster.vocabulary import NO_NODE, LunId, NodeId
from node.core.placement.placement import Candidates, Choice, PlacementCause, choose

A, B, C, D, E, F = (NodeId(n) for n in range(1, 7))


def group(*preferred: NodeId, possible: tuple[NodeId, ...] = ()) -> Role:
    """Return a group with these preferred owners."""
    return Role("D1", VirtualDisk(LunId(2)), preferred=preferred, possible=possible)


def nodes(*able: NodeId, **counts: int) -> Candidates:
    """Return available nodes. Keywords such as A=3 set their group counts, which default to 0."""
    names = dict(zip("ABCDEF", (A, B, C, D, E, F), strict=True))
    return Candidates(
        {node: next((c for n, c in counts.items() if names[n] == node), 0) for node in able}, {}, {}, {}, {}
    )


def owner(choice: Choice | None) -> NodeId:
    """Return the chosen node."""
    assert choice is not None
    return choice.owner


@pytest.mark.conforms("preferred-owners")
def test_failover_picks_the_next_preferred_owner() -> None:
    """With the list A, C, E, B, D, F, a failure on C goes to E, and one on E goes to B."""
    listed = group(A, C, E, B, D, F)
    for why in (PlacementCause.NODE_FAILURE, PlacementCause.RESOURCE_FAILURE):
        assert owner(choose(listed, C, why, nodes(A, B, D, E, F), leave=True)) == E
        assert owner(choose(listed, E, why, nodes(A, B, C, D, F), leave=True)) == B


@pytest.mark.conforms("preferred-owners")
def test_nodes_that_are_not_listed_follow_by_id() -> None:
    listed = group(C, A)
    assert owner(choose(listed, A, PlacementCause.NODE_FAILURE, nodes(B, D, E), leave=True)) == B
    assert owner(choose(listed, B, PlacementCause.NODE_FAILURE, nodes(C, D, E), leave=True)) in (C, D)
    assert owner(choose(listed, C, PlacementCause.NODE_FAILURE, nodes(B, A), leave=True)) == A


def test_a_failed_resource_without_a_list_goes_to_the_next_node_by_id() -> None:
    """The order wraps around after the highest id."""
    assert owner(choose(group(), B, PlacementCause.RESOURCE_FAILURE, nodes(A, C, D, C=9), leave=True)) == C
    assert owner(choose(group(), D, PlacementCause.RESOURCE_FAILURE, nodes(A, B, C, A=9), leave=True)) == A


def test_node_failure_without_a_list_picks_the_node_with_fewest_groups() -> None:
    """The lowest id breaks ties."""
    assert owner(choose(group(), A, PlacementCause.NODE_FAILURE, nodes(B, C, D, B=2, C=1, D=1), leave=True)) == C


@pytest.mark.conforms("preferred-owners")
def test_best_possible_node_is_always_from_the_top_of_the_list() -> None:
    assert owner(choose(group(A, C, E), C, PlacementCause.MOVE, nodes(A, B, E), leave=True)) == A


def test_a_forming_cluster_gives_a_group_back_to_its_last_owner() -> None:
    assert owner(choose(group(A, B), C, PlacementCause.START, nodes(A, B, C, C=9), leave=False)) == C
    assert owner(choose(group(), C, PlacementCause.START, nodes(A, B, A=1), leave=False)) == B


@pytest.mark.conforms("possible-owners")
def test_no_choice_without_an_available_possible_owner() -> None:
    assert choose(group(), A, PlacementCause.NODE_FAILURE, nodes(), leave=True) is None
    assert choose(group(), A, PlacementCause.NODE_FAILURE, nodes(A), leave=True) is None
    assert choose(group(possible=(B,)), A, PlacementCause.NODE_FAILURE, nodes(A, C), leave=False) is None


sets = st.sets(st.sampled_from((A, B, C, D, E, F)))
lists = st.lists(st.sampled_from((A, B, C, D, E, F)), unique=True)


@given(lists, sets, st.sampled_from((NO_NODE, A, B, C, D)), st.sampled_from(PlacementCause), sets, st.booleans())
@pytest.mark.conforms("possible-owners")
def test_choice_is_eligible_explained_and_deterministic(
    preferred: list[NodeId], possible: set[NodeId], current: NodeId, why: PlacementCause, able: set[NodeId], leave: bool
) -> None:
    wanted = group(*preferred, possible=tuple(sorted(possible)))
    choice = choose(wanted, current, why, nodes(*sorted(able)), leave)
    may = {n for n in able if (not possible or n in possible) and not (leave and n == current)}
    if not may:
        assert choice is None
        return
    assert choice is not None
    assert choice.owner in may
    assert choice.candidates == tuple(sorted(may))
    assert choice.rule
    assert choice == choose(wanted, current, why, nodes(*sorted(able, reverse=True)), leave)
