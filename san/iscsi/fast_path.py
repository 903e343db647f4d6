"""A fast path for plain READ and WRITE (10) and (16) commands that arrive complete and in order.

The fast path is only an optimization. It stops at any unusual command, and `connection` takes over from there. Both
produce identical output, which `tests/san/iscsi/test_fast_path.py` verifies.
"""

import struct
from collections.abc import Callable
from typing import Final, Protocol

from model.cluster.vocabulary import LunId
from runtime.iscsi.keys import MAX_SEGMENT
from san.scsi.device_server import lun_of

WINDOW: Final = 128
"""The command window: how many commands an initiator may have outstanding."""
MASK: Final = 0xFFFF_FFFF
_NO_TAG: Final = 0xFFFF_FFFF
_BHS: Final = 48
# BHS: opcode, flags, length, LUN, task tag, expected length, CmdSN. CDB: opcode, flags, LBA, group, blocks, control.
_SHORT: Final = struct.Struct(">BBxxI8sIII4xBBIBHB")
_LONG: Final = struct.Struct(">BQIBB")
_DATA_IN: Final = struct.Struct(">BBxxI8xIIIII12x")
_RESPONSE: Final = struct.Struct(">BBxxI8xI4xIII12x")
BATCH_BYTES: Final = 256 * 1024
"""How many bytes to read before pausing to send them, so that the initiator can receive while the array reads on."""
_COMMAND: Final = 0x01
_TEN: Final = 0x28
_SIXTEEN: Final = 0x88
_FUA: Final = 0x08  # changes nothing for a write, because there is no fast path with a write cache
_READS: Final = 0xC0  # final, read
_WRITES: Final = 0xA0  # final, write


class PermitSource(Protocol):
    """The array's I/O-free state machine (core). A change of `revision` invalidates every fast path."""

    revision: int


class DirectIo(Protocol):
    """Direct reads and writes by one nexus on one unit, valid while `revision` equals the core's."""

    @property
    def core(self) -> PermitSource: ...
    @property
    def revision(self) -> int: ...
    @property
    def reads(self) -> bool: ...
    @property
    def writes(self) -> bool: ...
    @property
    def blocks(self) -> int: ...
    @property
    def max_blocks(self) -> int: ...
    def read(self, lba: int, size: int) -> bytes | None: ...
    def write(self, lba: int, blocks: int, data: memoryview) -> None: ...


class SequenceNumbers:
    """A connection's next StatSN to send and next CmdSN to expect."""

    def __init__(self, stat_sn: int, exp_cmd_sn: int) -> None:
        self.stat_sn = stat_sn
        self.exp_cmd_sn = exp_cmd_sn


class FastCommands:
    """The fast path of a connection without digests. `segment` is the initiator's MaxRecvDataSegmentLength.

    After a call to `process`, `read_bytes` is the amount of data in its responses. It stops at BATCH_BYTES.
    """

    def __init__(self, order: SequenceNumbers, segment: int, find: Callable[[LunId], DirectIo | None]) -> None:
        self._order = order
        self._segment = segment
        self._find = find
        self._fast_paths: dict[bytes, DirectIo] = {}
        self.read_bytes = 0

    def process(self, chunk: memoryview, out: list[bytes | memoryview]) -> int:
        """Execute the eligible commands at the start of `chunk` and return the number of bytes consumed.

        Responses are appended to `out`.
        """
        order, fast_paths, segment = self._order, self._fast_paths, self._segment
        due, stat_sn = order.exp_cmd_sn, order.stat_sn
        at = 0
        size = len(chunk)
        self.read_bytes = 0
        while size - at >= _BHS and self.read_bytes < BATCH_BYTES:
            opcode, flags, length, field, tag, expected, cmd_sn, code, bits, lba, group, blocks, control = (
                _SHORT.unpack_from(chunk, at)
            )
            if opcode != _COMMAND or cmd_sn != due:
                break
            end = at + _BHS + length
            if end > size or length > MAX_SEGMENT:
                break
            kind = code & 0xFD  # READ and WRITE opcodes differ in one bit
            if kind == _SIXTEEN:
                bits, lba, blocks, group, control = _LONG.unpack_from(chunk, at + 33)
            elif kind != _TEN:
                break
            if bits & ~_FUA or group or control or not blocks or blocks << 9 != expected:
                break
            fast_path = fast_paths.get(field)
            if fast_path is None or fast_path.revision != fast_path.core.revision:
                fast_path = self._fast_path(field)
                if fast_path is None:
                    break
            if lba + blocks > fast_path.blocks or blocks > fast_path.max_blocks:
                break
            if not code & 2:
                if flags & 0xE0 != _READS or bits or length or expected > segment or not fast_path.reads:
                    break
                data = fast_path.read(lba, expected)
                if data is None:
                    break
                self.read_bytes += expected
                due = (due + 1) & MASK
                out += (
                    _DATA_IN.pack(
                        0x25, 0x81, expected, tag, _NO_TAG, stat_sn, due, (due + WINDOW - 1) & MASK,
                    ), data,
                )  # fmt: skip
            else:
                if flags & 0xE0 != _WRITES or length != expected or not fast_path.writes:
                    break
                fast_path.write(lba, blocks, chunk[end - length : end])
                due = (due + 1) & MASK
                out.append(_RESPONSE.pack(0x21, 0x80, 0, tag, stat_sn, due, (due + WINDOW - 1) & MASK))
            stat_sn = (stat_sn + 1) & MASK
            at = end
        order.exp_cmd_sn, order.stat_sn = due, stat_sn
        return at

    def _fast_path(self, field: bytes) -> DirectIo | None:
        lun = lun_of(field)
        fast_path = None if lun is None else self._find(lun)
        if fast_path is None:
            self._fast_paths.pop(field, None)
        else:
            self._fast_paths[field] = fast_path
        return fast_path
