"""The checker's rule for an extent that passes from one disk to another."""

from __future__ import annotations

import pytest

from model.cluster.vocabulary import FencingToken, NodeId
from model.storage.disk_format import Claim
from sim.checkers.lab import CheckedWorld
from sim.checkers.volumes import VolumeChecker
from sim.faults.labs import Plan
from sim.world.interface import InvariantViolation, MediumChange

OLD = Claim(disk=1, fencing_token=FencingToken(3), node=NodeId(1))
NEW = Claim(disk=2, fencing_token=FencingToken(9), node=NodeId(2))


def test_previous_user_may_write_only_until_the_next_one_has_written() -> None:
    world = CheckedWorld(Plan(nodes=2, vms=1, volumes=1).definition(), seed=1)
    world.start()
    lun = world.definition.volumes[0].lun
    checker = VolumeChecker(world, lun)
    for claim in (OLD, NEW):
        before = world.array.media[lun].write(1, claim.encode())
        checker.claimed(MediumChange(lun, range(1, 2), before, sender=None))
    write = MediumChange(lun, range(100, 101), {}, sender=None)

    checker.prepared(write, {OLD.disk})
    checker.prepared(write, {NEW.disk})
    with pytest.raises(InvariantViolation, match="not claimed for it"):
        checker.prepared(write, {OLD.disk})
