"""The output of real VMs' serial consoles, as files in a node's data directory, which outlast the node.

Each instance of a VM writes its own files, `console/VM/TOKEN.PART`, so a fenced instance cannot disturb the output of
its successor. A node keeps the newest MAX_PARTS files of each VM.
"""

import contextlib
import re
from pathlib import Path
from typing import Final, NamedTuple

PART_BYTES: Final = 256 << 10
MAX_PARTS: Final = 8

_FILE_NAME: Final = re.compile(r"([0-9]+)\.([0-9]+)")


class Position(NamedTuple):
    """A place in a VM's output. Later output has a greater position."""

    fencing_token: int = 0
    part: int = 0
    offset: int = 0


class ConsoleOutput(NamedTuple):
    """A piece of a VM's output, and the position of its first byte."""

    start: Position
    data: bytes

    @property
    def end(self) -> Position:
        """The position after the last byte."""
        return self.start._replace(offset=self.start.offset + len(self.data))


class ConsoleLog:
    """Writes the output of one instance of a VM."""

    def __init__(self, data: Path, vm: str, fencing_token: int) -> None:
        self._folder = data / "console" / vm
        self._end = Position(fencing_token)

    def write(self, output: bytes) -> None:
        """Append output. It is dropped if the file cannot be written, which must not stop the VM."""
        if self._end.offset >= PART_BYTES:
            self._end = Position(self._end.fencing_token, self._end.part + 1)
        with contextlib.suppress(OSError):
            if not self._end.offset:
                self._folder.mkdir(parents=True, exist_ok=True, mode=0o700)
                for _, old in _parts(self._folder)[: 1 - MAX_PARTS]:
                    old.unlink()
            with (self._folder / f"{self._end.fencing_token}.{self._end.part}").open("ab") as file:
                file.write(output)
            self._end = ConsoleOutput(self._end, output).end


def read(data: Path, vm: str, since: Position) -> list[ConsoleOutput]:
    """Return a VM's output from `since` on, oldest first, that the node with the data directory `data` still has."""
    found = []
    for first, path in _parts(data / "console" / vm):
        start = since if first[:2] == since[:2] else first
        if start >= since:
            with contextlib.suppress(FileNotFoundError), path.open("rb") as file:  # the node may have removed it
                file.seek(start.offset)
                found.append(ConsoleOutput(start, file.read()))
    return [piece for piece in found if piece.data]


def _parts(folder: Path) -> list[tuple[Position, Path]]:
    matches = ((_FILE_NAME.fullmatch(path.name), path) for path in folder.glob("*.*"))
    return sorted((Position(int(match[1]), int(match[2])), path) for match, path in matches if match)
