"""Simulated labs for the tests of quorum settings."""

from sim.checkers.lab import CheckedWorld
from sim.faults.labs import Plan
from tests.sim.lab import wait

STATIC = (("dynamic_quorum", False), ("dynamic_witness", False))


def lab(nodes: int, *, witness: bool, static: bool = False) -> CheckedWorld:
    """Start a healthy lab with one VM per node."""
    plan = Plan(nodes=nodes, vms=nodes, witness=witness, properties=STATIC if static else ())
    world = CheckedWorld(plan.definition(), 1)
    world.start()
    wait(world, 60)
    return world
