"""Operations as steps of a scenario: their fields, their errors, and the spelling of older files."""

from __future__ import annotations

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
        ('do = "drain"; target = "HyperV-9"', "5: step 1: invalid value for name: 'HyperV-9'"),
        ('do = "set_weight"; target = "leader"', "3: step 1: amount is missing"),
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


@pytest.mark.parametrize(
    ("keys", "expected"),
    [
        ('do = "move"; target = "D1"; type = "quick"; via = "leader"', Submit(op.Move("D1", type="quick"), "leader")),
        ('do = "drain"; target = "leader"', Submit(op.Pause("leader", drain=True))),
        ('do = "evict"; target = "HyperV-3"', Submit(op.RemoveNode("HyperV-3", force=True))),
        ('do = "use_witness"; amount = 2', Submit(op.SetQuorum("disk-only"))),
        ('do = "set_witness"; target = "cloud:a"', Submit(op.SetQuorum("cloud", name="a"))),
        ('do = "set_witness"; target = "disk:9"', Submit(op.SetQuorum("disk", "9"))),
        ('do = "move_storage"; target = "D1"; amount = 9', Submit(op.MoveStorage("D1", "LUN 9"))),
        ('do = "grow_volume"; target = "Volume1"; amount = 1', Submit(op.GrowVolume("Volume1", "1048576 B"))),
        (
            'do = "set_switch"; target = "leader"; link = "LAN"; amount = 0',
            Submit(op.SetSwitch("LAN", "leader", False)),
        ),
        (
            'do = "set_property"; target = "failover_threshold"; amount = 2',
            Submit(op.SetCluster({"failover_threshold": 2})),
        ),
    ],
)
def test_old_spelling_is_translated(keys: str, expected: Submit) -> None:
    assert scenario(keys).steps[0].action == expected


def test_old_spelling_counts_checkpoints_backwards() -> None:
    take, restore = 'do = "checkpoint_vm"; target = "D1"', 'do = "restore_vm"; target = "D1"; amount = 1'
    steps = scenario(take, take, take, restore, restore).steps
    assert [step.action for step in steps[3:]] == [
        Submit(op.RestoreCheckpoint("D1", name, remove_newer=True), retry=True)
        for name in ("Checkpoint 2", "Checkpoint 1")
    ]
