"""Heartbeat thresholds between nodes in different subnets and sites."""

import pytest

from model.cluster.properties import lease_us
from model.cluster.vocabulary import US_PER_S, NodeId
from model.history.facts import FactKind
from model.scenario.faults import HealLinks, KillProcess, PartitionNodes
from model.values import replace
from sim.checkers.lab import CheckedWorld
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from tests.sim.lab import leader, owners, since, wait

PLACES = (("Paris", "a"), ("Paris", "a"), ("Paris", "b"), ("Rome", "a"), ("Rome", "a"))
"""The site and subnet of each node."""


def stretched(**properties: int) -> CheckedWorld:
    """Start the nodes of PLACES, with one VM each. HyperV-1 leads."""
    settings = (("resiliency_level", 0), *properties.items())
    definition = Plan(nodes=5, vms=5, witness=False, profile="ws2016", properties=settings).definition()
    nodes = tuple(replace(n, site=site, subnet=net) for n, (site, net) in zip(definition.nodes, PLACES, strict=True))
    world = CheckedWorld(replace(definition, nodes=nodes), 1)
    world.array.start()
    for machine in world.machines.values():
        machine.start()
        wait(world, 1)
    wait(world, 40)
    assert (leader(world).node, len(owners(world))) == (1, 5)
    return world


@pytest.mark.conforms("cross-site")
def test_each_peer_detects_a_dead_node_after_the_time_for_its_distance() -> None:
    """The site takes precedence over the subnet. The new leader is elected without waiting for the other site."""
    world = stretched(cross_subnet_threshold=15, cross_site_delay_ms=2000, cross_site_threshold=15)
    killed_at = world.now
    FaultInjector(world).inject(KillProcess("HyperV-1"))
    wait(world, 40)
    after_s = {
        fact.node: (fact.at - killed_at) / US_PER_S for fact in since(world, killed_at, FactKind.NODE_UNREACHABLE)
    }
    assert after_s == pytest.approx({2: 9.5, 3: 14.5, 4: 29.5, 5: 29.5}, abs=0.6)
    (elected,) = since(world, killed_at, FactKind.LEADER_ELECTED)
    assert elected.at - killed_at < 15 * US_PER_S
    assert len(owners(world)) == 5


@pytest.mark.parametrize(("threshold", "survives"), [(20, True), (10, False)])
def test_outage_between_sites_moves_vms_only_if_it_exceeds_the_threshold(threshold: int, survives: bool) -> None:
    """The link is down for 17 s. That outlasts the leader's lease, but the VMs do not depend on the lease."""
    world = stretched(cross_subnet_threshold=10, cross_site_threshold=threshold)
    before, cut_at, faults = owners(world), world.now, FaultInjector(world)
    faults.inject(PartitionNodes(side=("HyperV-4", "HyperV-5")))
    wait(world, 17)
    faults.inject(HealLinks())
    wait(world, 30)
    assert (owners(world) == before) is survives
    assert (not since(world, cut_at, FactKind.QUORUM_LOST)) is survives


def test_cross_site_time_is_never_shorter_than_the_same_subnet_time() -> None:
    """A voter rejects other candidates only while its leader is reachable, so a shorter time would void the lease."""
    world = stretched(same_subnet_threshold=12, cross_site_threshold=3)
    timing = world.machines[NodeId(1)].timing
    assert lease_us(timing.sticky) < timing.sticky < min(timing.detection_at) == 12 * US_PER_S
