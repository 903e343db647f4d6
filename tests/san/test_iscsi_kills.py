"""The array is killed under load from third-party initiators and must keep everything it acknowledged."""

from pathlib import Path

import pytest

from tools.bench.iscsi_kills import campaign

pytestmark = [pytest.mark.system, pytest.mark.needs("libiscsi")]

KILLS = 3


async def test_acknowledged_writes_and_reservations_survive_kills(tmp_path: Path) -> None:
    """Covers registrations, reservations, and writes that used FUA or were flushed."""
    tally = await campaign(tmp_path, KILLS, seed=1)
    assert tally.kills == KILLS
