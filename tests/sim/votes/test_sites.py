"""A cluster in two sites, one of them preferred: who votes, and which site goes on when they are cut apart."""

from __future__ import annotations

from dataclasses import replace

import pytest

from model.cluster.vocabulary import NodeId
from model.scenario.faults import Fault, FaultKind
from sim.checkers.lab import Lab
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from tests.sim.lab import leader, owners, wait

PARIS, ROME = {1, 2}, {3, 4}


def two_sites(preferred: str, *, first_in_rome: bool = False) -> Lab:
    """Four nodes in two sites, no witness, a VM on each."""
    definition = Plan(nodes=4, vms=4, witness=False, profile="ws2016").definition()
    rome = {1, 2} if first_in_rome else ROME
    nodes = tuple(replace(node, site="Rome" if node.id in rome else "Paris") for node in definition.nodes)
    groups = tuple(replace(g, owner=NodeId(n)) for n, g in enumerate(definition.groups, 1))
    # Nobody is waited for, so that what moves does so at once.
    properties = replace(definition.properties, resiliency_level=0)
    world = Lab(replace(definition, nodes=nodes, groups=groups, properties=properties, preferred_site=preferred), 1)
    world.start()
    wait(world, 60)
    return world


@pytest.mark.conforms("preferred-site")
def test_the_preferred_site_keeps_its_votes_in_a_tie_and_outlives_the_other() -> None:
    """One node of the other site goes without a vote; cut in two, the preferred site runs everything."""
    world = two_sites("Paris")
    voting = {int(voter.node) for voter in leader(world).core.state.log.configuration.voters}
    assert voting >= PARIS
    assert len(voting & ROME) == 1
    FaultInjector(world).inject(Fault(FaultKind.PARTITION, side=("HyperV-1", "HyperV-2")))
    wait(world, 60)
    assert int(leader(world).node) in PARIS
    assert set(owners(world).values()) <= {NodeId(node) for node in PARIS}
    assert len(owners(world)) == 4
    for node in ROME:
        assert not world.machines[NodeId(node)].guests


@pytest.mark.conforms("preferred-site")
def test_the_site_that_is_preferred_decides_and_not_the_ids() -> None:
    """The same with the sites exchanged: a node of Rome goes without a vote again, although its ids are lower now."""
    world = two_sites("Paris", first_in_rome=True)
    voting = {int(voter.node) for voter in leader(world).core.state.log.configuration.voters}
    assert voting >= {3, 4}
    assert len(voting) == 3
