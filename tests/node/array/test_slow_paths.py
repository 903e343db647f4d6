"""Real paths to an array that is slow, silent or behind a bad network, on both transports (decision 0050)."""

import asyncio
import contextlib
import signal
import time
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from model.storage.scsi import UNKNOWN, Read, Status, Transport
from node.array.path import QUICK_LOGIN_S, PathDirection
from runtime.process import ports
from tests.node.net.link_faults import delay_commands
from tests.san.san_process import DEADLINE_S, PATH, Host, SanProcess, array, host, set_link_down_time

pytestmark = pytest.mark.system


@pytest.fixture(params=["fc", "iscsi"])
async def san(tmp_path: Path, request: pytest.FixtureRequest) -> AsyncIterator[SanProcess]:
    async with array(tmp_path, iscsi=request.param == "iscsi") as running:
        yield running


class BadNetwork:
    """A TCP proxy that delays data, and stalls a connection at its first segment above `max_bytes`."""

    def __init__(self, san: SanProcess, *, delay_s: float = 0.0, max_bytes: int = 1 << 20) -> None:
        self._san = san
        self._delay_s = delay_s
        self._max_bytes = max_bytes
        self._connections: list[asyncio.Task[None]] = []
        self.stalls: asyncio.Queue[None] = asyncio.Queue()

    @contextlib.asynccontextmanager
    async def host(self) -> AsyncIterator[Host]:
        async with await asyncio.start_server(self._accept, ports.LOOPBACK, 0) as server:
            transport = Transport.ISCSI if self._san.iscsi_port else Transport.FC
            found = Host("a", server.sockets[0].getsockname()[1], transport)
            running = asyncio.create_task(found.initiator.run(), name="host")
            try:
                yield found
            finally:
                tasks = [running, *self._connections]
                for task in tasks:
                    task.cancel()
                await asyncio.wait(tasks)

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._connections.append(asyncio.create_task(self._serve(reader, writer), name="proxy"))

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer):
            from_array, to_array = await asyncio.open_connection(ports.LOOPBACK, self._san.iscsi_port or self._san.port)
            await asyncio.gather(self._forward(reader, to_array), self._forward(from_array, writer))

    async def _forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError):
            while data := await reader.read(65_536):
                if len(data) > self._max_bytes:
                    self.stalls.put_nowait(None)
                    await reader.read()
                    return
                await asyncio.sleep(self._delay_s)
                writer.write(data)


async def test_slow_command_outlasts_link_down_time(san: SanProcess) -> None:
    async with host("a", san) as a:
        set_link_down_time(a.initiator, PATH, 2.0)
        delay_commands(a.initiator, PATH, 3.0)
        result = a.submit(Read(0, 1))
        await asyncio.sleep(0.2)
        assert a.initiator.oldest_command_us() > 100_000
        assert (await result).status is Status.GOOD
        assert a.initiator.oldest_command_us() == 0


async def test_silent_array_is_given_up_at_link_down_time(san: SanProcess) -> None:
    async with host("a", san) as a:
        set_link_down_time(a.initiator, PATH, 0.3)
        san.signal(signal.SIGSTOP)
        assert await a.execute(Read(0, 1)) == UNKNOWN
        san.signal(signal.SIGCONT)


async def test_reply_that_arrives_while_the_host_is_frozen_does_not_end_the_session(san: SanProcess) -> None:
    async with host("a", san) as a:
        set_link_down_time(a.initiator, PATH, 0.5)
        san.signal(signal.SIGSTOP)
        result = a.submit(Read(0, 1))
        await asyncio.sleep(0.05)
        san.signal(signal.SIGCONT)
        time.sleep(1.5)  # noqa: ASYNC251 - the event loop stands still, as in a frozen process
        assert (await result).status is Status.GOOD
        assert (await a.execute(Read(0, 1))).status is Status.GOOD


async def test_pings_do_not_extend_the_wait_for_a_dropped_command(san: SanProcess) -> None:
    async with host("a", san) as a:
        set_link_down_time(a.initiator, PATH, 1.0)
        a.initiator.cut(PATH, PathDirection.OUT)
        result = a.submit(Read(0, 1))
        await asyncio.sleep(0.1)
        a.initiator.heal(PATH)
        assert await asyncio.wait_for(result, DEADLINE_S) == UNKNOWN


async def test_path_stays_down_if_large_packets_are_dropped(san: SanProcess) -> None:
    network = BadNetwork(san, max_bytes=1_500)
    async with network.host() as a:
        for _ in range(2):
            await asyncio.wait_for(network.stalls.get(), DEADLINE_S)
        assert a.changes == []


async def test_login_succeeds_if_a_round_trip_exceeds_the_quick_limit(san: SanProcess) -> None:
    async with BadNetwork(san, delay_s=0.6 * QUICK_LOGIN_S).host() as a:
        await a.path(True)
        assert a.changes == [True]
