"""Limits the size of log files. When a log reaches the limit, its contents are moved to `NAME.1`."""

import asyncio
import contextlib
import fcntl
import os
import shutil
from pathlib import Path
from typing import Final

MAX_BYTES_VARIABLE: Final = "HVC_LOG_MAX_BYTES"
DEFAULT_MAX_BYTES: Final = 16 * 1024 * 1024
CHECK_S: Final = 2.0


def max_bytes() -> int:
    """Return the size at which logs rotate: $HVC_LOG_MAX_BYTES if it is a positive number, otherwise 16 MiB."""
    text = os.environ.get(MAX_BYTES_VARIABLE, "")
    return int(text) if text.isdecimal() and int(text) > 0 else DEFAULT_MAX_BYTES


def previous(path: Path) -> Path:
    """Return the file that holds the older part of a log."""
    return path.with_name(f"{path.name}.1")


def rotate(path: Path) -> None:
    """If the log has reached the limit, copy it to `previous(path)` and truncate it, like logrotate's copytruncate.

    Writers keep their file descriptors, which must be in append mode, so this works for any program. A line written
    between the last read and the truncation is lost. On any error the log is left as it is for the next attempt.
    """
    with contextlib.suppress(OSError):
        if path.stat().st_size < max_bytes():
            return
        with path.open("r+b") as log:
            fcntl.flock(log, fcntl.LOCK_EX | fcntl.LOCK_NB)
            if os.fstat(log.fileno()).st_size < max_bytes():
                return  # another process has just rotated it
            with previous(path).open("wb") as older:
                shutil.copyfileobj(log, older)
                older.flush()
                log.truncate(0)


async def keep_rotating(folder: Path) -> None:
    """Rotate every `*.log` in a folder as needed, until cancelled."""

    def rotate_all() -> None:
        for path in folder.glob("*.log"):
            rotate(path)

    while True:
        await asyncio.sleep(CHECK_S)
        with contextlib.suppress(OSError):
            await asyncio.to_thread(rotate_all)
