"""A SQLite database stored directly on a LUN, used by every role service.

One process and one connection have exclusive use of the LUN, and run one statement or transaction at a time. A commit
is durable when it returns.
"""

import itertools
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any, Final, TypeAlias

import apsw

from node.rhs.types import CannotRun

from .lun_files import ExtentFile, LunFiles

_NAMES: Final = itertools.count(1)
CACHE_KIB: Final = 16_384
PAGE: Final = 4_096
"""SQLite's default page size in bytes."""
MAX_LOG_PAGES: Final = 1_000
"""The length of the log at which it is copied to the database. After a crash, the next owner must read all of it."""
MAX_RESULT_BYTES: Final = 32 << 20
"""The maximum size in bytes of a value, row or result set, which are held in memory. SQLite's default is 1 GB."""
ROW_OVERHEAD: Final = 128
"""Estimated bytes per row, excluding strings and blobs."""
STATEMENT_TIMEOUT_S: Final = 5.0
"""Time limit for a client's statement. While a statement runs, it blocks all other requests and IsAlive."""
PROGRESS_STEPS: Final = 100_000
"""SQLite VM instructions between deadline checks; about a millisecond."""
DISK_ERRORS: Final = (apsw.IOError, apsw.CorruptError, apsw.NotADBError)
"""SQLite errors caused by the disk rather than by the statement."""

Row: TypeAlias = tuple[Any, ...]
Authorizer: TypeAlias = Callable[[int, str | None, str | None, str | None, str | None], int]


class LogOverflow(apsw.FullError):
    """A transaction does not fit in the write-ahead log. Smaller ones still succeed."""


class _File:
    """An open file for SQLite's VFS. Access is exclusive, so locking always succeeds."""

    def __init__(self, file: ExtentFile) -> None:
        self._file = file

    def xRead(self, amount: int, offset: int) -> bytes:
        return self._file.read(offset, amount)

    def xWrite(self, data: bytes, offset: int) -> None:
        if not self._file.write(offset, bytes(data)):
            raise LogOverflow  # `max_page_count` keeps the database itself within its extent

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

    def _of(self, name: str | None) -> ExtentFile:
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


class SqliteStore:
    """The database of one service."""

    def __init__(self, files: LunFiles, schema: str) -> None:
        """Open the database and run `schema`, which must be idempotent. Raises CannotRun."""
        self._lock = threading.RLock()
        self.full = False
        """True if a write has failed for lack of space and none has succeeded since."""
        self._name = f"lun{next(_NAMES)}"
        self._files = files
        self._vfs = _Vfs(self._name, files)
        try:
            self._connection = apsw.Connection("role", vfs=self._name)
            self._connection.limit(apsw.SQLITE_LIMIT_LENGTH, MAX_RESULT_BYTES)
            # The first page is written before a log exists. The page becomes valid atomically, when the file size is
            # recorded.
            first = ("journal_mode=memory",) if not files.database.size else ()
            for pragma in (
                "locking_mode=exclusive", *first, "journal_mode=wal", "synchronous=full", "temp_store=memory",
                f"cache_size=-{CACHE_KIB}", "foreign_keys=on",
                f"wal_autocheckpoint={min(MAX_LOG_PAGES, files.log.capacity // (2 * PAGE))}",
                f"max_page_count={files.database.capacity // PAGE}",  # otherwise the log could outgrow the database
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
            except LogOverflow:
                raise
            except apsw.FullError:
                self.full = True
                raise
            if self._connection.total_changes() > before and not self._connection.in_transaction:
                self.full = False

    def execute(self, statement: str, values: Sequence[Any] = ()) -> list[Row]:
        """Execute a statement and return its rows. It is committed immediately unless inside `transaction`."""
        with self._locked():
            return self._connection.execute(statement, values).fetchall()

    @contextmanager
    def transaction(self) -> Iterator[None]:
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

    def execute_untrusted(self, statement: str, values: Sequence[Any], allowed: Authorizer) -> tuple[list[Row], int]:
        """Run a client's statement in its own transaction. Return its rows and the number of rows changed.

        `allowed` is the SQLite authorizer. Raises apsw.InterruptError after STATEMENT_TIMEOUT_S, and apsw.TooBigError
        if the result exceeds MAX_RESULT_BYTES.
        """
        with self.transaction():
            before = self._connection.total_changes()
            end = time.monotonic() + STATEMENT_TIMEOUT_S
            self._connection.authorizer = allowed
            self._connection.set_progress_handler(lambda: time.monotonic() > end, PROGRESS_STEPS)
            try:
                rows = _fetch_limited(self._connection.execute(statement, values))
            finally:
                self._connection.authorizer = None
                self._connection.set_progress_handler(None)
            return rows, self._connection.total_changes() - before

    def free_bytes(self) -> int:
        """Return the space that new rows can still take, not counting gaps in the pages that are in use."""
        ((pages,),) = self.execute("pragma page_count")
        ((unused_pages,),) = self.execute("pragma freelist_count")
        return self._files.database.capacity - (int(pages) - int(unused_pages)) * PAGE

    def revalidate(self) -> bool:
        """Make the next statements return what the LUN has. Return False if it has lost a part of the header or log."""
        with self._lock:
            if not self._files.matches_disk():
                return False
            self._connection.release_memory()
            return True

    def close(self) -> None:
        """Checkpoint the log and close the database."""
        with self._lock:
            self._connection.close()


def _fetch_limited(found: apsw.Cursor) -> list[Row]:
    rows: list[Row] = []
    size = 0
    for row in found:
        size += ROW_OVERHEAD + sum(len(value) for value in row if isinstance(value, str | bytes))
        if size > MAX_RESULT_BYTES:
            found.close(True)
            raise apsw.TooBigError(f"the result exceeds {MAX_RESULT_BYTES >> 20} MiB")
        rows.append(row)
    return rows
