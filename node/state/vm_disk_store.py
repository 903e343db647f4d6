"""Stores a guest node's saved state in the sectors of its VM's disk (`node.vm.program_disks`).

Once `save` returns, the next `load` finds the data, on whichever host the VM then runs. A fenced VM cannot save,
because the array rejects its writes. A save waits for the disk as long as the VM does.

Sector 0 points to a log. Each save is one checksummed frame in it, which starts at a sector and names the random id of
the frame before it. The first frame has the whole state. A torn frame was never acknowledged, and ends the log. A long
log is replaced by a new one outside it, which the write of sector 0 commits, so the space in use stays bounded.
"""

import http.client
import json
import os
import struct
import zlib
from collections.abc import Sequence
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from model.cluster.vocabulary import BLOCK_BYTES, NO_NODE, Incarnation, NodeId, StoreId
from model.formats import canonical_json, upgrades
from model.formats.version import USE_NEWER_VERSION
from model.storage.scsi import MAX_TRANSFER_BLOCKS
from model.values import Value
from node.core.interface.commands import COMMANDS, Command
from node.core.interface.effects import Save, saved_after
from node.core.interface.messages import Entry
from node.core.interface.saved_state import RaftSnapshot, SavedState

from .store import CannotSave, CorruptState

REQUEST_TIMEOUT_S: Final = 3_600.0
"""Effectively unlimited, because an unresponsive disk stops the VM, which also ends this process."""
MAX_LOG_SECTORS: Final = 1_000
"""A new log begins once this many sectors follow the whole state, so that startup needs few reads."""
REMEDY: Final = "restore or wipe the VM's disk; the guest node then rejoins and copies the database from its peers"

_MARK: Final = b"HVS2"
_ID_BYTES: Final = 8
_POINTER: Final = struct.Struct(">4sQ")  # mark, the log's first sector
_HEAD: Final = struct.Struct(">II8s8s")  # checksum of the rest, length of the body, id, id of the previous frame
_CHECKSUM_BYTES: Final = 4
_FIRST_SECTOR: Final = 1
_TRANSFER_BYTES: Final = MAX_TRANSFER_BLOCKS * BLOCK_BYTES
_EMPTY: Final = SavedState(StoreId(0), Incarnation(0), 0, NO_NODE, None, ())


class _Written(Value):
    """The stored form of a Save. Entries are (index, term, command)."""

    identity: tuple[int, int] | None
    vote: tuple[int, int] | None
    snapshot: RaftSnapshot | None
    reset_log: bool
    truncate_from: int | None
    append: tuple[tuple[int, int, bytes], ...]
    guarantee_us: int | None = None


class _Frame(Value):
    """The data of one `save` call."""

    saves: tuple[_Written, ...]


class SystemDisk:
    """A guest node's saved state on its VM's disk. Used like `store.Store`."""

    def __init__(self, url: str, seen: Path) -> None:
        """Use the VM's service at `url`. `seen` is a file outside its disk that has the id of the last frame."""
        self._seen = os.open(seen, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        self._url = url
        self.connection = http.client.HTTPConnection(urlsplit(url).netloc, timeout=REQUEST_TIMEOUT_S)
        self._sectors = 0
        self._log = range(_FIRST_SECTOR, _FIRST_SECTOR)
        self._whole_state_end = 0  # the sector after the log's first frame
        self._last_id = self._previous_id = bytes(_ID_BYTES)
        self._state: SavedState | None = None

    def exists(self) -> bool:
        """Return True if the disk has a saved state. Raises CorruptState or CannotSave."""
        return self._read() is not None

    def rolled_back(self) -> bool:
        """Return True if the log that `exists` has read does not end with the last acknowledged frame or the next.

        The disk was then restored. The node has forgotten votes and entries, and must not keep its identity as a voter.
        """
        return os.pread(self._seen, _ID_BYTES, 0) not in (b"", self._last_id, self._previous_id)

    def create(self, state: SavedState) -> None:
        """Save an initial state, which replaces any other. Raises CorruptState or CannotSave."""
        self._read()
        self._begin_log(state)

    def load(self) -> SavedState:
        """Read the whole state from the disk, and accept it as the latest. Raises CorruptState or CannotSave."""
        state = self._read()
        if state is None:
            raise CorruptState(self._url, "there is no saved state on the VM's disk", REMEDY)
        os.pwrite(self._seen, self._last_id, 0)
        return state

    def save(self, saves: Sequence[Save]) -> None:
        """Apply `saves` in order, atomically and durably. Raises CannotSave, after which the store is unusable."""
        assert self._state is not None, "call load() or create() first"
        state = self._state
        for save in saves:
            state = saved_after(state, save)
        frame = self._encode(saves)
        end = self._log.stop + len(frame) // BLOCK_BYTES
        if end > min(self._whole_state_end + MAX_LOG_SECTORS, self._sectors):
            self._begin_log(state)
        else:
            self._write(self._log.stop, frame)
            self._saved(state, frame, range(self._log.start, end))

    def close(self) -> None:
        self.connection.close()
        os.close(self._seen)

    def _begin_log(self, state: SavedState) -> None:
        identity = (state.store, state.incarnation)
        vote = (state.term, state.voted_for)
        whole = Save(
            identity=identity,
            vote=vote,
            snapshot=state.snapshot,
            reset_log=True,
            append=state.entries,
            guarantee_us=state.guarantee_us,
        )
        frame = self._encode([whole])
        length = len(frame) // BLOCK_BYTES
        start = _FIRST_SECTOR if _FIRST_SECTOR + length <= self._log.start else self._log.stop
        if start + length > self._sectors:
            raise CannotSave("cannot save the node's state: the VM's disk is full. To recover, give it a larger disk.")
        self._write(start, frame)
        self._write(0, _POINTER.pack(_MARK, start).ljust(BLOCK_BYTES, b"\0"))
        self._whole_state_end = start + length
        self._saved(state, frame, range(start, start + length))

    def _encode(self, saves: Sequence[Save]) -> bytes:
        """Return the next frame, padded to whole sectors."""
        body = zlib.compress(canonical_json.dump(_Frame(tuple(map(_written, saves)))), 1)
        checked = _HEAD.pack(0, len(body), os.urandom(_ID_BYTES), self._last_id)[_CHECKSUM_BYTES:] + body
        frame = zlib.crc32(checked).to_bytes(_CHECKSUM_BYTES, "big") + checked
        return frame + bytes(-len(frame) % BLOCK_BYTES)

    def _saved(self, state: SavedState, frame: bytes, log: range) -> None:
        self._state = state
        self._log = log
        _, _, self._last_id, self._previous_id = _HEAD.unpack_from(frame)
        os.pwrite(self._seen, self._last_id, 0)

    def _read(self) -> SavedState | None:
        self._sectors = json.loads(self._exchange("GET", "/disks"))[0]
        pointer = self._read_sectors(0, 1)
        if not any(pointer):
            return None
        mark, start = _POINTER.unpack_from(pointer)
        bodies = self._read_log(start) if mark == _MARK and start < self._sectors else []
        if not bodies:
            raise CorruptState(self._url, "the saved state on the VM's disk is damaged", REMEDY)
        state = _EMPTY
        try:
            for body in bodies:
                for save in upgrades.load(_Frame, zlib.decompress(body)).saves:
                    state = saved_after(state, _read_save(save))
        except zlib.error as error:
            raise CorruptState(self._url, f"a save cannot be read ({error})", REMEDY) from None
        except canonical_json.Malformed as error:  # the checksum matches, so this is what was written
            raise CorruptState(self._url, f"this version cannot read a save ({error})", USE_NEWER_VERSION) from None
        self._state = state
        return state

    def _read_log(self, start: int) -> list[bytes]:
        """Return the body of each frame, and note where the log ends."""
        self._whole_state_end = start + _frame_sectors(_HEAD.unpack_from(self._read_sectors(start, 1))[1])
        data = self._read_sectors(start, self._whole_state_end - start + MAX_LOG_SECTORS)
        bodies: list[bytes] = []
        at = 0
        while at < len(data):
            checksum, length, frame_id, previous_id = _HEAD.unpack_from(data, at)
            frame = data[at : at + _HEAD.size + length]
            if zlib.crc32(frame[_CHECKSUM_BYTES:]) != checksum or (bodies and previous_id != self._last_id):
                break
            bodies.append(frame[_HEAD.size :])
            self._last_id = frame_id
            self._previous_id = previous_id
            at += _frame_sectors(length) * BLOCK_BYTES
        self._log = range(start, start + at // BLOCK_BYTES)
        return bodies

    def _read_sectors(self, start: int, count: int) -> bytes:
        """Read `count` sectors, or fewer at the end of the disk."""
        end = min(start + count, self._sectors)
        return b"".join(
            self._exchange("GET", f"/disks/0?lba={lba}&blocks={min(MAX_TRANSFER_BLOCKS, end - lba)}")
            for lba in range(start, end, MAX_TRANSFER_BLOCKS)
        )

    def _write(self, start: int, data: bytes) -> None:
        for at in range(0, len(data), _TRANSFER_BYTES):
            self._exchange("PUT", f"/disks/0?lba={start + at // BLOCK_BYTES}", data[at : at + _TRANSFER_BYTES])

    def _exchange(self, method: str, path: str, body: bytes = b"", *, is_retry: bool = False) -> bytes:
        """Send a request and return the body of the response. Raises CannotSave.

        The service closes a connection that is idle or whose VM has migrated, so a request is sent once more. The first
        copy can no longer take effect by then.
        """
        try:
            self.connection.request(method, path, body)
            response = self.connection.getresponse()
            data = response.read()
        except (OSError, http.client.HTTPException) as error:
            self.connection.close()
            if is_retry:
                raise CannotSave(f"the VM's disk at {self._url} is not responding: {error}") from None
            return self._exchange(method, path, body, is_retry=True)
        if response.status != http.HTTPStatus.OK:
            raise CannotSave(f"the VM's disk refused a request: {json.loads(data)['reason']}. To recover, {REMEDY}.")
        return data


def _frame_sectors(body_bytes: int) -> int:
    return -(-(_HEAD.size + body_bytes) // BLOCK_BYTES)


def _written(save: Save) -> _Written:
    entries = tuple((entry.index, entry.term, canonical_json.dump(entry.command)) for entry in save.append)
    return _Written(
        save.identity, save.vote, save.snapshot, save.reset_log, save.truncate_from, entries, save.guarantee_us
    )


def _read_save(written: _Written) -> Save:
    identity = None if written.identity is None else (StoreId(written.identity[0]), Incarnation(written.identity[1]))
    vote = None if written.vote is None else (written.vote[0], NodeId(written.vote[1]))
    entries = tuple(Entry(index, term, _command(raw)) for index, term, raw in written.append)
    return Save(
        identity, vote, written.snapshot, written.reset_log, written.truncate_from, entries, written.guarantee_us
    )


def _command(raw: bytes) -> Command:
    command: Command = upgrades.load_tagged(COMMANDS, raw)
    return command
