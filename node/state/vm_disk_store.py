"""The saved state of a guest node: records in the journal of its VM, so that it lies on that VM's disk.

What `save` returned from is found by the next `load`, wherever the VM runs then. A VM that was fenced saves nothing
more, for its journal takes nothing more. A save waits for the disk as long as the VM does.

One save is one frame, cut into as many records as it needs. Each record names its frame (a number above that of every
record before it), its place in the frame, and the record from which the whole state can be read: the first of a frame
that holds all of it. A frame of which a record is missing was never acknowledged.
"""

from __future__ import annotations

import http.client
import json
import math
import os
import struct
import zlib
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

from model.cluster.vocabulary import NO_NODE, Incarnation, NodeId, StoreId
from model.formats import canonical_json
from model.storage.journal import MAX_PAYLOAD_BYTES
from node.core.interface.commands import COMMANDS, Command
from node.core.interface.effects import Save, saved_after
from node.core.interface.messages import Entry
from node.core.interface.saved_state import SavedState, Snapshot
from runtime.process import logs

from .store import CannotSave, CorruptState

ASK_S: Final = 3_600.0
"""A disk that does not answer stops its VM, and this process with it; no answer ends sooner."""
WIDTH: Final = 8
"""Records on their way at a time: the guest writes those that wait together."""
PAGE: Final = 128  # records of one read, the journal service's own limit
WHOLE_AFTER: Final = 1_000
"""Records after which the whole state is written again: eight reads when the node starts."""
MUCH: Final = 0.8
"""The share of a full journal that is worth a warning: nothing is ever removed from a journal."""
REMEDY: Final = (
    "restore the VM's disk, or empty it: the guest node then joins again and takes the database from its peers"
)

_MARK: Final = b"HVS1"
_HEAD: Final = struct.Struct(">4sQQHH")  # mark, frame, where a whole state begins, place, how many
_SEEN: Final = struct.Struct(">QI")  # the number of a record, its checksum
_ROOM: Final = MAX_PAYLOAD_BYTES - _HEAD.size
_NOTHING: Final = SavedState(StoreId(0), Incarnation(0), 0, NO_NODE, None, ())


@dataclass(frozen=True, slots=True)
class _Written:
    """A Save as it is written; entries are (index, term, command)."""

    identity: tuple[int, int] | None
    vote: tuple[int, int] | None
    snapshot: Snapshot | None
    reset_log: bool
    truncate_from: int | None
    append: tuple[tuple[int, int, bytes], ...]


@dataclass(frozen=True, slots=True)
class _Frame:
    """What one call of `save` made durable. `whole`: nothing of what was saved before counts any more."""

    whole: bool
    saves: tuple[_Written, ...]


class SystemDisk:
    """The disk of the VM that a guest node is, as a place for its saved state; used like `store.Store`."""

    def __init__(self, url: str, seen: Path) -> None:
        """`url`: of the VM's journal service. `seen`: a file that is not on that disk and says what was once there."""
        self._seen = os.open(seen, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        self._url = url
        address = urlsplit(url)
        self.lines = [http.client.HTTPConnection(address.netloc, timeout=ASK_S) for _ in range(WIDTH)]
        self._newest = 0  # the highest number of a record that is known
        self._whole = 0  # where the newest whole state begins; 0: there is none
        self._state: SavedState | None = None
        self._enough = 0.0  # a record above this number is worth a warning

    def exists(self) -> bool:
        """Whether a state was ever saved there. Raises CorruptState, CannotSave."""
        return self._read() is not None

    def put_back(self) -> bool:
        """Whether the disk was restored to an earlier time: the last record that was acknowledged is not there.

        Whoever voted and forgot it might vote again, and what it had confirmed to others is gone.
        """
        noted = os.pread(self._seen, _SEEN.size, 0)
        if len(noted) < _SEEN.size:
            return False
        number, mark = _SEEN.unpack(noted)
        return [zlib.crc32(record) for record in self._records(number, number)] != [mark]

    def create(self, state: SavedState) -> None:
        """Save a first state. Raises CannotSave."""
        self._look()
        self._put_whole(state)

    def load(self) -> SavedState:
        """All of the saved state, as it lies on the disk now. Raises CorruptState."""
        state = self._read()
        if state is None:
            raise CorruptState(self._url, "there is no saved state in the VM's journal", REMEDY)
        return state

    def save(self, saves: Sequence[Save]) -> None:
        """Make all of `saves`, in order, durable in one step. Raises CannotSave; then none of them is."""
        assert self._state is not None, "a state is loaded or created first"
        state = self._state
        for save in saves:
            state = saved_after(state, save)
        if self._newest - self._whole > WHOLE_AFTER:
            self._put_whole(state)
        else:
            self._put(_Frame(False, tuple(map(_written, saves))), self._whole)
            self._state = state

    def close(self) -> None:
        """Let go of everything."""
        self._hang_up()
        os.close(self._seen)

    def _hang_up(self) -> None:
        for line in self.lines:
            line.close()

    def _put_whole(self, state: SavedState) -> None:
        identity, vote = (state.store, state.incarnation), (state.term, state.voted_for)
        save = Save(identity=identity, vote=vote, snapshot=state.snapshot, reset_log=True, append=state.entries)
        first = self._newest + 1
        self._put(
            _Frame(True, (_written(save),)), self._whole or first
        )  # the whole state before this one counts until all of this one is there
        self._whole, self._state = first, state

    def _put(self, frame: _Frame, whole: int) -> None:
        """All records of a frame, WIDTH at a time: their order on the disk does not matter."""
        body, number = zlib.compress(canonical_json.dump(frame), 1), self._newest + 1
        parts = [body[at : at + _ROOM] for at in range(0, len(body), _ROOM)]
        records = [_HEAD.pack(_MARK, number, whole, at, len(parts)) + part for at, part in enumerate(parts)]
        for at in range(0, len(records), WIDTH):
            answers = self._exchange("POST", "/append", records[at : at + WIDTH])
            refused = [answer for answer in answers if "sequence" not in answer]
            if refused:
                remedy = f"; {REMEDY}" if refused[0].get("error") == "full" else ""
                raise CannotSave(f"the VM's disk took no record: {refused[0].get('reason')}{remedy}")
            numbers = [int(answer["sequence"]) for answer in answers]
            self._newest = max(self._newest, *numbers)
            os.pwrite(self._seen, _SEEN.pack(numbers[-1], zlib.crc32(records[at : at + WIDTH][-1])), 0)
        if self._newest > self._enough:
            logs.get().warning("the VM's disk is nearly full", records=self._newest, remedy=REMEDY)
            self._enough = math.inf

    def _exchange(self, method: str, path: str, bodies: Sequence[bytes]) -> list[Any]:
        """One answer for each body. The service closes idle connections, so what meets a closed one is sent again: a
        record that is there twice says nothing new. Raises CannotSave.
        """
        for last in (False, True):
            try:
                for line, body in zip(self.lines, bodies, strict=False):
                    line.request(method, path, body)
                return [json.loads(line.getresponse().read()) for line, _ in zip(self.lines, bodies, strict=False)]
            except (OSError, http.client.HTTPException, ValueError) as error:
                self._hang_up()
                if last:
                    raise CannotSave(f"the VM's disk {self._url} does not answer: {error}") from None
        raise AssertionError("the last attempt answers or raises")

    def _ask(self, path: str) -> Any:
        (answer,) = self._exchange("GET", path, [b""])
        if isinstance(answer, dict) and "error" in answer:
            raise CorruptState(self._url, f"the VM's journal cannot be read ({answer.get('reason')})", REMEDY)
        return answer

    def _look(self) -> None:
        about = self._ask("/")
        self._newest, self._enough = int(about["sequence"]), MUCH * int(about["most"])

    def _read(self) -> SavedState | None:
        self._look()
        self._whole = self._find_whole()
        if not self._whole:
            return None
        try:
            self._state = _replayed(self._records(self._whole, self._newest))
        except (canonical_json.Malformed, zlib.error) as error:
            raise CorruptState(self._url, f"a save cannot be read ({error})", REMEDY) from None
        return self._state

    def _find_whole(self) -> int:
        """Where the newest whole state begins, as our newest record says; 0: there is none."""
        last = self._newest
        while last > 0:
            first = max(1, last - PAGE + 1)
            found = self._records(first, last)
            if found:
                whole: int = _HEAD.unpack_from(found[-1])[2]
                return whole
            last = first - 1
        return 0

    def _records(self, first: int, last: int) -> list[bytes]:
        """The payloads of our own among those records, in order."""
        found: list[bytes] = []
        while first <= last:
            rows = self._ask(f"/records?from={first}&limit={min(PAGE, last - first + 1)}")
            if not rows:
                break
            first += len(rows)
            found.extend(_payload(row) for row in rows if row["kind"] == "data")
        return [payload for payload in found if payload.startswith(_MARK)]


def _replayed(records: Sequence[bytes]) -> SavedState | None:
    """The state after all whole frames among some records; None where there is none."""
    frames: dict[int, dict[int, bytes]] = {}
    sizes: dict[int, int] = {}
    for record in records:
        _, number, _, place, count = _HEAD.unpack_from(record)
        frames.setdefault(number, {})[place] = record[_HEAD.size :]
        sizes[number] = count
    state: SavedState | None = None
    for number, parts in sorted(frames.items()):
        if len(parts) < sizes[number]:
            continue
        frame = canonical_json.load(_Frame, zlib.decompress(b"".join(part for _, part in sorted(parts.items()))))
        if frame.whole or state is None:
            state = _NOTHING
        for save in map(_read_save, frame.saves):
            state = saved_after(state, save)
    return state


def _written(save: Save) -> _Written:
    entries = tuple((entry.index, entry.term, canonical_json.dump_tagged(entry.command)) for entry in save.append)
    return _Written(save.identity, save.vote, save.snapshot, save.reset_log, save.truncate_from, entries)


def _read_save(written: _Written) -> Save:
    identity = None if written.identity is None else (StoreId(written.identity[0]), Incarnation(written.identity[1]))
    vote = None if written.vote is None else (written.vote[0], NodeId(written.vote[1]))
    entries = tuple(Entry(index, term, _command(raw)) for index, term, raw in written.append)
    return Save(identity, vote, written.snapshot, written.reset_log, written.truncate_from, entries)


def _command(raw: bytes) -> Command:
    command: Command = canonical_json.load_tagged(COMMANDS, raw)
    return command


def _payload(row: dict[str, Any]) -> bytes:
    text: str = row["payload"]
    return bytes.fromhex(text) if row["encoding"] == "hex" else text.encode()
