"""Remembers what was committed: one history for each force epoch.

Judges nothing; `raft` and `votes` do. Raft's invariants hold within a force epoch. An administrator who forces quorum
begins a new history with the forced node's own log; what another side committed is no part of it.
"""

from __future__ import annotations

from typing import TypeAlias

from model.cluster.force_epochs import epoch_of
from model.cluster.vocabulary import NodeId
from model.cluster.votes import Configuration
from node.core.interface.commands import Configure, NodeUp
from node.core.interface.messages import Entry
from node.core.interface.saved_state import SavedState

FIRST = 2
"""Index of the first entry: the creation of the cluster counts as index 1."""


Quorums: TypeAlias = tuple[Configuration, ...]
"""The votes that count, the newest first; while a change is provisional a majority of those before is one as well."""


def after(quorums: Quorums, command: Configure) -> Quorums:
    """The votes that count after a change."""
    return (command.configuration, quorums[0]) if command.provisional else (command.configuration,)


class History:
    """Committed entries from index FIRST on (None: committed, and never seen), the votes they brought, who joined."""

    __slots__ = ("committed", "configurations", "lives")

    def __init__(self, configuration: Configuration, at: int = 1) -> None:
        self.committed: list[Entry | None] = [None] * (at - 1)
        self.configurations: list[tuple[int, Quorums]] = [(at, (configuration,))]
        self.lives: dict[NodeId, int] = {}

    def entry(self, index: int) -> Entry | None:
        """What is known to be committed at an index."""
        return self.committed[index - FIRST] if FIRST <= index < FIRST + len(self.committed) else None

    def last(self) -> Entry | None:
        """The newest committed entry."""
        return self.committed[-1] if self.committed else None

    def quorums_at(self, index: int) -> tuple[int, Quorums]:
        """The votes that count at an index, and since which one."""
        return next(row for row in reversed(self.configurations) if row[0] <= index)

    def until(self, index: int) -> History:
        """The part of this history that a snapshot of `index` covers."""
        part = History(self.configurations[0][1][0], self.configurations[0][0])
        part.committed = self.committed[: index - FIRST + 1]
        for entry in part.committed:
            if entry is not None and isinstance(entry.command, Configure):
                part.configurations.append((entry.index, after(part.configurations[-1][1], entry.command)))
            elif entry is not None and isinstance(entry.command, NodeUp):
                part.lives[entry.command.node] = entry.command.incarnation
        return part


class Histories:
    """The histories of one world, by force epoch."""

    def __init__(self, configuration: Configuration) -> None:
        self._of = {0: History(configuration)}

    def of(self, term: int) -> History:
        """The history that a node in a term follows."""
        return self._of[epoch_of(term)]

    def begin(self, term: int, saved: SavedState) -> None:
        """A node was forced: its own log is what the new epoch rests on."""
        snapshot = saved.snapshot
        assert snapshot is not None, "a node without a database is not forced"
        found = self.with_entry(snapshot.index, snapshot.term)
        history = found.until(snapshot.index) if found else History(snapshot.configuration, snapshot.index)
        self._of[epoch_of(term)] = history

    def begun(self, term: int) -> bool:
        """Whether the epoch of a term is known."""
        return epoch_of(term) in self._of

    def with_entry(self, index: int, term: int) -> History | None:
        """A history that has an entry (all that have it are the same up to there)."""
        if index < FIRST:
            return self._of[0]
        for history in self._of.values():
            entry = history.entry(index)
            if entry is not None and entry.term == term:
                return history
        return None

    def disproves(self, index: int, term: int) -> bool:
        """Whether something else is committed at an index in every history that could have an entry of this term."""
        possible = [history for epoch, history in self._of.items() if epoch >= epoch_of(term)]
        return all(history.entry(index) is not None for history in possible)
