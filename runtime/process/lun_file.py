"""The sparse files that hold the blocks of one LUN.

File systems limit the size of a file, even a sparse one: ext4 allows just under 16 TiB. A LUN is therefore stored in
segments of SEGMENT_BYTES. The first segment is the file PATH, and the others are PATH.1, PATH.2 and so on.
"""

import errno
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from . import system

SEGMENT_BYTES: Final = 8 << 40
LOCK_FILE: Final = "lock"
"""The file beside its LUNs that a running array keeps locked."""
_FILL_BYTES: Final = 1 << 20


def segments(path: Path, size: int) -> Iterator[tuple[Path, int]]:
    """Yield the file and the size in bytes of each segment of a LUN of `size` bytes."""
    for index, start in enumerate(range(0, size, SEGMENT_BYTES)):
        yield path.with_name(f"{path.name}.{index}") if index else path, min(SEGMENT_BYTES, size - start)


class LunFile:
    """The open segments of a LUN, addressed as one range of bytes. All methods may raise OSError."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._files: list[int] = []

    def open(self, size: int) -> None:
        """Open the segments for a LUN of `size` bytes. Segments that are missing or too short are extended."""
        for index, (path, length) in enumerate(segments(self._path, size)):
            if index == len(self._files):
                self._files.append(os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600))
            if os.fstat(self._files[index]).st_size < length:
                os.ftruncate(self._files[index], length)

    def open_read_only(self, max_size: int) -> int:
        """Open the segments up to the first that is missing or short, and return their size in bytes."""
        size = 0
        for path, full_length in segments(self._path, max_size):
            if not path.is_file():
                break
            self._files.append(os.open(path, os.O_RDONLY | os.O_CLOEXEC))
            length = os.fstat(self._files[-1]).st_size
            if length > full_length:
                raise OSError(errno.EFBIG, "too large for one segment of a LUN", str(path))
            size += length
            if length < full_length:
                break
        return size

    def close(self) -> None:
        while self._files:
            os.close(self._files.pop())

    def _pieces(self, offset: int, size: int) -> Iterator[tuple[int, int, int]]:
        """Split a range at segment boundaries into (descriptor, offset in the segment, size)."""
        while size:
            index, at = divmod(offset, SEGMENT_BYTES)
            length = min(size, SEGMENT_BYTES - at)
            yield self._files[index], at, length
            offset, size = offset + length, size - length

    def read(self, offset: int, size: int) -> bytes:
        """Read a range. The result is short if a segment has been truncated."""
        if offset + size <= SEGMENT_BYTES:
            return os.pread(self._files[0], size, offset)
        return b"".join(os.pread(file, length, at) for file, at, length in self._pieces(offset, size))

    def write(self, offset: int, data: bytes | memoryview) -> None:
        """Write all of `data`."""
        while data:
            index, at = divmod(offset, SEGMENT_BYTES)
            written = os.pwrite(self._files[index], data[: SEGMENT_BYTES - at], at)
            offset, data = offset + written, data[written:]

    def fill(self, offset: int, size: int, block: bytes) -> None:
        """Repeat `block` over a range, whose size must be a multiple of the block's."""
        piece = block * (min(size, _FILL_BYTES) // len(block))
        for done in range(0, size, _FILL_BYTES):
            self.write(offset + done, piece[: size - done])

    def deallocate(self, offset: int, size: int) -> None:
        """Make a range read as zeros. If its space cannot be freed, overwrite its data and leave its holes alone."""
        if all(system.punch(*piece) for piece in self._pieces(offset, size)):
            return
        end = offset + size
        while offset < end:
            length, is_data = self.extent(offset, end)
            if is_data:
                self.fill(offset, length, b"\0")
            offset += length

    def extent(self, offset: int, end: int) -> tuple[int, bool]:
        """Return the size of the data or hole at `offset`, up to `end` or the segment's end, and True for data."""
        file, at, size = next(self._pieces(offset, end - offset))
        try:
            data = os.lseek(file, at, os.SEEK_DATA)
        except OSError as error:  # ENXIO: the rest is a hole. After any other error, assume data.
            return size, error.errno != errno.ENXIO
        if data > at:
            return min(data - at, size), False
        return min(os.lseek(file, at, os.SEEK_HOLE) - at, size), True

    def sync(self) -> None:
        """Flush the data and the size of every segment to the device."""
        for file in self._files:
            system.sync_data(file)
