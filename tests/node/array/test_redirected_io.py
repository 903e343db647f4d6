"""Redirected I/O through a peer, with a real array and real sockets."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from signal import SIGKILL

import grpc.aio
import pytest

from hvcluster.v1 import san_pb2, san_pb2_grpc
from model.cluster.definition import ClusterDefinition, NodeDefinition, initiator_name
from model.cluster.vocabulary import BLOCK_BYTES, NodeId, PathName
from model.links.table import LinkKind, LinkTable
from model.storage.scsi import (
    CONFLICT,
    GOOD,
    UNKNOWN,
    Command,
    FullStatus,
    Nexus,
    PersistentReserveIn,
    PersistentReserveOut,
    Read,
    ReserveIn,
    ReserveOut,
    Result,
    Status,
    Transport,
    Write,
)
from model.storage.scsi import TestUnitReady as UnitReady
from node.array import redirected_io
from node.array.initiator import Initiator
from node.array.path import PathDirection
from node.array.redirected_io import Relay
from node.core.owner.redirected_io import path_through
from node.net.link_faults import LinkFaults
from runtime.process import ports
from runtime.rpc import channels, scsi_codec, servers
from tests.node.net.link_faults import delay_commands, set_fault
from tests.san.san_process import DEADLINE_S, LUN, TARGET, SanProcess, set_command_timeout, set_link_down_time

pytestmark = pytest.mark.system

NAMES = ("HyperV-1", "HyperV-2")
DEFINITION = ClusterDefinition("C", "c1", tuple(NodeDefinition(NodeId(n), name) for n, name in enumerate(NAMES, 1)))
OWN = PathName("A")
VIA = path_through(NodeId(2))
BLOCK = b"\x5a" * BLOCK_BYTES


async def until(condition: Callable[[], bool]) -> None:
    async with asyncio.timeout(DEADLINE_S):
        while not condition():  # noqa: ASYNC110  (there is no event to wait for)
            await asyncio.sleep(0.005)


class Pair:
    """HyperV-1, which has no direct path, and HyperV-2, which relays its I/O."""

    def __init__(self, san: SanProcess) -> None:
        self.san = san
        self.cuts = LinkFaults(NodeId(2))
        kind = Transport.ISCSI if san.iscsi_port else Transport.FC
        self.carrier = self._initiator(NAMES[1], {OWN: (ports.LOOPBACK, san.iscsi_port or san.port)}, kind=kind)
        self.sender = self._initiator(NAMES[0], {})
        self.relay = Relay(lambda: DEFINITION, NodeId(2), self.carrier, self.cuts)
        self.port = ports.free(1)[0]

    @staticmethod
    def _initiator(
        name: str,
        paths: dict[PathName, tuple[str, int]],
        timeout_s: float = DEADLINE_S,
        kind: Transport = Transport.FC,
    ) -> Initiator:
        kinds = dict.fromkeys(paths, kind)
        return Initiator(
            initiator_name(name), paths, TARGET, lambda _path, _up: None, transports=kinds, command_timeout_s=timeout_s
        )

    async def serve(self) -> servers.Served:
        def register(server: grpc.aio.Server) -> None:
            redirected_io.add_to_server(server, self.relay)

        return await servers.serve(register, [redirected_io.SERVICE], ports.LOOPBACK, self.port)

    def redirect(self) -> None:
        self.sender.open(VIA, (ports.LOOPBACK, self.port), NodeId(2), "B")

    async def execute(self, command: Command) -> Result:
        return await _execute(self.sender, VIA, command)

    async def ready(self) -> None:
        """Wait until the redirected path is up and its unit attentions are cleared."""
        async with asyncio.timeout(DEADLINE_S):
            while (await self.execute(UnitReady())).status is not Status.GOOD:
                await until(lambda: self.sender.is_up(VIA))


async def _execute(initiator: Initiator, path: PathName, command: Command) -> Result:
    future: asyncio.Future[Result] = asyncio.get_running_loop().create_future()
    initiator.submit(path, LUN, command, future.set_result)
    async with asyncio.timeout(DEADLINE_S):
        return await future


@pytest.fixture(params=["fc", "iscsi"])
async def pair(tmp_path: Path, request: pytest.FixtureRequest) -> AsyncIterator[Pair]:
    """A pair whose relaying node uses Fibre Channel or iSCSI; the sender cannot tell which."""
    port, portal = ports.free(2)
    san = SanProcess(
        tmp_path / "array", port, initiators=tuple(initiator_name(name) for name in NAMES),
        iscsi_port=portal if request.param == "iscsi" else 0,
    )  # fmt: skip
    await san.start()
    both = Pair(san)
    tasks = [asyncio.create_task(side.run(), name="initiator") for side in (both.carrier, both.sender)]
    served = await both.serve()
    try:
        await until(lambda: both.carrier.is_up(OWN))
        yield both
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
        await served.stop(0.0)
        await san.close()


async def login(pair: Pair, initiator: str, port: str) -> san_pb2.PathLoginAnswer:
    """Return the relay's response to a login."""
    async with contextlib.AsyncExitStack() as stack:
        channel = channels.channel(ports.LOOPBACK, pair.port)
        stack.push_async_callback(channel.close)
        call = san_pb2_grpc.SanStub(channel).Path(timeout=DEADLINE_S)
        request = san_pb2.PathLogin(
            protocol_version=scsi_codec.PROTOCOL_VERSION, target=TARGET, initiator=initiator, port=port
        )
        await call.write(san_pb2.PathRequest(login=request))
        response = await call.read()
        assert isinstance(response, san_pb2.PathResponse)
        return response.login


async def test_array_registers_the_sender_not_the_relay(pair: Pair) -> None:
    """The nexus is the sender's, on a port named after the relay."""
    pair.redirect()
    await pair.ready()
    key = 0x11
    register = PersistentReserveOut(ReserveOut.REGISTER_AND_IGNORE_EXISTING_KEY, service_key=key)
    assert await pair.execute(register) == GOOD
    reserve = PersistentReserveOut(ReserveOut.RESERVE, key=key)
    assert await pair.execute(reserve) == GOOD
    assert await pair.execute(Write(3, BLOCK)) == GOOD
    assert (await pair.execute(Read(3, 1))).payload == BLOCK
    status = (await pair.execute(PersistentReserveIn(ReserveIn.READ_FULL_STATUS))).payload
    assert isinstance(status, FullStatus)
    assert [(row.nexus, row.key) for row in status.registrations] == [(Nexus(initiator_name(NAMES[0]), VIA), key)]
    while (own := await _execute(pair.carrier, OWN, Write(3, BLOCK))).status is Status.CHECK_CONDITION:
        pass
    assert own == CONFLICT


async def test_slow_command_outlasts_link_down_time_because_pings_are_relayed(pair: Pair) -> None:
    pair.redirect()
    await pair.ready()
    set_link_down_time(pair.sender, VIA, 2.0)
    delay_commands(pair.sender, "2", 3.0, LinkKind.PEERS)
    assert (await pair.execute(Write(3, BLOCK))).status is Status.GOOD


@pytest.mark.parametrize("what", ["the relay's path", "the peer link", "the array"])
async def test_failure_on_the_route_gives_unknown_and_path_recovers(pair: Pair, what: str) -> None:
    pair.redirect()
    await pair.ready()
    match what:
        case "the relay's path":
            pair.carrier.cut(OWN, PathDirection.BOTH)
        case "the peer link":
            set_fault(pair.cuts, LinkKind.PEERS, "1", "both")
        case _:
            await pair.san.end(SIGKILL)
    set_command_timeout(pair.sender, VIA, 0.5)
    assert await pair.execute(Write(3, BLOCK)) == UNKNOWN
    await until(lambda: not pair.sender.is_up(VIA))
    set_command_timeout(pair.sender, VIA, DEADLINE_S)
    pair.carrier.heal(OWN)
    pair.cuts.apply(LinkTable())
    if what == "the array":
        await pair.san.start()
    await pair.ready()
    assert await pair.execute(Write(3, BLOCK)) == GOOD


@pytest.mark.parametrize(
    ("initiator", "port"),
    [
        ("foreign", VIA),
        (initiator_name(NAMES[1]), VIA),
        (initiator_name(NAMES[0]), "A"),
        (initiator_name(NAMES[0]), "via-3"),
        ("", ""),
    ],
)
async def test_relay_refuses_foreign_initiators_and_other_ports(pair: Pair, initiator: str, port: str) -> None:
    reply = await login(pair, initiator, port)
    assert (reply.accepted, reply.reason) == (
        False, "this node relays only port via-2, and only for other nodes of its cluster",
    )  # fmt: skip


async def test_relay_without_a_direct_path_refuses_logins(pair: Pair) -> None:
    await pair.san.end(SIGKILL)
    await until(lambda: not pair.carrier.is_up(OWN))
    reply = await login(pair, initiator_name(NAMES[0]), VIA)
    assert (reply.accepted, reply.reason) == (False, "this node has no direct path to the array")


async def test_stream_ends_without_a_timeout_when_relay_loses_its_path(pair: Pair) -> None:
    patient = pair._initiator(NAMES[0], {VIA: (ports.LOOPBACK, pair.port)}, 10 * DEADLINE_S)
    running = asyncio.create_task(patient.run(), name="initiator")
    try:
        await until(lambda: patient.is_up(VIA))
        pair.carrier._paths[OWN].up = False
        assert await _execute(patient, VIA, Write(3, BLOCK)) == UNKNOWN
        pair.carrier._paths[OWN].up = True
        await until(lambda: patient.is_up(VIA))
    finally:
        running.cancel()
        await asyncio.wait((running,))


async def test_closing_a_path_completes_its_commands_and_ends_its_session(pair: Pair) -> None:
    pair.redirect()
    await pair.ready()
    request: Awaitable[Result] = asyncio.ensure_future(pair.execute(Write(3, BLOCK)))
    await asyncio.sleep(0)
    pair.sender.close(VIA)
    assert (await request) in (UNKNOWN, GOOD)

    async def sessions() -> int:
        return len((await pair.san.admin().ListSessions(san_pb2.SanSessionsRequest(), timeout=DEADLINE_S)).sessions)

    async with asyncio.timeout(DEADLINE_S):
        while await sessions() > 1:  # noqa: ASYNC110  (the array must be polled)
            await asyncio.sleep(0.01)
