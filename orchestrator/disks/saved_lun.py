"""List, check and extract the virtual disks in a LUN's file, without a lab. The file is untrusted input."""

import asyncio
import contextlib
import fcntl
import ntpath
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from model.cluster.vocabulary import BLOCK_BYTES, MAX_LUN_BYTES
from model.errors import Exit, Failure, find
from model.formats.wording import listed
from model.storage import vhd
from model.storage.catalog import CatalogError, ListedDisk
from model.storage.catalog_format import LunContents, read_lun
from model.storage.disk_format import base_footer
from model.storage.layers import LayerTree, sectors_on_own_lun
from model.storage.location import initial_tree
from model.values import replace
from orchestrator.operate.storage.lun_blocks import BlockSource
from runtime.process.lun_file import LOCK_FILE, LunFile

from .stored_disk import DiskReader

_WHERE: Final = "a lab's LUNs are data/array/lun-N.blocks in its folder; see `hvc labs`, or `hvc get lun -o wide`"


class SavedLun(BlockSource):
    """A LUN's open file. `size` is in bytes, and `in_use` is set if a running array may change the file."""

    def __init__(self, path: Path, file: LunFile, size: int, *, in_use: bool) -> None:
        self._file = file
        self.path = path
        self.size = size
        self.blocks = size // BLOCK_BYTES
        self.in_use = in_use

    def _read(self, first: int, count: int) -> bytes:
        present = min(count, self.blocks - first)
        data = self._file.read(first * BLOCK_BYTES, present * BLOCK_BYTES) if present > 0 else b""
        return data.ljust(count * BLOCK_BYTES, b"\0")

    async def read(self, first: int, count: int) -> bytes:
        await asyncio.sleep(0)  # so that a long copy can be interrupted
        return self._read(first, count)

    async def next_mapped(self, blocks: range) -> range:
        at = blocks.start * BLOCK_BYTES
        end = min(blocks.stop, self.blocks) * BLOCK_BYTES
        while at < end:
            length, is_data = self._file.extent(at, end)
            if is_data:
                return range(at // BLOCK_BYTES, -(-(at + length) // BLOCK_BYTES))
            at += length
        return range(blocks.stop, blocks.stop)

    def require_at_rest(self) -> None:
        """Raise Failure REFUSED if a running array has the file."""
        if self.in_use:
            remedy = "stop that lab, or get a copy from it with `hvc vhd export` or `hvc lun export`"
            raise Failure(Exit.REFUSED, f"{self.path} is in use by a running array", remedy)

    def contents(self) -> LunContents:
        """Return the label, the catalog and the disks. Raises Failure FAILED if the catalog is missing or damaged."""
        try:
            contents = read_lun(self._read)
        except CatalogError as error:
            raise Failure(Exit.FAILED, f"{self.path} {error}") from None
        if contents is None:
            text = f"{self.path} has no catalog: it is not the LUN of a shared volume or a VM, or its label is lost"
            raise Failure(Exit.FAILED, text, _WHERE)
        return contents

    def truncation(self, contents: LunContents) -> str:
        """Return how the file is shorter than its contents, or ""."""
        ends = [_end(disk) for disk in contents.disks if disk.is_here]
        needed = max([contents.catalog.blocks, *ends]) * BLOCK_BYTES
        return f"the file is truncated: it has {self.size} bytes of at least {needed}" if self.size < needed else ""

    def problems(self, contents: LunContents) -> list[str]:
        """Return everything that is wrong with the file and its disks."""
        found = [self.truncation(contents)]
        for disk in contents.disks:
            problem = self.disk_problem(disk) if disk.is_here else ""
            if problem:
                found.append(f"{disk.entry.disk.file}: {problem}")
        return list(filter(None, found))

    def disk_problem(self, disk: ListedDisk) -> str:
        """Return why a disk that `is_here` cannot be read, or "". A guest's sectors have no checksums."""
        tree = self.tree_of(disk)
        if _end(disk) > self.blocks or tree.blocks <= 0:
            return "it continues beyond the end of the file"
        if disk.tree is None:
            return "its anchor, which lists its layers, is damaged" if disk.is_damaged else ""
        return vhd.footer_problem(self._read(tree.footer(tree.base), 1), tree.blocks + 1) or ""

    def tree_of(self, disk: ListedDisk) -> LayerTree:
        """Return a disk's tree, or the one that it will get when it is first used."""
        definition = disk.entry.disk
        sectors = definition.blocks - 1 if definition.blocks else max(0, sectors_on_own_lun(self.blocks))
        return disk.tree or replace(initial_tree(definition), blocks=sectors)

    def reader(self, name: str, checkpoint: str | None = None) -> DiskReader:
        """Open the disk with a path or file name, or the first disk of a VM. Raises Failure."""
        disk = _disk_named(self.contents(), name)
        if problem := self.disk_problem(disk):
            raise Failure(Exit.FAILED, f"cannot read {disk.entry.disk.file}: {problem}", "use another copy of the LUN")
        tree = self.tree_of(disk)
        top = None if disk.tree is None else tree.layer(tree.leaf)
        if checkpoint is not None:
            ids = {taken.name: taken.id for taken in disk.checkpoints.checkpoints}
            top = tree.pinned(ids[find("checkpoint", checkpoint, ids)])
        footer = vhd.read_footer(base_footer(tree) if top is None else self._read(tree.footer(tree.base), 1))
        assert footer is not None, "it was checked"
        return DiskReader(self, tree, top, footer)


def _end(disk: ListedDisk) -> int:
    """Return the number of blocks that a disk's LUN is known to have had. A LUN grows only for a disk that is used."""
    if disk.tree is None:
        return disk.entry.disk.anchor + disk.entry.disk.blocks if disk.entry.opened else 0
    return max(extent.stop for extent in disk.tree.occupied())


def _disk_named(contents: LunContents, name: str) -> ListedDisk:
    disks = {disk.entry.disk.file: disk for disk in contents.disks if disk.is_here}
    wanted = name.replace("/", "\\").lower()
    matches = []
    for file, disk in disks.items():
        if file.lower() == wanted:
            return disk
        is_its_vm = disk.entry.vm is not None and disk.entry.vm.name.lower() == wanted
        if is_its_vm or ntpath.basename(file).lower() == wanted:
            matches.append(file)
    if not matches:
        raise Failure(Exit.NOT_FOUND, f"the LUN has no virtual disk or VM {name}", "list them with `hvc lun ls`")
    if len(matches) > 1:
        raise Failure(Exit.USAGE, f"{name} matches {listed(matches)}", "give the path")
    return disks[matches[0]]


@contextlib.contextmanager
def open_lun(path: Path) -> Iterator[SavedLun]:
    """Open a LUN's file and its further segments. No array can start on it meanwhile. Raises Failure or OSError."""
    if not path.is_file():
        raise Failure(Exit.NOT_FOUND, f"there is no file {path}", _WHERE)
    real = path.resolve()
    lock = real.with_name(LOCK_FILE)
    with contextlib.ExitStack() as stack:
        in_use = False
        if real.match("lun-*.blocks") and lock.is_file():
            try:
                fcntl.flock(stack.enter_context(lock.open("rb")), fcntl.LOCK_SH | fcntl.LOCK_NB)
            except BlockingIOError:
                in_use = True
        file = stack.enter_context(contextlib.closing(LunFile(real)))
        yield SavedLun(path, file, file.open_read_only(MAX_LUN_BYTES), in_use=in_use)
