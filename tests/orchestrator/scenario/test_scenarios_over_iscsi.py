"""Runs example scenarios on real processes whose hosts use iSCSI."""

from __future__ import annotations

from pathlib import Path

import pytest

from model.scenario.read_file import parse
from model.storage.scsi import Transport
from orchestrator.scenario.run import run
from tests.conftest import WHOLE

SCENARIOS = Path(__file__).parents[3] / "examples" / "scenarios"
NAMES = (
    "late-write-refused",
    "array-killed",
    "volume-redirected",
    *(("node-killed", "node-frozen") if WHOLE else ()),
)


@pytest.mark.timeout(180)
@pytest.mark.parametrize("name", NAMES)
async def test_example_scenario_passes_over_iscsi(name: str, tmp_path: Path) -> None:
    """The reservation procedure is the same on every transport."""
    file = SCENARIOS / f"{name}.toml"
    outcome = await run(parse(str(file), file.read_bytes()), tmp_path, transports=[Transport.ISCSI])
    assert outcome.broken == ""
