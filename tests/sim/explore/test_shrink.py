"""The shrinker reduces a failing seed to a small scenario file that fails in the same way."""

from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from frontends import cli
from model.lab.scenario_file import parse
from model.lab.write_scenario import format_scenario
from node.core.raft.log import RaftLog
from sim.explore.shrink import History, Shrinker, as_scenario, kind_of
from sim.explore.timeline import timeline
from sim.faults.labs import random_plan
from sim.faults.run_seed import Plan, run_seed
from sim.faults.schedule import draw
from sim.scenario.run import run

PLAN = Plan(nodes=3, vms=1, witness=False, minutes=1.5, fault_every_s=8, operations=())


def vote_ignores_candidate_log(patch: pytest.MonkeyPatch) -> None:
    """Mutant: voters do not check the candidate's log."""
    patch.setattr(RaftLog, "candidate_is_up_to_date", lambda *_: True)


@pytest.mark.search
def test_failing_seed_shrinks_to_small_scenario_with_same_failure(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The scenario has fewer faults and is shorter. It replays exactly, and passes without the mutant."""
    with monkeypatch.context() as broken:
        vote_ignores_candidate_log(broken)
        verdict = next(v for v in (run_seed(PLAN, seed) for seed in range(40)) if not v.ok)
        shrinker = Shrinker(History(PLAN, verdict.seed, verdict.performed), limit=250)
        small = shrinker.shrink()
        assert len(small.schedule) < len(verdict.performed) / 2
        assert small.plan.minutes < PLAN.minutes
        assert kind_of(shrinker.verdict.broken) == kind_of(verdict.broken)
        for at in range(len(small.schedule)):
            rest = History(small.plan, small.seed, small.schedule[:at] + small.schedule[at + 1 :]).run()
            assert rest.ok or kind_of(rest.broken) != shrinker.kind or shrinker.runs >= 250, (
                "a fault could still be removed"
            )
        scenario = as_scenario(small, "finding", "A deliberate fault.")
        file = tmp_path / "finding.toml"
        file.write_text(format_scenario(scenario))
        assert parse(str(file), file.read_bytes()) == scenario
        assert run(scenario).problem == shrinker.verdict.broken, "the scenario should reproduce the same violation"
        text = "\n".join(timeline(scenario.definition, small.schedule, run(scenario).facts, "the end"))
        assert text.count(" s * ") == len(small.schedule)
        assert cli.run(["sim", "replay", str(file), "--write"]) == 0
        assert cli.run(["sim", "replay", str(file)]) == 0
    capsys.readouterr()
    assert cli.run(["sim", "replay", str(file)]) == 1, "the history should differ without the mutant"
    assert "was\n" in capsys.readouterr().err
    assert run(scenario).problem == ""


def test_shrinker_rejects_passing_history() -> None:
    with pytest.raises(ValueError, match="does not fail"):
        Shrinker(History(Plan(nodes=1, vms=1, minutes=0.2), 1, ()))


@settings(max_examples=40, deadline=None)
@given(st.integers(0, 10_000))
def test_random_history_round_trips_through_scenario_file(seed: int) -> None:
    plan = random_plan(seed, Plan(minutes=1))
    schedule = tuple(scheduled for scheduled in draw(plan, seed) if scheduled.at_us < 60_000_000)[:150]
    scenario = as_scenario(History(plan, seed, schedule), "drawn", 'Why? "Because" \\ of that.')
    assert parse("drawn.toml", format_scenario(scenario)) == scenario


@pytest.mark.parametrize("seed", range(8))
def test_history_may_name_a_vm_that_is_added_later_or_never(seed: int) -> None:
    """Shrinking can remove the step that adds a VM and keep the steps that use it."""
    plan = Plan(minutes=1, layout_changes=True)
    schedule = tuple(scheduled for scheduled in draw(plan, seed) if scheduled.at_us < 60_000_000)[seed % 2 :: 2]
    scenario = as_scenario(History(plan, seed, schedule), "drawn", "Half of the faults.")
    assert parse("drawn.toml", format_scenario(scenario)) == scenario
