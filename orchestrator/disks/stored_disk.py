"""Read a virtual disk through its layers, as its guest sees it or as it is in a checkpoint."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from dataclasses import dataclass

from model.cluster.vocabulary import BLOCK_BYTES, LunId
from model.errors import Exit, Failure
from model.storage import vhd
from model.storage.disk_format import base_footer, newest_slot, read_sectors
from model.storage.layers import HEADER_BLOCKS, NO_CHECKPOINT, Layer, LayerTree
from orchestrator.driver.initiator import ArraySession
from orchestrator.observe.observer import Observer
from orchestrator.operate.storage.lun_blocks import CHUNK_BLOCKS, ArrayLun, BlockSource, read_blocks
from orchestrator.operate.storage.vm_disk import VmDisk, session


@dataclass(frozen=True, slots=True)
class DiskReader:
    """The contents of a disk up to the layer `top`. That is None for a disk that was never used, and so is blank."""

    source: BlockSource
    tree: LayerTree
    top: Layer | None
    footer: vhd.Footer

    async def read(self, lba: int, blocks: int) -> bytes:
        """Return up to CHUNK_BLOCKS sectors. Raises Failure."""
        if self.top is None:
            return bytes(blocks * BLOCK_BYTES)
        loop = asyncio.get_running_loop()

        def read_from_thread(_: LunId, first: int, count: int) -> bytes:
            return asyncio.run_coroutine_threadsafe(self.source.read(first, count), loop).result()

        return await asyncio.to_thread(read_sectors, read_from_thread, self.tree, lba, blocks, self.top)

    async def chunks(self) -> AsyncIterator[tuple[int, bytes]]:
        """Yield (first sector, data) in order. What is left out is zeros. Raises Failure."""
        end = self.tree.blocks
        layers = () if self.top is None else self.tree.chain(self.top)
        next_data = {layer: await self._next_data(layer, 0) for layer in layers}
        while (lba := min(next_data.values(), default=end)) < end:
            stop = min(end, lba + CHUNK_BLOCKS)
            data = (await self.read(lba, stop - lba)).rstrip(b"\0")
            if data:
                yield lba, data
            for layer in layers:
                if next_data[layer] < stop:
                    next_data[layer] = await self._next_data(layer, stop)

    async def _next_data(self, layer: Layer, lba: int) -> int:
        found = await self.source.next_mapped(range(layer.data + lba, self.tree.footer(layer)))
        return found.start - layer.data


@contextlib.asynccontextmanager
async def reading(observer: Observer, disk: VmDisk, checkpoint: int = NO_CHECKPOINT) -> AsyncIterator[DiskReader]:
    """Open a disk, or a checkpoint of it. Raises Failure if it is missing or incomplete.

    What is read is consistent only under a hold, and for a running VM only in a checkpoint.
    """
    async with session(observer, disk.lun) as path:
        tree = await stored_tree(path, disk)
        if tree is None and disk.was_opened:
            raise Failure(Exit.REFUSED, f"LUN {disk.lun} no longer holds {disk.title}", "import it from a backup")
        last = base_footer(disk.blank) if tree is None else await read_footer(path, tree)
        footer = vhd.read_footer(last)
        if footer is None:
            raise Failure(Exit.REFUSED, f"cannot read {disk.title}: {vhd.footer_problem(last, disk.blank.blocks + 1)}")
        top = None
        if tree is not None:
            top = tree.pinned(checkpoint) if checkpoint else tree.layer(tree.leaf)
        if checkpoint and top is None:
            raise Failure(Exit.REFUSED, f"{disk.title} is not part of that checkpoint", "see `hvc get checkpoint`")
        yield DiskReader(ArrayLun(path, disk.lun), tree or disk.blank, top, footer)


async def stored_tree(path: ArraySession, disk: VmDisk) -> LayerTree | None:
    """Return the tree in a disk's anchor, or None if that is blank or an earlier disk's. Raises Failure."""
    tree, _ = newest_slot(await read_blocks(path, *disk.blank.anchor, HEADER_BLOCKS))
    if tree is None or tree.disk != disk.blank.disk:
        return None
    if tree.anchor != disk.blank.anchor:
        text = f"the cluster has not yet seen the end of a storage migration of {disk.title}"
        raise Failure(Exit.REFUSED, text, "start its VM once, then try again")
    return tree


async def read_footer(path: ArraySession, tree: LayerTree) -> bytes:
    """Return the block that holds the VHD footer of a disk's base. Raises Failure."""
    return await read_blocks(path, tree.lun, tree.footer(tree.base), 1)
