"""Run every scenario file in the simulator."""

import re
from pathlib import Path

import pytest

from model.scenario.scenario import ScenarioError
from sim.scenario.run import run
from tests.conftest import amount
from tests.scenarios.covering import COVERING, kinds_in
from tests.scenarios.files import ALL, find, read
from tests.scenarios.simulations import played

pytestmark = pytest.mark.xdist_group("scenarios")


def test_scenario_names_are_unique() -> None:
    assert [find(path.stem) for path in ALL] == ALL


def test_every_scenario_explains_itself() -> None:
    """Each `why` is an explanation of at least two clauses, not a label."""
    short = [path.stem for path in ALL if len(re.findall(r"[.:;](?: |$)", read(path).why)) < 2]
    assert short == []


@pytest.mark.parametrize("path", ALL, ids=lambda path: path.stem)
@pytest.mark.parametrize("seed", range(1, 1 + amount(1, 10)))
def test_scenario_meets_its_expectations(path: Path, seed: int) -> None:
    """The outcome must not depend on the seed."""
    outcome = played(path) if seed == 1 else run(read(path), seed, with_verdict=True)
    assert outcome.problem == ""
    assert outcome.verdict is not None
    assert outcome.verdict.problems == []


def test_covering_set_has_every_kind_of_step_and_fact() -> None:
    covered = set[str]().union(*(kinds_in(find(name)) for name in COVERING))
    missing = {path.stem: kinds for path in ALL if (kinds := kinds_in(path) - covered)}
    assert not missing, f"for each of these kinds, add one scenario to tests/scenarios/covering.py: {missing}"


def test_scenario_with_impossible_expectation_fails(tmp_path: Path) -> None:
    """A killed node's VM cannot stay where it was."""
    file = tmp_path / "impossible.toml"
    file.write_text(
        """
why = "to see that an expectation can fail"
[lab]
owners = [1, 2]
[[step]]
remember = true
[[step]]
do = "kill"
target = "HyperV-1"
[[step]]
expect = { within_s = 30, hold = true, stayed = ["D1"] }
""",
        encoding="utf-8",
    )
    assert "D1 was" in run(read(file), 1).problem


def test_all_scenario_errors_are_reported_together(tmp_path: Path) -> None:
    file = tmp_path / "bad.toml"
    file.write_text(
        """
colour = "blue"
[lab]
nodes = 3
profile = "ws95"
[[step]]
do = "explode"
[[step]]
expect = { online = "all" }
[[step]]
wait_s = "long"
""",
        encoding="utf-8",
    )
    with pytest.raises(ScenarioError) as caught:
        read(file)
    message = str(caught.value)
    for part in ("colour", "why", "ws95", "step 1", "step 2", "step 3"):
        assert part in message
