"""Restoring a checkpoint writes to the disk, so it must fence the disk's previous owner."""

from __future__ import annotations

import pytest

from model.cluster.definition import initiator_name
from model.scenario.faults import Fault, FaultKind
from sim.checkers.lab import Lab
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from tests.sim.lab import owners, wait


@pytest.mark.parametrize("volumes", [0, 1])
def test_restore_fences_frozen_owner_even_if_no_host_can_take_disk(volumes: int) -> None:
    """Otherwise the owner would wake up and write its queued requests into the restored journal."""
    plan = Plan(3, 1, witness=False, profile="ws2012r2", volumes=volumes, on_volumes=volumes)
    world = Lab(plan.definition(), 3, append_every_us=50_000)
    injector = FaultInjector(world)
    world.start()
    wait(world, 15)
    assert owners(world) == {"D1": 1}
    for kind, target, seconds in (
        (FaultKind.CHECKPOINT_VM, "D1", 10),
        (FaultKind.CUT_ARRAY, "HyperV-2", 0),
        (FaultKind.CUT_ARRAY, "HyperV-3", 20),
        (FaultKind.FREEZE, "HyperV-1", 0),
        (FaultKind.RESTORE_VM, "D1", 30),
        (FaultKind.THAW, "HyperV-1", 5),
        (FaultKind.REPAIR, "", 30),
    ):
        injector.inject(Fault(kind, target))
        wait(world, seconds)
    assert initiator_name("HyperV-1") in world.checker.refused
    assert world.checker.problems() == []
