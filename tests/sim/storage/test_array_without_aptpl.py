"""An array that forgets reservations with its power fences nobody afterwards: then the journal on the disk does.

What the owners of running VMs do is `scenarios/array-forgets-reservations.toml`.
"""

from __future__ import annotations

import pytest

from model.cluster.vocabulary import US_PER_S, NodeId
from model.history.facts import FactKind
from model.scenario.faults import Fault, FaultWord
from node.core.guest import guest
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from sim.judge.lab import Lab
from sim.world.interface import Broken
from tests.sim.lab import leader, owners, running, since, wait

LATE = NodeId(5)


def _until(world: Lab, kind: FactKind) -> None:
    began = world.now
    while not since(world, began, kind):
        assert world.now < began + 60 * US_PER_S, f"no {kind.name} within a minute"
        world.run_until(world._heap[0].at)


def _an_older_generation_is_late() -> Lab:
    """A node is frozen when it is given D1. It wakes when another has run D1 and died, and the array has forgotten."""
    world = running(Plan(nodes=5, vms=1, witness=False, aptpl=False), LATE)
    assert leader(world).node != LATE
    inject = FaultInjector(world).inject
    inject(Fault(FaultWord.CRASH_VM, "D1"))
    _until(world, FactKind.GROUP_ASSIGNED)
    inject(Fault(FaultWord.FREEZE, f"HyperV-{LATE}"))
    wait(world, 0.1)
    inject(Fault(FaultWord.PARTITION, side=(f"HyperV-{LATE}",)))
    _until(world, FactKind.VM_ONLINE)
    inject(Fault(FaultWord.KILL, f"HyperV-{world.facts[-1].node}"))
    inject(Fault(FaultWord.SAN_KILL))
    inject(Fault(FaultWord.SAN_START))
    inject(Fault(FaultWord.THAW, f"HyperV-{LATE}"))
    return world


def test_an_older_generation_that_gets_the_disk_writes_nothing() -> None:
    """It finds the LUN free and reserves it; its VM reads the record of the newer generation and turns itself off."""
    world = _an_older_generation_is_late()
    woke = world.now
    wait(world, 120)
    assert since(world, woke, FactKind.DISK_ONLINE)[0].node == LATE
    stopped = since(world, woke, FactKind.VM_STOPPED)[0]
    assert (stopped.node, stopped.get("cause")) == (LATE, "fenced")
    assert "has already written" in stopped.reason
    assert owners(world)["D1"] != LATE


def test_the_judge_sees_it_if_the_older_generation_writes(monkeypatch: pytest.MonkeyPatch) -> None:
    """Taking a forgotten disk is allowed, writing behind a newer generation is not."""
    world = _an_older_generation_is_late()
    monkeypatch.setattr(guest, "may_follow", lambda *_: None)
    with pytest.raises(Broken, match="falls back from generation"):
        wait(world, 120)
