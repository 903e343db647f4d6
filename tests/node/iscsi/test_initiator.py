"""The node's own initiator in front of the array's own target, both without I/O; and against a target that errs."""

from __future__ import annotations

import struct
from dataclasses import dataclass, field

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from model.cluster.vocabulary import BLOCK_BYTES, LunId, PathName
from model.storage.scsi import (
    MAX_COMPARE_BLOCKS,
    UNKNOWN,
    Command,
    CompareAndWrite,
    FullStatus,
    Nexus,
    PersistentReserveIn,
    PersistentReserveOut,
    Read,
    ReadCapacity,
    ReservationType,
    ReserveIn,
    ReserveOut,
    Result,
    Status,
    SynchronizeCache,
    Write,
)
from model.storage.scsi import TestUnitReady as UnitReady
from node.iscsi.commands import request
from node.iscsi.connection import Connection
from node.iscsi.login import Who
from runtime.iscsi.chap import Credentials, Secrets
from runtime.iscsi.isid import can_spell, isid_of, path_of, path_of_port, port_name, read
from runtime.iscsi.pdu import NO_TAG, Framer, Opcode, Pdu
from san.iscsi import connection as target_side
from san.iscsi.fast_path import WINDOW
from san.scsi.operations import SENDS, Operation, find, port_of
from tests.san.core.array_driver import BLOCKS, LUN
from tests.san.iscsi.initiator import NAME, TARGET, Host, padded

PATH = PathName("A")
PORT = port_of(isid_of(PATH), 1)
NAMES = st.text("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-", min_size=1, max_size=6)
KEYS = st.integers(0, 2**64 - 1)
TYPED = (ReserveOut.RESERVE, ReserveOut.RELEASE, ReserveOut.PREEMPT, ReserveOut.PREEMPT_AND_ABORT)


def blocks(most: int) -> st.SearchStrategy[bytes]:
    return st.binary(max_size=8).flatmap(
        lambda seed: st.integers(0, most).map(
            lambda count: (seed * BLOCK_BYTES + bytes(BLOCK_BYTES))[:BLOCK_BYTES] * count
        )
    )


@st.composite
def reserve_outs(draw: st.DrawFn) -> PersistentReserveOut:
    """Fields that a service action does not use are as the array's table leaves them."""
    action, key, service_key = draw(st.sampled_from(ReserveOut)), draw(KEYS), draw(KEYS)
    if action is ReserveOut.REGISTER_AND_MOVE:
        nexus = Nexus(
            f"iqn.2026-01.lab:{draw(NAMES)}", port_of(draw(st.binary(min_size=6, max_size=6)), draw(st.integers(1, 9)))
        )
        return PersistentReserveOut(action, key, service_key, move_to=nexus, unregister=draw(st.booleans()))
    type = draw(st.sampled_from(ReservationType)) if action in TYPED else ReservationType.WRITE_EXCLUSIVE
    return PersistentReserveOut(action, key, service_key, type)


def commands(last_lba: int, most: int) -> st.SearchStrategy[Command]:
    """Every typed command of a node."""
    lbas = st.integers(0, last_lba)
    swaps = st.tuples(blocks(min(most, MAX_COMPARE_BLOCKS)), st.booleans()).map(
        lambda drawn: (drawn[0], bytes(len(drawn[0])) if drawn[1] else drawn[0])
    )
    return st.one_of(
        st.just(UnitReady()),
        st.just(ReadCapacity()),
        st.just(SynchronizeCache()),
        st.builds(Read, lbas, st.integers(0, most)),
        st.builds(Write, lbas, blocks(most), st.booleans()),
        st.builds(lambda lba, pair: CompareAndWrite(lba, pair[1], pair[0]), lbas, swaps),
        st.builds(PersistentReserveIn, st.sampled_from(ReserveIn)),
        reserve_outs(),
    )


@given(commands(2**64 - 1, 300))
def test_the_array_decodes_every_command_to_what_was_meant(command: Command) -> None:
    """Issue: typed commands become CDBs. The array's one table reads them back, and expects as much data as is sent."""
    cdb, data, _ = request(command)
    operation = find(cdb)
    assert isinstance(operation, Operation), operation
    assert operation.decode(cdb, data) == command
    sends = SENDS.get(cdb[0])
    assert (0 if sends is None else sends(cdb)) == len(data)


@dataclass
class Pair:
    """An initiator and a target, joined by lists of bytes."""

    host: Host = field(default_factory=Host)
    credentials: Credentials | None = None
    digests: bool = False
    path: PathName = PATH
    results: dict[int, Result] = field(default_factory=dict)
    tag: int = 0

    def __post_init__(self) -> None:
        who = Who(NAME, TARGET, isid_of(self.path), self.credentials, self.digests)
        self.initiator = Connection(who, self.host.random, self.results.__setitem__)
        self.target = target_side.Connection(self.host, 1)
        self.initiator.begin()
        self.exchange()

    def exchange(self) -> None:
        """Carry bytes both ways until nobody has anything to say."""
        while self.initiator.out or self.target.out:
            out, self.initiator.out = b"".join(map(bytes, self.initiator.out)), []
            self.target.receive(out)
            back, self.target.out = b"".join(map(bytes, self.target.out)), []
            self.initiator.receive(back)

    def send(self, command: Command, lun: int = LUN) -> int:
        self.tag += 1
        self.initiator.command(self.tag, LunId(lun), command)
        return self.tag

    def ask(self, command: Command, lun: int = LUN) -> Result:
        tag = self.send(command, lun)
        self.exchange()
        return self.results.pop(tag)


@settings(deadline=None)
@given(st.lists(commands(BLOCKS + 1, 5), max_size=12), st.booleans())
def test_results_are_those_that_the_array_gave(asked: list[Command], digests: bool) -> None:
    """Issue: answers become results exactly as over gRPC. A twin array that is asked directly says the same."""
    pair, twin = Pair(digests=digests), Host()
    twin.open(NAME, isid_of(PATH), 1, TARGET)
    (session,) = twin.sessions.values()
    for command in (UnitReady(), *asked):
        meant = session.perform(LUN, command)
        assert pair.ask(command) == meant, command
    assert not pair.initiator.closing


@given(NAMES)
def test_an_isid_spells_the_name_of_its_path(name: str) -> None:
    """Each path has an ISID of its own, the same after every restart, and full status is read in names of paths."""
    path = PathName(name)
    assert can_spell(name)
    assert path_of(isid_of(path)) == path
    assert path_of_port(port_of(isid_of(path), 3)) == path


@given(st.sampled_from("AbZ09-"), st.integers(1, 2**32 - 1))
def test_each_life_of_a_guest_node_has_ports_of_its_own(name: str, life: int) -> None:
    """Safe beyond doubt: a stale guest node is never taken for its successor, which has the same paths."""
    path = PathName(name)
    ports = port_of(isid_of(path, life), 1), port_name(path, life)
    assert all(read(port) == (path, life) for port in ports)
    assert {port_of(isid_of(path), 1), path}.isdisjoint(ports)
    assert read(path) == (path, 0)


@pytest.mark.parametrize("port", ["A", "via-12", "00023d000001,1", "800000000040,1", "c00000000001,1", "8000,1"])
def test_other_ports_keep_their_names(port: str) -> None:
    """Those of other transports and of initiators that nobody here wrote."""
    assert path_of_port(PathName(port)) == port
    assert not can_spell("") and not can_spell("seven77") and not can_spell("a b")  # noqa: PT018


class TestData:
    """Immediate, unsolicited and solicited data out; data in that come in pieces."""

    @pytest.mark.parametrize("count", [1, 63, 64])
    def test_blocks_come_back_as_they_were_written(self, count: int) -> None:
        """In one piece."""
        pair = Pair()
        pair.ask(UnitReady())
        data = b"".join(bytes((at,)) * BLOCK_BYTES for at in range(count))
        assert pair.ask(Write(0, data)).status is Status.GOOD
        assert pair.ask(Read(0, count)).payload == data

    @pytest.mark.parametrize("immediate", [True, False])
    @pytest.mark.parametrize("initial_r2t", [True, False])
    def test_a_long_write_is_sent_as_the_target_takes_it(self, immediate: bool, initial_r2t: bool) -> None:
        """Whatever was agreed: segments, a first burst without being asked, the rest in bursts as asked for."""
        pair = Pair()
        pair.ask(UnitReady())
        for agreed in (pair.initiator._agreed, pair.target.login.agreed):
            agreed.immediate_data, agreed.initial_r2t = immediate, initial_r2t
            agreed.first_burst, agreed.max_burst, agreed.their_segment = 2_048, 4_096, 1_024
        pair.target._first_burst, pair.target._burst, pair.target._segment = 2_048, 4_096, 1_024
        data = b"".join(bytes((at,)) * BLOCK_BYTES for at in range(40))
        assert pair.ask(Write(3, data)).status is Status.GOOD
        assert pair.ask(Read(3, 40)).payload == data, "in twenty pieces, the last with the status"

    def test_more_commands_than_the_window_takes_wait_and_are_all_answered(self) -> None:
        """CmdSN never passes MaxCmdSN: the target ignores what does."""
        pair = Pair()
        pair.ask(UnitReady())
        tags = [pair.send(Write(at % BLOCKS, bytes(BLOCK_BYTES))) for at in range(3 * WINDOW)]
        pair.exchange()
        assert [pair.results[tag].status for tag in tags] == [Status.GOOD] * len(tags)


class TestLogin:
    """Who it is, and who the array is."""

    SECRETS = Secrets({"hv1": "a secret of 16 chars"}, "array", "another of 16 chars")

    @pytest.mark.parametrize("mutual", [True, False])
    def test_chap_proves_one_side_or_both(self, mutual: bool) -> None:
        """CHAP one way and mutual."""
        both = ("array", "another of 16 chars") if mutual else ("", "")
        pair = Pair(Host(self.SECRETS), Credentials("hv1", "a secret of 16 chars", *both))
        assert pair.initiator.up
        pair.ask(UnitReady())
        assert pair.ask(Read(0, 1)).payload == bytes(BLOCK_BYTES)

    @pytest.mark.parametrize(
        ("secrets", "credentials", "why"),
        [
            (SECRETS, None, "the target does not believe who this is"),
            (SECRETS, Credentials("hv1", "a wrong one"), "the target does not believe who this is"),
            (SECRETS, Credentials("hv1", "a secret of 16 chars", "array", "no"), "the target is not who it should be"),
            (SECRETS, Credentials("hv1", "a secret of 16 chars", "x", "another of 16 chars"), "the target is not"),
            (None, Credentials("hv1", "a secret of 16 chars"), "the target does not believe who this is"),
        ],
    )
    def test_who_is_not_proved_is_not_served(
        self, secrets: Secrets | None, credentials: Credentials | None, why: str
    ) -> None:
        """Wrong secrets on either side end the login with the reason."""
        pair = Pair(Host(secrets), credentials)
        assert not pair.initiator.up
        assert why in pair.initiator.closing

    def test_a_login_of_the_same_path_takes_the_place_of_its_old_session(self) -> None:
        """So no command whose answer was UNKNOWN is executed after a later one; another path is left alone."""
        host = Host()
        first, other = Pair(host), Pair(host, path=PathName("B"))
        assert first.target.session is not None
        again = Pair(host)
        assert len(host.sessions) == 2
        assert first.target.session not in host.sessions.values()
        assert {again.target.session, other.target.session} == set(host.sessions.values())


def test_full_status_names_ports_of_other_transports_too() -> None:
    """A node with one path on Fibre Channel and one on iSCSI finds both of its registrations."""
    pair = Pair()
    pair.ask(UnitReady())
    host = pair.host
    from_fc = Nexus(NAME, PathName("B"))
    host.bench.login(from_fc)
    register = PersistentReserveOut(ReserveOut.REGISTER_AND_IGNORE_EXISTING_KEY, service_key=5)
    host.bench.ask(from_fc, UnitReady())
    host.bench.ask(from_fc, register)
    assert pair.ask(register).status is Status.GOOD
    status = pair.ask(PersistentReserveIn(ReserveIn.READ_FULL_STATUS)).payload
    assert isinstance(status, FullStatus)
    assert {path_of_port(row.nexus.port) for row in status.registrations} == {"A", "B"}


class Liar:
    """A target that has let us in and then says what it likes."""

    def __init__(self) -> None:
        self.pair = Pair()
        self.pair.ask(UnitReady())
        self.stat_sn = self.pair.initiator._stat_sn

    def say(self, opcode: int, fields: dict[int, int], flags: int = 0x80, data: bytes = b"") -> list[Pdu]:
        """One PDU with fields at their offsets; what the initiator sends after it."""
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


class TestTheUnexpected:
    """What a target may say at any time, and what it must not."""

    def test_a_question_whether_it_is_there_is_answered(self) -> None:
        """NOP-In with a target transfer tag."""
        liar = Liar()
        (answer,) = liar.say(Opcode.NOP_IN, {16: NO_TAG, 20: 77}, data=b"are you?")
        assert (answer.opcode, answer.header[16:24], bytes(answer.data)) == (
            Opcode.NOP_OUT, struct.pack(">II", NO_TAG, 77), b"are you?",
        )  # fmt: skip
        assert not liar.pair.initiator.closing

    def test_it_leaves_politely_when_the_target_asks_for_it(self) -> None:
        """Async message 1: log out."""
        liar = Liar()
        (answer,) = liar.say(Opcode.ASYNC_MESSAGE, {16: NO_TAG, 36: 1})
        assert answer.opcode == Opcode.LOGOUT
        assert "wants the session to end" in liar.pair.initiator.closing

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
    def test_what_cannot_be_right_ends_the_session(self, opcode: int, fields: dict[int, int]) -> None:
        """Error recovery level 0; nothing is answered, for nobody knows."""
        liar = Liar()
        assert liar.outstanding(Write(0, bytes(BLOCK_BYTES))) == 2
        liar.say(opcode, fields)
        assert liar.pair.initiator.closing
        assert liar.pair.results == {}

    @pytest.mark.parametrize("fields", [{2: 1}, {3: 0x40}, {3: 0x02}])
    def test_an_end_that_says_nothing_is_unknown(self, fields: dict[int, int]) -> None:
        """Target failure, TASK ABORTED, and CHECK CONDITION without sense data."""
        liar = Liar()
        tag = liar.outstanding(Write(0, bytes(BLOCK_BYTES)))
        liar.say(Opcode.SCSI_RESPONSE, {16: tag, **fields})
        assert liar.pair.results == {tag: UNKNOWN}

    def test_data_that_are_cut_short_are_no_answer(self) -> None:
        """Status GOOD with half a block."""
        liar = Liar()
        tag = liar.outstanding(Read(0, 1))
        liar.say(Opcode.DATA_IN, {16: tag}, 0x81, bytes(256))
        assert liar.pair.results == {tag: UNKNOWN}
