"""Snapshots whose nodes report their routes."""

from orchestrator.observe.snapshot import Snapshot
from tests.support.snapshots import answer, snapshot


def routes(peers: tuple[int, ...], *buses: str) -> list[tuple[str, int, bool]]:
    """Return working routes to `peers` on each of `buses`."""
    return [(bus, peer, True) for bus in buses for peer in peers]


def with_routes(one: tuple[str, ...], two: tuple[str, ...], three: tuple[str, ...]) -> Snapshot:
    """Return a snapshot of three nodes, each of which receives heartbeats on the given buses."""
    return snapshot(answer(1, routes((2, 3), *one)), answer(2, routes((1, 3), *two)), answer(3, routes((1, 2), *three)))


HEALTHY = with_routes(("A", "B"), ("A", "B"), ("A", "B"))
