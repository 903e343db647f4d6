"""The contents of a simulated LUN. Only written blocks use memory, so a LUN can have any size."""

from typing import Final

from model.cluster.vocabulary import BLOCK_BYTES
from model.status.lun_survey import LunSurvey, survey_lun

ZEROS: Final = bytes(BLOCK_BYTES)


class SparseMedium:
    """A sparse sequence of `blocks` 512-byte blocks. A block that was never written reads as zeros."""

    __slots__ = ("_data", "blocks")

    def __init__(self, blocks: int) -> None:
        self.blocks = blocks
        self._data: dict[int, bytes] = {}

    def block(self, lba: int) -> bytes:
        """Return the contents of one block."""
        return self._data.get(lba, ZEROS)

    def read(self, lba: int, blocks: int = 1) -> bytes:
        """Return the contents of `blocks` blocks, starting at `lba`."""
        if not self._data:
            return bytes(blocks * BLOCK_BYTES)
        return b"".join([self._data.get(block, ZEROS) for block in range(lba, lba + blocks)])

    def write(self, lba: int, data: bytes) -> dict[int, bytes]:
        """Write whole blocks, starting at `lba`. Return the previous contents of those that changed, by LBA."""
        before = {}
        for block, at in enumerate(range(0, len(data), BLOCK_BYTES), lba):
            content = bytes(data[at : at + BLOCK_BYTES])
            if content != self.block(block):
                before[block] = self.block(block)
            if content == ZEROS:
                self._data.pop(block, None)
            else:
                self._data[block] = content
        return before

    def used(self, blocks: range) -> dict[int, bytes]:
        """Return the blocks in a range that are not all zeros, by LBA."""
        if len(blocks) < len(self._data):
            return {lba: self._data[lba] for lba in blocks if lba in self._data}
        return {lba: content for lba, content in self._data.items() if lba in blocks}

    def survey(self) -> LunSurvey:
        """Return what the LUN holds."""
        return survey_lun(self.read, lambda: bool(self._data))

    def unmap(self, blocks: range) -> dict[int, bytes]:
        """Deallocate a range, which then reads as zeros. Return what it contained, by LBA."""
        return {lba: self._data.pop(lba) for lba in self.used(blocks)}

    def extent_at(self, lba: int) -> tuple[int, bool]:
        """Return the length of the allocated or unallocated extent at `lba`, and True if it is allocated."""
        if lba not in self._data:
            return min((start for start in self._data if start > lba), default=self.blocks) - lba, False
        end = lba
        while end in self._data:
            end += 1
        return end - lba, True
