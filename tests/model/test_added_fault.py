"""A fault whose mechanism exists needs only its definition. Each test adds it in a process of its own."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.repo.tree import ROOT

SCENARIO = """
why = "An added fault moves a VM, and `repair` ends it."
lab = { profile = "ws2012r2" }
step = [
  { remember = true, do = "unplug", target = "owner of D1", expect = { within_s = 90, moved = "D1" } },
  { do = "repair", expect = { within_s = 120, healthy = true } },
]
"""


def with_added_fault(code: str) -> str:
    """Run code after the fault is defined, and return what it prints. `hvc` runs a command."""
    prelude = "import tests.model.added_fault; from frontends.cli import run; hvc = lambda *words: run(list(words))\n"
    done = subprocess.run([sys.executable, "-c", prelude + code], cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.parametrize("command", [("sim", "run"), pytest.param(("run",), marks=pytest.mark.system)])
def test_added_fault_is_a_step(command: tuple[str, ...], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    file = tmp_path / "unplug.toml"
    file.write_text(SCENARIO)
    result = json.loads(with_added_fault(f"hvc(*{command!r}, '--json', {str(file)!r})"))
    assert (result["ok"], result["no_effect"]) == (True, [])


def test_chaos_run_draws_and_repairs_an_added_fault() -> None:
    code = f"""
from model.lab.scenario_file import parse
from model.scenario.criteria import Criteria
from runs.chaos.plan import ChaosPlan
from sim.scenario.chaos import run_chaos
verdict = run_chaos(parse("lab", {SCENARIO!r}).lab, ChaosPlan(1, 1, Criteria(), kinds=("unplug",)))
print(verdict.outcome.value, *(fault.began.kind for fault in verdict.timeline.faults.values()))
"""
    assert with_added_fault(code).split() == ["passed", "unplug"]


def test_campaign_draws_repairs_and_counts_an_added_fault() -> None:
    code = """
from sim.explore.coverage import DRAWN
from sim.faults.run_seed import Plan, run_seed
verdict = run_seed(Plan(3, 2, minutes=2), 1)
done = [scheduled.action for scheduled in verdict.performed]
repairs = [action.repair() for action in done if action.category == "unplug"]
print(verdict.ok, "unplug" in DRAWN, any(repair in done for repair in repairs))
"""
    assert with_added_fault(code).split() == ["True"] * 3
