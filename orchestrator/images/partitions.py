"""Read a disk's partition table. Source: UEFI Specification 2.10, chapter 5."""

import struct
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final
from uuid import UUID

from model.cluster.vocabulary import BLOCK_BYTES

BOOT_CODE_BYTES: Final = 440
"""The part of a master boot record that holds code."""
BOOT_SIGNATURE: Final = b"\x55\xaa"
MAX_TABLE_BYTES: Final = 1 << 20

_MBR_TABLE: Final = slice(446, 510)
_MBR_ENTRY: Final = struct.Struct("<B3xB3xII")  # status, type, first block, blocks
_ACTIVE: Final = 0x80
_PROTECTIVE: Final = 0xEE
_MBR_EFI_SYSTEM: Final = 0xEF
_GPT_HEADER: Final = struct.Struct("<8s64xQII")  # signature, first block of the entries, their number and size
_GPT_ENTRY: Final = struct.Struct("<16s16xQQQ")  # type, first block, last block, attributes
_GPT_EFI_SYSTEM: Final = UUID("c12a7328-f81f-11d2-ba4b-00a0c93ec93b").bytes_le
_GPT_BIOS_BOOT: Final = UUID("21686148-6449-6e6f-744e-656564454649").bytes_le
_LEGACY_BIOS_BOOTABLE: Final = 1 << 2


@dataclass(frozen=True, slots=True, kw_only=True)
class DiskPartition:
    """A partition, in 512-byte blocks. `is_active` means that it is marked for the boot code of a BIOS."""

    first: int
    blocks: int
    is_efi_system: bool
    is_active: bool


def read_partitions(read: Callable[[int, int], bytes]) -> list[DiskPartition]:
    """Return the partitions in the MBR and any GPT. `read` takes the first block and the number of blocks."""
    sector = read(0, 1)
    entries = list(_MBR_ENTRY.iter_unpack(sector[_MBR_TABLE]))
    if not sector.endswith(BOOT_SIGNATURE) or any(status not in (0, _ACTIVE) for status, *_ in entries):
        return []  # the sector has code or data in place of a table
    found = []
    for status, kind, first, blocks in entries:
        if kind == _PROTECTIVE:
            found += _read_gpt(read)
        elif kind and blocks:
            is_efi_system = kind == _MBR_EFI_SYSTEM
            found.append(DiskPartition(first=first, blocks=blocks, is_efi_system=is_efi_system, is_active=bool(status)))
    return found


def _read_gpt(read: Callable[[int, int], bytes]) -> list[DiskPartition]:
    signature, start, count, size = _GPT_HEADER.unpack_from(read(1, 1))
    if signature != b"EFI PART" or size < _GPT_ENTRY.size or count * size > MAX_TABLE_BYTES:
        return []
    table = read(start, -(-count * size // BLOCK_BYTES))
    found = []
    for number in range(count):
        kind, first, last, attributes = _GPT_ENTRY.unpack_from(table, number * size)
        if any(kind):
            partition = DiskPartition(
                first=first,
                blocks=last + 1 - first,
                is_efi_system=kind == _GPT_EFI_SYSTEM,
                is_active=kind == _GPT_BIOS_BOOT or bool(attributes & _LEGACY_BIOS_BOOTABLE),
            )
            found.append(partition)
    return found
