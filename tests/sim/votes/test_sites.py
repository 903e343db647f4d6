"""A two-site cluster with a preferred site: which nodes vote, and which site survives a partition."""

import pytest

from model import operations as op
from model.cluster.vocabulary import NodeId
from model.scenario.faults import PartitionNodes
from model.values import replace
from sim.checkers.lab import CheckedWorld
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from tests.sim.lab import leader, owners, perform, send_request, votes, wait

PARIS, ROME = {1, 2}, {3, 4}


def two_sites(preferred: str, *, first_in_rome: bool = False) -> CheckedWorld:
    """Start four nodes in two sites, with one VM each and no witness."""
    definition = Plan(nodes=4, vms=4, witness=False, profile="ws2016").definition()
    rome = {1, 2} if first_in_rome else ROME
    nodes = tuple(replace(node, site="Rome" if node.id in rome else "Paris") for node in definition.nodes)
    groups = tuple(replace(g, owner=NodeId(n)) for n, g in enumerate(definition.groups, 1))
    # Disable compute resiliency so that VMs fail over immediately.
    properties = replace(definition.properties, resiliency_level=0)
    world = CheckedWorld(
        replace(definition, nodes=nodes, groups=groups, properties=properties, preferred_site=preferred), 1
    )
    world.start()
    wait(world, 60)
    return world


@pytest.mark.conforms("preferred-site")
def test_preferred_site_wins_tie_and_survives_partition() -> None:
    """A node in the other site gives up its vote."""
    world = two_sites("Paris")
    voting = {int(voter.node) for voter in leader(world).core.state.log.configuration.voters}
    assert voting >= PARIS
    assert len(voting & ROME) == 1
    FaultInjector(world).inject(PartitionNodes(side=("HyperV-1", "HyperV-2")))
    wait(world, 60)
    assert int(leader(world).node) in PARIS
    assert set(owners(world).values()) <= {NodeId(node) for node in PARIS}
    assert len(owners(world)) == 4
    for node in ROME:
        assert not world.machines[NodeId(node)].vms


@pytest.mark.conforms("preferred-site")
def test_preferred_site_takes_precedence_over_node_ids() -> None:
    """With the sites swapped, a node in Rome still gives up its vote, although Rome now has the lower ids."""
    world = two_sites("Paris", first_in_rome=True)
    voting = {int(voter.node) for voter in leader(world).core.state.log.configuration.voters}
    assert voting >= {3, 4}
    assert len(voting) == 3


@pytest.mark.conforms("preferred-site")
def test_tie_breaker_follows_the_preferred_site_and_the_sites_of_the_nodes() -> None:
    world = two_sites("Paris")

    def voters_after(*operations: op.Operation) -> set[int]:
        perform(world, *operations)
        wait(world, 20)
        return votes(world)[0]

    perform(world, op.Move("Cluster Group", "HyperV-1"))
    swap = (op.SetNode("HyperV-2", site="Rome"), op.SetNode("HyperV-3", site="Paris"))
    assert voters_after(*swap) >= {1, 3}
    assert voters_after(op.SetCluster({"PreferredSite": "Rome"})) == {1, 2, 4}
    assert not send_request(world, op.SetCluster({"preferred_site": "Oslo"}), seconds=1).ok
    perform(world, op.SetCluster({"preferred_site": ""}))
    assert {machine.core.definition.preferred_site for machine in world.machines.values()} == {""}
