"""Static quorum, and the voters that follow the leader."""

from sim.checkers.lab import CheckedWorld
from sim.world.machine import Machine
from tests.sim.lab import leader

STATIC = (("dynamic_quorum", False), ("dynamic_witness", False))


def followers(world: CheckedWorld) -> list[Machine]:
    """Return the machines that do not lead, in order of their ids."""
    return [machine for machine in world.machines.values() if machine is not leader(world)]
