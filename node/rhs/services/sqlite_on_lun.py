"""A SQLite database stored directly on a LUN, used by every role service.

One process and one connection have exclusive use of the LUN, and run one statement or transaction at a time. A commit
is durable when it returns.

The LUN has no file system. The database and its write-ahead log have fixed extents, and a header block records their
sizes. Writes are durable once `sync` returns; until then they may reach the LUN in any order.
"""

from __future__ import annotations

import itertools
import struct
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from itertools import pairwise
from typing import Any, Final, Protocol, TypeAlias

import apsw

from model.cluster.vocabulary import BLOCK_BYTES
from node.rhs.types import CannotRun

MAGIC: Final = b"HVCROLE1"
_SIZES: Final = struct.Struct(">8sQQ")
FIRST: Final = 64
"""The first data block, as on a VM's disk. Block 0 is the header, and the blocks in between are unused."""
ROUND: Final = 1 << 18
"""The log's recorded size is rounded up to this many bytes. SQLite finds the real end by checksum."""


class Disk(Protocol):
    """A block device, such as `lun.Lun`."""

    blocks: int

    def read(self, lba: int, blocks: int) -> bytes: ...

    def write(self, lba: int, data: bytes | bytearray) -> None: ...


class NotOurs(OSError):
    """The LUN contains other data."""


class LunFiles:
    """The database file, and its log in the last quarter of the LUN."""

    def __init__(self, disk: Disk) -> None:
        head = disk.read(0, 1)
        magic, *sizes = _SIZES.unpack_from(head)
        if magic != MAGIC:
            if any(head) or any(disk.read(FIRST, 1)):
                raise NotOurs("the LUN contains other data; a new role requires a blank LUN")
            sizes = [0, 0]
            disk.write(0, _head(0, 0))  # claim the LUN before writing anything else
        self._disk = disk
        self._told = tuple(sizes)
        quarter = (disk.blocks - FIRST) // 4
        self.database = LunFile(self, disk, FIRST, 3 * quarter, sizes[0], 1)
        self.log = LunFile(self, disk, FIRST + 3 * quarter, quarter, sizes[1], ROUND)

    def tell_sizes(self) -> None:
        """Write the file sizes to the header if they changed."""
        sizes = self.database.told, self.log.told
        if sizes != self._told:
            self._disk.write(0, _head(*sizes))
            self._told = sizes


def _head(database: int, log: int) -> bytes:
    return _SIZES.pack(MAGIC, database, log).ljust(BLOCK_BYTES, b"\0")


class LunFile:
    """A file in a fixed extent. Changes are buffered in memory until `sync`."""

    def __init__(self, files: LunFiles, disk: Disk, first: int, blocks: int, size: int, step: int) -> None:
        self._files = files
        self._disk = disk
        self._first = first
        self.most = blocks * BLOCK_BYTES
        self._step = step
        self._changed: dict[int, bytearray] = {}
        self.size = size

    @property
    def told(self) -> int:
        """The size to record in the header."""
        return min(self.most, -(-self.size // self._step) * self._step)

    def read(self, at: int, size: int) -> bytes:
        """Read `size` bytes from an offset, or fewer at the end of the file."""
        end = min(self.size, at + size)
        if end <= at:
            return b""
        first, last = at // BLOCK_BYTES, -(-end // BLOCK_BYTES)
        if all(block in self._changed for block in range(first, last)):
            data = b"".join(self._changed[block] for block in range(first, last))
        else:
            whole = bytearray(self._disk.read(self._first + first, last - first))
            for block in range(first, last):
                if block in self._changed:
                    start = (block - first) * BLOCK_BYTES
                    whole[start : start + BLOCK_BYTES] = self._changed[block]
            data = bytes(whole)
        return data[at - first * BLOCK_BYTES : end - first * BLOCK_BYTES]

    def write(self, at: int, data: bytes) -> bool:
        """Buffer a write. Return False if it does not fit in the extent."""
        end = at + len(data)
        if end > self.most:
            return False
        for block in range(at // BLOCK_BYTES, -(-end // BLOCK_BYTES)):
            start = block * BLOCK_BYTES
            low, high = max(at, start), min(end, start + BLOCK_BYTES)
            kept = self._changed.get(block)
            if kept is None:
                partly = high - low < BLOCK_BYTES and start < self.size
                kept = bytearray(self._disk.read(self._first + block, 1) if partly else BLOCK_BYTES)
                self._changed[block] = kept
            kept[low - start : high - start] = data[low - at : high - at]
        self.size = max(self.size, end)
        return True

    def truncate(self, size: int) -> None:
        self.size = min(self.size, size)
        for block in [block for block in self._changed if block * BLOCK_BYTES >= size]:
            del self._changed[block]

    def sync(self) -> None:
        """Write the buffered blocks, merging adjacent ones, and then the size."""
        blocks = sorted(self._changed)
        breaks = [0, *(n for n, (a, b) in enumerate(pairwise(blocks), 1) if b != a + 1), len(blocks)]
        for start, end in pairwise(breaks):
            if end > start:
                data = b"".join(self._changed[block] for block in blocks[start:end])
                self._disk.write(self._first + blocks[start], data)
        self._changed.clear()
        self._files.tell_sizes()


_NAMES: Final = itertools.count(1)
CACHE_KIB: Final = 16_384
PAGE: Final = 4_096
"""SQLite's default page size in bytes."""
LONGEST: Final = 32 << 20
"""Limit in bytes on a value, a row or a client's result set, all held in memory. SQLite's default is 1 GB."""
ROW: Final = 128
"""Estimated bytes per row, excluding strings and blobs."""
PATIENCE_S: Final = 5.0
"""Time limit for a client's statement, which blocks all other requests and IsAlive."""
STEPS: Final = 100_000
"""SQLite VM instructions between deadline checks; about a millisecond."""
BROKEN: Final = (apsw.IOError, apsw.CorruptError, apsw.NotADBError)
"""SQLite errors caused by the disk rather than by the statement."""

Row: TypeAlias = tuple[Any, ...]
Authorizer: TypeAlias = Callable[[int, str | None, str | None, str | None, str | None], int]


class _File:
    """An open file for SQLite's VFS. Access is exclusive, so locking always succeeds."""

    def __init__(self, file: LunFile) -> None:
        self._file = file

    def xRead(self, amount: int, offset: int) -> bytes:
        return self._file.read(offset, amount)

    def xWrite(self, data: bytes, offset: int) -> None:
        if not self._file.write(offset, bytes(data)):
            raise apsw.FullError("the LUN is full")

    def xTruncate(self, size: int) -> None:
        self._file.truncate(size)

    def xSync(self, _flags: int) -> None:
        self._file.sync()

    def xFileSize(self) -> int:
        return self._file.size

    def xLock(self, _level: int) -> None:
        return None

    def xUnlock(self, _level: int) -> None:
        return None

    def xCheckReservedLock(self) -> bool:
        return False

    def xFileControl(self, _operation: int, _pointer: int) -> bool:
        return False

    def xSectorSize(self) -> int:
        return 512

    def xDeviceCharacteristics(self) -> int:
        return 0

    def xClose(self) -> None:
        return None


class _Vfs(apsw.VFS):
    """A SQLite VFS that stores files on a LUN, and inherits time and randomness from the default VFS."""

    def __init__(self, name: str, files: LunFiles) -> None:
        super().__init__(name, base="")
        self._files = files

    def _of(self, name: str | None) -> LunFile:
        if name is None or name.endswith("-journal"):
            raise apsw.CantOpenError("the LUN can hold only the database and its write-ahead log")
        return self._files.log if name.endswith("-wal") else self._files.database

    def xOpen(self, name: Any, flags: list[int]) -> Any:
        text = name.filename() if isinstance(name, apsw.URIFilename) else name
        return _File(self._of(text))

    def xAccess(self, pathname: str, _flags: int) -> bool:
        return not pathname.endswith("-journal") and self._of(pathname).size > 0

    def xDelete(self, filename: str, _sync: bool) -> None:
        if filename.endswith("-wal"):
            self._files.log.truncate(0)
            self._files.log.sync()

    def xFullPathname(self, name: str) -> str:
        return name


class Store:
    """The database of one service."""

    def __init__(self, files: LunFiles, schema: str) -> None:
        """Open the database and run `schema`, which must be idempotent. Raises CannotRun."""
        self._lock = threading.RLock()
        self.full = False
        """True if a write has failed for lack of space and none has succeeded since."""
        self._name = f"lun{next(_NAMES)}"
        self._vfs = _Vfs(self._name, files)
        try:
            self._connection = apsw.Connection("role", vfs=self._name)
            self._connection.limit(apsw.SQLITE_LIMIT_LENGTH, LONGEST)
            # The first page is written before a log exists. It becomes valid atomically, when the size is recorded.
            first = ("journal_mode=memory",) if not files.database.size else ()
            for pragma in (
                "locking_mode=exclusive", *first, "journal_mode=wal", "synchronous=full", "temp_store=memory",
                f"cache_size=-{CACHE_KIB}", "foreign_keys=on",
                f"wal_autocheckpoint={files.log.most // (2 * PAGE)}",
                f"max_page_count={files.database.most // PAGE}",  # or the log could outgrow the database
            ):  # fmt: skip
                self._connection.execute(f"pragma {pragma}").fetchall()
            self._connection.execute(schema)
        except (apsw.Error, OSError) as error:
            raise CannotRun(f"its database cannot be opened: {error}") from None

    @contextmanager
    def _locked(self) -> Iterator[None]:
        """Hold the lock, and keep `full` up to date."""
        with self._lock:
            before = self._connection.total_changes()
            try:
                yield
            except apsw.FullError:
                self.full = True
                raise
            if self._connection.total_changes() > before and not self._connection.in_transaction:
                self.full = False

    def ask(self, statement: str, values: Sequence[Any] = ()) -> list[Row]:
        """Execute a statement and return its rows. It is committed immediately unless inside `transaction`."""
        with self._locked():
            return self._connection.execute(statement, values).fetchall()

    @contextmanager
    def together(self) -> Iterator[None]:
        """Run the enclosed statements atomically. Transactions cannot be nested."""
        with self._locked():
            self._connection.execute("begin")
            try:
                yield
                self._connection.execute("commit")
            except BaseException:
                if self._connection.in_transaction:  # SQLite rolls back by itself on a full disk or an interrupt
                    self._connection.execute("rollback")
                raise

    def obey(self, statement: str, values: Sequence[Any], allowed: Authorizer) -> tuple[list[Row], int]:
        """Run a client's statement in its own transaction. Return its rows and the number of rows changed.

        `allowed` is the SQLite authorizer. Raises apsw.InterruptError after STATEMENT_TIMEOUT_S, and apsw.TooBigError
        if the result exceeds MAX_RESULT_BYTES.
        """
        with self.together():
            before = self._connection.total_changes()
            end = time.monotonic() + PATIENCE_S
            self._connection.authorizer = allowed
            self._connection.set_progress_handler(lambda: time.monotonic() > end, STEPS)
            try:
                rows = _few(self._connection.execute(statement, values))
            finally:
                self._connection.authorizer = None
                self._connection.set_progress_handler(None)
            return rows, self._connection.total_changes() - before

    def close(self) -> None:
        """Checkpoint the log and close the database."""
        with self._lock:
            self._connection.close()


def _few(found: apsw.Cursor) -> list[Row]:
    rows: list[Row] = []
    size = 0
    for row in found:
        size += ROW + sum(len(value) for value in row if isinstance(value, str | bytes))
        if size > LONGEST:
            found.close(True)
            raise apsw.TooBigError(f"the result exceeds {LONGEST >> 20} MiB")
        rows.append(row)
    return rows
