"""The numbers of a graph's vertices follow from its structure, not from the order in which it is described."""

import random
from collections.abc import Hashable

from analysis.assess.orders.numbering import Label, canonical_numbers


def test_shuffled_graph_gets_the_same_edges_between_numbers() -> None:
    """Three equal pairs, a path and a ring. Only the choice of a first vertex tells those of a pair or ring apart."""
    edges = [(0, 1), (2, 3), (4, 5), (6, 7), (7, 8), (8, 9), (10, 11), (11, 12), (12, 13), (13, 14), (14, 10)]
    found = set()
    for seed in range(20):
        draw = random.Random(seed)
        colours: dict[Hashable, Label] = dict.fromkeys(draw.sample(range(15), 15), ("vm",))
        numbers = canonical_numbers(colours, [(one, ("rule",), other) for one, other in draw.sample(edges, len(edges))])
        assert sorted(numbers.values()) == list(range(15))
        found.add(frozenset(frozenset((numbers[one], numbers[other])) for one, other in edges))
    assert len(found) == 1
