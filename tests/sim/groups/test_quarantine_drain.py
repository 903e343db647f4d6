"""A quarantined node reconnects while its VMs still run: they are live-migrated away before it is removed."""

import pytest

from model.cluster.vocabulary import NodeId
from model.history.facts import FactKind
from model.links.table import LinkKind
from model.values import replace
from sim.checkers.lab import CheckedWorld
from sim.faults.labs import Plan
from tests.sim.lab import boots, leader, owners, since, start_lab, wait

THREE = NodeId(3)


@pytest.mark.conforms("quarantine")
def test_quarantined_node_is_drained_by_live_migration() -> None:
    properties = (("resiliency_default_period_ms", 120_000), ("quarantine_threshold", 1))
    definition = Plan(nodes=4, vms=1, profile="ws2016", properties=properties).definition()
    groups = tuple(replace(group, owner=THREE) for group in definition.groups)
    world = CheckedWorld(replace(definition, groups=groups), 1, append_every_us=50_000)
    start_lab(world)
    before, began = boots(world, "D1"), world.now
    for bus in world.network.buses:
        world.link_table.cut(THREE, LinkKind.BUS, [bus])
    world.link_table.cut(THREE, LinkKind.PEERS, tuple(node for node in world.machines if node != THREE))
    wait(world, 40)
    assert leader(world).core.replica.database.members[THREE].quarantined
    world.link_table.heal()
    wait(world, 60)
    (moving,) = [fact for fact in since(world, began) if fact.kind is FactKind.GROUP_MOVING]
    assert (moving.get("type"), moving.reason) == ("live", "HyperV-3 is quarantined")
    assert owners(world)["D1"] != THREE
    assert boots(world, "D1") == before
    member = leader(world).core.replica.database.members[THREE]
    assert (member.up, member.quarantined) == (False, True)
    assert world.checker.problems() == ["node 3 has not joined"]
