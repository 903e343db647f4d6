"""Reads VHD and VHDX files for a PowerShell session (`DiskReader.cs`), with the readers of `hvc vhd import`.

It is a child of the session and not part of the API, because the lab may be on another machine, or down.

A request is a line of JSON with `path` and `with_data`. A reply is a series of frames: the description, the extents if
they were requested, and an empty frame. An error takes the place of the remaining frames.
"""

from __future__ import annotations

import json
import signal
import struct
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final
from uuid import UUID

from model.cluster.vocabulary import BLOCK_BYTES
from model.errors import Exit, Failure
from orchestrator.images import vhd_file
from orchestrator.images.formats import DIFFERENCING, FIXED

FRAME: Final = struct.Struct("<qi")
"""What precedes the bytes of a frame: an offset on the disk, DESCRIPTION or ERROR, and then their number."""
DESCRIPTION: Final = -1
ERROR: Final = -2
_DEFAULT_VHD_BLOCK_BYTES: Final = 2 << 20


@contextmanager
def _opened(file: Path) -> Iterator[tuple[dict[str, Any], Iterator[tuple[int, bytes]]]]:
    """Yield the properties of the C# record `VirtualDisk`, and the file's own extents. Raises Failure."""
    found = vhd_file.format_of(file)
    if found.name not in ("VHD", "VHDX"):
        raise Failure(Exit.REFUSED, f"{file} is neither a VHD nor a VHDX")
    if found.kind == DIFFERENCING and not found.parent:
        raise Failure(Exit.REFUSED, f"{file} is a differencing disk that names no parent")
    description: dict[str, Any] = {"IsVhdx": found.name == "VHDX", "IsFixed": found.kind == FIXED, "Size": found.size}
    if found.name == "VHDX":
        with vhd_file.opened_vhdx(file) as vhdx:
            description |= {
                "BlockSize": vhdx.block_bytes,
                "LogicalSector": vhdx.logical_sector,
                "PhysicalSector": vhdx.physical_sector,
                "Id": UUID(bytes_le=vhdx.unique_id),
                "Parent": vhdx.locator.get("absolute_win32_path") or found.parent,
                "ParentId": UUID(vhdx.locator.get("parent_linkage", "0" * 32)),
            }
            yield description, vhdx.extents()
    else:
        with vhd_file.opened_vhd(file) as vhd:
            description |= {
                "BlockSize": vhd.block_bytes or _DEFAULT_VHD_BLOCK_BYTES,
                "LogicalSector": BLOCK_BYTES,
                "PhysicalSector": BLOCK_BYTES,
                "Id": UUID(bytes_le=vhd.footer.unique_id),
                "Parent": found.parent,
                "ParentId": UUID(bytes_le=vhd.parent_id),
            }
            yield description, vhd.extents()


def frames(file: Path, *, with_data: bool) -> Iterator[tuple[int, bytes]]:
    """Yield the frames of one reply."""
    try:
        with _opened(file) as (description, extents):
            yield DESCRIPTION, json.dumps(description, default=str).encode()
            if with_data:
                yield from extents
    except Failure as error:
        yield ERROR, error.text.replace(str(file), file.name).encode(errors="replace")
    else:
        yield 0, b""


def main() -> None:
    """Answer requests until the session ends."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # a session outlives Ctrl+C
    for line in sys.stdin.buffer:
        request = json.loads(line)
        for offset, data in frames(Path(request["path"]), with_data=request["with_data"]):
            sys.stdout.buffer.write(FRAME.pack(offset, len(data)) + data)
        sys.stdout.buffer.flush()


if __name__ == "__main__":
    main()
