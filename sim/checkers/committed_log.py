"""Records the committed log of each force epoch, for use by the Raft and vote checkers.

Raft's invariants hold only within a force epoch. Forcing quorum starts a new log based on the forced node's log;
entries committed by another partition are not part of it. Wiped hosts found a log that has no earlier entries.
"""

from typing import TypeAlias

from model.cluster.force_epochs import epoch_of
from model.cluster.vocabulary import NodeId
from model.cluster.votes import Configuration
from node.core.interface.commands import Configure, NodeUp
from node.core.interface.messages import Entry
from node.core.interface.saved_state import SavedState

FIRST = 2
"""Index of the first log entry. Creating the cluster counts as index 1."""


Quorums: TypeAlias = tuple[Configuration, ...]
"""The voter sets in effect, newest first. During a provisional change, a majority of either set is a quorum."""


def after(quorums: Quorums, command: Configure) -> Quorums:
    """Return the configurations in effect after `command`."""
    return (command.configuration, quorums[0]) if command.provisional else (command.configuration,)


class CommittedLog:
    """Committed entries from index FIRST (None if never observed), with their configurations and node incarnations."""

    def __init__(self, configuration: Configuration, at: int = 1) -> None:
        self.committed: list[Entry | None] = [None] * (at - 1)
        self.configurations: list[tuple[int, Quorums]] = [(at, (configuration,))]
        self.incarnations: dict[NodeId, int] = {}

    def entry(self, index: int) -> Entry | None:
        """Return the committed entry at `index`, or None if it is unknown."""
        return self.committed[index - FIRST] if FIRST <= index < FIRST + len(self.committed) else None

    def last(self) -> Entry | None:
        return self.committed[-1] if self.committed else None

    def quorums_at(self, index: int) -> tuple[int, Quorums]:
        """Return the voter sets in effect at `index`, preceded by the index at which they took effect."""
        return next(row for row in reversed(self.configurations) if row[0] <= index)

    def until(self, index: int) -> CommittedLog:
        """Return the prefix of this log that a snapshot at `index` covers."""
        part = CommittedLog(self.configurations[0][1][0], self.configurations[0][0])
        part.committed = self.committed[: index - FIRST + 1]
        for entry in part.committed:
            if entry is not None and isinstance(entry.command, Configure):
                part.configurations.append((entry.index, after(part.configurations[-1][1], entry.command)))
            elif entry is not None and isinstance(entry.command, NodeUp):
                part.incarnations[entry.command.node] = entry.command.incarnation
        return part


class CommittedLogs:
    """The committed log of each force epoch."""

    def __init__(self, configuration: Configuration) -> None:
        self._of = {0: CommittedLog(configuration)}

    def of(self, term: int) -> CommittedLog:
        """Return the log of the force epoch that `term` belongs to."""
        return self._of[epoch_of(term)]

    def begin(self, term: int, saved: SavedState) -> None:
        """Start a new force epoch from the forced node's saved state."""
        snapshot = saved.snapshot
        assert snapshot is not None, "a node without a database cannot force quorum"
        found = self.with_entry(snapshot.index, snapshot.term)
        history = found.until(snapshot.index) if found else CommittedLog(snapshot.configuration, snapshot.index)
        self._of[epoch_of(term)] = history

    def begun(self, term: int) -> bool:
        """Return True if the force epoch of `term` has started."""
        return epoch_of(term) in self._of

    def with_entry(self, index: int, term: int) -> CommittedLog | None:
        """Return any log that contains the entry. All such logs are identical up to that entry."""
        if index < FIRST:
            return self._of.get(epoch_of(term))
        for history in self._of.values():
            entry = history.entry(index)
            if entry is not None and entry.term == term:
                return history
        return None

    def disproves(self, index: int, term: int) -> bool:
        """Return True if every log that could contain an entry of `term` already has an entry at `index`."""
        possible = [history for epoch, history in self._of.items() if epoch >= epoch_of(term)]
        return all(history.entry(index) is not None for history in possible)
