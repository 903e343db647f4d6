"""Checks the files of a SQLite database before SQLite opens them.

SQLite treats an empty file as a new database and deletes its write-ahead log. If that log is missing or truncated,
SQLite silently falls back to an older state, and it rewrites the database when the connection closes. Damage must
therefore be detected before the first connection is opened.

Sources: https://sqlite.org/fileformat2.html (sections 1.3 and 4.1) and https://sqlite.org/walformat.html (2.1).
"""

import struct
from pathlib import Path
from typing import Final

_MAGIC: Final = b"SQLite format 3\0"
_HEADER: Final = struct.Struct(">16sH10xI28xI36x")  # magic, page size, pages, user_version
_INDEX: Final = struct.Struct("=12x?3xI12x8s8x")  # initialized, frames in the log, salt; stored twice
_CHECKPOINTED: Final = struct.Struct("=I")  # frames already copied into the database; follows the two copies
_LOG_HEADER: Final = struct.Struct(">4xI8x8s8x")  # version, salt
_LOG_VERSION: Final = 3_007_000
_FRAME_HEADER_BYTES: Final = 24


def stored_version(path: Path) -> int:
    """Return `PRAGMA user_version` as the file's header has it, or 0 if it has none. Raises OSError.

    A later value may still be in the write-ahead log.
    """
    header, _ = _head(path, _HEADER.size)
    if len(header) < _HEADER.size or not header.startswith(_MAGIC):
        return 0
    return int(_HEADER.unpack(header)[-1])


def find_damage(path: Path) -> str | None:
    """Return what is wrong with the database at `path`, or None if SQLite may open it. No file is modified.

    Raises OSError if a file cannot be read.
    """
    header, size = _head(path, _HEADER.size)
    if not size:
        return "the file is empty" if path.exists() else "the file is missing"
    if len(header) < _HEADER.size or not header.startswith(_MAGIC):
        return "the file is not a database"
    _, page_bytes, pages, _ = _HEADER.unpack(header)
    log = path.with_name(f"{path.name}-wal")
    log_header, log_size = _head(log, _LOG_HEADER.size)
    page_bytes = 65_536 if page_bytes <= 1 else page_bytes
    # A process killed during a checkpoint can leave the file shorter than its header states. The missing pages are then
    # in the log.
    if size < pages * page_bytes and not _logged(log, log_size, page_bytes, range(size // page_bytes + 1, pages + 1)):
        return f"the file is truncated ({size} of {pages * page_bytes} bytes)"
    frames, salt = _pending_frames(path.with_name(f"{path.name}-shm"))
    if frames and (
        log_size < _LOG_HEADER.size + frames * (_FRAME_HEADER_BYTES + page_bytes)
        or _LOG_HEADER.unpack(log_header) != (_LOG_VERSION, salt)
    ):
        return (
            f"its write-ahead log {log.name} is missing or damaged, so the latest changes are lost "
            f"(remove {path.name}-shm to accept the older state)"
        )
    return None


def _logged(log: Path, size: int, page_bytes: int, pages: range) -> bool:
    """Return True if the log, which has `size` bytes, holds a frame for each of the pages."""
    if not size:
        return False
    found = set()
    with log.open("rb") as file:
        for offset in range(_LOG_HEADER.size, size, _FRAME_HEADER_BYTES + page_bytes):
            file.seek(offset)
            found.add(int.from_bytes(file.read(4), "big"))
    return all(page in found for page in pages)


def _pending_frames(index: Path) -> tuple[int, bytes]:
    """Return the frame count and salt expected in the log.

    The count is 0 if the index is unusable or all frames have been checkpointed.
    """
    wanted = 2 * _INDEX.size + _CHECKPOINTED.size
    data, _ = _head(index, wanted)
    if len(data) < wanted or data[: _INDEX.size] != data[_INDEX.size : 2 * _INDEX.size]:
        return 0, b""
    initialized, frames, salt = _INDEX.unpack_from(data)
    (checkpointed,) = _CHECKPOINTED.unpack_from(data, 2 * _INDEX.size)
    return (frames, salt) if initialized and frames > checkpointed else (0, b"")


def _head(path: Path, length: int) -> tuple[bytes, int]:
    """Return the first bytes of a file and its size; a missing file counts as empty."""
    try:
        with path.open("rb") as file:
            return file.read(length), path.stat().st_size
    except FileNotFoundError:
        return b"", 0
