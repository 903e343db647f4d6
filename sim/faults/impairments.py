"""Draws slow and lossy links for campaigns."""

import random
from typing import Final

from model.cluster.definition import ClusterDefinition
from model.scenario.faults import DIRECTIONS, DegradeLinks
from model.values import replace

FLAPPING: Final = 0.3
TIMED: Final = 0.2


def slow_array(delay_ms: float) -> DegradeLinks:
    """Return the fault that delays every node's commands, as an overloaded array does."""
    return DegradeLinks(links=("array",), direction="out", delay=f"{delay_ms:g}ms")


def bad_link(chance: random.Random, cluster: ClusterDefinition, target: str) -> DegradeLinks:
    """Return any impairment of some links of one node."""
    choices: list[tuple[str, ...]] = [("bus",), (f"bus:{cluster.buses[0]}",), ("network",)]
    if len(cluster.nodes) > 1:
        choices += [("peers",), ("route",), (f"bus:{cluster.buses[-1]}",)]
    if cluster.paths:
        choices += [("array",), ("array",), (f"array:{chance.choice(cluster.paths)}",)]
    if cluster.file_witness is not None:
        choices.append(("witness",))
    return with_amounts(chance, DegradeLinks(target, chance.choice(choices), chance.choice(DIRECTIONS)))


def with_amounts(chance: random.Random, fault: DegradeLinks) -> DegradeLinks:
    """Return the fault with a random impairment, which may flap or end by itself."""
    delay_ms = round(10 ** chance.uniform(0.5, 3.5))
    variants = (
        replace(fault, delay=f"{delay_ms}ms", jitter=f"{chance.randrange(delay_ms)}ms"),
        replace(fault, loss=f"{chance.randrange(1, 60)}%"),
        replace(fault, loss="100%"),
        replace(fault, rate=f"{round(10 ** chance.uniform(1.5, 5))}kbit"),
        replace(fault, mtu=chance.choice((200, 576, 1400))),
    )
    fault = chance.choice(variants)
    lasts_s = chance.randrange(1, 15)
    roll = chance.random()
    if roll < FLAPPING:
        return replace(fault, duration=f"{lasts_s}s", every=f"{lasts_s + chance.randrange(1, 10)}s")
    return replace(fault, duration=f"{lasts_s}s") if roll < FLAPPING + TIMED else fault
