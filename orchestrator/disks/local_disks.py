"""Read a disk of a host's drive or a share from its LUN alone. This needs no quorum (decision 0067)."""

import asyncio
import contextlib
from collections.abc import AsyncIterator

from model.cluster.vocabulary import LunId
from model.errors import Exit, Failure
from model.formats.wording import listed
from model.storage import vhd
from model.storage.catalog import CatalogError, ListedDisk, after_moves
from model.storage.catalog_format import read_lun
from model.storage.disk_format import base_footer
from model.storage.location import initial_tree
from orchestrator.driver.initiator import ArraySession
from orchestrator.observe.observer import Observer
from orchestrator.observe.snapshot import Snapshot
from orchestrator.observe.tables import array_status
from orchestrator.operate.storage.lun_blocks import ArrayLun
from orchestrator.operate.storage.vm_disk import session

from .stored_disk import DiskReader, read_footer


@contextlib.asynccontextmanager
async def reading_by_path(observer: Observer, path: str) -> AsyncIterator[DiskReader]:
    """Open the disk with a UNC path. Raises Failure, which is NOT_FOUND only if certainly no LUN has that disk.

    Nothing holds the disk, so this also raises Failure after the block if the disk has changed meanwhile.
    """
    before = await array_status.query(observer)
    disk = await _find(observer, before.snapshot, path)
    lun = disk.entry.disk.lun
    async with session(observer, lun) as array:
        yield await _reader(array, disk)
    after = await array_status.query(observer)
    # A catalog changes by COMPARE AND WRITE, which the array does not count as a write.
    if after.writes(lun) != before.writes(lun) or await _find(observer, after.snapshot, path) != disk:
        raise Failure(Exit.REFUSED, f"{path} changed while it was read", "turn its VM off, or try again")


async def _find(observer: Observer, snapshot: Snapshot, path: str) -> ListedDisk:
    disks: list[ListedDisk] = []
    problems = []
    for lun in snapshot.local_luns():
        try:
            disks += await _listed_disks(observer, lun)
        except CatalogError as error:
            problems.append(f"LUN {lun} {error}")
    found = [disk for disk in after_moves(disks) if disk.is_here and disk.entry.disk.file.lower() == path.lower()]
    if len(found) > 1:
        places = listed([f"LUN {disk.entry.disk.lun}" for disk in found])
        raise Failure(Exit.REFUSED, f"{places} have a disk {path}", "see `hvc get lun`")
    if found:
        return found[0]
    if problems:
        raise Failure(Exit.REFUSED, f"{path} may be on a LUN that cannot be read: {problems[0]}")
    raise Failure(Exit.NOT_FOUND, f"the array has no disk {path}", "see `hvc get vhd`", code="unknown-disk")


async def _listed_disks(observer: Observer, lun: LunId) -> tuple[ListedDisk, ...]:
    """Return the entries of a LUN's catalog. Raises CatalogError or Failure."""
    loop = asyncio.get_running_loop()
    async with session(observer, lun) as array:
        source = ArrayLun(array, lun)

        def read_from_thread(first: int, count: int) -> bytes:
            return asyncio.run_coroutine_threadsafe(source.read(first, count), loop).result()

        contents = await asyncio.to_thread(read_lun, read_from_thread)
    return () if contents is None else contents.disks


async def _reader(array: ArraySession, disk: ListedDisk) -> DiskReader:
    definition = disk.entry.disk
    tree = disk.tree or initial_tree(definition)
    top = None if disk.tree is None else tree.layer(tree.leaf)
    footer = vhd.read_footer(base_footer(tree) if top is None else await read_footer(array, tree))
    if disk.is_damaged or footer is None:
        text = f"{definition.file} is damaged or incomplete on LUN {definition.lun}"
        raise Failure(Exit.REFUSED, text, "restore it from a backup")
    return DiskReader(ArrayLun(array, definition.lun), tree, top, footer)
