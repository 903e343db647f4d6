"""Read the blocks of a LUN in the same way, whether it is on the array or in a file."""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator
from typing import Final

from model.cluster.vocabulary import BLOCK_BYTES, LunId
from model.errors import Exit, Failure
from model.status.lun_survey import LunSurvey, survey_lun
from model.storage.scsi import MAX_TRANSFER_BLOCKS, GetLbaStatus, Mapping, Read, Sense, SenseKey, Status
from orchestrator.driver.initiator import ArraySession

CHUNK_BLOCKS: Final = 1_024
"""512 KiB per command, half of the array's maximum transfer length."""
_OUT_OF_RANGE: Final = Sense(SenseKey.ILLEGAL_REQUEST, 0x21, 0x00)


class BlockSource(ABC):
    """A LUN that is open for reading. Every method may raise Failure."""

    @abstractmethod
    async def read(self, first: int, count: int) -> bytes:
        """Return any number of blocks. Those beyond the LUN's end are zeros."""

    @abstractmethod
    async def next_mapped(self, blocks: range) -> range:
        """Return the first allocated range within `blocks`, or an empty one at their end."""

    async def chunks(self, blocks: range) -> AsyncIterator[tuple[int, bytes]]:
        """Yield (first block, data) in order. What is left out is zeros."""
        while mapped := (await self.next_mapped(blocks))[:CHUNK_BLOCKS]:
            data = await self.read(mapped.start, len(mapped))
            if data != bytes(len(data)):
                yield mapped.start, data
            blocks = range(mapped.stop, blocks.stop)

    async def survey(self, capacity: int) -> LunSurvey:
        """Return what the LUN holds, given its size in blocks."""
        loop = asyncio.get_running_loop()

        async def holds_data() -> bool:
            return await anext(self.chunks(range(capacity)), None) is not None

        return await asyncio.to_thread(
            survey_lun,
            lambda first, count: asyncio.run_coroutine_threadsafe(self.read(first, count), loop).result(),
            lambda: asyncio.run_coroutine_threadsafe(holds_data(), loop).result(),
        )


class ArrayLun(BlockSource):
    """A LUN on the array."""

    def __init__(self, path: ArraySession, lun: LunId) -> None:
        self._path = path
        self._lun = lun

    async def read(self, first: int, count: int) -> bytes:
        data = b""
        for done in range(0, count, MAX_TRANSFER_BLOCKS):
            data += await read_blocks(self._path, self._lun, first + done, min(MAX_TRANSFER_BLOCKS, count - done))
        return data

    async def next_mapped(self, blocks: range) -> range:
        return await next_mapped(self._path, self._lun, blocks)


async def read_blocks(path: ArraySession, lun: LunId, first: int, count: int) -> bytes:
    """Read blocks of a LUN. Raises Failure."""
    result = await path.do(lun, Read(first, count))
    if result.sense == _OUT_OF_RANGE:  # a volume's LUN grows to hold a new disk only when that disk is first used
        return bytes(count * BLOCK_BYTES)
    data = result.payload
    if result.status is not Status.GOOD or not isinstance(data, bytes) or len(data) != count * BLOCK_BYTES:
        raise Failure(Exit.REFUSED, f"LUN {lun} cannot be read at block {first}: {result.status.value}")
    return data


async def next_mapped(path: ArraySession, lun: LunId, blocks: range) -> range:
    """Return the first allocated range within `blocks`, or an empty one at their end. Raises Failure."""
    at = blocks.start
    while at < blocks.stop:
        result = await path.do(lun, GetLbaStatus(at))
        if not isinstance(result.payload, Mapping) or not result.payload.blocks:
            text = f"GET LBA STATUS failed on LUN {lun}: {result.sense or result.status.value}"
            raise Failure(Exit.REFUSED, text, "see `hvc get lun`")
        stop = min(blocks.stop, at + result.payload.blocks)
        if result.payload.mapped:
            return range(at, stop)
        at = stop
    return range(blocks.stop, blocks.stop)
