"""The probe reads back only what it must, and never fills a disk."""

from collections.abc import AsyncIterator

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from orchestrator.clients.probe import Probe
from orchestrator.clients.services import PAGE, JournalClient
from orchestrator.clients.write_budget import RESERVE, SHARED_DISK, WriteBudget
from orchestrator.driver.driver import Address


class LongJournal:
    """The HTTP service of a VM whose journal already holds a week of records; it counts the records that are read."""

    WEEK = 50 * 7 * 86_400

    def __init__(self) -> None:
        self.payloads: list[str] = []
        self.read = 0
        self.address = Address("127.0.0.1", 0)

    async def handle(self, request: web.BaseRequest) -> web.Response:
        """Serve /, /append and /records."""
        if request.path == "/append":
            self.payloads.append(await request.text())
        end = self.WEEK + len(self.payloads)
        if request.path != "/records":
            return web.json_response({"sequence": end, "most": 2 * self.WEEK})
        first = int(request.query["from"])
        page = [
            {
                "fencing_token": 1,
                "after_restore": False,
                "payload": "",
                "sequence": at,
                "previous": f"c{at - 1}",
                "checksum": f"c{at}",
            }
            | ({"payload": self.payloads[at - self.WEEK - 1]} if at > self.WEEK else {})
            for at in range(first, min(end + 1, first + PAGE))
        ]
        self.read += len(page)
        return web.json_response(page)


@pytest.fixture
async def journal() -> AsyncIterator[LongJournal]:
    """A LongJournal that listens on a free port."""
    service = LongJournal()
    async with RawTestServer(service.handle) as server:
        assert server.port is not None
        service.address = Address("127.0.0.1", server.port)
        yield service


async def test_probe_reads_only_the_end_of_a_long_journal_and_finds_a_rollback(journal: LongJournal) -> None:
    async with Probe({}, interval_s=0.001) as probe:
        probe.add("D1", JournalClient(str(journal.address), earlier_records=200))
        assert await probe.until_written("D1", 50, 60)
        await probe.pause()
        result = await probe.verify("D1")
        assert (result.problems, result.acknowledged) == ((), probe.stats["D1"].acknowledged)
        assert journal.read <= 200 + len(journal.payloads)
        del journal.payloads[10:]
        assert (await probe.verify("D1")).lost == result.acknowledged - 10


@pytest.mark.parametrize("planned_s", [0, 120, 1800])
def test_writes_to_a_small_disk_are_spread_and_stay_within_their_share(planned_s: float) -> None:
    budget = WriteBudget(0, room=1700, share=SHARED_DISK, planned_s=planned_s)
    written_s = []
    for tenth in range(18_000):
        if budget.allows(tenth / 10, urgent=False):
            budget.spend(tenth / 10)
            written_s.append(tenth / 10)
    assert 200 < len(written_s) <= 1700 * SHARED_DISK
    assert written_s[-1] > 900


def test_even_an_urgent_write_leaves_the_reserve() -> None:
    budget = WriteBudget(0, room=RESERVE + 1, share=SHARED_DISK, planned_s=0)
    assert budget.allows(0, urgent=True)
    budget.spend(0)
    assert not budget.allows(1, urgent=True)
