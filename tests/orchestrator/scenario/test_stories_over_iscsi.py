"""Stories of the failure table on real processes whose hosts reach the array over iSCSI."""

from __future__ import annotations

from pathlib import Path

import pytest

from model.scenario.read_file import parse
from model.storage.scsi import Transport
from orchestrator.scenario.run import run
from tests.conftest import WHOLE

SCENARIOS = Path(__file__).parents[3] / "examples" / "scenarios"
STORIES = (
    "late-write-refused",
    "array-killed",
    "volume-redirected",
    *(("node-killed", "node-frozen") if WHOLE else ()),
)


@pytest.mark.timeout(180)
@pytest.mark.parametrize("story", STORIES)
async def test_a_story_ends_over_iscsi_as_it_does_over_fibre_channel(story: str, tmp_path: Path) -> None:
    """Issue: the reservation procedure is the same on all transports. The judge reads the array's own journal."""
    file = SCENARIOS / f"{story}.toml"
    outcome = await run(parse(str(file), file.read_bytes()), tmp_path, transports=[Transport.ISCSI])
    assert outcome.broken == ""
