"""Generates checkpoint operations and full volumes for a seed, from their own random stream."""

import random
from collections.abc import Iterator, Sequence
from typing import Final

from model import operations as op
from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import US_PER_S
from model.scenario.actions import Action, Submit
from model.scenario.faults import BreakVm, FreezeProcess, HoldPath, KillProcess
from model.scenario.targets import ARRAY, OWNER_OF

FOLLOW_LOW_US: Final = 1_000
FOLLOW_DECADES: Final = 3.5
"""A second fault follows a request by 1 ms to 3 s, log-uniformly. An order is committed after a few milliseconds."""


def storage_faults(
    seed: int, cluster: ClusterDefinition, moments: Sequence[int], end: int
) -> Iterator[tuple[int, Action, int | None]]:
    """Yield (time, fault, delay until repair) in microseconds. Half of the requests are close to one of `moments`."""
    chance = random.Random(f"{seed}/storage")
    vms = [group.name for group in cluster.groups if not group.resources][:3]
    nodes = [node.name for node in cluster.nodes]

    def when() -> int:
        close = chance.choice(moments) + chance.randrange(-2 * US_PER_S, 2 * US_PER_S)
        return max(1, min(close if chance.random() < 0.5 else chance.randrange(end), end - 1))

    for vm in vms:
        names = [f"Early {number}" for number in range(1 + chance.randrange(3))]
        for name in names:
            yield when() // 2, Submit(op.TakeCheckpoint(vm, name), chance.choice(nodes), retry=True), None
        for number in range(1 + chance.randrange(4)):
            at, name = when(), chance.choice(names) if chance.random() < 0.3 else ""
            others = op.RemoveCheckpoint(vm, name), op.TakeCheckpoint(vm, f"Late {number}")
            operation = op.RestoreCheckpoint(vm, name) if chance.random() < 0.6 else chance.choice(others)
            yield at, Submit(operation, chance.choice(nodes), retry=True), None
            if chance.random() < 0.7:
                gap = int(FOLLOW_LOW_US * 10.0 ** (FOLLOW_DECADES * chance.random()))
                yield min(at + gap, end - 1), _interruption(chance, vm), chance.randrange(1, 30) * US_PER_S
    for volume in cluster.volumes:
        for _ in range(chance.randrange(3)):
            fill = Submit(op.FillVolume(volume.name), chance.choice(nodes))
            yield when(), fill, chance.randrange(5, 90) * US_PER_S


def _interruption(chance: random.Random, vm: str) -> Action:
    owner = OWNER_OF + vm
    effects = chance.randrange(1, 40)
    return chance.choice(
        (
            KillProcess(owner),
            KillProcess(owner, at_effect=effects),
            FreezeProcess(owner, at_effect=effects),
            HoldPath(owner, direction="out", delay_s=effects, link="A"),
            KillProcess(ARRAY, at_effect=effects),
            Submit(op.TakeCheckpoint(vm), retry=True),
            BreakVm(vm),
            Submit(op.Move(vm)),
        )
    )
