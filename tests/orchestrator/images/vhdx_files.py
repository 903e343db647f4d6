"""Builds the VHDX files that no installed program writes: those with a parent, or with a log to replay."""

from struct import pack
from uuid import UUID

import google_crc32c

from orchestrator.images import vhdx_file

MIB = 1 << 20
SIZE = 5 * MIB
LOG_AT, METADATA_AT, BAT_AT, BITMAP_AT, DATA_AT = (number * MIB for number in range(1, 6))
ZERO = 2
PRESENT = 6
PARTIAL = 7
LOG_ID = b"l" * 16


def with_checksum(start: bytes, size: int) -> bytes:
    whole = start.ljust(size, b"\0")
    return whole[:4] + pack("<I", google_crc32c.value(whole)) + whole[8:]


def log_entry(sequence: int, blocks: list[int], *, tail: int = 0) -> bytes:
    """Return an entry after which exactly these of the first two blocks are present. For none, it logs zeros."""
    length = 8192 if blocks else 4096
    end = DATA_AT + 2 * MIB
    header = pack("<4s4xIIQI4x16sQQ", b"loge", length, tail, sequence, 1, LOG_ID, end, end)
    if not blocks:
        return with_checksum(header + pack("<4s4xQQQ", b"zero", 4096, BAT_AT, sequence), length)
    page = pack("<2Q4080x", *(DATA_AT + block * MIB | PRESENT if block in blocks else 0 for block in range(2)))
    header += pack("<4s4s8sQQ", b"desc", page[-4:], page[:8], BAT_AT, sequence)
    return with_checksum(header.ljust(4096, b"\0") + pack("<4s4x4084sI", b"data", page[8:-4], sequence), length)


def _locator(parent: str) -> bytes:
    """Name another file of this module, whose DataWriteGuid is zero."""
    path_key = "absolute_win32_path" if ":" in parent else "relative_path"
    table = pack("<18xH", 2)
    texts = b""
    for key, value in (("parent_linkage", f"{{{UUID(int=0)}}}"), (path_key, parent)):
        at = 44 + len(texts)
        table += pack("<IIHH", at, at + 2 * len(key), 2 * len(key), 2 * len(value))
        texts += (key + value).encode("utf-16-le")
    return table + texts


def _metadata(parent: str) -> bytes:
    items = {
        vhdx_file.FILE_PARAMETERS: pack("<II", MIB, 2 if parent else 0),
        vhdx_file.DISK_SIZE: pack("<Q", SIZE),
        vhdx_file.DISK_ID: b"d" * 16,
        vhdx_file.LOGICAL_SECTOR: pack("<I", 512),
        vhdx_file.PHYSICAL_SECTOR: pack("<I", 4096),
    }
    if parent:
        items[vhdx_file.PARENT_LOCATOR] = _locator(parent)
    table = pack("<8s2xH20x", b"metadata", len(items))
    values = b""
    for guid, item in items.items():
        table += guid + pack("<III4x", 65536 + len(values), len(item), 4)
        values += item
    return table.ljust(65536, b"\0") + values


def vhdx(blocks: dict[int, bytes | int], *, parent: str = "", bitmap: bytes = b"", log: bytes = b"") -> bytes:
    """Return a file. Each of `blocks` is a state, or the byte that fills it. With a `bitmap`, those are partial."""
    regions = pack("<4s4xI4x", b"regi", 2)
    regions += vhdx_file.BAT_REGION + pack("<QII", BAT_AT, MIB, 1)
    regions += vhdx_file.METADATA_REGION + pack("<QII", METADATA_AT, MIB, 1)
    parts = {0: b"vhdxfile", LOG_AT: log, METADATA_AT: _metadata(parent), BITMAP_AT: bitmap.ljust(MIB, b"\0")}
    for copy in (1, 2):
        log_id = LOG_ID if log and copy == 2 else b""  # only the newer header counts
        parts[copy << 16] = with_checksum(pack("<4s4xQ32x16sHHIQ", b"head", copy, log_id, 0, 1, MIB, LOG_AT), 4096)
        parts[copy + 2 << 16] = with_checksum(regions, 65536)
    if bitmap:
        parts[BAT_AT + 8 * 4096] = pack("<Q", BITMAP_AT | PRESENT)
    for block, content in blocks.items():
        if isinstance(content, int):
            parts[BAT_AT + 8 * block] = pack("<Q", content)
        else:
            parts[BAT_AT + 8 * block] = pack("<Q", DATA_AT + block * MIB | (PARTIAL if bitmap else PRESENT))
            parts[DATA_AT + block * MIB] = content * MIB
    file = b""
    for at, part in sorted(parts.items()):
        file = file.ljust(at, b"\0") + part
    return file


def crashed_vhdx(log: bytes = b"") -> bytes:
    """Return a file with a block of A, and a block of B that only its log names."""
    return vhdx({0: b"A"}, log=log or log_entry(1, [0, 1])) + b"B" * MIB
