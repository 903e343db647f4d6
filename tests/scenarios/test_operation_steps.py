"""Operations as steps of a scenario: their fields and their errors."""

import pytest

from model import operations as op
from model.lab.scenario_file import Scenario, parse
from model.scenario.actions import Submit
from model.scenario.scenario import ScenarioError
from sim.scenario.run import run


def scenario(*steps: str) -> Scenario:
    """Parse steps whose keys are separated by semicolons. The first key is on line 4."""
    text = "".join(f"[[step]]\n{keys}\n" for keys in steps).replace("; ", "\n")
    return parse("steps", f'why = "a test"\nlab = {{ volumes = 1, vm.D1.network = "LAN" }}\n{text}')


@pytest.mark.parametrize(
    ("keys", "problem"),
    [
        ('do = "move"; vm = "D1"; too = "HyperV-2"', "6: step 1: unknown key 'too'; did you mean 'to'"),
        ('do = "move"; to = "HyperV-2"', "3: step 1: vm is missing"),
        ('do = "move"; vm = "D9"', "5: step 1: invalid value for vm: 'D9'"),
        ('do = "move"; vm = "D1"; to = "owner of D9"', "6: step 1: invalid value for to"),
        ('do = "move"; vm = "D1"; type = "fast"', "6: step 1: invalid value for type: 'fast'; use one of live"),
        ('do = "set_affinity_rule"; name = "R"; add = ["D1", "D9"]', "6: step 1: invalid value for add: 'D9'"),
        ('do = "pause"; name = "leader"; force = true', "4: step 1: --force requires a drain"),
        ('do = "stop"; name = "leader"; retry = true', "6: step 1: `stop` is executed by one node"),
        ('do = "drain"; target = "leader"', '4: step 1: `drain` is not a step; write do = "pause" with `name`'),
        ('do = "move"; target = "D1"', "5: step 1: `move` takes no target; its keys are vm, to"),
    ],
)
def test_mistake_is_reported_at_its_line(keys: str, problem: str) -> None:
    with pytest.raises(ScenarioError) as raised:
        scenario(keys)
    (found,) = raised.value.problems
    assert found.startswith(problem)


def test_step_that_expects_a_refusal_may_name_anything() -> None:
    assert run(scenario('do = "move"; vm = "D9"; reply = "unknown-group"')).problem == ""


def test_roles_in_node_fields_are_resolved() -> None:
    outcome = run(scenario('do = "move"; vm = "D1"; to = "owner of D2"; retry = true'))
    assert (outcome.problem, outcome.performed[0].action) == ("", Submit(op.Move("D1", "HyperV-2"), retry=True))
