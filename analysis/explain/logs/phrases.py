"""Searches for many phrases at once.

ahocorasick-rs is optional, because it has no wheel for some systems. Without it the results are the same, but slower.
"""

import re
from collections.abc import Callable, Iterable, Sequence
from itertools import groupby
from typing import TypeAlias

from .libraries import is_usable

BlockSearch: TypeAlias = Callable[[bytes], list[tuple[int, int, int]]]
"""Returns the index of the phrase, the start and the end of each match."""


class PhraseIndex[Item]:
    """Items that are each identified by a phrase. Several items may share a phrase."""

    def __init__(self, items: Iterable[tuple[str, Item]]) -> None:
        self._phrases, self._items = zip(*items, strict=True)
        self._searcher = None
        if is_usable("ahocorasick_rs"):
            from ahocorasick_rs import AhoCorasick

            self._searcher = AhoCorasick(self._phrases)

    def find(self, text: str) -> list[Item]:
        """Return the items whose phrase is in `text`, in the order in which they were given."""
        if self._searcher is None:
            return [item for phrase, item in zip(self._phrases, self._items, strict=True) if phrase in text]
        matches = self._searcher.find_matches_as_indexes(text, overlapping=True)
        return [self._items[index] for index in sorted({index for index, _, _ in matches})]


def block_search(phrases: Sequence[bytes]) -> BlockSearch:
    """Return a search whose matches do not overlap. The leftmost wins, then the longest, then the first given."""
    if is_usable("ahocorasick_rs"):
        from ahocorasick_rs import BytesAhoCorasick, Implementation, MatchKind

        return BytesAhoCorasick(phrases, MatchKind.LeftmostLongest, Implementation.DFA).find_matches_as_indexes
    if not phrases:
        return lambda _: []
    indexes = {phrase: phrases.index(phrase) for phrase in phrases}
    pattern = re.compile(_prefix_tree(sorted(indexes, reverse=True)))
    return lambda block: [(indexes[found[0]], *found.span()) for found in pattern.finditer(block)]


def _prefix_tree(phrases: Sequence[bytes]) -> bytes:
    """Return a pattern for distinct phrases in descending order, which puts a phrase before its own prefixes.

    Common prefixes are factored out, because `re` would otherwise try every phrase at every position.
    """
    if len(phrases) == 1:
        return re.escape(phrases[0])
    branches = []
    for first, group in groupby(phrases, key=lambda phrase: phrase[:1]):
        branches.append(re.escape(first) + _prefix_tree([phrase[1:] for phrase in group]))
    return b"(?:" + b"|".join(branches) + b")"
