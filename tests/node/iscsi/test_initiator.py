"""The node's initiator against the array's target, both in memory, and against a misbehaving target."""

import struct
from dataclasses import dataclass, field

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from model.cluster.vocabulary import BLOCK_BYTES, LunId, PathName
from model.storage.isid import is_encodable, isid_of, parse_port, path_of, path_of_port, port_name
from model.storage.scsi import (
    MAX_COMPARE_BLOCKS,
    UNKNOWN,
    Command,
    CompareAndWrite,
    FullStatus,
    Nexus,
    OrWrite,
    PersistentReserveIn,
    PersistentReserveOut,
    Read,
    ReadCapacity,
    ReservationType,
    ReserveIn,
    ReserveOut,
    ResetNexus,
    Result,
    SetCapacity,
    Status,
    SynchronizeCache,
    Write,
)
from model.storage.scsi import TestUnitReady as UnitReady
from node.iscsi.commands import encode_command
from node.iscsi.connection import InitiatorConnection
from node.iscsi.login import LoginOptions
from runtime.iscsi.chap import ChapCredentials, Secrets
from runtime.iscsi.pdu import NO_TAG, Framer, Opcode, Pdu
from san.iscsi import connection as target_side
from san.iscsi.fast_path import WINDOW
from san.scsi.operations import DATA_OUT_LENGTH, ScsiOperation, find, port_of
from tests.san.core.array_driver import BLOCKS, LUN
from tests.san.iscsi.initiator import NAME, TARGET, Host, padded

PATH = PathName("A")
PORT = port_of(isid_of(PATH), 1)
NAMES = st.text("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-", min_size=1, max_size=6)
KEYS = st.integers(0, 2**64 - 1)
TYPED = (ReserveOut.RESERVE, ReserveOut.RELEASE, ReserveOut.PREEMPT, ReserveOut.PREEMPT_AND_ABORT)


def blocks(limit: int) -> st.SearchStrategy[bytes]:
    return st.binary(max_size=8).flatmap(
        lambda seed: st.integers(0, limit).map(
            lambda count: (seed * BLOCK_BYTES + bytes(BLOCK_BYTES))[:BLOCK_BYTES] * count
        )
    )


@st.composite
def reserve_outs(draw: st.DrawFn) -> PersistentReserveOut:
    """Generate commands whose unused fields have the values that the array's decoder gives them."""
    action, key, service_key = draw(st.sampled_from(ReserveOut)), draw(KEYS), draw(KEYS)
    if action is ReserveOut.REGISTER_AND_MOVE:
        nexus = Nexus(
            f"iqn.2026-01.lab:{draw(NAMES)}", port_of(draw(st.binary(min_size=6, max_size=6)), draw(st.integers(1, 9)))
        )
        return PersistentReserveOut(action, key, service_key, move_to=nexus, unregister=draw(st.booleans()))
    type = draw(st.sampled_from(ReservationType)) if action in TYPED else ReservationType.WRITE_EXCLUSIVE
    return PersistentReserveOut(action, key, service_key, type)


def commands(last_lba: int, limit: int) -> st.SearchStrategy[Command]:
    """Generate every kind of command that a node sends."""
    lbas = st.integers(0, last_lba)
    swaps = st.tuples(blocks(min(limit, MAX_COMPARE_BLOCKS)), st.booleans()).map(
        lambda drawn: (drawn[0], bytes(len(drawn[0])) if drawn[1] else drawn[0])
    )
    return st.one_of(
        st.just(UnitReady()),
        st.just(ReadCapacity()),
        st.just(SynchronizeCache()),
        st.builds(SetCapacity, st.integers(1, last_lba)),
        st.just(ResetNexus(PathName("via-2"))),
        st.builds(Read, lbas, st.integers(0, limit)),
        st.builds(OrWrite, lbas, blocks(limit), st.booleans()),
        st.builds(Write, lbas, blocks(limit), st.booleans()),
        st.builds(lambda lba, pair: CompareAndWrite(lba, pair[1], pair[0]), lbas, swaps),
        st.builds(PersistentReserveIn, st.sampled_from(ReserveIn)),
        reserve_outs(),
    )


@given(commands(2**64 - 1, 300))
def test_array_decodes_every_encoded_command(command: Command) -> None:
    """The array recovers the original command and expects exactly the data that is sent."""
    encoded = encode_command(command)
    cdb = encoded.cdb
    data = encoded.data
    operation = find(cdb)
    assert isinstance(operation, ScsiOperation), operation
    assert operation.decode(cdb, data) == command
    sends = DATA_OUT_LENGTH.get(cdb[0])
    assert (0 if sends is None else sends(cdb)) == len(data)


@dataclass
class Pair:
    """An initiator and a target connected in memory."""

    host: Host = field(default_factory=Host)
    credentials: ChapCredentials | None = None
    digests: bool = False
    path: PathName = PATH
    results: dict[int, Result] = field(default_factory=dict)
    tag: int = 0

    def __post_init__(self) -> None:
        options = LoginOptions(NAME, TARGET, isid_of(self.path), self.credentials, self.digests)
        self.initiator = InitiatorConnection(options, self.host.random, self.results.__setitem__)
        self.target = target_side.Connection(self.host, 1)
        self.initiator.begin()
        self.exchange()

    def exchange(self) -> None:
        """Pass bytes in both directions until neither side has any left."""
        while self.initiator.out or self.target.out:
            out, self.initiator.out = b"".join(map(bytes, self.initiator.out)), []
            self.target.receive(out)
            back, self.target.out = b"".join(map(bytes, self.target.out)), []
            self.initiator.receive(back)

    def send(self, command: Command, lun: int = LUN) -> int:
        self.tag += 1
        self.initiator.command(self.tag, LunId(lun), command)
        return self.tag

    def execute(self, command: Command, lun: int = LUN) -> Result:
        tag = self.send(command, lun)
        self.exchange()
        return self.results.pop(tag)


@settings(deadline=None)
@given(st.lists(commands(BLOCKS + 1, 5), max_size=12), st.booleans())
def test_results_match_direct_execution(sequence: list[Command], digests: bool) -> None:
    """Each result equals that of an identical array whose core is called directly."""
    pair, twin = Pair(digests=digests), Host()
    twin.open(NAME, isid_of(PATH), 1, TARGET)
    (session,) = twin.sessions.values()
    for command in (UnitReady(), *sequence):
        expected = session.perform(LUN, command)
        assert pair.execute(command) == expected, command
    assert not pair.initiator.closing


@given(NAMES)
def test_isid_round_trips_the_path_name(name: str) -> None:
    """The path name can be recovered from both the ISID and the array's port name."""
    path = PathName(name)
    assert is_encodable(name)
    assert path_of(isid_of(path)) == path
    assert path_of_port(port_of(isid_of(path), 3)) == path


@given(st.sampled_from("AbZ09-"), st.integers(1, 2**32 - 1))
def test_each_run_of_a_guest_node_has_its_own_ports(name: str, run: int) -> None:
    """A stale guest node is never mistaken for its successor, which has the same path names."""
    path = PathName(name)
    ports = port_of(isid_of(path, run), 1), port_name(path, run)
    assert all(parse_port(port) == (path, run) for port in ports)
    assert {port_of(isid_of(path), 1), path}.isdisjoint(ports)
    assert parse_port(path) == (path, 0)


@pytest.mark.parametrize("port", ["A", "via-12", "00023d000001,1", "800000000040,1", "c00000000001,1", "8000,1"])
def test_other_port_names_are_unchanged(port: str) -> None:
    """This covers ports of other transports and of foreign initiators."""
    assert path_of_port(PathName(port)) == port
    assert not is_encodable("") and not is_encodable("seven77") and not is_encodable("a b")  # noqa: PT018


class TestData:
    """Immediate, unsolicited and solicited Data-Out, and Data-In in several PDUs."""

    @pytest.mark.parametrize("count", [1, 63, 64])
    def test_written_blocks_are_read_back(self, count: int) -> None:
        """The data fits in a single PDU."""
        pair = Pair()
        pair.execute(UnitReady())
        data = b"".join(bytes((at,)) * BLOCK_BYTES for at in range(count))
        assert pair.execute(Write(0, data)).status is Status.GOOD
        assert pair.execute(Read(0, count)).payload == data

    @pytest.mark.parametrize("immediate", [True, False])
    @pytest.mark.parametrize("initial_r2t", [True, False])
    def test_long_write_follows_the_negotiated_limits(self, immediate: bool, initial_r2t: bool) -> None:
        """Segment size, first burst and solicited bursts are all respected."""
        pair = Pair()
        pair.execute(UnitReady())
        for agreed in (pair.initiator._agreed, pair.target.login.agreed):
            agreed.immediate_data, agreed.initial_r2t = immediate, initial_r2t
            agreed.first_burst, agreed.max_burst, agreed.peer_segment = 2_048, 4_096, 1_024
        pair.target._first_burst, pair.target._burst, pair.target._segment = 2_048, 4_096, 1_024
        data = b"".join(bytes((at,)) * BLOCK_BYTES for at in range(40))
        assert pair.execute(Write(3, data)).status is Status.GOOD
        assert pair.execute(Read(3, 40)).payload == data, "20 Data-In PDUs, with the status in the last"

    def test_commands_beyond_the_window_are_queued(self) -> None:
        """CmdSN never exceeds MaxCmdSN, since the target would ignore such a command."""
        pair = Pair()
        pair.execute(UnitReady())
        tags = [pair.send(Write(at % BLOCKS, bytes(BLOCK_BYTES))) for at in range(3 * WINDOW)]
        pair.exchange()
        assert [pair.results[tag].status for tag in tags] == [Status.GOOD] * len(tags)


class TestLogin:
    """Authentication and session reinstatement."""

    SECRETS = Secrets({"hv1": "a secret of 16 chars"}, "array", "another of 16 chars")

    @pytest.mark.parametrize("mutual", [True, False])
    def test_chap_login_succeeds(self, mutual: bool) -> None:
        """Covers one-way and mutual CHAP."""
        both = ("array", "another of 16 chars") if mutual else ("", "")
        pair = Pair(Host(self.SECRETS), ChapCredentials("hv1", "a secret of 16 chars", *both))
        assert pair.initiator.up
        pair.execute(UnitReady())
        assert pair.execute(Read(0, 1)).payload == bytes(BLOCK_BYTES)

    @pytest.mark.parametrize(
        ("secrets", "credentials", "why"),
        [
            (SECRETS, None, "authentication failed"),
            (SECRETS, ChapCredentials("hv1", "a wrong one"), "authentication failed"),
            (SECRETS, ChapCredentials("hv1", "a secret of 16 chars", "array", "no"), "the target failed mutual CHAP"),
            (SECRETS, ChapCredentials("hv1", "a secret of 16 chars", "x", "another of 16 chars"), "failed mutual CHAP"),
            (None, ChapCredentials("hv1", "a secret of 16 chars"), "authentication failed"),
        ],
    )
    def test_failed_authentication_ends_the_login(
        self, secrets: Secrets | None, credentials: ChapCredentials | None, why: str
    ) -> None:
        """A wrong secret on either side closes the connection with a reason."""
        pair = Pair(Host(secrets), credentials)
        assert not pair.initiator.up
        assert why in pair.initiator.closing

    def test_login_replaces_the_old_session_of_the_same_path(self) -> None:
        """This keeps a command with an UNKNOWN result from running after a later one. Other paths are unaffected."""
        host = Host()
        first, other = Pair(host), Pair(host, path=PathName("B"))
        assert first.target.session is not None
        again = Pair(host)
        assert len(host.sessions) == 2
        assert first.target.session not in host.sessions.values()
        assert {again.target.session, other.target.session} == set(host.sessions.values())


def test_full_status_includes_ports_of_other_transports() -> None:
    """A node with one Fibre Channel path and one iSCSI path finds both of its registrations."""
    pair = Pair()
    pair.execute(UnitReady())
    host = pair.host
    from_fc = Nexus(NAME, PathName("B"))
    host.bench.login(from_fc)
    register = PersistentReserveOut(ReserveOut.REGISTER_AND_IGNORE_EXISTING_KEY, service_key=5)
    host.bench.execute(from_fc, UnitReady())
    host.bench.execute(from_fc, register)
    assert pair.execute(register).status is Status.GOOD
    status = pair.execute(PersistentReserveIn(ReserveIn.READ_FULL_STATUS)).payload
    assert isinstance(status, FullStatus)
    assert {path_of_port(row.nexus.port) for row in status.registrations} == {"A", "B"}


class RogueTarget:
    """A target that accepts the login and then sends arbitrary PDUs."""

    def __init__(self) -> None:
        self.pair = Pair()
        self.pair.execute(UnitReady())
        self.stat_sn = self.pair.initiator._stat_sn

    def inject(self, opcode: int, fields: dict[int, int], flags: int = 0x80, data: bytes = b"") -> list[Pdu]:
        """Send one PDU, with `fields` set by byte offset, and return the initiator's response."""
        header = bytearray(struct.pack(">BBxxI8xIIIII12x", opcode, flags, len(data), 0, NO_TAG, self.stat_sn, 1, 200))
        for at, value in fields.items():
            size = 1 if at in (2, 3, 36) else 4
            header[at : at + size] = value.to_bytes(size, "big")
        self.pair.initiator.receive(bytes(header) + padded(data))
        out, self.pair.initiator.out = b"".join(map(bytes, self.pair.initiator.out)), []
        return list(Framer(1 << 24).feed(out))

    def outstanding(self, command: Command) -> int:
        tag = self.pair.send(command)
        self.pair.initiator.out = []
        return tag


class TestUnexpectedPdus:
    """Unsolicited PDUs and protocol violations by the target."""

    def test_ping_is_echoed(self) -> None:
        """A NOP-In with a target transfer tag gets a NOP-Out."""
        rogue = RogueTarget()
        (response,) = rogue.inject(Opcode.NOP_IN, {16: NO_TAG, 20: 77}, data=b"are you?")
        assert (response.opcode, response.header[16:24], bytes(response.data)) == (
            Opcode.NOP_OUT, struct.pack(">II", NO_TAG, 77), b"are you?",
        )  # fmt: skip
        assert not rogue.pair.initiator.closing

    def test_initiator_logs_out_on_request(self) -> None:
        """Async event 1 requests a logout."""
        rogue = RogueTarget()
        (response,) = rogue.inject(Opcode.ASYNC_MESSAGE, {16: NO_TAG, 36: 1})
        assert response.opcode == Opcode.LOGOUT
        assert "is ending the session" in rogue.pair.initiator.closing

    @pytest.mark.parametrize(
        ("opcode", "fields"),
        [
            (Opcode.REJECT, {2: 0x04}),
            (Opcode.ASYNC_MESSAGE, {36: 2}),
            (Opcode.SCSI_RESPONSE, {16: 99}),
            (Opcode.R2T, {16: 2, 40: 0, 44: 1 << 20}),
            (Opcode.R2T, {16: 2, 40: 0, 44: 0}),
            (Opcode.DATA_IN, {16: 2, 40: 512}),
            (Opcode.SCSI_RESPONSE, {16: 2, 24: 9_999}),
            (Opcode.TEXT_RESPONSE, {}),
            (0x3E, {}),
        ],
    )
    def test_protocol_violation_ends_the_session(self, opcode: int, fields: dict[int, int]) -> None:
        """At error recovery level 0, outstanding commands get no result."""
        rogue = RogueTarget()
        assert rogue.outstanding(Write(0, bytes(BLOCK_BYTES))) == 2
        rogue.inject(opcode, fields)
        assert rogue.pair.initiator.closing
        assert rogue.pair.results == {}

    @pytest.mark.parametrize("fields", [{2: 1}, {3: 0x40}, {3: 0x02}])
    def test_inconclusive_response_is_unknown(self, fields: dict[int, int]) -> None:
        """Covers target failure, TASK ABORTED, and CHECK CONDITION without sense data."""
        rogue = RogueTarget()
        tag = rogue.outstanding(Write(0, bytes(BLOCK_BYTES)))
        rogue.inject(Opcode.SCSI_RESPONSE, {16: tag, **fields})
        assert rogue.pair.results == {tag: UNKNOWN}

    def test_truncated_read_is_unknown(self) -> None:
        """The target returns GOOD with half a block."""
        rogue = RogueTarget()
        tag = rogue.outstanding(Read(0, 1))
        rogue.inject(Opcode.DATA_IN, {16: tag}, 0x81, bytes(256))
        assert rogue.pair.results == {tag: UNKNOWN}
