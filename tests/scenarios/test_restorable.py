"""A scenario may damage a VM of a running lab only while a checkpoint can repair it."""

import pytest

from model.errors import Exit, Failure
from model.lab.scenario_file import parse
from model.scenario.restorable import require_restorable

STEPS = {
    "damage": '{ do = "break_vm", target = "D1", fault = "os-corruption" }',
    "crash": '{ do = "break_vm", target = "D1" }',
    "virus": '{ do = "break_vm", target = "D1", fault = "virus" }',
    "take": '{ do = "take_checkpoint", vm = "D1", name = "good", retry = true }',
    "ask": '{ do = "take_checkpoint", vm = "D1", name = "good" }',
    "restore": '{ do = "restore_checkpoint", vm = "D1", name = "good", retry = true }',
    "remove": '{ do = "remove_checkpoint", vm = "D1", every = true, retry = true }',
    "rename": '{ do = "rename_vm", vm = "D1", new_name = "New", retry = true }',
    "damage-new": '{ do = "break_vm", target = "New", fault = "disk-full" }',
    "unregister": '{ do = "remove_vm", name = "D1", keep_disks = true, force = true, retry = true }',
    "add": '{ do = "add_vm", name = "New", retry = true }',
}


def check(words: str, *, has_checkpoint: bool) -> None:
    steps = ", ".join(STEPS[word] for word in words.split())
    scenario = parse("test", f'why = "a test"\nstep = [{steps}]')
    require_restorable(scenario.name, scenario.steps, {"D1": has_checkpoint, "D2": False})


@pytest.mark.parametrize(
    ("words", "has_checkpoint"),
    [
        ("crash", False),
        ("damage", True),
        ("take damage restore remove", False),
        ("remove take damage", True),
        ("add damage-new", False),
    ],
)
def test_steps_that_leave_a_way_back_are_allowed(words: str, has_checkpoint: bool) -> None:
    check(words, has_checkpoint=has_checkpoint)


@pytest.mark.parametrize(
    ("words", "has_checkpoint", "step"),
    [
        ("damage", False, 1),
        ("virus", True, 1),
        ("ask damage", False, 2),
        ("take ask damage", False, 3),
        ("remove damage", True, 2),
        ("damage remove", True, 2),
        ("damage unregister", True, 2),
        ("damage take restore remove", True, 4),
        ("rename damage-new", False, 2),
    ],
)
def test_step_that_leaves_no_way_back_is_refused(words: str, has_checkpoint: bool, step: int) -> None:
    with pytest.raises(Failure, match=f"step {step}:") as raised:
        check(words, has_checkpoint=has_checkpoint)
    assert raised.value.status is Exit.REFUSED


def test_restored_vm_may_be_infected_again() -> None:
    steps = ", ".join(STEPS[word] for word in ("virus", "restore", "remove"))
    scenario = parse("test", f'why = "a test"\nstep = [{steps}]')
    with pytest.raises(Failure, match="step 3:"):
        require_restorable(scenario.name, scenario.steps, {"D1": True, "D2": True})


def test_checkpoint_of_a_guest_node_is_no_way_back() -> None:
    scenario = parse("test", f'why = "a test"\nstep = [{STEPS["damage"]}]')
    with pytest.raises(Failure, match="a guest node cannot be restored"):
        require_restorable(scenario.name, scenario.steps, {"D1": True}, guest_nodes=["D1"])
