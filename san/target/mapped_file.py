"""An append-only, memory-mapped file for the command journal."""

import mmap
import os
from pathlib import Path
from typing import Final

from runtime.process import system

GROWTH_BYTES: Final = 1024 * 1024
"""The file grows in steps of this size. Space is allocated up front, so a full disk raises OSError, not SIGBUS."""
_LENGTH: Final = 4


class MappedFile:
    """An append-only file that is written through a shared memory map, without system calls.

    Appended data survives a process crash but not necessarily a power loss. While open, the file is padded with zeros.
    Each record starts with a non-zero 4-byte length, which is written last, so any record found after a crash is
    complete.
    """

    def __init__(self, path: Path, size: int) -> None:
        """Open or create the file and truncate it to `size`. Raises OSError."""
        self._file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        os.ftruncate(self._file, size)
        self._map: mmap.mmap | None = None
        self._capacity = 0
        self.size = size

    def extend(self, size: int) -> mmap.mmap:
        """Reserve `size` bytes at the end and return the map to write them to. On OSError nothing changes."""
        end = self.size + size
        if end + _LENGTH > self._capacity:
            self._grow(end + _LENGTH)
        self.size = end
        assert self._map is not None, "_grow must have mapped the file"
        return self._map

    def append(self, data: bytes) -> None:
        """Append one or more records. On OSError nothing is appended."""
        at, end = self.size, self.size + len(data)
        shared = self.extend(len(data))
        shared[at + _LENGTH : end] = data[_LENGTH:]
        shared[at : at + _LENGTH] = data[:_LENGTH]

    def _grow(self, needed: int) -> None:
        capacity = -(-needed // GROWTH_BYTES) * GROWTH_BYTES
        system.allocate(self._file, capacity)
        if self._map is not None:
            self._map.close()
        self._map = mmap.mmap(self._file, capacity)
        self._capacity = capacity

    def close(self) -> None:
        """Remove the padding and close the file."""
        if self._map is not None:
            self._map.close()
        os.ftruncate(self._file, self.size)
        os.close(self._file)
