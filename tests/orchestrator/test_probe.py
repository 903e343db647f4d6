"""The probe's journal verification and downtime measurement."""

from __future__ import annotations

from collections.abc import AsyncIterator

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from orchestrator.clients import probe
from orchestrator.clients.journal_check import JournalCheck, JournalVerdict, RecordJson
from orchestrator.clients.probe import ClientStats, Gap, Probe
from orchestrator.driver.driver import Address


def chain(*fencing_tokens: int) -> list[RecordJson]:
    """Return a valid journal with one record for each fencing token given."""
    return [
        RecordJson(
            sequence=at,
            fencing_token=fencing_token,
            node=1,
            kind="client",
            payload=f"p{at}",
            after_restore=False,
            previous=f"c{at - 1}",
            checksum=f"c{at}",
        )
        for at, fencing_token in enumerate(fencing_tokens, start=1)
    ]


def check_journal(vm: str, records: list[RecordJson], acknowledged: dict[str, int]) -> JournalVerdict:
    """Check a whole journal."""
    check = JournalCheck(acknowledged, JournalVerdict(vm, 0, 0, (), ()))
    for record in records:
        check.feed(record)
    return check.finish()


def test_a_good_journal_has_no_problem() -> None:
    verdict = check_journal("D1", chain(1, 1, 2, 3), {"p2": 2, "p4": 4})
    assert verdict.problems == ()
    assert verdict.fencing_tokens == (1, 2, 3)


@pytest.mark.parametrize(
    ("records", "acknowledged", "expected"),
    [
        (chain(1, 2, 1), {}, "fencing token decreases from 2 to 1"),
        (chain(1, 1, 1), {"p9": 3}, "lost"),
        (chain(1, 1), {"p3": 3}, "lost"),
        ([chain(1, 1, 1)[0], chain(1, 1, 1)[2]], {}, "record 3 follows record 1"),
        ([*chain(1), RecordJson({**chain(1, 1)[1], "previous": "x"})], {}, "does not continue the chain"),
    ],
)
def test_each_journal_violation_is_reported(
    records: list[RecordJson], acknowledged: dict[str, int], expected: str
) -> None:
    assert any(expected in problem for problem in check_journal("D1", records, acknowledged).problems)


def test_gap_spans_from_last_success_to_next() -> None:
    seen = ClientStats("D1")
    for instant in (1.0, 1.1):
        seen.success(instant)
    seen.failure()
    seen.failure()
    seen.success(3.0)
    seen.success(9.0)
    assert [round(gap.seconds, 3) for gap in seen.gaps] == [1.9]


def test_pause_neither_adds_nor_ends_downtime() -> None:
    served, gone = ClientStats("D1"), ClientStats("D2")
    for seen in (served, gone):
        seen.success(1.0)
    gone.failure()
    for seen in (served, gone):
        seen.started(60.0)
        seen.failure()
        seen.success(61.0)
    assert [gap.seconds for gap in served.gaps] == [1.0]
    assert [gap.seconds for gap in gone.gaps] == [60.0]


def test_outages_at_the_start_and_at_the_end_are_gaps() -> None:
    seen = ClientStats("D1")
    seen.started(1.0)
    seen.failure()
    seen.success(2.0)
    seen.failure()
    seen.stopped(5.0)
    assert (list(seen.gaps), seen.open_gap, seen.longest) == ([Gap(1.0, 2.0)], Gap(2.0, 5.0), Gap(2.0, 5.0))


def test_a_stalled_request_is_a_gap_although_it_does_not_fail() -> None:
    """Requests hang while the array is down or the host is frozen. A short request in flight is not a gap."""
    seen = ClientStats("D1", stall_s=0.5)
    seen.started(1.0)
    seen.sent(1.0)
    seen.success(4.0)
    seen.sent(4.0)
    seen.stopped(4.1)
    assert (list(seen.gaps), seen.open_gap) == ([Gap(1.0, 4.0)], None)
    seen.started(9.0)
    seen.sent(9.0)
    seen.stopped(11.0)
    assert seen.open_gap == Gap(9.0, 11.0)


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
            return web.json_response({"sequence": end})
        first = int(request.query["from"])
        page = [
            {**chain(1)[0], "sequence": at, "previous": f"c{at - 1}", "checksum": f"c{at}"}
            | ({"payload": self.payloads[at - self.WEEK - 1]} if at > self.WEEK else {})
            for at in range(first, min(end + 1, first + probe.PAGE))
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


async def test_probe_forgets_verified_writes_and_still_finds_a_rollback(
    journal: LongJournal, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Neither memory nor the number of records read depends on the length of the run or of the journal."""
    monkeypatch.setattr(probe, "WINDOW", 20)
    monkeypatch.setattr(probe, "HISTORY", 200)
    monkeypatch.setattr(probe, "CHECK_S", 0.01)
    async with Probe({"D1": journal.address}, interval_s=0.001) as client:
        seen = client.stats["D1"]
        for _ in range(300):
            client.resume()
            await client.run(0.2)
            if seen.successes - len(seen.acknowledged) >= 100:
                break
        verdict = await client.verify("D1")
        assert seen.successes - len(seen.acknowledged) >= 100
        assert (verdict.problems, verdict.acknowledged) == ((), seen.successes)
        assert journal.read < 10_000
        seen.acknowledged.clear()
        del journal.payloads[10:]
        assert "verified earlier and is now lost" in (await client.verify("D1")).problems[0]
