"""The initiator side of an iSCSI session (RFC 7143 4.2 to 11): sends typed commands and reports typed results.

This module does no I/O. The caller passes incoming bytes to `receive`, sends what accumulates in `out`, and closes the
socket once `closing` holds a reason. Results go to `on_result`. Each session has one connection and uses error recovery
level 0, so a protocol error ends the session and leaves the outcome of outstanding commands unknown.
"""

import struct
from collections import deque
from collections.abc import Callable
from typing import Final, TypeAlias

import msgspec

from model.cluster.vocabulary import LunId
from model.storage.scsi import GOOD, UNKNOWN, Command, Read, Result
from runtime.iscsi import keys
from runtime.iscsi.pdu import BHS, FINAL, NO_TAG, Framer, Opcode, Pdu, ProtocolError, encode_pdu

from .commands import EncodedCommand, decode_result, encode_command
from .login import FIRST_CMD_SN, InitiatorLogin, LoginOptions

OnResult: TypeAlias = Callable[[int, Result], None]
_MASK: Final = 0xFFFF_FFFF
_HALF: Final = 1 << 31
_PING_TAG: Final = _HALF + 1  # above the tags of commands
_READS, _WRITES = 0x40, 0x20
_SIMPLE: Final = 1  # task attribute
_IMMEDIATE: Final = 0x40
_COMMAND: Final = struct.Struct(">BB2xI8sIIII16s")
_DATA_OUT: Final = struct.Struct(">BB2xI8sII4xI4xII4x")
_SHORT: Final = struct.Struct(">BB2xI8sIIII16x")
_R2T: Final = struct.Struct(">20xI16xII")
_RESULT: Final = struct.Struct(">II8xI4xI4xI4xI")  # first word, lengths, tag, StatSN, MaxCmdSN, buffer offset
_GOOD_RESPONSE: Final = 0x2180_0000  # the first word of a SCSI Response with GOOD and no residual
_GOOD_DATA_IN: Final = 0x2581_0000  # the same for a final Data-In
_SCSI_COMMAND: Final = Opcode.SCSI_COMMAND.value
_LUN: Final = struct.Struct(">H6x")
_NO_LUN: Final = bytes(8)
_FLAT: Final = 256  # LUNs from this number up use flat space addressing (SAM-4 4.6.7)
_BAD_DIGEST: Final = 0x02


class PendingCommand(msgspec.Struct):
    """A queued or outstanding command."""

    tag: int
    lun: bytes
    command: Command
    request: EncodedCommand
    received: bytearray | None = None
    """The Data-In received so far, if it spans several PDUs."""


class InitiatorConnection:
    """One session, from login to logout."""

    def __init__(self, options: LoginOptions, random: Callable[[int], bytes], on_result: OnResult) -> None:
        self.out: list[bytes | memoryview] = []
        self.closing = ""
        self.up = False
        self._login = InitiatorLogin(options, random)
        self._on_result = on_result
        self._on_ping_answer: Callable[[], None] | None = None
        self._framer = Framer(keys.MAX_SEGMENT)
        self.buffer = self._framer.buffer
        """The caller may put incoming bytes here itself, and then pass none to `receive`."""
        self._tasks: dict[int, PendingCommand] = {}
        self._waiting: deque[PendingCommand] = deque()  # commands that do not fit in the command window yet
        self._cmd_sn = FIRST_CMD_SN
        self._max_cmd_sn = FIRST_CMD_SN
        self._stat_sn = 0
        self._digests = (False, False)
        self._plain = False  # logged in, without digests
        self._max_immediate = 0  # the bytes that may accompany a command
        self._agreed = keys.Negotiated()
        self._handlers = {
            Opcode.SCSI_RESPONSE: self._response,
            Opcode.DATA_IN: self._data_in,
            Opcode.R2T: self._ready_to_transfer,
            Opcode.NOP_IN: self._nop_in,
            Opcode.ASYNC_MESSAGE: self._async_message,
            Opcode.REJECT: self._reject,
            Opcode.LOGOUT_RESPONSE: self._logged_out,
        }

    @property
    def refused(self) -> int:
        """The status code of a refused login, or 0."""
        return self._login.status

    def begin(self) -> None:
        """Send the first login request."""
        self.out.append(self._login.first())

    def command(self, tag: int, lun: LunId, command: Command) -> None:
        """Send a command, or queue it until the command window opens.

        `tag` must be between 1 and 2**31 and unique among outstanding commands.
        """
        field = _LUN.pack(lun if lun < _FLAT else 0x4000 | lun)
        task = PendingCommand(tag, field, command, encode_command(command))
        if self._waiting or (self._max_cmd_sn - self._cmd_sn) & _MASK >= _HALF:
            self._waiting.append(task)
        else:
            self._send_command(task)

    def ping(self, data: bytes, on_answer: Callable[[], None]) -> None:
        """Send a NOP-Out, whose data the array echoes (RFC 7143 11.18). Only one may be outstanding."""
        data = data[: self._agreed.peer_segment]
        self._on_ping_answer = on_answer
        self._send(self._short(Opcode.NOP_OUT, _IMMEDIATE, _NO_LUN, _PING_TAG, NO_TAG, len(data)), data)

    def log_out(self) -> None:
        """Send a logout request. The array then closes the connection."""
        self._send(self._short(Opcode.LOGOUT, _IMMEDIATE, _NO_LUN, 0, 0), b"")

    def receive(self, chunk: bytes = b"", *, lost: bool = False) -> None:
        """Process incoming bytes. If `lost` is set, discard responses after login, but update the sequence numbers."""
        if self.closing:
            return
        if chunk:
            self.buffer.append(chunk)
        try:
            while lost or not self._plain or self._take_good_results():
                pdu = self._framer.take()
                if pdu is None:
                    break
                if not self.up:
                    self._log_in(pdu)
                else:
                    self._dispatch(pdu, lost)
                if self.closing:
                    return
        except ProtocolError as error:
            self.closing = str(error)
        while self._waiting and (self._max_cmd_sn - self._cmd_sn) & _MASK < _HALF:
            self._send_command(self._waiting.popleft())

    def _take_good_results(self) -> bool:
        """Deliver the successes at the start of the buffer that fill one PDU each. Return True if bytes remain.

        This is only a shortcut for nearly all reads and writes. `_dispatch` would give the same results.
        """
        received = self.buffer.data()
        size = len(received)
        at = 0
        while size - at >= BHS:
            kind, length, tag, stat_sn, max_cmd_sn, offset = _RESULT.unpack_from(received, at)
            end = at + BHS + length
            task = self._tasks.get(tag)
            if task is None or end > size or stat_sn != self._stat_sn or length != task.request.returns:
                break
            is_read = type(task.command) is Read
            if kind == _GOOD_RESPONSE and not is_read and not length:
                result = GOOD
            elif kind == _GOOD_DATA_IN and is_read and not offset and task.received is None:
                result = Result(GOOD.status, None, received[at + BHS : end].tobytes())
            else:
                break
            at = end
            self._stat_sn = (stat_sn + 1) & _MASK
            if (max_cmd_sn - self._max_cmd_sn) & _MASK < _HALF:
                self._max_cmd_sn = max_cmd_sn
            del self._tasks[tag]
            self._on_result(tag, result)
        self.buffer.consume(at)
        return at < size

    def _log_in(self, pdu: Pdu) -> None:
        next_request = self._login.handle(pdu)
        if next_request:
            self.out.append(next_request)
        elif self._login.failed:
            self.closing = self._login.failed
        else:
            self.up = True
            agreed = self._agreed = self._login.agreed
            self._stat_sn = self._login.stat_sn
            self._max_cmd_sn = int.from_bytes(pdu.header[32:36], "big")
            self._digests = (agreed.header_digest, agreed.data_digest)
            self._framer.header_digest, self._framer.data_digest = self._digests
            self._plain = not any(self._digests)
            self._max_immediate = min(agreed.first_burst, agreed.peer_segment) if agreed.immediate_data else 0

    def _send(self, header: bytes, data: bytes | memoryview) -> None:
        if self._plain and not len(data) & 3:
            self.out += (header, data)
        else:
            self.out += encode_pdu(header, data, header_digest=self._digests[0], data_digest=self._digests[1])

    def _short(self, opcode: int, flags: int, lun: bytes, tag: int, ttt: int, size: int = 0) -> bytes:
        return _SHORT.pack(opcode | flags, FINAL, size, lun, tag, ttt, self._cmd_sn, self._stat_sn)

    def _send_command(self, task: PendingCommand) -> None:
        data = task.request.data
        returns = task.request.returns
        cdb = task.request.cdb
        size = now = unsolicited = len(data)
        if size > self._max_immediate:
            now = self._max_immediate
            unsolicited = now if self._agreed.initial_r2t else min(size, self._agreed.first_burst)
        flags = _SIMPLE | (FINAL if unsolicited == now else 0) | (_WRITES if size else _READS if returns else 0)
        header = _COMMAND.pack(
            _SCSI_COMMAND, flags, now, task.lun, task.tag, size or returns, self._cmd_sn, self._stat_sn, cdb
        )
        self._cmd_sn = (self._cmd_sn + 1) & _MASK
        self._tasks[task.tag] = task
        self._send(header, data if now == size else memoryview(data)[:now])
        if unsolicited > now:
            self._send_data(task, NO_TAG, now, unsolicited)

    def _send_data(self, task: PendingCommand, ttt: int, start: int, end: int) -> None:
        """Send one burst as Data-Out PDUs no larger than the array's MaxRecvDataSegmentLength."""
        data, limit = memoryview(task.request.data), self._agreed.peer_segment
        for sequence, at in enumerate(range(start, end, limit)):
            part = data[at : min(at + limit, end)]
            final = FINAL if at + len(part) == end else 0
            head = _DATA_OUT.pack(
                Opcode.DATA_OUT, final, len(part), task.lun, task.tag, ttt, self._stat_sn, sequence, at
            )
            self._send(head, part)

    def _dispatch(self, pdu: Pdu, lost: bool) -> None:
        header = pdu.header
        handler = self._handlers.get(header[0] & 0x3F)  # type: ignore[call-overload]
        if handler is None:
            raise ProtocolError(f"the array sent unexpected opcode 0x{pdu.opcode:02x}")
        if pdu.damaged:
            raise ProtocolError("data digest mismatch")
        self._check_sequence(header)
        if not lost:
            handler(pdu)

    def _check_sequence(self, header: bytes) -> None:
        """Check StatSN and update the command window. R2T, pings and Data-In without status do not advance StatSN."""
        stat_sn, _, max_cmd_sn = struct.unpack_from(">III", header, 24)
        opcode = header[0] & 0x3F
        counts = header[1] & 0x01 if opcode == Opcode.DATA_IN else opcode != Opcode.R2T
        if opcode == Opcode.NOP_IN and header[16:20] == b"\xff\xff\xff\xff":
            counts = 0
        if counts:
            if stat_sn != self._stat_sn:
                raise ProtocolError(f"expected StatSN {self._stat_sn}, got {stat_sn}")
            self._stat_sn = (stat_sn + 1) & _MASK
        if (max_cmd_sn - self._max_cmd_sn) & _MASK < _HALF:
            self._max_cmd_sn = max_cmd_sn

    def _task(self, pdu: Pdu) -> PendingCommand:
        tag = int.from_bytes(pdu.header[16:20], "big")
        task = self._tasks.get(tag)
        if task is None:
            raise ProtocolError(f"the array responded to command {tag}, which is not outstanding")
        return task

    def _end(self, task: PendingCommand, status: int, sense: bytes, data: bytes) -> None:
        del self._tasks[task.tag]
        self._on_result(task.tag, decode_result(task.command, status, sense, data))

    def _response(self, pdu: Pdu) -> None:
        task = self._task(pdu)
        data = pdu.data
        if pdu.header[2]:  # not "command completed at target"
            del self._tasks[task.tag]
            self._on_result(task.tag, UNKNOWN)
            return
        sense = data[2 : 2 + int.from_bytes(data[:2], "big")]
        self._end(task, pdu.header[3], sense, b"" if task.received is None else self._gathered(task, pdu.header))

    def _data_in(self, pdu: Pdu) -> None:
        task, header = self._task(pdu), pdu.header
        (offset,) = struct.unpack_from(">I", header, 40)
        last = header[1] & 0x01
        if task.received is None:
            if last and not offset:
                self._end(task, header[3], b"", pdu.data)
                return
            task.received = bytearray()
        if offset != len(task.received) or offset + len(pdu.data) > task.request.returns:
            raise ProtocolError("Data-In is out of order or too long")
        task.received += pdu.data
        if last:
            self._end(task, header[3], b"", bytes(task.received))

    @staticmethod
    def _gathered(task: PendingCommand, header: bytes) -> bytes:
        """Return the Data-In of a command whose status came separately, or b"" if the residual count disagrees."""
        assert task.received is not None, "the caller checked that data was received"
        missing = int.from_bytes(header[44:48], "big") if header[1] & 0x02 else 0
        return bytes(task.received) if len(task.received) + missing == task.request.returns else b""

    def _ready_to_transfer(self, pdu: Pdu) -> None:
        task = self._task(pdu)
        ttt, offset, size = _R2T.unpack_from(pdu.header)
        if not size or offset + size > len(task.request.data) or size > self._agreed.max_burst:
            raise ProtocolError("the array sent an R2T with an invalid range")
        self._send_data(task, ttt, offset, offset + size)

    def _nop_in(self, pdu: Pdu) -> None:
        ttt = int.from_bytes(pdu.header[20:24], "big")
        if ttt != NO_TAG:
            self._send(self._short(Opcode.NOP_OUT, _IMMEDIATE, pdu.header[8:16], NO_TAG, ttt, len(pdu.data)), pdu.data)
        elif int.from_bytes(pdu.header[16:20], "big") == _PING_TAG and self._on_ping_answer is not None:
            self._on_ping_answer()

    def _async_message(self, pdu: Pdu) -> None:
        """End the session on any event except a SCSI event, which is repeated as a unit attention (RFC 7143 11.9.1)."""
        event = pdu.header[36]
        if event == 1:
            self.log_out()
        if event:
            self.closing = f"the array is ending the session (async event {event})"

    def _reject(self, pdu: Pdu) -> None:
        """End the session, except after a data digest error, in which case the command still gets a SCSI response."""
        if pdu.header[2] != _BAD_DIGEST:
            self.closing = f"the array rejected a PDU (reason 0x{pdu.header[2]:02x})"

    def _logged_out(self, _pdu: Pdu) -> None:
        self.closing = "logged out"
