"""The simulator delays, drops and limits as much as `degrade` asks for."""

from pathlib import Path

from tools.bench.harness import BenchRun
from tools.bench.labs import make_lab
from tools.bench.links import NODES, TIME_SCALE, MeasuredSimulation, measure


async def test_measured_delay_loss_and_rate_match_the_fault(tmp_path: Path) -> None:
    run = BenchRun(tmp_path)
    await measure(run, "simulator", MeasuredSimulation(make_lab(NODES, 1, TIME_SCALE)), 400)
    assert not run.problems
