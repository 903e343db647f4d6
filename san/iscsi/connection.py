"""The target side of an iSCSI connection (RFC 7143 4.2 to 11): commands, data transfer and sequence numbers.

This module does no I/O. The caller passes incoming bytes to `receive`, sends what accumulates in `out`, and closes the
socket once `closing` holds a reason. Each session has one connection and uses error recovery level 0, so a protocol
error ends the session. The command window and `MAX_BUFFERED` bound the memory used per initiator.
"""

import struct
from typing import Final

from model.cluster.vocabulary import LunId
from model.storage.scsi import Sense, SenseKey
from runtime.iscsi import keys
from runtime.iscsi.pdu import FINAL, NO_TAG, Framer, Opcode, Pdu, ProtocolError, encode_pdu
from san.scsi.device_server import ScsiResponse, lun_of
from san.scsi.operations import DATA_OUT_LENGTH, PLAIN_WRITES
from san.scsi.parameter_data import MAX_TRANSFER, fixed_sense

from .fast_path import BATCH_BYTES, MASK, WINDOW, FastCommands, SequenceNumbers
from .interface import ArrayInterface, Opened
from .login import TargetLogin

MAX_BYTES: Final = MAX_TRANSFER * 512
MAX_LOGIN_SEGMENT: Final = 65_536
"""The longest data segment that is buffered for an initiator that has not logged in."""
MAX_BUFFERED: Final = 64 * 1024 * 1024
"""The maximum number of bytes that a session may buffer for incomplete writes."""
MAX_READ: Final = 128 * 1024 * 1024
"""The maximum number of bytes to read for one batch before sending responses: 128 commands of 1 MiB each."""
_COMMAND: Final = struct.Struct(">8x8sIII4x16s")
_DATA_OUT: Final = struct.Struct(">16xII4x4x4xII")
_DATA_IN: Final = struct.Struct(">BBxBI8xIIIIIIII")
_RESPONSE: Final = struct.Struct(">BBBBI8xI4xIII4x4xI")
_R2T: Final = struct.Struct(">BB2xI8sIIIIIIII")
_SHORT: Final = struct.Struct(">BBBxI8xI4xIII12x")
_ASYNC: Final = struct.Struct(">BB14xI4xIIIBxHHH4x")
_CRC_ERROR: Final = ScsiResponse(0x02, fixed_sense(Sense(SenseKey.ABORTED_COMMAND, 0x47, 0x05)), b"")
_OUT_OF_ORDER: Final = ScsiResponse(
    0x02, fixed_sense(Sense(SenseKey.ABORTED_COMMAND, 0x4B, 0x00)), b""
)  # DATA PHASE ERROR
_TOO_LONG: Final = ScsiResponse(0x02, fixed_sense(Sense(SenseKey.ILLEGAL_REQUEST, 0x24, 0x00)), b"")
_FULL: Final = ScsiResponse(0x28, b"", b"")  # TASK SET FULL


class PendingWrite:
    """A write that is still waiting for data."""

    def __init__(self, tag: int, field: bytes, cdb: bytes, expected: int) -> None:
        self.tag = tag
        self.field = field
        self.lun = lun_of(field)
        self.cdb = cdb
        self.expected = expected
        self.buffer = bytearray(expected)
        self.received = 0
        self.data_sn = 0
        self.r2t_sn = 0
        self.ttt = NO_TAG
        self.burst_end = 0


class Connection:
    """One connection, from login to logout."""

    def __init__(self, host: ArrayInterface, group: int) -> None:
        self._host = host
        self.login = TargetLogin(host, group)
        self.out: list[bytes | memoryview] = []
        self.closing = ""
        self.logged_out = False
        self.unread = 0
        self.session: Opened | None = None
        self._framer = Framer(MAX_LOGIN_SEGMENT)
        self.buffer = self._framer.buffer
        """The caller may put incoming bytes here itself, and then pass none to `receive`."""
        self._full_feature = False
        self._tasks: dict[int, PendingWrite] = {}
        self._buffered = 0
        self._read = 0
        self._order = SequenceNumbers(0, 0)
        self._fast_commands: FastCommands | None = None
        self._next_ttt = 1
        self._digests = (False, False)
        self._segment = 8_192
        self._burst = 262_144
        self._first_burst = 65_536
        self._text: bytes | None = None
        self._handlers = {
            Opcode.SCSI_COMMAND: self._command,
            Opcode.DATA_OUT: self._data_out,
            Opcode.NOP_OUT: self._nop_out,
            Opcode.TASK_MANAGEMENT: self._task_management,
            Opcode.TEXT: self._text_request,
            Opcode.LOGOUT: self._logout,
        }

    def receive(self, chunk: bytes = b"") -> None:
        """Process incoming bytes.

        If `unread` bytes were put off, the caller must send `out` and call again, even if it has no new data.
        """
        if self.closing:
            return
        self._read = 0
        self.unread = 0
        if chunk:
            self.buffer.append(chunk)
        try:
            self._process()
        except ProtocolError as error:
            self.closing = str(error)

    def _process(self) -> None:
        """Run commands on the fast path, and handle each PDU at which it stops."""
        buffer = self.buffer
        while not self.closing:
            fast = self._fast_commands
            if fast is not None and not self._tasks:
                received = buffer.data()
                done = fast.process(received, self.out)
                buffer.consume(done)
                if done == len(received):
                    return
                self._read += fast.read_bytes
                if fast.read_bytes and self._read >= BATCH_BYTES:
                    self.unread = len(buffer)
                    return
            pdu = self._framer.take()
            if pdu is None:
                return
            if self._full_feature:
                self._dispatch(pdu)
            else:
                self._log_in(pdu)

    def announce_close(self) -> None:
        """Notify the initiator that the array is about to close the connection."""
        if self._full_feature and not self.closing:  # AsyncEvent 2: the target will drop this connection
            self._send(
                _ASYNC.pack(Opcode.ASYNC_MESSAGE, FINAL, NO_TAG, *self._sequence_numbers(), 2, self.login.cid, 0, 0)
            )

    def abort_tasks(self, lun: LunId | None) -> None:
        """Abort the incomplete writes on a unit, or on all units if `lun` is None."""
        for task in [task for task in self._tasks.values() if lun is None or task.lun == lun]:
            self._forget(task)

    def _log_in(self, pdu: Pdu) -> None:
        self.out.append(self.login.handle(pdu))
        if self.login.failed:
            self.closing = f"login refused: {self.login.failed}"
        elif self.login.done:
            agreed = self.login.agreed
            self._full_feature = True
            self.session = self.login.session
            self._order = SequenceNumbers(self.login.stat_sn, self.login.cmd_sn)
            self._digests = (agreed.header_digest, agreed.data_digest)
            self._framer.header_digest, self._framer.data_digest = self._digests
            self._framer.max_segment = keys.MAX_SEGMENT
            self._segment = agreed.peer_segment
            self._burst, self._first_burst = agreed.max_burst, agreed.first_burst
            if self.session is not None and self._digests == (False, False):
                self._fast_commands = FastCommands(self._order, self._segment, self.session.fast_path)

    def _dispatch(self, pdu: Pdu) -> None:
        opcode = pdu.header[0] & 0x3F
        handler = self._handlers.get(opcode)  # type: ignore[call-overload]
        if handler is None:
            self._reject(pdu, 0x05)
            return
        if opcode != Opcode.DATA_OUT and not pdu.header[0] & 0x40:
            cmd_sn = int.from_bytes(pdu.header[24:28], "big")
            if cmd_sn != self._order.exp_cmd_sn:
                return  # CmdSN is outside the window, or leaves a gap that can never be filled (RFC 7143 4.2.2.1)
            self._order.exp_cmd_sn = (cmd_sn + 1) & MASK
        handler(pdu)

    def _sequence_numbers(self, *, advance: bool = True) -> tuple[int, int, int]:
        """Return StatSN, ExpCmdSN and MaxCmdSN for the next outgoing PDU."""
        order = self._order
        stat_sn, due = order.stat_sn, order.exp_cmd_sn
        if advance:
            order.stat_sn = (stat_sn + 1) & MASK
        return stat_sn, due, (due + WINDOW - 1 - len(self._tasks)) & MASK

    def _send(self, header: bytes, data: bytes | memoryview = b"") -> None:
        if self._digests[0] or self._digests[1] or data:
            self.out += encode_pdu(header, data, header_digest=self._digests[0], data_digest=self._digests[1])
        else:
            self.out.append(header)

    def _reject(self, pdu: Pdu, reason: int) -> None:
        self._send(_SHORT.pack(Opcode.REJECT, FINAL, reason, 48, NO_TAG, *self._sequence_numbers()), pdu.header)

    def _command(self, pdu: Pdu) -> None:
        header = pdu.header
        field, tag, expected, _, cdb = _COMMAND.unpack_from(header)
        if self.session is None or tag in self._tasks:
            self._reject(pdu, 0x04)
            return
        writes = header[1] & 0x20
        if pdu.damaged:
            self._reject(pdu, 0x02)
            self._respond(tag, _CRC_ERROR, expected, 0)
        elif not writes and cdb[0] in DATA_OUT_LENGTH:
            self._run(tag, lun_of(field), cdb, b"", expected)
        elif not writes:
            full = self._read >= MAX_READ
            self._respond(tag, _FULL if full else self.session.device_server.run(lun_of(field), cdb), expected, None)
        elif len(pdu.data) >= expected:
            self._run(tag, lun_of(field), cdb, pdu.data[:expected], expected)
        else:
            self._begin_write(
                PendingWrite(tag, field, cdb, expected) if expected <= MAX_BYTES else None, pdu, tag, expected
            )

    def _begin_write(self, task: PendingWrite | None, pdu: Pdu, tag: int, expected: int) -> None:
        """Start a write whose remaining data will arrive either unsolicited or in response to R2T."""
        if task is None:
            self._respond(tag, _TOO_LONG, expected, 0)
            return
        if self._buffered + expected > MAX_BUFFERED or len(self._tasks) >= WINDOW:
            self._respond(tag, _FULL, expected, 0)
            return
        self._tasks[tag] = task
        self._buffered += expected
        task.buffer[: len(pdu.data)] = pdu.data
        task.received = len(pdu.data)
        if pdu.header[1] & FINAL:
            self._send_r2t(task)
        else:
            task.burst_end = min(expected, self._first_burst)

    def _send_r2t(self, task: PendingWrite) -> None:
        """Request the next burst of a write."""
        task.ttt = self._next_ttt
        self._next_ttt = self._next_ttt % (NO_TAG - 1) + 1
        size = min(self._burst, task.expected - task.received)
        task.burst_end = task.received + size
        task.data_sn = 0
        numbers = self._sequence_numbers(advance=False)
        self._send(
            _R2T.pack(Opcode.R2T, FINAL, 0, task.field, task.tag, task.ttt, *numbers, task.r2t_sn, task.received, size)
        )
        task.r2t_sn += 1

    def _data_out(self, pdu: Pdu) -> None:
        tag, ttt, data_sn, offset = _DATA_OUT.unpack_from(pdu.header)
        task = self._tasks.get(tag)
        if task is None:
            return  # the task was aborted or rejected
        size = len(pdu.data)
        if pdu.damaged:
            self._forget(task)
            self._reject(pdu, 0x02)
            self._respond(tag, _CRC_ERROR, task.expected, 0)
            return
        if ttt != task.ttt or data_sn != task.data_sn or offset != task.received or offset + size > task.burst_end:
            self._forget(task)
            self._respond(tag, _OUT_OF_ORDER, task.expected, 0)
            return
        task.buffer[offset : offset + size] = pdu.data
        task.received += size
        task.data_sn += 1
        if task.received == task.expected:
            self._forget(task)
            self._run(tag, task.lun, task.cdb, memoryview(task.buffer), task.expected)
        elif pdu.header[1] & FINAL:
            self._send_r2t(task)

    def _forget(self, task: PendingWrite) -> None:
        del self._tasks[task.tag]
        self._buffered -= task.expected

    def _run(self, tag: int, lun: LunId | None, cdb: bytes, data: bytes | memoryview, expected: int) -> None:
        """Execute a command. The difference between the CDB's transfer length and `expected` is the residual."""
        assert self.session is not None, "commands are rejected in a discovery session"
        wanted = self.session.device_server.data_out_length(cdb)
        usable = data[:wanted] if cdb[0] in PLAIN_WRITES else data
        self._respond(
            tag, self.session.device_server.run(lun, cdb, usable), expected, expected if wanted is None else wanted
        )

    def _respond(self, tag: int, response: ScsiResponse, expected: int, wanted: int | None) -> None:
        """Send data and status. `wanted` is the CDB's Data-Out length in bytes, or None if there is no Data-Out."""
        status, sense, data = response
        self._read += len(data)
        actual = len(data) if wanted is None else wanted
        residual, flag = (expected - actual, 0x02) if actual < expected else (min(actual - expected, MASK), 0x04)
        if actual == expected:
            flag = 0
        if wanted is not None or not data or not expected:
            size = len(sense)
            segment = size.to_bytes(2, "big") + sense if size else b""
            header = _RESPONSE.pack(
                Opcode.SCSI_RESPONSE, FINAL | flag, 0, status, len(segment), tag, *self._sequence_numbers(), residual
            )
            self._send(header, segment)
            return
        if len(data) > expected:
            data = data[:expected]
        size, limit = len(data), self._segment
        if size <= limit:
            head = _DATA_IN.pack(
                Opcode.DATA_IN, 0x81 | flag, status, size, tag, NO_TAG, *self._sequence_numbers(), 0, 0, residual
            )
            self._send(head, data)
            return
        self._data_in(tag, status, memoryview(data), flag, residual)

    def _data_in(self, tag: int, status: int, data: memoryview, flag: int, residual: int) -> None:
        """Send data in several Data-In PDUs, with the status in the last one."""
        sequence, at, size = 0, 0, len(data)
        burst = 0
        while at < size:
            part = min(self._segment, size - at, self._burst - burst)
            burst += part
            last = at + part == size
            end = last or burst == self._burst
            flags = (FINAL if end else 0) | ((0x01 | flag) if last else 0)
            numbers = self._sequence_numbers() if last else (0, *self._sequence_numbers(advance=False)[1:])
            head = _DATA_IN.pack(
                Opcode.DATA_IN, flags, status if last else 0, part, tag, NO_TAG, *numbers, sequence, at,
                residual if last else 0,
            )  # fmt: skip
            self._send(head, data[at : at + part])
            sequence, at, burst = sequence + 1, at + part, 0 if end else burst

    def _nop_out(self, pdu: Pdu) -> None:
        (tag,) = struct.unpack_from(">I", pdu.header, 16)
        if tag == NO_TAG:
            return
        data = pdu.data[: self._segment]
        header = struct.pack(
            ">BB2xI8sIIIII12x",
            Opcode.NOP_IN,
            FINAL,
            len(data),
            pdu.header[8:16],
            tag,
            NO_TAG,
            *self._sequence_numbers(),
        )
        self._send(header, data)

    def _task_management(self, pdu: Pdu) -> None:
        function = pdu.header[1] & 0x7F
        tag, referenced = struct.unpack_from(">II", pdu.header, 16)
        lun = lun_of(pdu.header[8:16])
        response = 0
        if function == 1:
            task = self._tasks.get(referenced)
            if task is None:
                response = 1
            else:
                self._forget(task)
        elif function in (2, 4):
            self.abort_tasks(lun)
        elif function == 5 and self.session is not None:
            self.abort_tasks(lun)
            self.session.reset(lun)
        elif function in (6, 7) and self.session is not None:
            self.abort_tasks(None)
            self.session.reset(None)
        else:
            response = 4 if function == 8 else 5
        self._send(_SHORT.pack(Opcode.TASK_MANAGEMENT_RESPONSE, FINAL, response, 0, tag, *self._sequence_numbers()))

    def _text_request(self, pdu: Pdu) -> None:
        (tag,) = struct.unpack_from(">I", pdu.header, 16)
        if self._text is None:
            try:
                request = dict(keys.parse(pdu.data))
            except keys.BadText:
                self._reject(pdu, 0x04)
                return
            self._text = keys.encode(self._text_response(request))
        part, self._text = self._text[: self._segment], self._text[self._segment :]
        more = bool(self._text)
        flags, ttt = (0x40, 1) if more else (FINAL, NO_TAG)
        if not more:
            self._text = None
        header = struct.pack(
            ">BB2xI8sIIIII12x",
            Opcode.TEXT_RESPONSE,
            flags,
            len(part),
            pdu.header[8:16],
            tag,
            ttt,
            *self._sequence_numbers(),
        )
        self._send(header, part)

    def _text_response(self, request: dict[str, str]) -> list[tuple[str, str]]:
        """Return the response to SendTargets, and NotUnderstood for any other key."""
        pairs: list[tuple[str, str]] = []
        for key, value in request.items():
            if key != "SendTargets":
                pairs.append((key, "NotUnderstood"))
                continue
            for target, portals in self._host.addresses():
                mine = target == self.login.target
                if (value == "All" and self.login.discovery) or value == target or (value == "" and mine):
                    pairs.append(("TargetName", target))
                    pairs += [("TargetAddress", f"{address},{group}") for address, group in portals]
        return pairs

    def _logout(self, pdu: Pdu) -> None:
        (tag,) = struct.unpack_from(">I", pdu.header, 16)
        reason = pdu.header[1] & 0x7F
        response = 2 if reason == 2 else 0
        self._send(_SHORT.pack(Opcode.LOGOUT_RESPONSE, FINAL, response, 0, tag, *self._sequence_numbers()))
        if reason < 2:
            self.closing = "logged out"
            self.logged_out = True
