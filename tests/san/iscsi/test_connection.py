"""The iSCSI target's handling of commands: data transfer, ordering, errors and reservations."""

import struct

import pytest

from model.storage.scsi import PersistentReserveOut, ReservationType, ReserveOut, Status
from model.storage.scsi import Write as WriteCommand
from runtime.iscsi.pdu import Opcode, crc
from san.iscsi.connection import MAX_BUFFERED, MAX_BYTES, MAX_READ
from san.scsi.operations import ALL
from tests.san.core.array_driver import LUN, A, nexus
from tests.san.iscsi.initiator import Host, Link, padded, read10, residual_of, sense_of, status_of, write10

READY = bytes(6)
BLOCK = bytes(range(256)) * 2


def ready(*pairs: tuple[str, str], host: Host | None = None, isid: bytes = b"\x80\0\0\0\0\1") -> Link:
    """Return a logged-in connection with its POWER ON unit attention cleared."""
    link = Link(host or Host())
    link.login(*pairs, isid=isid)
    link.command(READY)
    return link


def test_power_on_is_reported_first_and_once() -> None:
    """SAM-4: a nexus's first command gets the POWER ON unit attention."""
    link = Link()
    link.login()
    (first,) = link.command(READY)
    assert (status_of(first), sense_of(first)) == (2, (6, 0x29, 0))
    (second,) = link.command(READY)
    assert status_of(second) == 0


def test_written_data_is_read_back() -> None:
    """The write uses immediate data, and the read returns data and status in one PDU."""
    link = ready()
    (written,) = link.command(write10(3, 2), data=BLOCK * 2)
    assert (written.opcode, status_of(written)) == (Opcode.SCSI_RESPONSE, 0)
    (found,) = link.command(read10(3, 2), expected=1024)
    assert (found.opcode, status_of(found), bytes(found.data)) == (Opcode.DATA_IN, 0, BLOCK * 2)
    assert found.header[1] == 0x81


def test_long_read_is_split_into_segments() -> None:
    """Segments respect MaxRecvDataSegmentLength, have consecutive offsets, and the last carries the status."""
    link = ready(("MaxRecvDataSegmentLength", "512"))
    parts = link.command(read10(0, 3), expected=1536)
    assert [len(part.data) for part in parts] == [512, 512, 512]
    assert [struct.unpack_from(">II", part.header, 36) for part in parts] == [(0, 0), (1, 512), (2, 1024)]
    assert [part.header[1] & 1 for part in parts] == [0, 0, 1]


def test_write_data_is_requested_with_r2t() -> None:
    """Each R2T requests up to MaxBurstLength until the data is complete."""
    link = ready(("MaxBurstLength", "512"), ("ImmediateData", "No"))
    (r2t,) = link.command(write10(0, 2), expected=1024, flags=0xA0)
    assert r2t.opcode == Opcode.R2T
    ttt, offset, size = (struct.unpack_from(">I", r2t.header, at)[0] for at in (20, 40, 44))
    assert (offset, size) == (0, 512)
    (again,) = link.data_out(BLOCK, 0, 0, ttt)
    assert struct.unpack_from(">II", again.header, 40) == (512, 512)
    (done,) = link.data_out(BLOCK[::-1], 512, 0, struct.unpack_from(">I", again.header, 20)[0])
    assert (done.opcode, status_of(done)) == (Opcode.SCSI_RESPONSE, 0)
    (found,) = link.command(read10(0, 2), expected=1024)
    assert bytes(found.data) == BLOCK + BLOCK[::-1]


def test_unsolicited_data_is_accepted() -> None:
    """With InitialR2T=No, the first burst needs no R2T."""
    link = ready(("InitialR2T", "No"))
    assert link.command(write10(0, 2), expected=1024, flags=0x20, data=BLOCK) == []
    (done,) = link.data_out(BLOCK, 512, 0)
    assert status_of(done) == 0


@pytest.mark.parametrize(("sequence", "offset"), [(1, 0), (0, 512), (27, 0)])
def test_out_of_order_data_fails_only_its_command(sequence: int, offset: int) -> None:
    """Nothing is written, and the session continues."""
    link = ready(("ImmediateData", "No"))
    (r2t,) = link.command(write10(0, 1), expected=512, flags=0xA0)
    (failed,) = link.data_out(BLOCK, offset, sequence, struct.unpack_from(">I", r2t.header, 20)[0])
    assert (status_of(failed), sense_of(failed)[0]) == (2, 0xB)
    (found,) = link.command(read10(0, 1), expected=512)
    assert bytes(found.data) == bytes(512)


def test_data_with_a_bad_digest_is_not_written() -> None:
    """The target sends Reject, then CHECK CONDITION."""
    link = ready(("DataDigest", "CRC32C"))
    link.tag += 1
    header = struct.pack(
        ">BB2xI8sIIII16s", 0x01, 0xA0, 512, bytes((0, LUN)) + bytes(6), link.tag, 512, link.cmd_sn, 0,
        write10(0, 1).ljust(16, b"\0"),
    )  # fmt: skip
    link.cmd_sn += 1
    reject, failed = link.send(header + BLOCK + bytes(value ^ 1 for value in crc(BLOCK)))
    assert (reject.opcode, reject.header[2]) == (Opcode.REJECT, 0x02)
    assert sense_of(failed) == (0xB, 0x47, 0x05)
    (found,) = link.command(read10(0, 1), expected=512)
    assert bytes(found.data) == bytes(512)


@pytest.mark.parametrize("ahead", [-1, 1, 500])
def test_command_with_unexpected_cmd_sn_is_ignored(ahead: int) -> None:
    """It is neither executed nor acknowledged, and the next valid command succeeds."""
    link = ready()
    assert link.command(write10(0, 1), data=BLOCK, sn=link.cmd_sn + ahead) == []
    (found,) = link.command(read10(0, 1), expected=512)
    assert bytes(found.data) == bytes(512)


@pytest.mark.parametrize(
    ("cdb", "expected", "data", "residual"),
    [
        (read10(0, 1), 1000, b"", ("under", 488)),
        (read10(0, 1), 100, b"", ("over", 412)),
        (read10(0, 1), 512, b"", ("", 0)),
        (write10(0, 1), 1024, BLOCK * 2, ("under", 512)),
        (write10(0, 2), 512, BLOCK, ("over", 512)),
    ],
)
def test_length_mismatch_is_reported_as_a_residual(
    cdb: bytes, expected: int, data: bytes, residual: tuple[str, int]
) -> None:
    """Covers underflow and overflow for both reads and writes."""
    link = ready()
    *_, last = link.command(cdb, expected=expected, data=data)
    assert status_of(last) == 0
    assert residual_of(last) == residual


def test_memory_for_incomplete_writes_is_bounded() -> None:
    """Once writes without data fill the session's buffer, further ones get TASK SET FULL."""
    link = ready(("ImmediateData", "No"))
    blocks = MAX_BYTES // 512
    cdb = struct.pack(">BBQIxx", 0x8A, 0, 0, blocks)
    fitting = MAX_BUFFERED // MAX_BYTES
    responses = [link.command(cdb, expected=MAX_BYTES, flags=0xA0)[0] for _ in range(fitting + 2)]
    assert [response.opcode for response in responses[:fitting]] == [Opcode.R2T] * fitting
    assert [status_of(response) for response in responses[fitting:]] == [0x28, 0x28]
    assert task_management(link, 2) == 0
    assert link.command(cdb, expected=MAX_BYTES, flags=0xA0)[0].opcode == Opcode.R2T


@pytest.mark.parametrize("immediate", [0, 0x40])
def test_memory_for_unsent_reads_is_bounded(immediate: int) -> None:
    """An initiator that exceeds its command window gets TASK SET FULL."""
    link = ready(("MaxRecvDataSegmentLength", "1048576"))
    size = 64 * 512
    fitting = MAX_READ // size
    header, step = struct.Struct(">BB6x8sIIII16s"), 0 if immediate else 1
    cdb = b"\x28\x10" + read10(0, 64)[2:]  # DPO keeps it off the fast path
    raw = b"".join(
        header.pack(
            0x01 | immediate, 0xC0, bytes((0, LUN)) + bytes(6), number, size, link.cmd_sn + step * number, 0,
            cdb.ljust(16, b"\0"),
        )
        for number in range(3 * fitting)
    )  # fmt: skip
    link.connection.receive(raw)
    assert sum(len(part) for part in link.connection.out) < MAX_READ * 1.1
    assert link.connection.out[-1][3] == 0x28
    link.connection.out.clear()
    link.cmd_sn += step * 3 * fitting
    assert len(link.command(read10(0, 64), expected=size)[-1].data) == size


def test_oversized_write_is_rejected_before_its_data_arrives() -> None:
    """It fails with INVALID FIELD IN CDB, and the session continues."""
    link = ready(("ImmediateData", "No"))
    cdb = struct.pack(">BBQIxx", 0x8A, 0, 0, MAX_BYTES // 512 + 1)
    (failed,) = link.command(cdb, expected=MAX_BYTES + 512, flags=0xA0)
    assert sense_of(failed) == (5, 0x24, 0)
    assert status_of(link.command(READY)[0]) == 0


def test_pending_write_fails_after_preempt_and_abort() -> None:
    """Data for a write that began before the preemption never reaches the medium."""
    host = Host()
    old, new = ready(("ImmediateData", "No"), host=host), ready(host=host, isid=b"\x80\0\0\0\0\2")

    def out(link: Link, action: int, key: int, service: int) -> int:
        return status_of(
            link.command(struct.pack(">BBB2xIx", 0x5F, action, 5, 24), data=struct.pack(">QQ8x", key, service))[0]
        )

    assert [out(new, 0, 0, 0xB), out(old, 0, 0, 0xA), out(old, 1, 0xA, 0)] == [0, 0, 0]
    (r2t,) = old.command(write10(0, 1), expected=512, flags=0xA0)
    assert out(new, 5, 0xB, 0xA) == 0
    (refused,) = old.data_out(BLOCK, 0, 0, struct.unpack_from(">I", r2t.header, 20)[0])
    assert status_of(refused) == 0x18
    assert bytes(host.bench.media[LUN][:512]) == bytes(512)


def test_logout_discards_an_incomplete_write() -> None:
    """The logout succeeds, the connection closes, and nothing is written."""
    link = ready(("ImmediateData", "No"))
    link.command(write10(0, 1), expected=512, flags=0xA0)
    (bye,) = link.send(struct.pack(">BB14xIIII16x", 0x06, 0x80, 77, 0, link.cmd_sn, 0))
    assert (bye.opcode, bye.header[2]) == (Opcode.LOGOUT_RESPONSE, 0)
    assert link.connection.closing == "logged out"
    assert bytes(link.host.bench.media[LUN][:512]) == bytes(512)


@pytest.mark.parametrize(
    ("lun", "cdb", "sense"),
    [
        (9, read10(0, 1), (5, 0x25, 0)),
        (LUN, read10(64, 1), (5, 0x21, 0)),
        (LUN, bytes((0xC0,)), (5, 0x20, 0)),
        (LUN, bytes((0x28, 0x20, 0, 0, 0, 0, 0, 0, 1, 0)), (5, 0x24, 0)),
        (LUN, struct.pack(">BBIIxx", 0xA8, 0, 0, 1 << 20), (5, 0x24, 0)),
    ],
)
def test_invalid_command_gets_the_standard_sense_code(lun: int, cdb: bytes, sense: tuple[int, int, int]) -> None:
    """Covers an unknown LUN, an LBA out of range, an unknown opcode, reserved bits and an oversized transfer."""
    link = ready()
    *_, last = link.command(cdb, expected=512, lun=lun)
    assert (status_of(last), sense_of(last)) == (2, sense)
    assert status_of(link.command(READY)[0]) == 0


@pytest.mark.parametrize(
    "cdb",
    [
        bytes((0x12, 1, 0x77, 0, 64, 0)),
        bytes((0x1A, 0, 0x33, 0, 64, 0)),
        bytes((0xA3, 0x0C, 1, 0x5E, 0, 0, 0, 0, 0, 64, 0, 0)),
        bytes((0xA0, 0, 9, 0, 0, 0, 0, 0, 0, 64, 0, 0)),
    ],
)
def test_unsupported_page_is_reported_with_a_field_pointer(cdb: bytes) -> None:
    """SPC-4 4.5.2.4.2: the pointer lets initiators distinguish an unsupported page from an unsupported command."""
    (failed,) = ready().command(cdb, expected=64)
    assert sense_of(failed) == (5, 0x24, 0)
    assert bytes(failed.data)[2:][15:18] == b"\xc0\0\2"


@pytest.mark.parametrize("opcode", [0x2A, 0x8A, 0x8E])
def test_residual_count_is_capped_at_32_bits(opcode: int) -> None:
    """A CDB for up to 2 TiB reports the largest possible residual, and the session continues."""
    link = ready()
    cdb = (
        bytes((opcode, 0)) + bytes(4) + b"\0\xff\xff\0" if opcode == 0x2A else bytes((opcode,)) + bytes(9) + b"\xff" * 4
    )
    *_, last = link.command(cdb, data=BLOCK)
    assert residual_of(last) == (
        "over",
        min(int.from_bytes(cdb[7:9] if opcode == 0x2A else cdb[10:14], "big") * 512 - 512, 2**32 - 1),
    )
    assert status_of(link.command(READY)[0]) == 0


@pytest.mark.parametrize("opcode", [0x8F, 0xAF])
def test_oversized_verify_is_rejected(opcode: int) -> None:
    """VERIFY of one block against 2 TiB is rejected before any memory is allocated."""
    link = ready()
    cdb = bytes((opcode, 6)) + bytes(8 if opcode == 0x8F else 4) + b"\xff" * 4
    *_, last = link.command(cdb, data=BLOCK)
    assert sense_of(last) == (5, 0x24, 0)
    assert status_of(link.command(READY)[0]) == 0


def test_nop_out_is_echoed() -> None:
    """A NOP-Out with a task tag is echoed. One without a tag is itself a response and gets none."""
    link = ready()
    header = struct.pack(">BB2xI8xIIII16x", 0x40, 0x80, 4, 9, 0xFFFF_FFFF, link.cmd_sn, 0)
    (pong,) = link.send(header + b"ping")
    assert (pong.opcode, bytes(pong.data)) == (Opcode.NOP_IN, b"ping")
    silent = struct.pack(">BB2xI8xIIII16x", 0x40, 0x80, 0, 0xFFFF_FFFF, 1, link.cmd_sn, 0)
    assert link.send(silent) == []


def test_unknown_opcode_is_rejected() -> None:
    """The Reject PDU includes the offending header, and the session continues."""
    link = ready()
    raw = bytes((0x50,)) + bytes(23) + link.cmd_sn.to_bytes(4, "big") + bytes(20)
    (reject,) = link.send(raw)
    assert (reject.opcode, bytes(reject.data)) == (Opcode.REJECT, raw)
    assert status_of(link.command(READY)[0]) == 0


def task_management(link: Link, function: int, referenced: int = 0xFFFF_FFFF) -> int:
    header = struct.pack(
        ">BB6x8sIIII16x", 0x42, 0x80 | function, bytes((0, LUN)) + bytes(6), 99, referenced, link.cmd_sn, 0
    )
    (response,) = link.send(header)
    assert response.opcode == Opcode.TASK_MANAGEMENT_RESPONSE
    return response.header[2]


def test_abort_task_discards_a_pending_write() -> None:
    """A second ABORT TASK reports that the task does not exist."""
    link = ready(("ImmediateData", "No"))
    (r2t,) = link.command(write10(0, 1), expected=512, flags=0xA0)
    assert task_management(link, 1, link.tag) == 0
    assert task_management(link, 1, link.tag) == 1
    assert link.data_out(BLOCK, 0, 0, struct.unpack_from(">I", r2t.header, 20)[0]) == []
    assert bytes(link.host.bench.media[LUN][:512]) == bytes(512)


def test_logical_unit_reset_is_reported_to_every_nexus() -> None:
    """Each nexus gets a unit attention, including the one that requested the reset."""
    host = Host()
    one, two = ready(host=host), ready(host=host, isid=b"\x80\0\0\0\0\2")
    assert task_management(one, 5) == 0
    assert [sense_of(link.command(READY)[0]) for link in (one, two)] == [(6, 0x29, 3)] * 2


def test_new_login_replaces_the_session_with_the_same_isid() -> None:
    """Session reinstatement leaves sessions with another ISID untouched."""
    host = Host()
    old = ready(host=host)
    other = ready(host=host, isid=b"\x80\0\0\0\0\2")
    new = Link(host)
    new.login()
    assert sense_of(new.command(READY)[0]) == (6, 0x29, 7)
    assert old.connection.session is not None
    assert old.connection.session not in host.sessions.values()
    assert status_of(other.command(READY)[0]) == 0


def test_reservation_from_another_transport_applies_to_iscsi() -> None:
    """All transports share one core, so the iSCSI write gets RESERVATION CONFLICT."""
    host = Host()
    link = ready(host=host)
    host.bench.execute(A, WriteCommand(0, BLOCK))  # clears POWER ON
    host.bench.execute(A, PersistentReserveOut(ReserveOut.REGISTER, 0, 7))
    taken = PersistentReserveOut(ReserveOut.RESERVE, 7, 0, ReservationType.WRITE_EXCLUSIVE)
    assert host.bench.execute(A, taken).status is Status.GOOD
    assert status_of(link.command(write10(0, 1), data=BLOCK)[0]) == 0x18
    assert status_of(link.command(read10(0, 1), expected=512)[-1]) == 0


def test_iscsi_reservation_applies_to_other_transports() -> None:
    """READ FULL STATUS also names the initiator port with its ISID."""
    host = Host()
    link = ready(host=host)

    def out(action: int, kind: int, key: int, new: int) -> int:
        cdb = struct.pack(">BBB2xIx", 0x5F, action, kind, 24)
        return status_of(link.command(cdb, data=struct.pack(">QQ8x", key, new))[0])

    assert out(0, 0, 0, 0xABC) == 0
    assert out(1, 5, 0xABC, 0) == 0
    assert out(1, 0x15, 0xABC, 0) == 2  # unsupported scope
    host.bench.execute(nexus("a"), WriteCommand(0, BLOCK))
    assert host.bench.execute(nexus("a"), WriteCommand(0, BLOCK)).status is Status.RESERVATION_CONFLICT
    (full,) = link.command(bytes((0x5E, 3)) + bytes(5) + b"\1\0\0", expected=256)
    data = bytes(full.data)
    assert struct.unpack_from(">II", data) == (1, len(data) - 8)
    assert data[8:16] == (0xABC).to_bytes(8, "big")
    assert data[20:22] == b"\1\5"
    assert b"iqn.2026-01.lab:initiator,i,0x800000000001\0" in data


def test_report_supported_operation_codes_lists_every_operation() -> None:
    """Each operation can also be queried individually for its CDB usage map."""
    link = ready()
    (reply,) = link.command(bytes((0xA3, 0x0C)) + bytes(4) + b"\0\0\xff\xff\0\0", expected=65535)
    data = bytes(reply.data)
    assert struct.unpack_from(">I", data)[0] == 8 * len(ALL) == len(data) - 4
    for operation in ALL:
        options = 1 if operation.action is None else 2
        cdb = struct.pack(">BBBBHIxx", 0xA3, 0x0C, options, operation.opcode, operation.action or 0, 64)
        one = bytes(link.command(cdb, expected=64)[0].data)
        assert one[4 : 4 + len(operation.usage)] == operation.usage, operation.name


@pytest.mark.parametrize("operation", ALL, ids=lambda operation: operation.name)
def test_reserved_bits_are_refused(operation: object) -> None:
    """For every operation, setting a reserved bit gives INVALID FIELD IN CDB."""
    link = ready()
    usage, action = operation.usage, operation.action  # type: ignore[attr-defined]
    cdb = bytearray(len(usage))
    cdb[0] = usage[0]
    if action is not None:
        cdb[1] = action
    at = next(index for index in range(len(usage) - 1, 0, -1) if usage[index] != 0xFF)
    cdb[at] |= ~usage[at] & 0xFF & -(~usage[at] & 0xFF)
    (failed,) = link.command(bytes(cdb))
    assert sense_of(failed) == (5, 0x24, 0)


def test_padded_rounds_up_to_four_bytes() -> None:
    """Checks the helper that the other tests rely on."""
    assert [len(padded(bytes(size))) for size in range(6)] == [0, 4, 4, 4, 4, 8]


def test_target_announces_that_it_will_close_a_connection() -> None:
    """RFC 7143 11.9: async event 2 with the connection's CID, sent only after login."""
    link = ready()
    link.connection.login.cid = 7
    link.connection.announce_close()
    (message,) = link.framer.feed(b"".join(bytes(part) for part in link.connection.out))
    assert (message.opcode, message.header[36]) == (Opcode.ASYNC_MESSAGE, 2)
    assert struct.unpack_from(">HHH", message.header, 38) == (7, 0, 0)
    not_logged_in = Link()
    not_logged_in.connection.announce_close()
    assert not_logged_in.connection.out == []
