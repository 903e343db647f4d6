"""A restore is one more writer: whoever had the disk before must not write behind it."""

from __future__ import annotations

import pytest

from model.cluster.definition import initiator_name
from model.scenario.faults import Fault, FaultKind
from sim.checkers.lab import Lab
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from tests.sim.lab import owners, wait


@pytest.mark.parametrize("volumes", [0, 1])
def test_a_frozen_owner_is_fenced_although_no_host_can_take_its_disk(volumes: int) -> None:
    """It wakes up with requests waiting, and would write them into the restored journal."""
    plan = Plan(3, 1, witness=False, profile="ws2012r2", volumes=volumes, on_volumes=volumes)
    world = Lab(plan.definition(), 3, append_every_us=50_000)
    injector = FaultInjector(world)
    world.start()
    wait(world, 15)
    assert owners(world) == {"D1": 1}
    for word, target, seconds in (
        (FaultKind.CHECKPOINT_VM, "D1", 10),
        (FaultKind.CUT_ARRAY, "HyperV-2", 0),
        (FaultKind.CUT_ARRAY, "HyperV-3", 20),
        (FaultKind.FREEZE, "HyperV-1", 0),
        (FaultKind.RESTORE_VM, "D1", 30),
        (FaultKind.THAW, "HyperV-1", 5),
        (FaultKind.REPAIR, "", 30),
    ):
        injector.inject(Fault(word, target))
        wait(world, seconds)
    assert initiator_name("HyperV-1") in world.checker.refused
    assert world.checker.problems() == []
