"""Runs a covering set of scenarios on real processes, and all of them nightly."""

from __future__ import annotations

from pathlib import Path

import pytest

from model.lab.scenario_file import parse
from model.storage.scsi import Transport
from orchestrator.scenario.run import run
from tests.orchestrator.scenario.verdict import assert_passes
from tests.scenarios.covering import COVERING, SMOKE
from tests.scenarios.files import ALL, find, read

pytestmark = pytest.mark.system


def marks_of(name: str) -> list[pytest.MarkDecorator]:
    if name in SMOKE:
        return [pytest.mark.smoke]
    return [] if name in COVERING else [pytest.mark.nightly]


@pytest.mark.parametrize("file", [pytest.param(file, marks=marks_of(file.stem), id=file.stem) for file in ALL])
async def test_scenario_passes_on_processes(file: Path, tmp_path: Path) -> None:
    await assert_passes(read(file), tmp_path)


@pytest.mark.parametrize(
    "name", ["late-write-refused", "array-killed", "volume-redirected", "node-killed", "node-frozen"]
)
async def test_scenario_passes_over_iscsi(name: str, tmp_path: Path) -> None:
    """The reservation procedure is the same on every transport."""
    await assert_passes(read(find(name)), tmp_path, [Transport.ISCSI])


async def test_scenario_ending_with_infected_vm_fails(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("orchestrator.scenario.run.HEALTHY_S", 15.0)  # the lab never becomes healthy again
    step = '[[step]]\ndo = "infect"\ntarget = "D1"\nexpect = { within_s = 10, unserved = ["D1"] }\n'
    outcome = await run(parse("virus", 'why = "a test"\n[lab]\nnodes = 1\nvms = 1\n' + step), tmp_path)
    assert "D1 does not serve clients" in outcome.broken
