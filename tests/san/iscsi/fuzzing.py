"""Fuzz targets: turn input bytes into PDUs on one connection, or CDBs on one unit, and check the responses.

The input determines the whole run, so any failure can be replayed. Lengths, tags and digests are valid unless the input
asks for them to be corrupted.
"""

import hashlib
import struct
from collections import Counter
from typing import Final

from model.cluster.vocabulary import LunId
from runtime.iscsi import keys
from runtime.iscsi.chap import Secrets
from runtime.iscsi.pdu import Opcode, Pdu, encode_pdu
from san.scsi.device_server import DeviceServer, ScsiResponse
from san.scsi.operations import ALL
from san.scsi.parameter_data import UnitIdentity
from tests.san.core.array_driver import LUN
from tests.san.iscsi.initiator import NAME, TARGET, Host, Link, login_request, status_of

MAX_STEPS: Final = 64
"""The most PDUs or CDBs per input."""
NO_TAG: Final = 0xFFFF_FFFF
SECRETS: Final = Secrets({"user": "a secret of 16 chars"}, "array", "another of 16 chars")
STATUSES: Final = {0x00, 0x02, 0x08, 0x18, 0x28}
AGREED: Final = (
    ("HeaderDigest", "CRC32C"), ("DataDigest", "CRC32C"), ("InitialR2T", "No"), ("ImmediateData", "No"),
    ("MaxBurstLength", "1024"), ("FirstBurstLength", "512"), ("MaxRecvDataSegmentLength", "512"),
    ("SessionType", "Discovery"),
)  # fmt: skip
"""Parameters that a connection may have negotiated before fuzzing starts."""
KEYS: Final = (
    "InitiatorName=" + NAME, "TargetName=" + TARGET, "TargetName=another", "SessionType=Discovery", "SessionType=Odd",
    "AuthMethod=CHAP,None", "AuthMethod=None", "CHAP_A=5", "CHAP_A=9", "CHAP_R=0bAAAA", "CHAP_I=1", "CHAP_C=0x0102",
    "SendTargets=All", "SendTargets=", "SendTargets=" + TARGET, "MaxConnections=9", "DefaultTime2Wait=x",
    "ErrorRecoveryLevel=0x2", "OFMarker=Yes", "IFMarkInt=1", *("=".join(pair) for pair in AGREED),
)  # fmt: skip
LOGIN_FLAGS: Final = (0x87, 0x81, 0x83, 0x80, 0x00, 0x04, 0x40, 0x44)
"""Combinations of the stage, transit and continue bits."""


class Script:
    """Reads choices from the fuzzer's input. Past its end, every choice is zero."""

    def __init__(self, data: bytes) -> None:
        self._data = data
        self._at = 0

    def __bool__(self) -> bool:
        return self._at < len(self._data)

    def take(self, size: int) -> bytes:
        """Return the next `size` bytes."""
        part = self._data[self._at : self._at + size]
        self._at += size
        return part.ljust(size, b"\0")

    def number(self, size: int = 1) -> int:
        """Return the next `size` bytes as an integer."""
        return int.from_bytes(self.take(size), "big")

    def segment(self) -> bytes:
        """Expand a few input bytes into up to 64 KiB of data."""
        size, pattern = self.number(2), self.take(self.number() & 127) or b"\0"
        return (pattern * (size // len(pattern) + 1))[:size]

    def cdb(self) -> bytes:
        """Return a supported CDB with a few bytes changed, or an arbitrary one."""
        choice = self.number()
        if choice >= len(ALL):
            return self.take(16)
        cdb = bytearray(16)
        cdb[0], cdb[1] = ALL[choice].opcode, ALL[choice].action or 0
        for _ in range(self.number() & 7):
            cdb[self.number() & 15] ^= self.number()
        return bytes(cdb)


class Conversation:
    """One fuzzed connection and the responses expected on it."""

    def __init__(self, script: Script) -> None:
        self._script = script
        options, agreed = script.number(), script.number()
        self._link = Link(Host(SECRETS if options & 1 else None))
        self._tag = 0
        self._ttt = NO_TAG
        self._requested = (0, 0)
        self._expected: Counter[int] = Counter()
        self._owed: Counter[int] = Counter()
        self._challenge = ("0", "")
        self._noise = False
        if options & 3 == 0:
            self._link.login(*(pair for bit, pair in enumerate(AGREED) if agreed >> bit & 1))
        if self._link.connection.session is not None:
            self._link.connection.session.device_server.run(LUN, bytes(16))  # clears the POWER ON unit attention

    def go(self) -> None:
        """Send the whole input, check the responses, and check that the array still serves another connection."""
        builders = (
            self._command,
            self._command,
            self._data_out,
            self._data_out,
            self._manage,
            self._request,
            self._raw,
        )
        connection, waiting = self._link.connection, b""
        for _ in range(MAX_STEPS):
            if not self._script or connection.closing:
                break
            choice = self._script.number()
            if not connection.login.done and choice <= 0xF0:
                self._exchange(self._login())
                continue
            waiting += builders[choice % 7]()
            if choice & 0x40 and connection.login.done:  # send this PDU together with the next one
                continue
            end = max(0, len(waiting) - (self._script.number() if choice & 0x20 else 0))  # or split it in two
            self._exchange(waiting[:end])
            waiting = waiting[end:]
        self._exchange(waiting)
        other = Link(self._link.host)
        if self._link.host.secrets("", b"") is None:
            other.login(isid=b"\x80\0\0\0\0\2")
            assert status_of(other.command(bytes(6))[0]) in STATUSES

    def _exchange(self, raw: bytes) -> None:
        """Send bytes and check every response."""
        connection, framer = self._link.connection, self._link.framer
        for pdu in self._link.send(raw):
            self._check_pdu(pdu)
        while connection.unread and not connection.closing:
            before = connection.unread
            for pdu in self._link.send(b""):
                self._check_pdu(pdu)
            assert connection.unread < before, "the connection made no progress"
        if connection.login.done:
            agreed = connection.login.agreed
            framer.header_digest, framer.data_digest = agreed.header_digest, agreed.data_digest

    def _check_pdu(self, pdu: Pdu) -> None:
        (tag,) = struct.unpack_from(">I", pdu.header, 16)
        if pdu.opcode == Opcode.R2T:
            self._ttt = struct.unpack_from(">I", pdu.header, 20)[0]
            self._requested = struct.unpack_from(">II", pdu.header, 40)
        elif pdu.opcode == Opcode.LOGIN_RESPONSE:
            received = dict(keys.parse(bytes(pdu.data)))
            self._challenge = (received.get("CHAP_I", self._challenge[0]), received.get("CHAP_C", self._challenge[1]))
        elif pdu.opcode in (Opcode.SCSI_RESPONSE, Opcode.DATA_IN) and not self._noise:
            if pdu.opcode == Opcode.DATA_IN:
                self._expected[tag] -= len(pdu.data)
                assert self._expected[tag] >= 0, "more data than requested"
            if pdu.opcode == Opcode.SCSI_RESPONSE or pdu.header[1] & 1:
                self._owed[tag] -= 1
                assert self._owed[tag] >= 0, "more than one status for a command"
                assert status_of(pdu) in STATUSES

    def _pdu(self, header: bytes, data: bytes, *, damaged: bool = False) -> bytes:
        """Encode a PDU, filling in its length, CmdSN and digests."""
        login = self._link.connection.login
        header_digest, data_digest = (
            (login.agreed.header_digest, login.agreed.data_digest) if login.done else (False, False)
        )
        header = header[:5] + len(data).to_bytes(3, "big") + header[8:]
        if header[0] & 0x3F != Opcode.DATA_OUT:
            header = header[:24] + self._link.cmd_sn.to_bytes(4, "big") + header[28:]
            self._link.cmd_sn += not header[0] & 0x40
        raw = bytearray(b"".join(encode_pdu(header, data, header_digest=header_digest, data_digest=data_digest)))
        if damaged:
            raw[-1] ^= 1
        return bytes(raw)

    def _command(self) -> bytes:
        self._tag += 1
        flags, blocks, cdb = self._script.number(), self._script.number(2), self._script.cdb()
        expected = blocks << 9 if flags & 4 else blocks
        data = self._script.segment() if flags & 1 else b""
        field = bytes((0, LUN if not flags & 2 else self._script.number())) + bytes(6)
        tag = self._tag - (flags >> 3 & 1)  # reusing a tag is valid only after its command has finished
        self._expected[tag] += expected
        self._owed[tag] += 1
        header = struct.pack(">BB6x8sIIII16s", 1, flags & 0xE0, field, tag, expected, 0, 0, cdb)
        return self._pdu(header, data, damaged=flags & 0x18 == 0x18)

    def _data_out(self) -> bytes:
        """Return a Data-Out PDU for the last R2T, either valid or corrupted."""
        wrong, (offset, size) = self._script.number(), self._requested
        data = self._script.segment() if wrong & 1 else bytes(min(size, 1 << 18))
        self._requested = (offset + len(data), max(0, size - len(data)))
        final, sequence = 0 if wrong & 2 else 0x80, wrong >> 2 & 3
        header = struct.pack(
            ">BB14xII12xII4x", Opcode.DATA_OUT, final, self._tag, self._ttt, sequence, offset + (wrong >> 4 & 1)
        )
        return self._pdu(header, data, damaged=wrong > 0xF0)

    def _manage(self) -> bytes:
        function, referenced = self._script.number(), self._tag - self._script.number()
        header = struct.pack(
            ">BB6x8sII24x", 0x42, 0x80 | function & 15, bytes((0, LUN)) + bytes(6), 0, referenced & NO_TAG
        )
        return self._pdu(header, b"")

    def _request(self) -> bytes:
        """Return a NOP-Out, text or logout request, or a PDU with a possibly invalid opcode."""
        first = self._script.number()
        opcode = (Opcode.NOP_OUT, Opcode.TEXT, Opcode.LOGOUT, 0x08 | first & 0x37)[first >> 6]
        return self._pdu(bytes((opcode | first & 0x40, self._script.number())) + self._script.take(46), self._text())

    def _login(self) -> bytes:
        choice = self._script.number()
        flags = LOGIN_FLAGS[choice] if choice < len(LOGIN_FLAGS) else choice
        return self._pdu(login_request(flags, {})[:48], self._text())

    def _text(self) -> bytes:
        """Return a mix of valid text keys, correct CHAP responses and noise."""
        parts: list[bytes] = []
        for _ in range(self._script.number() & 7):
            choice = self._script.number()
            if choice < len(KEYS):
                parts.append(KEYS[choice].encode())
            elif choice < 0x80:
                parts += self._proof()
            else:
                parts.append(self._script.take(choice & 31))
        return b"".join(part + b"\0" for part in parts)

    def _proof(self) -> list[bytes]:
        number, challenge = self._challenge
        secret = next(iter(SECRETS.users.values())).encode()
        proof = hashlib.md5(bytes((int(number),)) + secret + bytes.fromhex(challenge[2:]))
        return [b"CHAP_N=user", f"CHAP_R=0x{proof.hexdigest()}".encode()]

    def _raw(self) -> bytes:
        """Return random bytes. They break the framing, so later responses are not matched to commands."""
        self._noise = True
        return self._script.take(self._script.number())


def converse(data: bytes) -> None:
    """Fuzz one connection, starting at login."""
    Conversation(Script(data)).go()


def execute(data: bytes) -> None:
    """Run a sequence of CDBs on one nexus and check that each response is consistent with its status."""
    script, host = Script(data), Host()
    session = host.open(NAME, b"\x80\0\0\0\0\1", 1, TARGET)
    assert not isinstance(session, int)
    for _ in range(MAX_STEPS):
        if not script:
            break
        options, cdb = script.number(), script.cdb()
        sent = script.segment()
        wanted = DeviceServer.data_out_length(cdb)
        if options & 1 and wanted is not None:  # send exactly the transfer length
            sent = (sent or b"\0")[:1] * min(wanted, 1 << 20)
        response = session.device_server.run(LunId(LUN if options & 2 else script.number(2)), cdb, sent)
        _check_response(response)


def _check_response(response: ScsiResponse) -> None:
    assert response.status in STATUSES
    assert bool(response.sense) == (response.status == 2)
    assert not response.data or response.status == 0
    assert len(response.data) <= 1 << 24


def _named(name: str, *changes: tuple[int, int]) -> bytes:
    """Encode a command as fuzzer input: its index in the table, then its non-zero bytes."""
    place = next(at for at, operation in enumerate(ALL) if operation.name == name)
    return bytes((place, len(changes))) + b"".join(bytes(change) for change in changes)


def _keys(*wanted: str) -> bytes:
    return bytes((len(wanted), *(KEYS.index(key) for key in wanted)))


_WRITE, _READ = _named("WRITE (10)", (8, 3)), _named("READ (10)", (8, 3))
_NAMES: Final = ("InitiatorName=" + NAME, "TargetName=" + TARGET)
_COMMAND, _DATA_OUT, _MANAGE, _REQUEST = b"\0", b"\2", b"\4", b"\5"
_THREE_BLOCKS: Final = b"\0\3"
_WRITES: Final = _COMMAND + b"\xa4" + _THREE_BLOCKS + _WRITE
_READS_LATER: Final = b"\x46\xc4\0\x10" + _named("READ (10)", (8, 16))

_LIST: Final = (
    struct.pack(">BBH4xII", 0, 0, 32, 28, 0)
    + struct.pack(">B3xBBxB20sxBH", 0xE4, 1, 3, 8, UnitIdentity(TARGET, str(LUN), 1).naa, 0, 512)
    + struct.pack(">BxHHH2xHQQ", 2, 24, 0, 0, 3, 0, 8)
)
_COPY: Final = (
    b"\2" + _named("TEST UNIT READY") + bytes(3)
    + b"\2" + _named("EXTENDED COPY", (13, len(_LIST))) + bytes((0, len(_LIST), len(_LIST))) + _LIST
    + b"\2" + _named("RECEIVE COPY STATUS", (13, 64)) + bytes(3)
)  # fmt: skip


def _reserve_out(name: str, data: bytes) -> bytes:
    size = len(data)
    return b"\2" + _named(f"PERSISTENT RESERVE OUT {name}", (2, 1), (8, size)) + bytes((0, size, size)) + data


_PORT: Final = b"iqn.2026-01.lab:initiator,i,0x800000000002\0\0"
_RESERVATIONS: Final = (
    b"\2" + _named("TEST UNIT READY") + bytes(3)
    + _reserve_out("REGISTER", struct.pack(">QQ8x", 0, 1))
    + _reserve_out("RESERVE", struct.pack(">QQ8x", 1, 0))
    + _reserve_out("REGISTER AND MOVE", struct.pack(">QQxBHIBxH", 1, 2, 0, 1, len(_PORT) + 4, 0x45, len(_PORT)) + _PORT)
    + b"\2" + _named("PERSISTENT RESERVE IN READ FULL STATUS", (8, 255)) + bytes(3)
)  # fmt: skip

SEEDS: Final[dict[str, tuple[bytes, ...]]] = {
    "connection": (
        b"\0\0" + _COMMAND + b"\xc4" + _THREE_BLOCKS + _READ + _WRITES + _DATA_OUT + b"\0",
        b"\0\x70" + _WRITES + (_DATA_OUT + b"\0") * 2 + _COMMAND + b"\xc4" + _THREE_BLOCKS + _READ,
        b"\0\0" + _COMMAND + b"\xa5" + _THREE_BLOCKS + _WRITE + b"\6\0\1\x55" + _READS_LATER * 40 + _MANAGE + b"\5\0",
        b"\0\3" + _WRITES + _DATA_OUT + b"\xf8" + _MANAGE + b"\5\0",
        b"\0\x80" + _REQUEST + b"\x40\x80" + bytes(46) + _keys("SendTargets=All"),
        b"\1\0\0\1"
        + _keys(*_NAMES, "AuthMethod=CHAP,None")
        + b"\0\1"
        + _keys("CHAP_A=5")
        + b"\0\1\1\x7f\0\0"
        + _keys(),
        b"\2\0\0\0" + _keys(*_NAMES, "HeaderDigest=CRC32C") + _WRITES,
    ),
    "cdb": (_COPY, _RESERVATIONS, *(b"\1" + bytes((place, 0)) for place in range(len(ALL)))),
}
"""The seed corpus: a few conversations that reach deep into the code, and every supported command."""

TARGETS: Final = {"connection": converse, "cdb": execute}
"""The fuzz targets by name."""
