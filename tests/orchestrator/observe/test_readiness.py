"""Each kind of readiness probe, against a server that stands in for the guest."""

import asyncio

import pytest

from frontends.cli.lab.host_access import host_access
from model.lab import lab_file
from model.lab.readiness import ReadinessProbe
from model.values import replace
from orchestrator.driver.driver import Address, Addresses
from orchestrator.observe.readiness import probe_error
from tests.model.lab.real_vm_samples import REAL

TCP = ReadinessProbe(80, send="PING", timeout_s=20)
HTTP = ReadinessProbe(80, http="/up", timeout_s=20)


async def error_of(probe: ReadinessProbe, port: int) -> str:
    addresses = Addresses(ports={"DB": {80: Address("127.0.0.1", port)}}, probes={"DB": probe})
    return (await probe_error(addresses, "DB")).removeprefix("the readiness probe of port 80 failed: ")


@pytest.mark.parametrize(
    ("probe", "reply", "error"),
    [
        (TCP, b"x", ""),
        (TCP, b"", "the connection was closed without a reply"),
        (replace(TCP, send="", timeout_s=0.1), b"", "no reply within 0.1 s"),
        (replace(TCP, expect="PONG"), b"+PONG", ""),
        (replace(TCP, expect="PONG"), b"-LOADING", "the reply does not contain 'PONG'"),
        (HTTP, b"HTTP/1.1 302 Found\r\n\r\n", ""),
        (HTTP, b"HTTP/1.1 503 Busy\r\n\r\n", "HTTP 503 for /up"),
        (HTTP, b"SSH-2.0", "the reply is not HTTP"),
        (replace(HTTP, expect="yes"), b"HTTP/1.1 200 OK\r\n\r\nno", "the reply does not contain 'yes'"),
    ],
)
async def test_probe_passes_only_with_the_right_reply(probe: ReadinessProbe, reply: bytes, error: str) -> None:
    class Replier(asyncio.Protocol):
        def connection_made(self, transport: asyncio.BaseTransport) -> None:
            assert isinstance(transport, asyncio.Transport)
            self.transport = transport

        def data_received(self, data: bytes) -> None:
            self.transport.write(reply)
            self.transport.close()

    async with await asyncio.get_running_loop().create_server(Replier, "127.0.0.1", 0) as server:
        assert await error_of(probe, server.sockets[0].getsockname()[1]) == error


@pytest.mark.system
@pytest.mark.parametrize(
    ("script", "timeout_s", "error"),
    [
        ("test {host}:{port} = 127.0.0.1:9", 20, ""),
        (r"printf 'first\n\033[1mlast\a\n'; exit 2", 20, "sh exited with status 2: last"),
        ("sleep 600 & wait", 0.5, "sh did not finish within 0.5 s"),
    ],
)
async def test_command_gets_the_address_and_must_succeed_in_time(script: str, timeout_s: float, error: str) -> None:
    assert await error_of(ReadinessProbe(80, command=("sh", "-c", script), timeout_s=timeout_s), 9) == error


def test_command_is_listed_among_what_needs_trust() -> None:
    lab = lab_file.parse(REAL + 'readiness = { command = ["check", "a b"] }')
    assert "check 'a b'" in [access.target for access in host_access(lab)]
