"""The one job that copies layers under a running guest, for merges, moves and growth (decision 0060).

1. Copy the sectors that each layer has, while the disk notes which sectors the guest writes.
2. Copy the noted sectors, in rounds, until few are left or a round no longer helps.
3. Hold the guest's requests, and copy the rest. The caller then commits the new tree.

No reader sees the copies before that commit: a move's target is not in the tree, and a merge changes only sectors that
the child hides. So the job stores no progress, and starts again after a crash.
"""

from collections.abc import Iterator
from typing import Final

from model.storage.disk_format import bit_runs
from model.storage.layers import BITS_PER_BLOCK, Layer, LayerTree
from model.storage.scsi import MAX_TRANSFER_BLOCKS, Read, Write
from node.core.interface.disk_tasks import DiskProgress

from .bitmaps import page_masks, set_bits
from .extents import allocated, pieces
from .interface import Emit
from .open_disk import OpenDisk
from .steps import DiskError, DiskSteps, LunCommand, StepRunner

FINAL_BLOCKS: Final = 128
"""The guest's requests are held once at most this many sectors (64 KiB) are left to copy."""
MAX_ROUNDS: Final = 16
STREAMS: Final = 4
"""The number of pieces that are copied at once."""
BITMAP_READ_BLOCKS: Final = 8


class TaskControl:
    """The progress of one task, and what the cluster service has said about it since it began."""

    def __init__(self, emit: Emit) -> None:
        self._emit = emit
        self._shown = DiskProgress("", 0)
        self.cancelled = ""
        """The reason for which the task must end, or ""."""
        self.paused = False
        self.may_switch = False
        self.jobs = 1
        self.finished_jobs = 0

    def proceed(self) -> DiskSteps[None]:
        """Wait while the task is paused. Raises DiskError if it was cancelled."""
        if self.paused:
            yield lambda: not self.paused or bool(self.cancelled)
        if self.cancelled:
            raise DiskError(self.cancelled)

    def show(self, stage: str, percent: int = 100) -> None:
        """Report the stage and the progress of the current job, as a share of the whole task."""
        progress = DiskProgress(stage, min(99, (100 * self.finished_jobs + min(100, percent)) // self.jobs))
        if progress != self._shown:
            self._shown = progress
            self._emit(progress)


class CopyJob:
    """Copies layers of an open disk to layers of the tree `target`. Its steps raise DiskError."""

    def __init__(
        self, runner: StepRunner, control: TaskControl, disk: OpenDisk, target: LayerTree, copies: dict[Layer, Layer]
    ) -> None:
        """`copies` maps each layer that is to be copied to its destination."""
        self._runner = runner
        self._control = control
        self._disk = disk
        self._source = disk.tree
        self._leaf = disk.tree.layer(disk.tree.leaf)
        self._target = target
        self._copies = copies
        self._moves = target.anchor != disk.tree.anchor  # the VM does not depend on the target of a move
        self._stage = "copying" if self._moves else "merging"
        self._total = 0
        self._copied = 0

    def converge(self) -> DiskSteps[None]:
        """Run steps 1 and 2."""
        if self._leaf in self._copies:
            self._disk.dirty = {}
        present = {}
        for layer in self._copies:
            present[layer] = yield from self._sectors_of(layer)
            self._total += sum(map(len, present[layer]))
        for layer, ranges in present.items():
            yield from self.copy(layer, self._copies[layer], ranges)
        if self._moves:
            self._stage = "mirroring"
        previous = self._source.blocks + 1
        for _ in range(MAX_ROUNDS):
            left = sum(bits.bit_count() for bits in (self._disk.dirty or {}).values())
            if not FINAL_BLOCKS < left < previous:
                return
            previous = left
            yield from self._copy_dirty()

    def finish(self) -> DiskSteps[None]:
        """Run step 3."""
        yield from self._control.proceed()
        yield from self._disk.hold()
        yield from self._copy_dirty()
        yield from self._control.proceed()

    def copy(self, source: Layer, target: Layer, sectors: list[range]) -> DiskSteps[None]:
        """Copy sectors from one extent to another."""
        work = pieces(sectors, MAX_TRANSFER_BLOCKS)
        yield from self._runner.together([self._stream(source, target, work) for _ in range(STREAMS)])

    def _copy_dirty(self) -> DiskSteps[None]:
        dirty = self._disk.dirty
        if dirty:
            self._disk.dirty = {}
            sectors = []
            for page in sorted(dirty):
                sectors += _sectors_in(page, dirty[page])
            yield from self.copy(self._leaf, self._copies[self._leaf], sectors)

    def _sectors_of(self, layer: Layer) -> DiskSteps[list[range]]:
        """Return the sectors that a layer has. An allocated block proves nothing in a differencing layer."""
        tree = self._source
        if layer.is_base:
            ranges = yield from allocated(tree.lun, range(layer.data, tree.footer(layer)))
            return [range(blocks.start - layer.data, blocks.stop - layer.data) for blocks in ranges]
        sectors = []
        ranges = yield from allocated(tree.lun, range(tree.bitmap(layer), tree.extent(layer).stop))
        for piece in pieces(ranges, BITMAP_READ_BLOCKS):
            bitmap = yield LunCommand(tree.lun, Read(piece.start, len(piece)))
            sectors += _sectors_in(piece.start - tree.bitmap(layer), int.from_bytes(bitmap, "little"))
        return sectors

    def _stream(self, source: Layer, target: Layer, work: Iterator[range]) -> DiskSteps[None]:
        lun = self._target.lun
        for piece in work:
            yield from self._control.proceed()
            self._control.show(self._stage, 100 * self._copied // max(1, self._total))
            data = yield LunCommand(self._source.lun, Read(source.data + piece.start, len(piece)))
            try:
                yield LunCommand(lun, Write(target.data + piece.start, data), optional=self._moves)
                if not target.is_base:
                    bits = set_bits(self._target, target, page_masks(piece.start, len(piece)))
                    yield LunCommand(lun, bits, optional=self._moves)
            except DiskError as error:
                self._control.cancelled = str(error)  # which ends the other streams
                raise
            self._copied += len(piece)


def _sectors_in(page: int, bits: int) -> list[range]:
    first = page * BITS_PER_BLOCK
    return [range(first + at, first + at + count) for at, count in bit_runs(bits)]
