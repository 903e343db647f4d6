"""Unauthorised or misbehaving iSCSI clients must not affect other sessions."""

import asyncio
import contextlib
import random
import resource
import struct
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from runtime.process import ports
from tests.san.iscsi.commands import GOOD, read, write
from tests.san.iscsi.initiator import NAME, TARGET, login_request
from tests.san.iscsi.libiscsi import Broken, Initiator, initiator
from tests.san.san_process import DEADLINE_S, LUN, SanProcess, array

pytestmark = [pytest.mark.system, pytest.mark.needs("libiscsi")]

HALF_OPEN = 1_000
FILES = 1_024
"""The default open file limit on most machines."""
BLOCK = bytes(range(256)) * 2
GARBAGE = [
    b"GET / HTTP/1.1\r\nHost: array\r\n\r\n" * 4,
    bytes(48),
    b"\x43\x87\0\0\0\xff\xff\xff" + bytes(40),
    struct.pack(">BB46x", 0x01, 0x80),
    login_request(0x87, {"InitiatorName": NAME, "TargetName": "iqn.2026-01.lab:unknown"}),
    login_request(0x87, {"InitiatorName": NAME, "TargetName": TARGET}, version=1),
    *(random.Random(seed).randbytes(4_096) for seed in range(20)),
]


@asynccontextmanager
async def served(folder: Path, *options: str) -> AsyncIterator[tuple[SanProcess, int]]:
    (port,) = ports.free(1)
    async with array(folder, f"--iscsi-port={port}", f"--unmask={LUN}:*", *options) as san:
        yield san, port


def assert_works(session: Initiator) -> None:
    """Assert that the session can write and read."""
    assert session.run(LUN, write(0, 1), data=BLOCK).status == GOOD
    assert session.run(LUN, read(0, 1), reads=512).data == BLOCK


async def test_garbage_before_login_closes_only_that_connection(tmp_path: Path) -> None:
    """Covers random bytes, another protocol, oversized segments and commands without a login."""
    async with served(tmp_path) as (_, port):
        with initiator(port, NAME, lun=LUN) as session:
            for raw in GARBAGE:
                reader, writer = await asyncio.open_connection("127.0.0.1", port)
                writer.write(raw)
                async with asyncio.timeout(DEADLINE_S):
                    with contextlib.suppress(ConnectionResetError):
                        assert len(await reader.read()) <= 256, "expected at most a login rejection"
                writer.close()
                assert_works(session)


@contextlib.contextmanager
def open_files(limit: int) -> Iterator[None]:
    """Temporarily set the open file limit for this process and its new children."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


async def test_thousand_half_open_logins_do_not_block_other_clients(tmp_path: Path) -> None:
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    if hard != resource.RLIM_INFINITY and hard < 2 * HALF_OPEN:
        pytest.skip(f"the open file limit on this machine is only {hard}")
    port, grpc_port = ports.free(2)
    san = SanProcess(tmp_path / "array", grpc_port, (f"--iscsi-port={port}", f"--unmask={LUN}:*"))
    half = login_request(0x87, {"InitiatorName": NAME, "TargetName": TARGET})[:60]
    lines: list[asyncio.StreamWriter] = []
    try:
        with open_files(FILES):
            await san.start()
        with open_files(2 * HALF_OPEN), initiator(port, NAME, lun=LUN) as session:
            for number in range(HALF_OPEN):
                lines.append((await asyncio.open_connection("127.0.0.1", port))[1])
                if number % 2:
                    lines[-1].write(half)
                if number % 100 == 0:
                    assert_works(session)
            with initiator(port, NAME, isid=2, lun=LUN) as other:
                assert_works(other)
            assert_works(session)
    finally:
        for line in lines:
            line.close()
        await san.close()


def memory_bytes(san: SanProcess) -> int:
    """Return the array's resident memory."""
    assert san.process is not None
    status = Path(f"/proc/{san.process.pid}/status").read_text()
    return int(status.partition("VmRSS:")[2].split()[0]) * 1024


async def test_initiator_that_never_reads_responses_uses_bounded_memory(tmp_path: Path) -> None:
    """It sends reads far beyond the command window while another session keeps working."""
    async with served(tmp_path) as (san, port):
        with initiator(port, NAME, lun=LUN) as session:
            before = memory_bytes(san)
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            keys = {"InitiatorName": NAME, "TargetName": TARGET, "MaxRecvDataSegmentLength": str(1 << 20)}
            writer.write(login_request(0x87, keys))
            await reader.readexactly(48)
            pack = struct.Struct(">BB6x8sIIII16s").pack
            unit = bytes((0, LUN)) + bytes(6)
            writer.write(pack(0x01, 0x80, unit, 0, 0, 1, 0, bytes(16)))
            assert_works(session)
            for number in range(1, 1_000):
                writer.write(pack(0x01, 0xC0, unit, number, 1 << 20, number + 1, 0, read(0, 2_048).ljust(16, b"\0")))
            for _ in range(200):
                assert_works(session)
            assert memory_bytes(san) - before < 256 * 1024 * 1024
            writer.transport.abort()
            assert_works(session)


async def test_wrong_secret_or_target_is_refused_and_logged_without_secrets(tmp_path: Path) -> None:
    secrets = tmp_path / "secrets"
    secrets.write_text("user a-secret-of-16-chars\n")
    async with served(tmp_path, f"--chap={secrets}") as (san, port):
        session = Initiator(port, NAME, chap=("user", "a-secret-of-16-chars"))
        try:
            session.attentions(LUN)
            for chap in (("user", "another-of-16-chars"), ("unknown", "a-secret-of-16-chars"), None):
                with pytest.raises(Broken, match="Authentication"):
                    Initiator(port, NAME, isid=2, chap=chap)
            with pytest.raises(Broken, match="Target not found"):
                Initiator(port, NAME, isid=2, target="iqn.2026-01.lab:unknown", chap=("user", "a-secret-of-16-chars"))
            assert_works(session)
            output = san.log.read_text()
            assert (output.count("wrong CHAP name or secret"), output.count("unknown target")) == (2, 1)
            assert "of-16-chars" not in output
        finally:
            session.close()
