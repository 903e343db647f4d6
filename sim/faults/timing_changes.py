"""Generates changes of the cluster's timing, and faults that interrupt them. They have their own random stream."""

import random
from collections.abc import Iterator, Sequence
from typing import Final

from model import operations as op
from model.cluster.definition import ClusterDefinition
from model.cluster.properties import problems, with_changes
from model.cluster.vocabulary import US_PER_S
from model.scenario.actions import Action, Submit
from model.scenario.faults import CutLinks, FreezeProcess, KillProcess, PartitionNodes
from model.scenario.targets import LEADER

from .operations import COMMIT_US

RETIMING: Final = 0.3
"""Fraction of histories in which an operator changes the timing."""
MAX_CHANGES: Final = 8
_HEARTBEATS: Final = {"same_subnet_threshold": (3, 5, 10, 20, 40), "same_subnet_delay_ms": (250, 500, 1000, 1000, 2000)}
_ARBITRATION: Final = {"disk_arb_interval_ms": (1000, 3000, 12_000), "arbitration_delay_ms": (2000, 6000, 25_000)}
_OTHERS: Final = {
    "cross_site_threshold": (3, 20, 50),
    "regroup_delay_ms": (0, 4300),
    "connection_loss_detection": (0, 1),
    "last_node_keeps_disk_witness": (0, 1),
    "resiliency_level": (0, 1, 2),
    "resiliency_default_period_ms": (0, 10_000, 60_000),
    "storage_resiliency_period_ms": (0, 30_000),
    "guest_disk_timeout_ms": (20_000, 60_000),
    "scsi_timeout_ms": (5000, 10_000, 20_000),
    "path_loss_grace_ms": (2000, 5000, 15_000),
    "looks_alive_poll_interval_ms": (2000, 5000, 15_000),
}


def timing_changes(
    seed: int, cluster: ClusterDefinition, moments: Sequence[int], end: int
) -> Iterator[tuple[int, Action, int | None]]:
    """Yield (time, fault, delay until repair or None) in microseconds. `moments` are the times of other faults."""
    chance = random.Random(f"{seed}/timing")
    if chance.random() >= RETIMING:
        return
    nodes = [node.name for node in cluster.nodes]
    for _ in range(1 + chance.randrange(MAX_CHANGES)):
        near = chance.choice(moments) + chance.randrange(-2 * US_PER_S, 20 * US_PER_S)
        at = max(1, min(near, end - 1)) if chance.random() < 0.3 else chance.randrange(1, end)
        yield at, Submit(op.SetCluster(_settings(chance, cluster))), None
        before = max(1, at - chance.randrange(30 * US_PER_S))
        during = at + chance.randrange(COMMIT_US)
        lasts = chance.randrange(30, 60) * US_PER_S
        match chance.randrange(6):
            case 0 if len(nodes) > 1:  # a node misses the change, and returns cut off, with the old timing
                absent = chance.choice(nodes)
                yield before, KillProcess(absent), lasts
                yield at, PartitionNodes(side=(absent,)), lasts + 30 * US_PER_S
            case 1 | 2 if len(nodes) > 1:  # the leader applies the change, but only some followers learn of it
                yield during, chance.choice((PartitionNodes(side=(LEADER,)), CutLinks(LEADER, ("peers",)))), lasts
            case 3:
                yield during, KillProcess(chance.choice((LEADER, *nodes))), chance.randrange(1, 5 * US_PER_S)
            case 4:
                yield during, FreezeProcess(chance.choice((LEADER, *nodes))), lasts
            case _:
                pass


def _settings(chance: random.Random, cluster: ClusterDefinition) -> dict[str, int]:
    """Return new values for the heartbeats, the arbitration or both, and for a few other properties."""
    choices: dict[str, Sequence[int]] = {}
    for family in chance.choice(((_HEARTBEATS,), (_HEARTBEATS,), (_ARBITRATION,), (_HEARTBEATS, _ARBITRATION))):
        choices |= family
    for name in chance.sample(sorted(_OTHERS), chance.randrange(3)):
        choices[name] = _OTHERS[name]
    settings = {name: chance.choice(values) for name, values in choices.items()}
    if chance.random() < 0.1:
        settings["dynamic_quorum"] = settings["dynamic_witness"] = chance.randrange(2)
    for name, _ in problems(with_changes(cluster.properties, tuple(settings.items()))):
        settings.pop(name, None)  # the profile does not allow this value
    return settings
