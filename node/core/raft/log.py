"""The Raft log: a snapshot, the entries after it, and the voter configuration at each index.

Callers decide what to append or truncate. Every change also goes to the outbox, which keeps the store in sync.
"""

from collections.abc import Iterable

from model.cluster.votes import Configuration, Quorums
from node.core.interface.commands import Configure
from node.core.interface.messages import Entry
from node.core.interface.outbox import Outbox
from node.core.interface.saved_state import RaftSnapshot, SavedState

NO_CONFIGURATION = Configuration((), False)


class RaftLog:
    """Entries start at `snapshot_index` + 1. An empty log ends at index 0, term 0."""

    def __init__(self, saved: SavedState, out: Outbox) -> None:
        self._out = out
        self.snapshot: RaftSnapshot | None = saved.snapshot
        self._entries: list[Entry] = list(saved.entries)
        self._configurations: list[tuple[int, Quorums]] = []
        self._find_configurations()

    def _find_configurations(self) -> None:
        base = self.snapshot.configuration if self.snapshot else NO_CONFIGURATION
        self._configurations = [(self.snapshot_index, (base,))]
        self._track_configurations(self._entries)

    def _track_configurations(self, entries: Iterable[Entry]) -> None:
        """Record the configuration changes in `entries`."""
        for entry in entries:
            command = entry.command
            if isinstance(command, Configure):
                before = (self.configuration,) if command.provisional else ()
                self._configurations.append((entry.index, (command.configuration, *before)))

    @property
    def snapshot_index(self) -> int:
        return self.snapshot.index if self.snapshot else 0

    @property
    def snapshot_term(self) -> int:
        return self.snapshot.term if self.snapshot else 0

    @property
    def last_index(self) -> int:
        return self._entries[-1].index if self._entries else self.snapshot_index

    @property
    def last_term(self) -> int:
        return self._entries[-1].term if self._entries else self.snapshot_term

    @property
    def length(self) -> int:
        """The number of entries after the snapshot."""
        return len(self._entries)

    @property
    def configuration(self) -> Configuration:
        """The newest configuration in the log, committed or not (Raft section 6)."""
        return self._configurations[-1][1][0]

    @property
    def quorums(self) -> Quorums:
        """The configurations in effect. A majority of any one of them is a quorum."""
        return self._configurations[-1][1]

    @property
    def configured_at(self) -> int:
        """The index of the latest configuration change, or of the snapshot."""
        return self._configurations[-1][0]

    def quorums_at(self, index: int) -> Quorums:
        """Return the configurations in effect at `index`, which must not precede the snapshot."""
        found = self._configurations[0][1]
        for at, quorums in self._configurations:
            if at <= index:
                found = quorums
        return found

    def configuration_at(self, index: int) -> Configuration:
        """Return the latest configuration at `index`, which must not precede the snapshot."""
        return self.quorums_at(index)[0]

    def term_at(self, index: int) -> int | None:
        """Return the term of the entry at `index`, or None if it is compacted or does not exist."""
        if index == self.snapshot_index:
            return self.snapshot_term
        offset = index - self.snapshot_index - 1
        if 0 <= offset < len(self._entries):
            return self._entries[offset].term
        return None

    def entry(self, index: int) -> Entry:
        """Return the entry at `index`, which must be in the log."""
        return self._entries[index - self.snapshot_index - 1]

    def entries_from(self, index: int, limit: int) -> tuple[Entry, ...]:
        """Return up to `limit` entries starting at `index`, which must follow the snapshot."""
        offset = index - self.snapshot_index - 1
        assert offset >= 0, "the entries were compacted"
        return tuple(self._entries[offset : offset + limit])

    def candidate_is_up_to_date(self, last_term: int, last_index: int) -> bool:
        """Return True if the candidate's log is at least as new as ours (Raft 5.4.1)."""
        return (last_term, last_index) >= (self.last_term, self.last_index)

    def append(self, entries: tuple[Entry, ...]) -> None:
        """Append entries, which must directly follow the last one."""
        if not entries:
            return
        assert entries[0].index == self.last_index + 1, "the log must not have gaps"
        self._entries.extend(entries)
        self._track_configurations(entries)
        self._out.save_append(entries)

    def truncate_from(self, index: int) -> None:
        """Drop the uncommitted entries from `index` on."""
        assert index > self.snapshot_index, "cannot truncate into the snapshot"
        del self._entries[index - self.snapshot_index - 1 :]
        while len(self._configurations) > 1 and self._configurations[-1][0] >= index:
            self._configurations.pop()
        self._out.save_truncate(index)

    def compact(self, snapshot: RaftSnapshot) -> None:
        """Replace the applied entries up to `snapshot.index` with the snapshot."""
        del self._entries[: snapshot.index - self.snapshot_index]
        self.snapshot = snapshot
        self._find_configurations()
        self._out.save_snapshot(snapshot, reset_log=False)

    def replace(self, snapshot: RaftSnapshot | None, entries: tuple[Entry, ...]) -> None:
        """Replace the whole log with one from a leader or the witness."""
        self.snapshot = snapshot
        self._entries = list(entries)
        self._find_configurations()
        self._out.save_snapshot(snapshot, reset_log=True)
        self._out.save_append(entries)
