"""A chaos run in virtual time has the attacks and the verdict of `hvc chaos`."""

from __future__ import annotations

import pytest

from model.lab.lab import Lab
from model.lab.scenario_file import parse
from model.scenario.criteria import Criteria
from runs.chaos.plan import ChaosPlan
from runs.verdict.check import FAILED, PASSED
from sim.scenario.chaos import run_chaos
from tests.repo.tree import ROOT


def example(name: str, old: str = "", new: str = "") -> Lab:
    return parse(name, (ROOT / f"examples/labs/{name}.toml").read_text().replace(old, new)).lab


@pytest.mark.search
@pytest.mark.parametrize("name", ["two-nodes", "two-sites", "guest-cluster"])
def test_sound_lab_passes_and_a_seed_gives_the_same_run(name: str) -> None:
    plan = ChaosPlan(seconds=900, seed=1, criteria=Criteria())
    verdict, again = run_chaos(example(name), plan), run_chaos(example(name), plan)
    assert (verdict.outcome, verdict.problems) == (PASSED, [])
    assert len({fault.began.kind for fault in verdict.timeline.faults.values()}) > 3
    assert (verdict.checks, verdict.timeline.faults) == (again.checks, again.timeline.faults)


def test_two_nodes_without_a_witness_fail_at_the_opening_kill() -> None:
    lab = example("two-nodes", "[witness]\nlun = 1", "")
    verdict = run_chaos(lab, ChaosPlan(seconds=60, seed=1, criteria=Criteria()))
    assert verdict.outcome is FAILED
    assert [fault.began.kind for fault in verdict.timeline.faults.values()] == ["kill"]
