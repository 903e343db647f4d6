"""A real VM's saved state: a migration whose stream goes to the VM's memory extent, and later comes back from it.

The state begins with HEADER_BYTES of JSON that list the guest's drives. The core commits its length once all is
written, and marks it as used before it is read, so a guest continues from it at most once.
"""

import contextlib
from collections.abc import AsyncIterator
from typing import Final

from model.cluster.vocabulary import BLOCK_BYTES
from model.formats import canonical_json, upgrades
from model.values import Value
from node.core.disk.interface import MEMORY
from node.vm.disk_requests import DiskRequests
from node.vm.nbd import MAX_REQUEST_BYTES

from .drives import PluggedDrive, QemuError
from .migration import Departure

HEADER_BYTES: Final = 4096


class SavedStateHeader(Value):
    """What QEMU's stream does not say about the saved machine."""

    drives: tuple[PluggedDrive, ...]
    boot_failed: bool = False


async def save(departure: Departure, requests: DiskRequests) -> int:
    """Stop the guest for good, write its state, and return the length in bytes. Raises QemuError or OSError."""
    await departure.stop_guest()
    header = SavedStateHeader(await departure.drives(), departure.boot_failed)
    pending = bytearray(canonical_json.dump(header).ljust(HEADER_BYTES))
    written = 0
    async with contextlib.aclosing(departure.stream()) as stream:
        async for data in stream:
            pending += data
            while len(pending) > MAX_REQUEST_BYTES:
                await _write(requests, written, bytes(pending[:MAX_REQUEST_BYTES]))
                del pending[:MAX_REQUEST_BYTES]
                written += MAX_REQUEST_BYTES
    await _write(requests, written, bytes(pending) + bytes(-len(pending) % BLOCK_BYTES))
    return written + len(pending)


async def read_header(requests: DiskRequests) -> SavedStateHeader:
    """Return the header of the saved state. Raises QemuError."""
    try:
        return upgrades.load(SavedStateHeader, (await _read(requests, 0, HEADER_BYTES)).rstrip())
    except canonical_json.Malformed:
        raise QemuError("its header is damaged") from None


async def read_stream(requests: DiskRequests, length: int) -> AsyncIterator[bytes]:
    """Yield QEMU's stream from a state of `length` bytes. Raises QemuError."""
    for offset in range(HEADER_BYTES, length, MAX_REQUEST_BYTES):
        yield await _read(requests, offset, min(MAX_REQUEST_BYTES, length - offset))


async def _write(requests: DiskRequests, offset: int, data: bytes) -> None:
    if await requests.write(MEMORY, offset // BLOCK_BYTES, data) is None:
        raise QemuError("the state is larger than the space reserved for it")


async def _read(requests: DiskRequests, offset: int, size: int) -> bytes:
    data = await requests.read(MEMORY, offset // BLOCK_BYTES, -(-size // BLOCK_BYTES))
    if data is None:
        raise QemuError("it cannot be read")
    return data[:size]
