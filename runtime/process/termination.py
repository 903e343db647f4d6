"""The termination message of a process: one line that explains why it exited, shown by `hvc status`.

A log cannot serve this purpose, because its last line is lost if the disk is full. The parent therefore preallocates a
small file, and the child memory-maps it at startup. Writing the message then needs no disk space or file descriptor.
"""

import argparse
import mmap
import sys
from pathlib import Path
from types import TracebackType
from typing import Final

OPTION: Final = "--termination-file"
MAX_BYTES: Final = 2048

_file: mmap.mmap | None = None


def prepare(path: Path) -> None:
    """Create an empty termination file for a child that is about to start. Raises OSError."""
    path.parent.mkdir(exist_ok=True, mode=0o700)
    path.unlink(missing_ok=True)  # truncating a file that is still mapped would raise SIGBUS in its process
    path.write_bytes(bytes(MAX_BYTES))


def read(path: Path) -> str:
    """Return the message in a termination file, or "" if the process left none (for example after SIGKILL)."""
    try:
        text = path.read_bytes().partition(b"\0")[0].decode(errors="replace")
    except FileNotFoundError:
        return ""
    return "".join(character if character.isprintable() else " " for character in text)


def add_argument(parser: argparse.ArgumentParser) -> None:
    """Add `--termination-file PATH`; pass its value to `install`."""
    parser.add_argument(OPTION, type=Path, metavar="PATH", help="write the reason for a failure to this existing file")


def install(path: Path | None) -> None:
    """Map the file created by `prepare`, if `path` is given, and report uncaught exceptions to it. Raises OSError."""
    global _file
    if path is None:
        return
    with path.open("r+b") as file:
        _file = mmap.mmap(file.fileno(), MAX_BYTES)
    previous = sys.excepthook

    def hook(kind: type[BaseException], error: BaseException, trace: TracebackType | None) -> None:
        report(error)
        previous(kind, error, trace)

    sys.excepthook = hook


def report(reason: str | BaseException) -> None:
    """Record why this process is about to exit. Only the first reason is kept, since later errors follow from it."""
    if _file is None or _file[0]:
        return
    while isinstance(reason, BaseExceptionGroup):
        reason = reason.exceptions[0]
    text = str(reason) if isinstance(reason, str | OSError) else f"{type(reason).__name__}: {reason}"
    data = text.encode(errors="replace")[:MAX_BYTES]
    _file[: len(data)] = data
