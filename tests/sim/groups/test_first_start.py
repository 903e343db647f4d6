"""The VMs of a new lab start on their owners, also if the hosts start at different times."""

import pytest

from model.cluster.vocabulary import NodeId
from model.values import replace
from sim.checkers.lab import CheckedWorld
from sim.faults.labs import Plan
from tests.sim.lab import leader, owners, wait


@pytest.mark.parametrize("delay_ms", [0, 1000])
@pytest.mark.parametrize("owner_starts", [True, False])
def test_new_vm_waits_for_a_late_owner_for_a_limited_time(owner_starts: bool, delay_ms: int) -> None:
    definition = Plan(nodes=3, vms=1).definition()
    properties = replace(definition.properties, cluster_group_wait_delay_ms=delay_ms)
    groups = (replace(definition.groups[0], owner=NodeId(1)),)
    world = CheckedWorld(replace(definition, properties=properties, groups=groups), 1)
    owner, *others = world.machines.values()
    world.array.start()
    for machine in others:
        machine.start()
    wait(world, 25)
    assert leader(world) in others
    if owner_starts:
        owner.start()
    wait(world, 60)
    assert (owners(world)["D1"] == owner.node) is owner_starts
