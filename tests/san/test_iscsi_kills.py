"""The array dies under load from initiators that nobody here wrote, and comes back with all it acknowledged."""

from __future__ import annotations

import random
from pathlib import Path

from tests.san.iscsi.libiscsi import needed
from tools.iscsi_kills import campaign

KILLS = 3


async def test_what_was_acknowledged_is_there_after_a_kill(tmp_path: Path) -> None:
    """kill -9 at random instants: writes with FUA or a flush behind them, registrations, reservations."""
    needed()
    seed = random.SystemRandom().randrange(1 << 32)
    print(f"make iscsi-kills ARGS='--seed {seed}' writes the same and kills at the same instants")
    tally = await campaign(tmp_path, KILLS, seed)
    assert tally.kills == KILLS
