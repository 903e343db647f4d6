"""A SQLite database on a LUN: where every service of a role keeps what it has acknowledged.

There is one process, one connection, and one statement or transaction at a time. A commit that returned is on the LUN.

The LUN has no file system. Each of the few files that SQLite needs has a fixed place, and one block tells their sizes.
What was written is on the LUN once `sync` has returned, and in no order before. Nobody else uses the LUN.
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
"""The blocks before it stay free, as on the disk of a VM; the first one tells the sizes."""
ROUND: Final = 1 << 18
"""The size of the log is written down in steps of this many bytes: checksums tell where the log really ends."""


class Disk(Protocol):
    """Blocks: `lun.Lun`."""

    blocks: int

    def read(self, lba: int, blocks: int) -> bytes: ...

    def write(self, lba: int, data: bytes | bytearray) -> None: ...


class NotOurs(OSError):
    """Something else is on the LUN."""


class LunFiles:
    """The database, and its log in the last quarter of the LUN."""

    def __init__(self, disk: Disk) -> None:
        head = disk.read(0, 1)
        magic, *sizes = _SIZES.unpack_from(head)
        if magic != MAGIC:
            if any(head) or any(disk.read(FIRST, 1)):
                raise NotOurs("the LUN holds something else; a role begins with one that is blank")
            sizes = [0, 0]
            disk.write(0, _head(0, 0))  # it is ours before anything else is written
        self._disk = disk
        self._told = tuple(sizes)
        quarter = (disk.blocks - FIRST) // 4
        self.database = LunFile(self, disk, FIRST, 3 * quarter, sizes[0], 1)
        self.log = LunFile(self, disk, FIRST + 3 * quarter, quarter, sizes[1], ROUND)

    def tell_sizes(self) -> None:
        """Write the sizes down if they have changed."""
        sizes = self.database.told, self.log.told
        if sizes != self._told:
            self._disk.write(0, _head(*sizes))
            self._told = sizes


def _head(database: int, log: int) -> bytes:
    return _SIZES.pack(MAGIC, database, log).ljust(BLOCK_BYTES, b"\0")


class LunFile:
    """One file: bytes, of which those that changed since the last `sync` are in memory alone."""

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
        """The size that is written down."""
        return min(self.most, -(-self.size // self._step) * self._step)

    def read(self, at: int, size: int) -> bytes:
        """Bytes from an offset on; fewer at the end."""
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
        """Change bytes, in memory; False where the file has no room for them."""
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
        """Cut the file off at `size`."""
        self.size = min(self.size, size)
        for block in [block for block in self._changed if block * BLOCK_BYTES >= size]:
            del self._changed[block]

    def sync(self) -> None:
        """Make it durable: neighbours in one write each, then the size."""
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
"""Bytes; what SQLite takes by itself."""
LONGEST: Final = 32 << 20
"""Bytes of a value, a row, or all rows for a stranger: they lie in memory, and SQLite's own limit is a gigabyte."""
ROW: Final = 128
"""Bytes that a row takes besides its texts."""
PATIENCE_S: Final = 5.0
"""For a stranger's statement: everybody else waits for it, IsAlive too."""
STEPS: Final = 100_000
"""Steps of SQLite's virtual machine between two looks at the time: about a millisecond."""
BROKEN: Final = (apsw.IOError, apsw.CorruptError, apsw.NotADBError)
"""What SQLite raises when the disk fails it, and not whoever asked."""

Row: TypeAlias = tuple[Any, ...]
Authorizer: TypeAlias = Callable[[int, str | None, str | None, str | None, str | None], int]


class _File:
    """What SQLite asks of an open file. Nobody else opens it, so locks are always had."""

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
    """SQLite's operating system: time and chance from the real one, files from a LUN."""

    def __init__(self, name: str, files: LunFiles) -> None:
        super().__init__(name, base="")
        self._files = files

    def _of(self, name: str | None) -> LunFile:
        if name is None or name.endswith("-journal"):
            raise apsw.CantOpenError("there is no place for a file besides the database and its log")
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
        """`schema`: statements that make what is not there. Raises CannotRun."""
        self._lock = threading.RLock()
        self.full = False
        """Whether a write has failed for lack of space, and none has succeeded since."""
        self._name = f"lun{next(_NAMES)}"
        self._vfs = _Vfs(self._name, files)
        try:
            self._connection = apsw.Connection("role", vfs=self._name)
            self._connection.limit(apsw.SQLITE_LIMIT_LENGTH, LONGEST)
            # The first page is written before there is a log: it becomes valid at once, with the size of the file.
            first = ("journal_mode=memory",) if not files.database.size else ()
            for pragma in (
                "locking_mode=exclusive", *first, "journal_mode=wal", "synchronous=full", "temp_store=memory",
                f"cache_size=-{CACHE_KIB}", "foreign_keys=on",
                f"wal_autocheckpoint={files.log.most // (2 * PAGE)}",
                f"max_page_count={files.database.most // PAGE}",  # or the log takes more than fits into the database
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
        """The rows of one statement, which is committed then unless it is part of a `together`."""
        with self._locked():
            return self._connection.execute(statement, values).fetchall()

    @contextmanager
    def together(self) -> Iterator[None]:
        """All statements within, or none of them. They do not contain each other."""
        with self._locked():
            self._connection.execute("begin")
            try:
                yield
                self._connection.execute("commit")
            except BaseException:
                if self._connection.in_transaction:  # where there was no room, or no time, SQLite has undone it itself
                    self._connection.execute("rollback")
                raise

    def obey(self, statement: str, values: Sequence[Any], allowed: Authorizer) -> tuple[list[Row], int]:
        """A stranger's statement, as a transaction of its own; its rows, and how many it changed.

        `allowed` is asked for everything that the statement would do. Raises apsw.InterruptError after PATIENCE_S, and
        apsw.TooBigError for more than LONGEST.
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
        """Close it in order; what is in the log moves into the database."""
        with self._lock:
            self._connection.close()


def _few(found: apsw.Cursor) -> list[Row]:
    rows: list[Row] = []
    size = 0
    for row in found:
        size += ROW + sum(len(value) for value in row if isinstance(value, str | bytes))
        if size > LONGEST:
            found.close(True)
            raise apsw.TooBigError(f"an answer has at most {LONGEST >> 20} MiB")
        rows.append(row)
    return rows
