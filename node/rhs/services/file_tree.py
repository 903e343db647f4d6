"""Files and folders stored in SQLite, for the File Server and Web Server resource types.

A path starts with / and, except for the root, does not end with one. Files are always replaced as a whole. Folders
may be empty.
"""

import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Final

from .sqlite_on_lun import Row, SqliteStore

SCHEMA: Final = """
create table if not exists entry (
  path text primary key, parent text not null, content blob, created real not null, modified real not null,
  version integer not null
) without rowid;
create index if not exists child on entry (parent);
insert into entry values ('/', '', null, 0, 0, 0) on conflict do nothing;
"""


@dataclass(frozen=True, slots=True)
class TreeEntry:
    """A file or folder. `version` increases with every change to a file. Times are Unix timestamps."""

    path: str
    is_folder: bool
    size: int
    created: float
    modified: float
    version: int


class FileTree:
    """A file tree. Use it only inside `transaction`."""

    def __init__(self, store: SqliteStore) -> None:
        self._store = store
        self._error: Exception | None = None
        self._only_adds = True

    @contextmanager
    def transaction(self) -> Iterator[None]:
        """Store all changes of a block, or none. An error of the store is raised even if the block has caught it."""
        with self._store.transaction():
            self._error = None
            self._only_adds = True
            yield
            self.raise_error()

    def commit_additions(self) -> None:
        """Store the changes so far, unless one has deleted or replaced something. A transaction must fit in the log."""
        if self._only_adds:
            self._execute("commit", ())
            self._execute("begin", ())

    def raise_error(self) -> None:
        """Raise the error that the store has had in this transaction, if any."""
        if self._error is not None:
            raise self._error

    def _execute(self, statement: str, values: Sequence[object]) -> list[Row]:
        self.raise_error()  # SQLite may have rolled back, and would then commit this statement alone
        try:
            return self._store.execute(statement, values)
        except Exception as error:
            self._error = error
            raise

    def find(self, path: str) -> TreeEntry | None:
        """Return the entry at `path`, or None."""
        rows = self._execute(
            "select path, content is null, coalesce(length(content), 0), created, modified, version from entry"
            " where path = ?",
            (path,),
        )
        return TreeEntry(rows[0][0], bool(rows[0][1]), *rows[0][2:]) if rows else None

    def names(self, folder: str) -> list[str]:
        """Return the names in a folder, sorted."""
        rows = self._execute("select path from entry where parent = ? order by path", (folder,))
        return [path.rpartition("/")[2] for (path,) in rows]

    def read(self, path: str) -> bytes:
        """Return a file's content; empty if `path` is not a file."""
        rows = self._execute("select content from entry where path = ?", (path,))
        return bytes(rows[0][0] or b"") if rows else b""

    def write(self, path: str, content: bytes, modified: float | None = None) -> bool:
        """Create or replace a file. Return False if the parent folder is missing or `path` is a folder."""
        self._only_adds &= self.find(path) is None
        return self._fits(path, folder=False) and self._put(path, content, modified)

    def make_folder(self, path: str) -> bool:
        """Create a folder. Return False if `path` exists or the parent folder is missing."""
        return self._fits(path, folder=True) and self._put(path, None)

    def delete(self, path: str) -> None:
        """Delete a file, or a folder and its contents. The root folder itself is kept."""
        self._only_adds = False
        prefix = path.rstrip("/") + "/"
        self._execute(
            "delete from entry where path <> '/' and (path = ? or substr(path, 1, ?) = ?)", (path, len(prefix), prefix)
        )

    def move(self, path: str, to: str) -> None:
        """Move a file, or a folder and its contents, replacing the destination."""
        prefix = path + "/"
        self.delete(to)
        self._execute(
            "update entry set path = ? || substr(path, ?), parent = case path when ? then ?"
            " else ? || substr(parent, ?) end where path = ? or substr(path, 1, ?) = ?",
            (to, len(path) + 1, path, parent_of(to), to, len(path) + 1, path, len(prefix), prefix),
        )

    def _fits(self, path: str, *, folder: bool) -> bool:
        parent, existing = self.find(parent_of(path)), self.find(path)
        return parent is not None and parent.is_folder and (existing is None or not (folder or existing.is_folder))

    def _put(self, path: str, content: bytes | None, modified: float | None = None) -> bool:
        now = time.time()
        self._execute(
            "insert into entry values (?, ?, ?, ?, ?, 1) on conflict (path) do update set"
            " content = excluded.content, modified = excluded.modified, version = version + 1",
            (path, parent_of(path), content, now, now if modified is None else modified),
        )
        return True


def parent_of(path: str) -> str:
    """Return the parent folder, or "" for the root."""
    return "" if path == "/" else path.rpartition("/")[0] or "/"
