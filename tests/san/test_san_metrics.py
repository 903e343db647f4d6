"""The array's counters, as reported to administrators and to Prometheus."""

import re
from pathlib import Path

import aiohttp
import pytest

from hvcluster.v1 import san_pb2
from model.cluster.vocabulary import BLOCK_BYTES
from model.storage.scsi import PersistentReserveOut, Read, ReserveOut, Status, Write
from runtime.process import ports
from tests.san.san_process import DEADLINE_S, LUN, array, host

pytestmark = pytest.mark.system

SAMPLE = re.compile(r'([a-z_]+)\{((?:[a-z]+="(?:[^"\\\n]|\\.)*",?)*)\} ([0-9.e+-]+)')
"""A sample line of the Prometheus text format."""


def samples(text: str) -> dict[tuple[str, frozenset[tuple[str, str]]], float]:
    found = {}
    for line in text.splitlines():
        if not line.startswith("#"):
            match = SAMPLE.fullmatch(line)
            assert match is not None, line
            labels = frozenset(re.findall(r'([a-z]+)="((?:[^"\\]|\\.)*)"', match[2]))
            assert (match[1], labels) not in found
            found[match[1], labels] = float(match[3])
    return found


async def test_prometheus_metrics_match_the_admin_counters(tmp_path: Path) -> None:
    (port,) = ports.free(1)
    async with array(tmp_path, "--metrics-port", str(port)) as san, host("a", san) as a, host("b", san) as b:
        assert (await a.execute(Write(0, bytes(4 * BLOCK_BYTES)))).status is Status.GOOD
        assert (await a.execute(Read(0, 1))).status is Status.GOOD
        for action in (ReserveOut.REGISTER, ReserveOut.RESERVE):
            first = action is ReserveOut.REGISTER
            claim = PersistentReserveOut(action, key=0 if first else 7, service_key=7 if first else 0)
            assert (await a.execute(claim)).status is Status.GOOD
        assert (await b.execute(Write(0, bytes(BLOCK_BYTES)))).status is Status.RESERVATION_CONFLICT
        rows = (await san.admin().ListSessions(san_pb2.SanSessionsRequest(), timeout=DEADLINE_S)).sessions
        counted = await san.admin().Counters(san_pb2.SanCountersRequest(), timeout=DEADLINE_S)
        async with aiohttp.ClientSession() as client, client.get(f"http://127.0.0.1:{port}/metrics") as answer:
            assert answer.headers["Content-Type"].startswith("text/plain; version=0.0.4")
            found = samples(await answer.text())
    assert [(row.nexus.initiator, row.transport, row.tally.conflicts) for row in rows] == [
        ("a", "grpc", 0),
        ("b", "grpc", 1),
    ]
    assert (rows[0].tally.written_bytes, rows[0].tally.read_bytes) == (4 * BLOCK_BYTES, BLOCK_BYTES)
    lun = frozenset({("lun", str(LUN))})
    total = counted.luns[LUN]
    assert found["hvcluster_san_lun_reservation_conflicts_total", lun] == total.conflicts == 1
    assert found["hvcluster_san_lun_bytes_total", lun | {("command", "write")}] == 4 * BLOCK_BYTES
    took = found["hvcluster_san_lun_command_seconds_count", lun]
    assert took == total.reads + total.writes + total.others == sum(row.commands for row in rows)
    assert found["hvcluster_san_lun_command_seconds_bucket", lun | {("le", "+Inf")}] == took
