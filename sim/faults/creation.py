"""Draws the work of operators who create, use and remove clusters, with faults in the middle of each step."""

import random
from collections.abc import Iterator, Sequence
from typing import Final, TypeAlias

from model import operations as op
from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import US_PER_S
from model.scenario.actions import Action, Submit
from model.scenario.faults import FreezeProcess, KillProcess, PartitionNodes
from model.scenario.targets import ALL_NODES, LEADER

_Timed: TypeAlias = tuple[int, Action, int | None]
MAX_EFFECT: Final = 120
"""More effects than a leader performs between a request to create a small cluster and its last change of votes."""


def creations(seed: int, cluster: ClusterDefinition, end: int) -> Iterator[_Timed]:
    """Yield (time, operation or fault, delay until it is undone or None) in microseconds."""
    chance = random.Random(f"{seed}/creation")
    hosts = [node.name for node in cluster.nodes]
    creates = cluster.bare
    at = chance.randrange(12, 25) * US_PER_S
    while at < end:
        yield from _trouble(chance, hosts, at)
        if creates:
            yield from _rivals(chance, hosts, at)
            yield from _use(chance, hosts, at + chance.randrange(1, 8) * US_PER_S)
        else:
            removal = op.RemoveCluster(force=chance.random() < 0.9)
            yield at, Submit(removal, chance.choice(hosts), retry=chance.random() < 0.5), None
        creates = not creates
        at += chance.randrange(1, 50_000) if chance.random() < 0.2 else chance.randrange(10, 40) * US_PER_S


def _rivals(chance: random.Random, hosts: Sequence[str], at: int) -> Iterator[_Timed]:
    """Yield one request or two at once: for all hosts or for disjoint ones, which a partition may separate."""
    shuffled = chance.sample(hosts, len(hosts))
    split = chance.randrange(len(hosts))
    sides = (tuple(shuffled[:split]), tuple(shuffled[split:]))
    if split and chance.random() < 0.4:
        began = at - chance.choice((1, 3 * US_PER_S, 11 * US_PER_S))
        yield began, PartitionNodes(side=sides[0]), chance.randrange(12, 30) * US_PER_S
    for letter, side in zip("AB"[: chance.choice((1, 2, 2))], sides, strict=False):
        creation = op.NewCluster(f"C{at // 1000}{letter}", side, no_storage=chance.random() < 0.2)
        yield at, Submit(creation, chance.choice(side or hosts), retry=chance.random() < 0.5), None


def _use(chance: random.Random, hosts: Sequence[str], at: int) -> Iterator[_Timed]:
    """Yield operations that put VMs on the LUNs and into the extents that an earlier cluster may have used."""
    vm = chance.choice(("D1", "D2"))
    steps = (
        op.AddNode(chance.choice(hosts)),
        op.AddVolume("2"),
        op.RemoveVm(vm, force=True) if chance.random() < 0.4 else op.AddRole(vm),
        op.AddVm(vm, chance.choice(("2", "3")), size="1 MiB"),
        op.Online(vm),
    )
    for number, operation in enumerate(steps):
        yield at + number * US_PER_S // 4, Submit(operation), None


def _trouble(chance: random.Random, hosts: Sequence[str], at: int) -> Iterator[_Timed]:
    """Yield, most of the time, a fault that strikes while the request at `at` takes effect."""
    victim = chance.choice((LEADER, *hosts))
    lasts = chance.randrange(1, 25) * US_PER_S
    kind = chance.random()
    if kind < 0.4:
        yield at - 1, KillProcess(victim, at_effect=chance.randint(1, MAX_EFFECT)), lasts
    elif kind < 0.7:
        fault = chance.choice((KillProcess(victim), FreezeProcess(victim), KillProcess(ALL_NODES)))
        yield at + chance.randrange(chance.choice((10_000, 2 * US_PER_S))), fault, lasts
