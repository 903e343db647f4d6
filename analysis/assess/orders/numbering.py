"""Numbers the vertices of a graph by its structure alone, so that a search can break ties without using names.

This is colour refinement with individualization, as in McKay and Piperno, "Practical graph isomorphism, II" (2014), but
without backtracking. It assumes that vertices which refinement cannot tell apart are interchangeable. That is false
only in regular structures, such as a ring of six equal rules beside two rings of three.

Example: in the path a - b - c, all of one colour, b has two neighbours and the others have one, so b is split off.
Nothing tells a from c, so either is numbered first; the numbered graph is the same both ways.
"""

from collections import defaultdict
from collections.abc import Hashable, Iterable, Mapping
from itertools import groupby
from typing import TypeAlias

Label: TypeAlias = tuple[object, ...]
"""A description that can be sorted."""
Edge: TypeAlias = tuple[Hashable, Label, Hashable]


class _Cells:
    """The vertices, in cells of those that are alike so far.

    Invariant: the n vertices of cell k share the number k, and will end with the numbers k to k + n - 1.
    """

    def __init__(self, colours: Mapping[Hashable, Label], edges: Iterable[Edge]) -> None:
        self._neighbours: dict[Hashable, list[tuple[Label, Hashable]]] = defaultdict(list)
        for one, label, other in edges:
            self._neighbours[one].append((label, other))
            self._neighbours[other].append((label, one))
        self.numbers = dict.fromkeys(colours, 0)
        self._cells = {0: list(colours)}
        self._split(0, colours)
        self._refine(list(self._cells))

    def single_out(self, number: int) -> None:
        """Leave only the first vertex in a cell, and tell the other vertices apart by their relation to it."""
        others = self._cells[number][1:]
        if others:
            self._refine(self._split(number, dict.fromkeys(others, (1,))))

    def _refine(self, changed: list[int]) -> None:
        """Split the cells whose vertices differ in their edges to a `changed` cell, until none does."""
        while changed:
            labels: dict[Hashable, list[Label]] = defaultdict(list)
            for vertex in self._cells[changed.pop()]:
                for label, neighbour in self._neighbours[vertex]:
                    labels[neighbour].append(label)
            keys = {vertex: tuple(sorted(found)) for vertex, found in labels.items()}
            touched = {self.numbers[vertex] for vertex in keys}
            for number in sorted(touched):
                changed += self._split(number, keys)

    def _split(self, number: int, keys: Mapping[Hashable, Label]) -> list[int]:
        """Split a cell by `keys`, and return the numbers of its parts, or none if it stays whole."""

        def key(vertex: Hashable) -> Label:
            return keys.get(vertex, ())

        vertices = sorted(self._cells[number], key=key)
        parts = [list(part) for _, part in groupby(vertices, key)]
        if len(parts) <= 1:
            return []
        changed = []
        for part in parts:
            self._cells[number] = part
            self.numbers.update(dict.fromkeys(part, number))
            changed.append(number)
            number += len(part)
        return changed


def canonical_numbers(colours: Mapping[Hashable, Label], edges: Iterable[Edge]) -> dict[Hashable, int]:
    """Return a different number for each vertex of an undirected graph. Lower colours get lower numbers."""
    cells = _Cells(colours, edges)
    for number in range(len(colours)):
        cells.single_out(number)
    return cells.numbers
