"""Changing cluster properties while the cluster runs. A refused change leaves the database unchanged."""

import pytest

from model import operations as op
from model.cluster.properties import WINDOWS_NAMES
from model.cluster.vocabulary import NodeId
from model.formats.toml_cluster import PROPERTY_KEYS, WINDOWS_PROPERTY_KEYS
from model.history.facts import FactKind
from sim.checkers.lab import CheckedWorld
from sim.faults.labs import Plan
from tests.sim.lab import database, leader, send_request, since, start_lab, votes, wait
from tests.sim.votes.quorum_labs import lab


@pytest.mark.conforms("tie-breaker")
def test_lower_quorum_priority_node_can_change_at_run_time() -> None:
    """The vote moves immediately each time. The leader always keeps its own vote."""
    world = lab(4, witness=False)
    first, began = int(leader(world).node), world.now
    for named in [node for node in (1, 2, 3, 4) if node != first]:
        reply = send_request(world, op.SetCluster({"lower_quorum_priority_node_id": named}))
        assert (reply.ok, reply.text) == (True, f"lower_quorum_priority_node_id is {named}")
        assert votes(world)[0] == {1, 2, 3, 4} - {named}
    facts = since(world, began, FactKind.PROPERTY_CHANGED)
    assert [fact.get("property") for fact in facts] == ["lower_quorum_priority_node_id"] * 3


def test_property_change_reaches_restarted_and_wiped_nodes() -> None:
    world = lab(3, witness=True)
    assert send_request(world, op.SetCluster({"cluster_enforced_anti_affinity": 1})).ok
    assert send_request(world, op.SetCluster({"maximum_parallel_migrations": 4})).ok
    wait(world, 5)
    one, two = world.machines[NodeId(1)], world.machines[NodeId(2)]
    one.kill()
    one.start()
    two.kill()
    two.wipe()
    two.start()
    wait(world, 60)
    for machine in world.machines.values():
        now = machine.core.settings.now
        assert (now.cluster_enforced_anti_affinity, now.maximum_parallel_migrations) == (True, 4)
        assert now.same_subnet_delay_ms == world.definition.properties.same_subnet_delay_ms
    assert world.checker.problems() == []


@pytest.mark.parametrize(
    ("name", "value", "expected"),
    [
        ("time_scale", 1, "cannot be changed in an existing lab"),
        ("no_such_thing", 1, "no cluster property"),
        ("QuarantineDuration", 86_401, "between 1000 and 86400000"),
        ("dynamic_quorum", 0, "dynamic_witness requires dynamic quorum"),
        ("auto_balancer_mode", 3, "between 0 and 2"),
        ("cluster_enforced_anti_affinity", 2, "between 0 and 1"),
        ("failover_threshold", -2, "between -1 and"),
        ("lower_quorum_priority_node_id", 9, "no node 9"),
    ],
)
def test_invalid_property_change_is_refused_by_every_node(name: str, value: int, expected: str) -> None:
    world = lab(3, witness=True)
    before = database(world)
    for node in world.machines:
        reply = send_request(world, op.SetCluster({name: value}), node=node, seconds=5)
        assert not reply.ok
        assert expected in reply.text
    assert database(world) == before


def test_property_unsupported_by_version_is_refused() -> None:
    """Windows Server 2012 has no drain on shutdown, and 2008 R2 has no memory compression."""
    for profile, name in (
        ("ws2012", "drain_on_shutdown"),
        ("ws2008r2", "virtual_machine_migration_performance_option"),
    ):
        world = CheckedWorld(Plan(nodes=2, vms=2, profile=profile).definition(), 1)
        world.start()
        wait(world, 60)
        reply = send_request(world, op.SetCluster({name: 1}), seconds=5)
        assert (reply.ok, reply.code) == (False, "refused")
        assert profile in reply.text


def test_every_key_of_the_lab_file_can_be_set_and_means_the_same() -> None:
    world = CheckedWorld(Plan(nodes=2, vms=1, profile="ws2022").definition(), 1)
    start_lab(world)
    assert send_request(world, op.SetCluster({"dynamic_witness": False}), seconds=1).ok
    keys = {**PROPERTY_KEYS, **WINDOWS_PROPERTY_KEYS}
    del keys["time_scale"]
    for key, rule in keys.items():
        name, factor = WINDOWS_NAMES.get(key, (key, 1))
        before = getattr(world.definition.properties, name)
        if isinstance(before, bool):
            value = not before
        else:
            assert rule.limits is not None
            value = before // factor + (1 if before // factor < rule.limits[1] else -1)
        reply = send_request(world, op.SetCluster({key: value}), seconds=0.1)
        assert reply.ok, reply.text
        for machine in world.machines.values():
            assert getattr(machine.core.definition.properties, name) == value * factor != before, key
        if name == "dynamic_quorum":  # the dynamic witness needs it
            assert send_request(world, op.SetCluster({key: True}), seconds=0.1).ok
        if name == "dynamic_witness":
            assert send_request(world, op.SetCluster({key: False}), seconds=0.1).ok
    assert world.initial.properties.same_subnet_threshold == 10


def test_existing_quarantine_expires_normally_after_quarantine_is_disabled() -> None:
    short = (("quarantine_threshold", 1), ("quarantine_duration_ms", 120_000), ("resiliency_level", 0))
    world = CheckedWorld(Plan(nodes=3, vms=3, profile="ws2016", properties=short).definition(), 1)
    world.start()
    wait(world, 60)
    lost = next(machine for machine in world.machines.values() if machine.node != leader(world).node)
    lost.kill()
    wait(world, 30)
    lost.start()
    wait(world, 30)
    assert leader(world).core.replica.database.members[lost.node].quarantined
    assert send_request(world, op.SetCluster({"quarantine_threshold": 0}), seconds=5).ok
    wait(world, 150)
    assert lost.core.replica.member
    assert world.checker.problems() == []
