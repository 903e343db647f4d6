"""Slows down all links of a simulated lab."""

from model.scenario.faults import DegradeLinks
from sim.world.world import World


def degrade(world: World, fault: DegradeLinks) -> None:
    world.link_table.inject(fault)


def delay_array(world: World, delay_us: int) -> None:
    """Delay every command to the array. 0 ends the delay."""
    degrade(world, DegradeLinks(links=("array",), direction="out", delay=f"{delay_us}us"))


def slow_network(world: World, factor: int) -> None:
    """Add `factor` times the usual latency to all messages between nodes (0.3 to 3 ms)."""
    degrade(world, DegradeLinks("", ("bus",), "out", delay=f"{1650 * factor}us", jitter=f"{1350 * factor}us"))
