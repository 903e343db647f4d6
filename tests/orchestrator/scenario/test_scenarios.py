"""Runs a covering set of scenarios on real processes, and all of them nightly."""

from pathlib import Path

import pytest

from model.errors import Exit, Failure
from model.lab.scenario_file import parse
from model.storage.scsi import Transport
from orchestrator.disks.journals import records_at
from orchestrator.observe.observer import Observer
from orchestrator.scenario.run import run
from tests.orchestrator.scenario.verdict import assert_passes
from tests.scenarios.covering import COVERING, SMOKE
from tests.scenarios.files import ALL, find, read

pytestmark = [pytest.mark.system, pytest.mark.independent]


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


async def test_restore_is_no_loss_if_the_array_did_not_reply_just_before_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    failures = [Failure(Exit.UNREACHABLE, "the array did not report the size of LUN 2")]

    async def fail_once(observer: Observer, vm: str, checkpoint: int) -> int:
        if failures:
            raise failures.pop()
        return await records_at(observer, vm, checkpoint)

    monkeypatch.setattr("orchestrator.scenario.requests.records_at", fail_once)
    await assert_passes(read(find("checkpoint-power-lost")), tmp_path)
    assert not failures


async def test_scenario_ending_with_infected_vm_fails(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("orchestrator.scenario.run.HEALTHY_S", 15.0)  # the lab never becomes healthy again
    step = '[[step]]\ndo = "infect"\ntarget = "D1"\nexpect = { within_s = 10, unserved = ["D1"] }\n'
    outcome = await run(parse("virus", 'why = "a test"\n[lab]\nnodes = 1\nvms = 1\n' + step), tmp_path)
    assert "D1 does not serve clients" in outcome.broken
