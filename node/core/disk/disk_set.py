"""All the disks of one VM instance: opening them, routing a guest's requests, saved state, and reporting."""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from model.cluster.definition import Extent
from model.cluster.vocabulary import BLOCK_BYTES, FencingToken, NodeId
from model.storage.disk_format import Claim
from model.storage.layers import HEADER_BLOCKS, SavedMemory, memory_extent_blocks
from model.storage.orders import FoundDisk
from model.storage.scsi import MAX_TRANSFER_BLOCKS, Read, Write
from model.values import replace
from node.core.interface.disk_tasks import DiskFindings, DiskProgress, FencedDisk

from .channel import ChannelCommand
from .extents import grow_lun
from .interface import MEMORY, Emit, ReadDisk, Transferred, WriteDisk
from .open_disk import OpenDisk
from .opening import check_footer, read_anchor, write_claim
from .steps import DiskError, DiskSteps, StepRunner


class DiskSet:
    """The open disks of an instance."""

    def __init__(self, runner: StepRunner, emit: Emit, node: NodeId, memory: Extent | None) -> None:
        self._runner = runner
        self._emit = emit
        self._node = node
        self.by_id: dict[int, OpenDisk] = {}
        """The disks, in the guest's order."""
        self.memory = memory
        """The fenced extent for a saved state, if the first disk is on a volume."""
        self.changing = False
        """Set from a commit until the extents that it frees are erased. A report would let the leader reuse them."""
        self._memory_blocks = range(0)  # what MEMORY stands for
        self._reported: tuple[FoundDisk, ...] = ()
        self._measuring = False

    @property
    def first(self) -> OpenDisk:
        """The disk from which the guest boots."""
        return next(iter(self.by_id.values()))

    @property
    def drives(self) -> tuple[tuple[int, int], ...]:
        """The id and the number of sectors of each disk."""
        return tuple((disk.tree.disk, disk.tree.blocks) for disk in self.by_id.values())

    def open(self, disks: Sequence[FencedDisk], token: FencingToken, *, for_guest: bool) -> DiskSteps[None]:
        """Open disks that were fenced with `token`, all in two round trips. Raises DiskError, and then opens none."""
        opened: dict[FencedDisk, OpenDisk] = {}

        def read(disk: FencedDisk) -> DiskSteps[None]:
            tree, spare_slot = yield from read_anchor(disk, Claim(disk.known.disk, token, self._node))
            opened[disk] = OpenDisk(self._runner, tree, spare_slot, dynamic=disk.dynamic)

        yield from self._runner.together([read(disk) for disk in disks])
        trees = [opened[disk].tree for disk in disks]
        for disk, tree in zip(disks, trees, strict=True):
            if tree.anchor != disk.known.anchor:
                if not self.by_id:
                    self._emit(DiskFindings(tuple(map(FoundDisk, trees)), relocated=True))
                raise DiskError(f"the disk has been moved to LUN {tree.lun}", "relocated")
        claims = [write_claim(tree, Claim(tree.disk, token, self._node)) for tree in trees if not tree.shared]
        checks = [check_footer(tree) for tree in trees if for_guest]
        yield from self._runner.together([*checks, *claims])
        self.by_id.update({disk.known.disk: opened[disk] for disk in disks})

    def transfer(self, request: ReadDisk | WriteDisk) -> None:
        """Start a guest's request. It is invalid if it leaves its disk or exceeds the limit of one command."""
        disk = self.by_id.get(request.disk)
        blocks, rest = (request.blocks, 0) if isinstance(request, ReadDisk) else divmod(len(request.data), BLOCK_BYTES)
        if disk is not None:
            size = disk.tree.blocks
        elif request.disk == MEMORY:
            size = len(self._memory_blocks)
        else:
            size = 0
        if rest or not 0 < blocks <= MAX_TRANSFER_BLOCKS or not 0 <= request.lba <= size - blocks:
            self._emit(Transferred(request.ticket, None))
        elif disk is None:
            self._transfer_memory(request)
        elif isinstance(request, ReadDisk):
            disk.read(request.lba, blocks, partial(self._transferred, request.ticket))
        else:
            disk.write(request.lba, request.data, partial(self._transferred, request.ticket))

    def _transfer_memory(self, request: ReadDisk | WriteDisk) -> None:
        lba = self._memory_blocks[request.lba]
        command = Read(lba, request.blocks) if isinstance(request, ReadDisk) else Write(lba, request.data)
        done = partial(self._transferred, request.ticket)
        self._runner.channel.send(ChannelCommand(self.first.tree.lun, command, done))
        stage = "restoring" if isinstance(request, ReadDisk) else "saving"
        self._emit(DiskProgress(stage, 100 * request.lba // len(self._memory_blocks)))

    def _transferred(self, ticket: int, data: bytes | None) -> None:
        self._emit(Transferred(ticket, data or b""))

    def saved_state(self) -> SavedMemory | None:
        """Return the VM's saved state, unless it lies in an extent that is no longer the VM's."""
        tree = self.first.tree
        if tree.saved is None or not tree.shared:
            return tree.saved
        return tree.saved if self.memory is not None and self.memory.first == tree.saved.first else None

    def mark_started(self) -> DiskSteps[None]:
        """Record that a guest is about to write, which uses up the saved state. MEMORY can still be read."""
        if (saved := self.saved_state()) is not None:
            self._memory_blocks = saved.blocks
        for disk in self.by_id.values():
            unbooted = disk.tree.may_have_foreign_tokens and disk is not self.first
            started = replace(disk.tree, restored=False, saved=None, unbooted=unbooted)
            if started != disk.tree:
                yield from disk.commit(started)
                disk.release()
        self.report_changes()

    def begin_save(self, memory_mb: int) -> DiskSteps[int]:
        """Make MEMORY writable, and return its size in bytes. Raises DiskError if there is no place for it."""
        tree = self.first.tree
        extent = self.memory
        if not tree.shared:
            blocks = memory_extent_blocks(memory_mb)
            extent = Extent(tree.first_gap(blocks), blocks)
            yield from grow_lun(tree.lun, extent.end)
        if extent is None:
            raise DiskError("its volume has no place for a saved state")
        self._memory_blocks = range(extent.first + HEADER_BLOCKS, extent.end)
        return len(self._memory_blocks) * BLOCK_BYTES

    def commit_save(self, length: int) -> DiskSteps[None]:
        """Make the first `length` bytes of MEMORY the VM's saved state. No request is served afterwards."""
        yield from self._runner.together([disk.hold() for disk in self.by_id.values()])
        saved = SavedMemory(self._memory_blocks.start - HEADER_BLOCKS, length)
        yield from self.first.commit(replace(self.first.tree, saved=saved))
        self.report_changes()

    def measure(self) -> DiskSteps[None]:
        """Count the space that the disks use. If the array does not answer, the last counts stay."""
        yield lambda: not self._measuring
        self._measuring = True
        with suppress(DiskError):
            yield from self._runner.together([disk.measure() for disk in self.by_id.values()])
        self._measuring = False

    def poll(self) -> DiskSteps[None]:
        """Measure the disks and report any change, unless the previous count is still running."""
        if not self._measuring:
            yield from self.measure()
            self.report_changes()

    def report_changes(self) -> None:
        """Send findings if they differ from the last ones."""
        if not self.changing and self._reported != self._measured():
            self.report()

    def report(self, *, finished: int = 0, problem: str = "", awaits_switch: bool = False) -> None:
        """Send findings."""
        self._reported = self._measured()
        self._emit(DiskFindings(self._reported, finished, problem, awaits_switch))

    def _measured(self) -> tuple[FoundDisk, ...]:
        return tuple(disk.measured() for disk in self.by_id.values())
