"""Keeps the facts of one node for whoever asks: a bounded ring in memory, a file of JSON lines, and the log.

Facts are written as they come and never changed. Sequence numbers go on where the file ended, so that an onlooker who
follows a node through a restart misses nothing that was kept.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import time
from collections import deque
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from model.history.facts import Fact
from runtime.process import log_rotation
from runtime.process.logs import Logger

FILE_NAME: Final = "facts.jsonl"
"""At the size limit of logs it is renamed to `facts.jsonl.1`, so no line is lost, and a new file begins."""
KEPT: Final = 100_000
"""Facts in memory: a day of a busy lab, about 50 MB at most."""
CALM_S: Final = 0.02
CALM_TIMES: Final = 6
"""Who follows hears of a fact when none has come for so long, or after so many times at the latest."""
_TAIL_BYTES: Final = 64 * 1024
"""Enough to find the last line: one fact is below 4 KiB."""


@dataclass(frozen=True, slots=True)
class Numbered:
    """A fact, when it was recorded here: microseconds since 1970 and on CLOCK_MONOTONIC."""

    sequence: int
    wall_us: int
    monotonic_us: int
    fact: Fact


class FactLog:
    """Record facts, and read or follow them. The file is flushed to the system, not to the device."""

    def __init__(self, folder: Path, log: Logger, kept: int = KEPT) -> None:
        self._path = folder / FILE_NAME
        self._log = log
        self._ring: deque[Numbered] = deque(maxlen=kept)
        self._next = (last_sequence(self._path) or last_sequence(log_rotation.previous(self._path))) + 1
        self._max_bytes = log_rotation.max_bytes()
        self._file = os.open(self._path, os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o600)
        self._bytes = _begin_a_line(self._file, self._path)
        self._more = asyncio.Event()

    def record(self, fact: Fact) -> None:
        """Keep one fact. A full disk costs the file its line, not the node its life."""
        item = Numbered(self._next, time.time_ns() // 1000, time.monotonic_ns() // 1000, fact)
        self._next += 1
        self._ring.append(item)
        try:
            self._write(line(item))
        except OSError as error:
            self._log.error("a fact could not be written to its file", error=str(error))
        about = {f"fact_{key}": value for key, value in fact.about}
        self._log.info(fact.line(), fact=fact.kind.name, event_id=fact.kind.event_id, **about)
        self._more.set()
        self._more = asyncio.Event()

    def since(self, sequence: int) -> list[Numbered]:
        """What is kept of `sequence` and later, in order."""
        if not self._ring or sequence >= self._next:
            return []
        skip = max(0, sequence - self._ring[0].sequence)
        ring = self._ring
        return [ring[at] for at in range(skip, len(ring))] if skip > len(ring) // 2 else list(ring)[skip:]

    async def follow(self, sequence: int) -> AsyncIterator[Numbered]:
        """The same, and then each further fact as it is recorded, for ever."""
        while True:
            more = self._more
            for item in self.since(sequence):
                sequence = item.sequence + 1
                yield item
            if more is self._more:
                await more.wait()
                await self._calm()

    async def _calm(self) -> None:
        """Let the node do first what it has just decided: whoever reads along hears of it a moment later."""
        for _ in range(CALM_TIMES):
            before = self._next
            await asyncio.sleep(CALM_S)
            if self._next == before:
                return

    def close(self) -> None:
        """Let the file go."""
        os.close(self._file)

    def _write(self, text: bytes) -> None:
        if self._bytes and self._bytes + len(text) > self._max_bytes:
            with contextlib.suppress(FileNotFoundError):  # renamed before, when the new file could not be opened
                os.replace(self._path, log_rotation.previous(self._path))
            new = os.open(self._path, os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o600)
            os.close(self._file)
            self._file, self._bytes = new, 0
        self._bytes += os.write(self._file, text)


def line(item: Numbered) -> bytes:
    """One line of the file: the fields of FactLine (node.proto), `at`, the instant the core was told, and `pid`."""
    fact = item.fact
    document = {
        "sequence": item.sequence,
        "wall_us": item.wall_us,
        "monotonic_us": item.monotonic_us,
        "at": fact.at,
        "kind": fact.kind.name,
        "node": fact.node,
        "pid": os.getpid(),
        "event_id": fact.kind.event_id,
        "reason": fact.reason,
        "line": fact.line(),
        "about": dict(fact.about),
    }
    return json.dumps(document, separators=(",", ":"), ensure_ascii=False).encode() + b"\n"


def last_sequence(path: Path) -> int:
    """The highest sequence number of a facts file; 0 without one. A torn last line does not count."""
    try:
        with path.open("rb") as file:
            size = file.seek(0, os.SEEK_END)
            file.seek(max(0, size - _TAIL_BYTES))
            lines = file.read().splitlines()
    except OSError:
        return 0
    for text in reversed(lines):
        try:
            return int(json.loads(text)["sequence"])
        except (ValueError, KeyError, TypeError):
            continue
    return 0


def _begin_a_line(file: int, path: Path) -> int:
    """End a line that a kill tore; returns the size of the file."""
    size = path.stat().st_size
    if size:
        with path.open("rb") as reader:
            reader.seek(size - 1)
            torn = reader.read(1) != b"\n"
        if torn:
            size += os.write(file, b"\n")
    return size
