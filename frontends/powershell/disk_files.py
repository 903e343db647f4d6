"""Reads and writes VHD and VHDX files for a PowerShell session (`DiskFiles.cs`).

It is a child of the session and not part of the API, because the lab may be on another machine, or down.

A request is a line of JSON with an `action` and a `path`, and then a series of frames. A reply is a series of frames.
A series ends with an empty frame, or with an error.
"""

import json
import signal
import struct
import sys
from collections import deque
from collections.abc import Iterator
from dataclasses import asdict
from pathlib import Path
from typing import Any, BinaryIO, Final
from uuid import UUID

from model.errors import Exit, Failure
from orchestrator.images import disk_file
from orchestrator.images.disk_file import DiskFile, ParentLocator

FRAME: Final = struct.Struct("<qi")
"""What precedes the bytes of a frame: an offset on the disk or one of the codes below, and then their number."""
DESCRIPTION: Final = -1
READ_ERROR: Final = -2
WRITE_ERROR: Final = -3


def _disk(fields: dict[str, Any]) -> DiskFile:
    """Decode the C# record `VirtualDisk`."""
    decoded: dict[str, Any] = {key: UUID(fields[key]) for key in ("id", "data_write_id")}
    if parent := fields["parent"]:
        ids = tuple(map(UUID, parent["ids"]))
        decoded["parent"] = ParentLocator(ids, parent["relative_path"], parent["absolute_path"])
    return DiskFile(**fields | decoded)


def _perform(request: dict[str, Any], received: Iterator[tuple[int, bytes]]) -> Iterator[tuple[int, bytes]]:
    file = Path(request["path"])
    match request["action"]:
        case "describe":
            with disk_file.opened(file) as (disk, _):
                yield DESCRIPTION, json.dumps(asdict(disk), default=str).encode()
        case "read":
            with disk_file.opened(file) as (_, extents):
                yield from extents
        case "write":
            disk_file.write(file, _disk(request["disk"]), received, whole_blocks=True)
        case "copy":
            with disk_file.opened(file) as (_, extents):
                disk_file.write(Path(request["target"]), _disk(request["disk"]), extents)
        case "extend":
            disk_file.extend(file, request["length"])
        case "set-data-write-id":
            disk_file.set_data_write_id(file, UUID(request["id"]))
        case unknown:
            raise AssertionError(f"unknown action {unknown}")


def _reply(request: dict[str, Any], received: Iterator[tuple[int, bytes]]) -> Iterator[tuple[int, bytes]]:
    try:
        yield from _perform(request, received)
    except Failure as error:
        text = error.text.replace(request["path"], Path(request["path"]).name)
        yield WRITE_ERROR if error.status == Exit.FAILED else READ_ERROR, text.encode(errors="replace")
    except OSError as error:
        yield WRITE_ERROR, f"the disk cannot be written: {error.strerror}".encode()
    else:
        yield 0, b""


def _receive(stream: BinaryIO) -> Iterator[tuple[int, bytes]]:
    while True:
        offset, length = FRAME.unpack(stream.read(FRAME.size))
        if not length:
            return
        yield offset, stream.read(length)


def main() -> None:
    """Answer requests until the session ends."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # a session outlives Ctrl+C
    for line in sys.stdin.buffer:
        received = _receive(sys.stdin.buffer)
        for offset, data in _reply(json.loads(line), received):
            sys.stdout.buffer.write(FRAME.pack(offset, len(data)) + data)
        deque(received, maxlen=0)  # skips the frames that the action has not read
        sys.stdout.buffer.flush()


if __name__ == "__main__":
    main()
