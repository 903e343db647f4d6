"""Checks that the quorum calculator's model predicts what the real cores do in the simulator."""

import random

import pytest

from analysis.quorum.membership import Membership
from model.cluster.definition import ClusterDefinition, NodeDefinition, Role, VirtualDisk
from model.cluster.properties import defaults
from model.cluster.vm import Vm
from model.cluster.vocabulary import NO_NODE, US_PER_S, LunId, NodeId, PathName, StoreId
from model.cluster.votes import Configuration, Voter
from model.values import replace
from sim.checkers.lab import CheckedWorld
from sim.world.machine import Machine
from tests.conftest import amount

pytestmark = pytest.mark.search

DYNAMIC = defaults("ws2012r2")
CLUSTERS = {
    "two hosts": (2, False, DYNAMIC),
    "two hosts, static votes": (2, False, replace(DYNAMIC, dynamic_quorum=False, dynamic_witness=False)),
    "two hosts, witness": (2, True, DYNAMIC),
    "three hosts": (3, False, DYNAMIC),
    "three hosts, witness, 2008 R2": (3, True, defaults("ws2008r2")),
    "four hosts": (4, False, DYNAMIC),
    "four hosts, witness": (4, True, DYNAMIC),
}
LONG_S = 200  # longer than every protocol timeout, including ClusterGroupWaitDelay


def leader_of(world: CheckedWorld) -> Machine | None:
    """Return the leader if it has quorum."""
    found = [
        m
        for m in world.machines.values()
        if m.alive and m.core.state.leads and m.core.replica.member and m.core.quorum.held
    ]
    return max(found, key=lambda m: m.core.state.term, default=None)


def votes(configuration: Configuration) -> tuple[tuple[int, ...], bool]:
    """Return the voting nodes and whether the witness votes."""
    return tuple(voter.node for voter in configuration.voters), configuration.witness


@pytest.mark.parametrize("name", CLUSTERS)
def test_vote_model_predicts_the_cores(name: str) -> None:
    """As hosts fail and return at random, the model predicts quorum and the number of votes.

    The choice between two equal candidates is random, so the model adopts the real leader and votes after each step.
    """
    hosts, has_witness, properties = CLUSTERS[name]
    members = tuple(NodeDefinition(NodeId(n), f"HyperV-{n}") for n in range(1, hosts + 1))
    vms = tuple(Role(f"D{n}", VirtualDisk(LunId(n + 1)), vm=Vm(boot_delay_ms=1000)) for n in (1, 2))
    disk = LunId(1) if has_witness else None
    cluster = ClusterDefinition("votes", "votes", members, vms, disk, (PathName("A"),), properties)
    for seed in range(amount(1, 3)):
        world = CheckedWorld(cluster, seed)
        world.start()
        world.run_for(60 * US_PER_S)
        first = leader_of(world)
        assert first is not None
        predicted = Membership(hosts, has_witness, properties, first.node)
        rng = random.Random(seed)
        for _ in range(6):
            machine = world.machines[NodeId(rng.randrange(hosts) + 1)]
            if machine.alive:
                machine.kill()
                predicted.fail(machine.node)
            else:
                waiting = set(predicted.up)
                machine.start()
                predicted.restore(machine.node)
                predicted.try_form(waiting)
            predicted.notice(machine.node)
            world.run_for(LONG_S * US_PER_S)
            leader = leader_of(world)
            assert (leader is None) == (predicted.leader == NO_NODE), f"seed {seed}, node {machine.node}"
            if leader is None:
                continue
            real = leader.core.state.log.configuration
            nodes, witness = votes(real)
            assert (len(nodes), witness) == (len(predicted.configuration.voters), predicted.configuration.witness)
            predicted.leader = leader.node
            predicted.configuration = Configuration(tuple(Voter(NodeId(n), StoreId(n)) for n in nodes), witness)
