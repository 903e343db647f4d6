"""How a client's requests become gaps in service."""

from runs.verdict.gaps import ClientStats, Gap
from runs.verdict.records import ClientKind, ClientStarted, ClientStopped, RequestEnded, RequestOutcome


def started(at_s: float) -> ClientStarted:
    return ClientStarted("D1", ClientKind.WRITER, 0.1, stall_s=0.5, at_s=at_s)


def request(outcome: str, at_s: float, took_s: float = 0.0) -> RequestEnded:
    return RequestEnded("D1", at_s - took_s, RequestOutcome(outcome), at_s=at_s)


def gaps(*records: ClientStarted | ClientStopped | RequestEnded) -> list[Gap]:
    stats = ClientStats("D1")
    for record in (started(0), *records):
        stats.feed(record)
    return stats.all_gaps


def test_gap_spans_from_last_success_to_next() -> None:
    outage = (request("acknowledged", 1), request("failed", 2), request("unknown", 3), request("acknowledged", 4))
    assert gaps(*outage, request("acknowledged", 9)) == [Gap(1, 4)]


def test_pause_neither_adds_nor_ends_downtime() -> None:
    later = (ClientStopped("D1", at_s=3), started(60), request("failed", 60), request("acknowledged", 61))
    assert gaps(request("acknowledged", 1), *later) == [Gap(60, 61)]
    assert gaps(request("acknowledged", 1), request("failed", 2), *later) == [Gap(1, 61)]


def test_outages_at_the_start_and_at_the_end_are_gaps() -> None:
    requests = (request("failed", 1), request("acknowledged", 2), request("failed", 3))
    assert gaps(*requests, ClientStopped("D1", at_s=5)) == [Gap(0, 2), Gap(2, 5)]


def test_stalled_request_is_a_gap_although_it_does_not_fail() -> None:
    assert gaps(request("acknowledged", 3, took_s=3), request("abandoned", 3.1, took_s=0.1)) == [Gap(0, 3)]
    assert gaps(request("abandoned", 2, took_s=2)) == [Gap(0, 2)]


def test_overlapping_periods_are_counted_once() -> None:
    assert Gap(0, 10).covered_s([Gap(8, 20), Gap(-5, 2), Gap(1, 3), Gap(1, 2)]) == 5
