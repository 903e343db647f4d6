"""Runs a scenario on processes for a test."""

from collections.abc import Sequence
from pathlib import Path

import pytest

from model.lab.scenario_file import Scenario
from model.storage.scsi import Transport
from orchestrator.driver.state import marked
from orchestrator.scenario.run import run
from tests.support.timing import TIME_SCALE


async def assert_passes(scenario: Scenario, home: Path, transports: Sequence[Transport] = ()) -> None:
    """Run a scenario once on processes, and check that it leaves no file or process. A failure shows its output."""
    outcome = await run(scenario, home, print, transports=transports, time_scale=TIME_SCALE)
    if outcome.broken:
        pytest.fail(outcome.broken, pytrace=False)
    assert not any(home.iterdir())
    assert marked(home) == []
