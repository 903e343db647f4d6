"""The length of a virtual disk's file, with Hyper-V's default block sizes.

Sources: Microsoft, Virtual Hard Disk Image Format Specification 1.0, and [MS-VHDX].
"""

from typing import Final

from model.cluster.vocabulary import BLOCK_BYTES

_MIB: Final = 1 << 20
_VHD_BLOCK: Final = 2 * _MIB
_VHD_HEADERS: Final = 4 * BLOCK_BYTES
"""The footer, its copy, and the header of a dynamic disk."""
_VHDX_BLOCK: Final = 32 * _MIB
_VHDX_HEADERS: Final = 3 * _MIB
_VHDX_CHUNK_RATIO: Final = 128
"""The table has an entry for a sector bitmap after this many blocks."""


def file_length(path: str, size: int, written: int | None) -> int:
    """Return the bytes of a .vhd or .vhdx file for a disk of `size` bytes.

    `written` is None for a fixed disk. The written bytes of a dynamic disk are assumed to be contiguous.
    """
    data = size if written is None else min(written, size)
    if path.lower().endswith(".vhdx"):
        entries = (_units(size, _VHDX_BLOCK) // _VHDX_CHUNK_RATIO + 1) * (_VHDX_CHUNK_RATIO + 1)
        return _VHDX_HEADERS + _units(8 * entries, _MIB) * _MIB + _units(data, _VHDX_BLOCK) * _VHDX_BLOCK
    if written is None:
        return size + BLOCK_BYTES
    table = _units(4 * _units(size, _VHD_BLOCK), BLOCK_BYTES) * BLOCK_BYTES
    return _VHD_HEADERS + table + _units(data, _VHD_BLOCK) * (BLOCK_BYTES + _VHD_BLOCK)


def _units(count: int, unit: int) -> int:
    return -(-count // unit)
