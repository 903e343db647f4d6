"""SCSI commands and results round-trip through protobuf, and decoding never raises."""

from hypothesis import given
from hypothesis import strategies as st

from hvcluster.v1 import san_pb2
from model.cluster.vocabulary import LunId, PathName
from model.storage.scsi import (
    UNKNOWN,
    Capabilities,
    Capacity,
    Command,
    CompareAndWrite,
    FullStatus,
    Keys,
    Nexus,
    OrWrite,
    PersistentReserveIn,
    PersistentReserveOut,
    Read,
    ReadCapacity,
    Registration,
    Reservation,
    ReservationType,
    ReserveIn,
    ReserveOut,
    Result,
    Sense,
    SenseKey,
    Status,
    SynchronizeCache,
    Write,
)
from model.storage.scsi import TestUnitReady as UnitReady
from runtime.rpc import scsi_codec

u32, u64 = st.integers(0, 2**32 - 1), st.integers(0, 2**64 - 1)
names = st.text("abc:.-_09", min_size=1, max_size=32)
nexuses = st.builds(Nexus, names, names.map(PathName))
types = st.sampled_from(ReservationType)
data = st.binary(max_size=2048)

commands: st.SearchStrategy[Command] = st.one_of(
    st.builds(UnitReady),
    st.builds(ReadCapacity),
    st.builds(SynchronizeCache),
    st.builds(Read, u64, u32),
    st.builds(Write, u64, data, st.booleans()),
    st.builds(OrWrite, u64, data, st.booleans()),
    st.builds(CompareAndWrite, u64, data, data),
    st.builds(PersistentReserveIn, st.sampled_from(ReserveIn)),
    st.builds(PersistentReserveOut, st.sampled_from(ReserveOut), u64, u64, types, st.none() | nexuses, st.booleans()),
)
registrations = st.builds(
    lambda nexus, key, type: Registration(nexus, key, type is not None, type), nexuses, u64, st.none() | types
)
payloads = st.one_of(
    st.none(),
    data,
    st.builds(Capacity, u64),
    st.builds(Keys, u32, st.lists(u64).map(tuple)),
    st.builds(Reservation, u32, u64, types),
    st.builds(lambda generation: Reservation(generation, None, None), u32),
    st.builds(FullStatus, u32, st.lists(registrations, max_size=5).map(tuple)),
    st.builds(Capabilities, st.booleans(), st.booleans(), st.lists(types).map(tuple)),
)
senses = st.builds(Sense, st.sampled_from(SenseKey), st.integers(0, 255), st.integers(0, 255))
results = st.one_of(
    st.builds(lambda payload: Result(Status.GOOD, None, payload), payloads),
    st.builds(lambda sense: Result(Status.CHECK_CONDITION, sense), senses),
    st.sampled_from([Result(Status.RESERVATION_CONFLICT), Result(Status.BUSY)]),
)


@given(commands)
def test_command_round_trips(command: Command) -> None:
    wire = san_pb2.ScsiCommand.FromString(scsi_codec.command_to_wire(9, LunId(2), command).SerializeToString())
    assert (wire.tag, wire.lun) == (9, 2)
    assert scsi_codec.command_from_wire(wire) == command


@given(st.lists(st.sampled_from([bytes(512), bytes(4096), bytes(511) + b"x", b"x" + bytes(511)])).map(b"".join))
def test_blank_end_of_read_data_is_restored_without_being_sent(start: bytes) -> None:
    result = Result(Status.GOOD, payload=start + bytes(8192))
    wire = san_pb2.ScsiResult.FromString(scsi_codec.result_to_wire(9, result).SerializeToString())
    assert len(wire.data) <= len(start)
    assert scsi_codec.result_from_wire(wire) == result


def test_more_zeros_than_a_transfer_can_have_become_unknown() -> None:
    wire = san_pb2.ScsiResult(status=san_pb2.SCSI_STATUS_GOOD, data=b"", zero_bytes=scsi_codec.MAX_TRANSFER_BYTES + 1)
    assert scsi_codec.result_from_wire(wire) == UNKNOWN


@given(results)
def test_result_round_trips(result: Result) -> None:
    wire = san_pb2.ScsiResult.FromString(scsi_codec.result_to_wire(9, result).SerializeToString())
    assert wire.tag == 9
    assert scsi_codec.result_from_wire(wire) == result


@given(
    st.builds(
        san_pb2.ScsiCommand,
        lun=u32,
        reserve_out=st.builds(
            san_pb2.ScsiPersistentReserveOut,
            action=u32,
            type=u32,
            move_to=st.builds(san_pb2.ScsiNexus, initiator=st.text(), port=st.text()),
        ),
    )
)
def test_invalid_command_becomes_illegal_request(wire: san_pb2.ScsiCommand) -> None:
    found = scsi_codec.command_from_wire(wire)
    if isinstance(found, Result):
        assert found.sense is not None
        assert found.sense.key is SenseKey.ILLEGAL_REQUEST


@given(
    st.builds(
        san_pb2.ScsiResult,
        status=st.integers(-(2**31), 2**31 - 1),
        sense=st.builds(san_pb2.ScsiSense, key=u32, asc=u32, ascq=u32),
    ),
    st.sampled_from(
        [
            san_pb2.ScsiResult(),
            san_pb2.ScsiResult(reservation=san_pb2.ScsiReservation(key=1, type=99)),
            san_pb2.ScsiResult(reservation=san_pb2.ScsiReservation(type=5)),
            san_pb2.ScsiResult(
                full_status=san_pb2.ScsiFullStatus(registrations=[san_pb2.ScsiRegistration(holder=True)])
            ),
        ]
    ),
)
def test_invalid_result_becomes_unknown(wire: san_pb2.ScsiResult, payload: san_pb2.ScsiResult) -> None:
    """The command may have been executed."""
    wire.MergeFrom(payload)
    found = scsi_codec.result_from_wire(wire)
    if wire.status not in (1, 2, 3, 4) or (wire.status == 1 and wire.WhichOneof("payload")):
        assert found == UNKNOWN


@given(st.text(), st.text())
def test_nexus_names_must_be_printable_trimmed_and_bounded(initiator: str, port: str) -> None:
    nexus = scsi_codec.nexus_from_wire(initiator, port)
    good = all(
        name and len(name) <= limit and name.isprintable() and name == name.strip()
        for name, limit in ((initiator, 223), (port, 32))
    )
    assert (nexus is not None) == bool(good)
