"""Atomic file updates that survive a crash or power loss.

A reader sees either the complete old content or the complete new content. `write` creates a temporary file in the same
directory, syncs it, renames it, and syncs the directory.
"""

import contextlib
import os
from pathlib import Path

_TEMPORARY = ".new"


def write(path: Path, content: bytes, mode: int = 0o600, power_loss_safe: bool = True) -> None:
    """Replace the file atomically and durably. Raises OSError, leaving the old content intact.

    If `power_loss_safe` is false, nothing is synced, so the update survives only a process crash. Only one writer may
    use a path at a time, because concurrent writers would share the temporary file.
    """
    temporary = path.with_name(path.name + _TEMPORARY)
    fd = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, mode)
    try:
        with os.fdopen(fd, "wb") as file:
            file.write(content)
            file.flush()
            if power_loss_safe:
                os.fsync(file.fileno())
        os.replace(temporary, path)
    except BaseException:
        with contextlib.suppress(OSError):
            temporary.unlink()
        raise
    if power_loss_safe:
        sync_directory(path.parent)


def write_text(path: Path, text: str, mode: int = 0o600) -> None:
    """Write UTF-8 text in the same way as `write`."""
    write(path, text.encode(), mode)


def remove(path: Path) -> None:
    """Remove the file durably, if it exists."""
    try:
        path.unlink()
    except FileNotFoundError:
        return
    sync_directory(path.parent)


def sync_directory(path: Path) -> None:
    """Make creations, renames and removals in a directory durable."""
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)


def make_directory(path: Path, *, power_loss_safe: bool = True) -> None:
    """Create a directory and its missing parents, durably if `power_loss_safe` is true."""
    missing = [folder for folder in (path, *path.parents) if not folder.exists()]
    for folder in reversed(missing):
        folder.mkdir(exist_ok=True)
        if power_loss_safe:
            sync_directory(folder.parent)
