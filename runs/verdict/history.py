"""A history, and its file: one JSON record per line, written as it happens."""

import contextlib
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import IO, Final, get_args

import msgspec

from model.errors import Exit, Failure
from model.formats import upgrades

from .records import HistoryRecord

READ_BYTES: Final = 1 << 20
_RECORDS: Final[tuple[type[HistoryRecord], ...]] = get_args(HistoryRecord)
_DECODER: Final[msgspec.json.Decoder[HistoryRecord]] = msgspec.json.Decoder(HistoryRecord)


class RunHistory:
    """A history in memory, which suits the short runs of the simulator. It can be iterated any number of times."""

    def __init__(self) -> None:
        self.listeners: list[Callable[[HistoryRecord], None]] = []
        self._records: list[HistoryRecord] = []

    def add(self, record: HistoryRecord) -> None:
        """Append a record. A listener may append further ones."""
        self._store(record)
        for listener in self.listeners:
            listener(record)

    def _store(self, record: HistoryRecord) -> None:
        self._records.append(record)

    def __iter__(self) -> Iterator[HistoryRecord]:
        return iter(self._records)


class HistoryFile(RunHistory):
    """A history that keeps no record in memory.

    Without a `path`, the file has no name, so that even a killed run leaves nothing behind.
    """

    def __init__(self, path: Path | None = None) -> None:
        """Create the file, or replace it. Raises OSError."""
        super().__init__()
        self._size = 0
        self._error: OSError | None = None
        self._file = _create(path)

    def _store(self, record: HistoryRecord) -> None:
        """Write a record. An error is raised only when the history is read, so that it cannot prevent a repair."""
        try:
            self._file.seek(self._size)
            self._size += self._file.write(msgspec.json.encode(record) + b"\n")
            self._file.flush()
        except OSError as error:
            self._error = error

    def __iter__(self) -> Iterator[HistoryRecord]:
        """Yield the records in order. Raises Failure INCONCLUSIVE if one could not be written."""
        if self._error is not None:
            text = f"the history could not be written: {self._error.strerror}"
            raise Failure(Exit.INCONCLUSIVE, text, "free some disk space, and run again")
        position = 0
        while position < self._size:
            self._file.seek(position)
            lines = self._file.readlines(READ_BYTES)
            if not lines:
                raise Failure(Exit.INCONCLUSIVE, "another program has truncated the history", "run again")
            position = self._file.tell()
            yield from map(_DECODER.decode, lines)

    def close(self) -> None:
        with contextlib.suppress(OSError):  # `_store` has met the same error
            self._file.close()


def read_history(path: Path) -> Iterator[HistoryRecord]:
    """Yield the records of a finished history. Raises OSError, or Malformed for any other file."""
    with path.open("rb") as file:
        for line in file:
            yield upgrades.load_tagged(_RECORDS, line)


def _create(path: Path | None) -> IO[bytes]:
    if path is None:
        return tempfile.TemporaryFile()
    path.parent.mkdir(parents=True, exist_ok=True)
    return path.open("w+b")
