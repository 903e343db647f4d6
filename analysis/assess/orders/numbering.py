"""Numbers the vertices of a graph by its structure alone, so that a search can break ties without using names.

This is colour refinement with individualization, as in McKay and Piperno, "Practical graph isomorphism, II" (2014), but
without backtracking. It assumes that vertices which refinement cannot tell apart are interchangeable. That is false
only in regular structures, such as a ring of six equal rules beside two rings of three.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Iterable, Mapping
from itertools import groupby
from typing import TypeAlias

Label: TypeAlias = tuple[object, ...]
"""A description that can be sorted."""
Edge: TypeAlias = tuple[Hashable, Label, Hashable]


def canonical_numbers(colours: Mapping[Hashable, Label], edges: Iterable[Edge]) -> dict[Hashable, int]:
    """Return a different number for each vertex of an undirected graph. Lower colours get lower numbers."""
    neighbours: dict[Hashable, list[tuple[Label, Hashable]]] = defaultdict(list)
    for one, label, other in edges:
        neighbours[one].append((label, other))
        neighbours[other].append((label, one))
    # A cell holds vertices that are alike so far. They share the lowest of the numbers that they will get.
    numbers, cells = dict.fromkeys(colours, 0), {0: list(colours)}
    changed: list[int] = []

    def split(number: int, keys: Mapping[Hashable, Label]) -> None:
        def key(vertex: Hashable) -> Label:
            return keys.get(vertex, ())

        parts = [list(part) for _, part in groupby(sorted(cells[number], key=key), key)]
        for part in parts if len(parts) > 1 else ():
            cells[number] = part
            numbers.update(dict.fromkeys(part, number))
            changed.append(number)
            number += len(part)

    split(0, colours)
    changed[:] = cells
    for number in range(len(colours)):
        while changed or len(cells[number]) > 1:
            if not changed:
                split(number, dict.fromkeys(cells[number][1:], (1,)))
            labels: dict[Hashable, list[Label]] = defaultdict(list)
            for label, other in (each for vertex in cells[changed.pop()] for each in neighbours[vertex]):
                labels[other].append(label)
            keys = {vertex: tuple(sorted(found)) for vertex, found in labels.items()}
            for touched in sorted({numbers[vertex] for vertex in keys}):
                split(touched, keys)
    return numbers
