"""A simulated cluster of two hosts, and its snapshot."""

from typing import Any

from model.cluster.vocabulary import NodeId
from model.values import replace
from orchestrator.observe.snapshot import Snapshot
from sim.checkers.lab import CheckedWorld
from sim.checkers.lab_state import cluster_view
from sim.faults.labs import Plan
from tests.sim.lab import wait

ONE, TWO = NodeId(1), NodeId(2)


def snapshot(world: CheckedWorld) -> Snapshot:
    return Snapshot(world.definition, cluster_view(world).replies, luns=())


def two_hosts(host_mb: int = 0, **d1: Any) -> CheckedWorld:
    """Start a lab with a VM of 1,024 MB on each of two hosts. `d1` changes the definition of the first VM."""
    definition = Plan(nodes=2, vms=2).definition()
    first, second = (replace(group, vm=replace(group.vm, memory_mb=1024)) for group in definition.groups)
    groups = (replace(first, owner=ONE, **d1), replace(second, owner=TWO))
    nodes = tuple(replace(node, memory_mb=host_mb) for node in definition.nodes)
    world = CheckedWorld(replace(definition, nodes=nodes, groups=groups), 1)
    world.start()
    wait(world, 60)
    return world
