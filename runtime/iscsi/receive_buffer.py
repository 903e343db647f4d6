"""A reusable buffer for incoming block data (decision 0061). This module does no I/O."""

from typing import Final

FIRST_BYTES: Final = 16 * 1024
AMPLE_BYTES: Final = (1024 + 64) * 1024
"""Room for a transfer of 1 MiB with its header. A buffer grows beyond this only if its data is not consumed."""


class ReceiveBuffer:
    """The unprocessed bytes of a stream, in one piece, for an `asyncio.BufferedProtocol`.

    The buffer grows with the traffic and is reused, so a view of it is valid only until the next `space` or `append`.
    Its user bounds its size, by limiting the length of a message and by pausing the transport.
    """

    def __init__(self) -> None:
        self._view = memoryview(bytearray(FIRST_BYTES))
        self._start = 0
        self._end = 0

    def __len__(self) -> int:
        return self._end - self._start

    def space(self) -> memoryview:
        """Return room for at least one more byte. Call `filled` after writing to it."""
        old = self._view
        size = self._end - self._start
        capacity = len(old)
        if self._end == capacity:
            if capacity < AMPLE_BYTES:
                self._view = memoryview(bytearray(min(4 * capacity, AMPLE_BYTES)))
            elif size == capacity:
                self._view = memoryview(bytearray(capacity + AMPLE_BYTES))
        if size and (self._start or self._view is not old):
            self._view[:size] = old[self._start : self._end]
        self._start = 0
        self._end = size
        return self._view[size:]

    def filled(self, size: int) -> None:
        """Add the first `size` bytes of `space` to the data."""
        self._end += size

    def append(self, chunk: bytes) -> None:
        """Add a copy of `chunk` to the data."""
        while chunk:
            space = self.space()
            size = min(len(space), len(chunk))
            space[:size] = chunk[:size]
            self.filled(size)
            chunk = chunk[size:]

    def data(self) -> memoryview:
        """Return the bytes that have not been consumed."""
        return self._view[self._start : self._end]

    def consume(self, size: int) -> None:
        """Drop the first `size` bytes of the data."""
        self._start += size
