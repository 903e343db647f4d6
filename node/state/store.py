"""Stores a node's saved state in one SQLite file, which a crash or power failure cannot leave half written.

Once `save` returns, the data survives a process crash, and also a machine crash if `power_loss_safe` is set. A damaged
file is rejected, never repaired. A file of an earlier format gets the present one with the first save, so that reading
changes nothing. `node/core` defines what the state means.
"""

import contextlib
import os
import sqlite3
import zlib
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any, Final

from model.cluster.vocabulary import MAX_NODES, Incarnation, NodeId, StoreId
from model.formats import canonical_json, upgrades
from model.formats.version import FORMAT, USE_NEWER_VERSION, format_problem
from node.core.interface.commands import COMMANDS, Command, Configuration
from node.core.interface.effects import Save
from node.core.interface.messages import Entry
from node.core.interface.saved_state import RaftSnapshot, SavedState
from runtime.process import durable_files, sqlite_files

FILE_NAME: Final = "clusdb.sqlite"
APPLICATION_ID: Final = 0x68766364
"""Written to the file header ("hvcd"), so that another program's database is rejected."""
CHECKPOINT_PAGES: Final = 1_000
"""Checkpoint the write-ahead log at 4 MiB. This is SQLite's default, and its cost per save is negligible."""
REMEDY: Final = (
    "restore the file, or start the node with --rejoin-empty, which sets the file aside and copies the database from "
    "the other nodes"
)

_GUARANTEE_TABLE: Final = "CREATE TABLE guarantee (one INTEGER PRIMARY KEY CHECK (one = 1), duration, sum)"
_FIRST_FORMAT_WITH_GUARANTEE: Final = 13
_SCHEMA: Final = (
    "CREATE TABLE identity (one INTEGER PRIMARY KEY CHECK (one = 1), store, incarnation, sum)",
    "CREATE TABLE vote (one INTEGER PRIMARY KEY CHECK (one = 1), term, voted_for, sum)",
    _GUARANTEE_TABLE,
    "CREATE TABLE snapshot (one INTEGER PRIMARY KEY CHECK (one = 1), position, term, configuration, database, sum)",
    "CREATE TABLE log (position INTEGER PRIMARY KEY, term, command, sum)",
    "CREATE TABLE tail (one INTEGER PRIMARY KEY CHECK (one = 1), first, last, sum)",
)
_COLUMNS: Final = {
    "identity": "one, store, incarnation",
    "vote": "one, term, voted_for",
    "guarantee": "one, duration",
    "snapshot": "one, position, term, configuration, database",
    "log": "position, term, command",
    "tail": "one, first, last",
}
_PUT: Final = {
    table: f"INSERT OR REPLACE INTO {table} VALUES ({', '.join('?' * (columns.count(',') + 2))})"
    for table, columns in _COLUMNS.items()
}


class CorruptState(Exception):
    """The saved state at `path` is unusable. `what` describes the damage and `remedy` how to recover."""

    def __init__(self, path: Path | str, what: str, remedy: str = REMEDY) -> None:
        super().__init__(f"{path} cannot be used: {what}. To recover, {remedy}.")
        self.path = path
        self.what = what
        self.remedy = remedy


class CannotSave(Exception):
    """A save failed. None of it was stored, so no effect that depends on it may be executed."""


class Store:
    """A node's saved state, with one connection and one owner."""

    def __init__(self, path: Path, connection: sqlite3.Connection, version: int) -> None:
        self._path = path
        self._version = version
        self._db = connection
        self._first, self._last = 1, 0  # first and last log index; last = first - 1 if the log is empty

    @staticmethod
    def exists(folder: Path) -> bool:
        """Return True if `folder` contains any file of a saved state, even a damaged one."""
        return any((folder / (FILE_NAME + suffix)).exists() for suffix in ("", "-wal", "-shm", "-journal"))

    @classmethod
    def create(cls, folder: Path, state: SavedState, power_loss_safe: bool = True) -> Store:
        """Atomically write an initial state and open it. Raises CannotSave."""
        path = folder / FILE_NAME
        fresh = folder / (FILE_NAME + ".new")
        assert not cls.exists(folder), "a saved state already exists"
        try:
            fresh.unlink(missing_ok=True)
            with contextlib.closing(sqlite3.connect(fresh, isolation_level=None)) as db:
                db.execute(f"PRAGMA synchronous = {'FULL' if power_loss_safe else 'OFF'}")
                db.execute(f"PRAGMA application_id = {APPLICATION_ID}")
                db.execute(f"PRAGMA user_version = {FORMAT}")
                with _transaction(db):
                    for statement in _SCHEMA:
                        db.execute(statement)
                    _put_first(db, state)
            os.replace(fresh, path)
            if power_loss_safe:
                durable_files.sync_directory(folder)
        except (sqlite3.Error, OSError) as error:
            raise CannotSave(f"{path}: {error}") from None
        return cls.open(folder, power_loss_safe)

    @classmethod
    def open(cls, folder: Path, power_loss_safe: bool = True) -> Store:
        """Open an existing store. Raises CorruptState if the file is damaged or has an unknown format.

        If `power_loss_safe` is set, every save waits for fsync, which also delays the node's heartbeats.
        """
        path = folder / FILE_NAME
        if version := sqlite_files.stored_version(path):
            _require_format(path, version)
        if (damage := sqlite_files.find_damage(path)) is not None:
            raise CorruptState(path, damage)
        try:
            # check_same_thread stays on: all saves happen on the loop's thread.
            db = sqlite3.connect(path, isolation_level=None, timeout=1.0)
            db.execute(f"PRAGMA synchronous = {'FULL' if power_loss_safe else 'OFF'}")
            identity = db.execute("PRAGMA application_id").fetchone()[0]
            version = db.execute("PRAGMA user_version").fetchone()[0]
        except sqlite3.DatabaseError as error:
            raise CorruptState(path, f"not a readable database ({error})") from None
        if identity != APPLICATION_ID or format_problem(version):
            db.close()
            if identity == APPLICATION_ID:
                _require_format(path, version)
            raise CorruptState(path, f"not a saved state (application id {identity:#x})")
        try:
            db.execute("PRAGMA journal_mode = WAL")
            db.execute(f"PRAGMA wal_autocheckpoint = {CHECKPOINT_PAGES}")
        except sqlite3.DatabaseError as error:
            db.close()
            raise CorruptState(path, f"not a readable database ({error})") from None
        return cls(path, db, version)

    def load(self) -> SavedState:
        """Read and verify the whole state. Raises CorruptState."""
        try:
            check = self._db.execute("PRAGMA quick_check(1)").fetchone()[0]
            if check != "ok":
                raise CorruptState(self._path, f"the database is damaged ({check})")
            return self._read()
        except (sqlite3.DatabaseError, UnicodeDecodeError) as error:
            raise CorruptState(self._path, f"the database is damaged ({error})") from None
        except canonical_json.Malformed as error:
            raise CorruptState(self._path, f"a value cannot be read ({error})") from None

    def save(self, saves: Sequence[Save]) -> None:
        """Apply `saves` in order, in one durable transaction. If CannotSave is raised, none has been applied."""
        first, last = self._first, self._last
        try:
            with _transaction(self._db):
                if self._version < FORMAT:
                    self._upgrade()
                for save in saves:
                    self._apply(save)
                if (first, last) != (self._first, self._last):
                    _put(self._db, "tail", (1, self._first, self._last))
        except sqlite3.Error as error:
            self._first, self._last = first, last
            raise CannotSave(f"{self._path}: {error}") from None
        self._version = FORMAT

    def close(self) -> None:
        """Checkpoint the write-ahead log and close the file."""
        self._db.close()

    def _has_guarantee(self) -> bool:
        return self._db.execute("SELECT 1 FROM sqlite_master WHERE name = 'guarantee'").fetchone() is not None

    def _upgrade(self) -> None:
        if not self._has_guarantee():
            self._db.execute(_GUARANTEE_TABLE)
            _put(self._db, "guarantee", (1, 0))
        self._db.execute(f"PRAGMA user_version = {FORMAT}")

    def _apply(self, save: Save) -> None:
        if save.identity is not None:
            _put(self._db, "identity", (1, *save.identity))
        if save.vote is not None:
            _put(self._db, "vote", (1, *save.vote))
        if save.guarantee_us is not None:
            _put(self._db, "guarantee", (1, save.guarantee_us))
        if save.snapshot is not None:
            self._replace_snapshot(save.snapshot, save.reset_log)
        if save.truncate_from is not None:
            assert save.truncate_from >= self._first, "entries of the snapshot cannot be truncated"
            self._db.execute("DELETE FROM log WHERE position >= ?", (save.truncate_from,))
            self._last = min(self._last, save.truncate_from - 1)
        if save.append:
            _append(self._db, save.append, self._last)
            self._last = save.append[-1].index

    def _replace_snapshot(self, snapshot: RaftSnapshot, reset_log: bool) -> None:
        _put(self._db, "snapshot", _snapshot_row(snapshot))
        keep = not reset_log and self._first <= snapshot.index + 1 <= self._last
        if keep:
            self._db.execute("DELETE FROM log WHERE position <= ?", (snapshot.index,))
        else:
            self._db.execute("DELETE FROM log")
            self._last = snapshot.index
        self._first = snapshot.index + 1

    def _read(self) -> SavedState:
        store, incarnation = self._single("identity", (int, int))
        term, voted_for = self._single("vote", (int, int))
        guarantee_us = 0
        if self._version >= _FIRST_FORMAT_WITH_GUARANTEE or self._has_guarantee():
            (guarantee_us,) = self._single("guarantee", (int,))
        first, last = self._single("tail", (int, int))
        row = self._row("snapshot", (int, int, bytes, bytes))
        snapshot = None
        if row is not None:
            snapshot = RaftSnapshot(row[0], row[1], upgrades.load(Configuration, row[2]), row[3])
        if not 0 <= voted_for <= MAX_NODES or min(store, incarnation, term, guarantee_us) < 0:
            raise CorruptState(self._path, "a number is out of range")
        if first != (snapshot.index + 1 if snapshot else 1):
            raise CorruptState(self._path, f"the log begins at entry {first}, which does not follow the snapshot")
        entries = tuple(self._entries(first, last))
        self._first, self._last = first, last
        return SavedState(
            StoreId(store), Incarnation(incarnation), term, NodeId(voted_for), snapshot, entries, guarantee_us
        )

    def _entries(self, first: int, last: int) -> Iterator[Entry]:
        expected = first
        kinds: tuple[type, ...] = (int, int, bytes)
        for row in self._db.execute("SELECT position, term, command, sum FROM log ORDER BY position"):
            position, term, command = self._verified("log", row, kinds)
            if position != expected:
                raise CorruptState(self._path, f"the log has a gap: entry {expected} is missing")
            kind: Command = upgrades.load_tagged(COMMANDS, command)
            yield Entry(position, term, kind)
            expected += 1
        if expected != last + 1:
            raise CorruptState(self._path, f"the log ends with entry {expected - 1}; {last} was saved")

    def _single(self, table: str, kinds: tuple[type, ...]) -> list[int]:
        row = self._row(table, kinds)
        if row is None:
            raise CorruptState(self._path, f"table {table} is empty")
        return row

    def _row(self, table: str, kinds: tuple[type, ...]) -> list[Any] | None:
        row = self._db.execute(f"SELECT {_COLUMNS[table]}, sum FROM {table}").fetchone()
        return None if row is None else self._verified(table, row, (int, *kinds))[1:]

    def _verified(self, table: str, row: Sequence[object], kinds: tuple[type, ...]) -> list[Any]:
        """Return a row's values after checking their types and checksum. Raises CorruptState."""
        *values, found = row
        if any(type(value) is not kind for value, kind in zip(values, kinds, strict=True)):
            raise CorruptState(self._path, f"a row in table {table} has values of the wrong type")
        if found != _sum(table, values):
            raise CorruptState(self._path, f"checksum mismatch in table {table} (key {values[0]})")
        return values


def set_aside(folder: Path, suffix: str) -> list[Path]:
    """Rename the files of a saved state by adding `.suffix`, and return the new paths."""
    moved = []
    for part in ("", "-wal", "-shm", "-journal"):
        path = folder / (FILE_NAME + part)
        if path.exists():
            target = folder / f"{FILE_NAME}.{suffix}{part}"
            path.rename(target)
            moved.append(target)
    durable_files.sync_directory(folder)
    return moved


def _require_format(path: Path, version: int) -> None:
    if problem := format_problem(version):
        raise CorruptState(path, problem, USE_NEWER_VERSION if version > FORMAT else "use that version")


def _put_first(db: sqlite3.Connection, state: SavedState) -> None:
    base = 0
    _put(db, "identity", (1, state.store, state.incarnation))
    _put(db, "vote", (1, state.term, state.voted_for))
    _put(db, "guarantee", (1, state.guarantee_us))
    if state.snapshot is not None:
        base = state.snapshot.index
        _put(db, "snapshot", _snapshot_row(state.snapshot))
    _append(db, state.entries, base)
    _put(db, "tail", (1, base + 1, base + len(state.entries)))


def _append(db: sqlite3.Connection, entries: Iterable[Entry], last: int) -> None:
    for entry in entries:
        last += 1
        assert entry.index == last, f"entry {entry.index} does not follow {last - 1}"
        _put(db, "log", (entry.index, entry.term, canonical_json.dump(entry.command)))


def _snapshot_row(snapshot: RaftSnapshot) -> tuple[object, ...]:
    return (1, snapshot.index, snapshot.term, canonical_json.dump(snapshot.configuration), snapshot.database)


def _put(db: sqlite3.Connection, table: str, values: Sequence[object]) -> None:
    db.execute(_PUT[table], (*values, _sum(table, values)))


def _sum(table: str, values: Sequence[object]) -> int:
    """Return the CRC-32 of the table name and all values, so that a misplaced row is also detected."""
    total = zlib.crc32(table.encode())
    for value in values:
        raw = value if isinstance(value, bytes) else str(value).encode()
        total = zlib.crc32(len(raw).to_bytes(8, "big"), total)
        total = zlib.crc32(raw, total)
    return total


@contextlib.contextmanager
def _transaction(db: sqlite3.Connection) -> Iterator[None]:
    db.execute("BEGIN IMMEDIATE")
    try:
        yield
        db.execute("COMMIT")
    except BaseException:
        with contextlib.suppress(sqlite3.Error):
            db.execute("ROLLBACK")
        raise
