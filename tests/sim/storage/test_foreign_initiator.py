"""A foreign initiator reserves VM disks and operators clear them, while nodes die, freeze and lose the array."""

import random

import pytest

from model import operations as op
from model.cluster.vocabulary import US_PER_MS, US_PER_S
from model.scenario.actions import Submit
from model.scenario.faults import (
    CutLinks,
    FreezeProcess,
    HealLinks,
    HoldPath,
    KillProcess,
    RepairAll,
    StartProcess,
    ThawProcess,
)
from model.storage.scsi import ReservationType
from sim.checkers.lab import CheckedWorld
from sim.faults.injector import FaultInjector, NoSuchTarget
from sim.faults.labs import Plan
from tests.conftest import amount
from tests.sim.storage.foreign_initiator import FOREIGN_KEY, ForeignInitiator

SEEDS = amount(3, 8)


def run_random_faults(seed: int, *, volumes: int = 0) -> CheckedWorld:
    """Inject random faults for about two minutes, then repair the lab and clear the foreign reservations."""
    draw = random.Random(seed)
    world = CheckedWorld(Plan(nodes=3, vms=3, paths=1 + seed % 2, volumes=volumes, on_volumes=3).definition(), seed)
    injector, foreign = FaultInjector(world), ForeignInitiator(world)
    luns = sorted({group.disk.lun for group in world.definition.groups})
    names = [node.name for node in world.definition.nodes]
    world.start()
    world.run_for(60 * US_PER_S)
    for _ in range(60):
        node, lun = draw.choice(names), draw.choice(luns)
        try:
            match draw.randrange(8):
                case 0:
                    foreign.take(lun, draw.choice(tuple(ReservationType)))
                case 1 | 2 | 3:
                    injector.requests.send(injector.machine(node), op.ClearDiskReservation((f"LUN {lun}",)))
                case 4:
                    injector.inject(Submit(op.Online(draw.choice(("D1", "D2", "D3")))))
                case 5:
                    faults = (
                        FreezeProcess(node),
                        KillProcess(node),
                        CutLinks(node, ("array",)),
                        HoldPath(node, delay_s=5),
                    )
                    injector.inject(draw.choice(faults))
                case 6:
                    injector.inject(draw.choice((ThawProcess(node), StartProcess(node))))
                case _:
                    injector.inject(draw.choice((KillProcess("san"), StartProcess("san"), HealLinks())))
        except NoSuchTarget:
            pass
        world.run_for(draw.choice((1, 20, 500, 2_000, 8_000)) * US_PER_MS)
    injector.inject(RepairAll())
    world.run_for(120 * US_PER_S)
    for lun in luns:
        injector.requests.send(injector.machine("leader"), op.ClearDiskReservation((f"LUN {lun}",)))
    world.run_for(10 * US_PER_S)
    for name in ("D1", "D2", "D3"):
        injector.inject(Submit(op.Online(name)))
    world.run_for(60 * US_PER_S)
    return world


@pytest.mark.search
@pytest.mark.parametrize("volumes", [0, 1], ids=["disks", "a volume"])
def test_invariants_hold_with_foreign_initiator_and_cleared_disks_come_online(volumes: int) -> None:
    """In the end every VM serves clients and the foreign key is gone."""
    cleared = 0
    for seed in range(SEEDS):
        world = run_random_faults(seed, volumes=volumes)
        cleared += sum("cleared LUN" in fact.reason for fact in world.facts)
        assert world.checker.problems() == [], f"seed {seed}"
        for group in world.definition.groups:
            assert FOREIGN_KEY not in [key for _, key in world.array.core.image_of(group.disk.lun).registrations]
    assert cleared >= SEEDS, "too few foreign reservations were cleared"
