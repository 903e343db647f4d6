"""Generates operations on Cluster Group, and faults that interrupt them. They have their own random stream."""

import random
from collections.abc import Iterator, Sequence
from typing import Final

from model import operations as op
from model.cluster.definition import ClusterDefinition
from model.cluster.settings import CLUSTER_ADDRESS, CLUSTER_NAME, CORE_GROUP
from model.cluster.vocabulary import US_PER_S
from model.scenario.actions import Action, Submit
from model.scenario.faults import KillProcess, PartitionNodes
from model.scenario.targets import LEADER

from .witness_changes import SWITCH_US

OPERATING: Final = 0.3
"""Fraction of histories in which an operator stops, fails or moves Cluster Group or its resources."""
MAX_OPERATIONS: Final = 6


def _witness_name(cluster: ClusterDefinition) -> str:
    if cluster.file_witness is not None:
        return cluster.file_witness.resource_name
    return CLUSTER_NAME if cluster.witness_lun is None else cluster.disk(cluster.witness_lun).name


def core_group_operations(
    seed: int, cluster: ClusterDefinition, moments: Sequence[int], end: int
) -> Iterator[tuple[int, Action, int | None]]:
    """Yield (time, operation or fault, delay until it is undone or None) in microseconds.

    Half of the operations are close to one of `moments`, the times of other faults.
    """
    chance = random.Random(f"{seed}/core group")
    if chance.random() >= OPERATING:
        return
    nodes = [node.name for node in cluster.nodes]
    witness = _witness_name(cluster)
    for _ in range(1 + chance.randrange(MAX_OPERATIONS)):
        near = chance.choice(moments) + chance.randrange(-2 * US_PER_S, 20 * US_PER_S)
        at = max(1, min(near, end - 1)) if chance.random() < 0.5 else chance.randrange(1, end)
        operations = (
            op.Offline(witness),
            op.Offline(CORE_GROUP),
            op.FailResource(chance.choice((witness, CLUSTER_ADDRESS))),
            op.Move(CORE_GROUP, chance.choice((None, *nodes))),
        )
        operation = chance.choice(operations)
        undone_after = chance.choice((None, chance.randrange(1, SWITCH_US), chance.randrange(1, 90 * US_PER_S)))
        yield at, Submit(operation), undone_after
        takes_us = 2 * US_PER_S if isinstance(operation, op.Move) else SWITCH_US
        during = at + chance.randrange(takes_us)
        lasts = chance.randrange(30, 60) * US_PER_S
        match chance.randrange(6):
            case 0 if len(nodes) > 1:  # a node misses the change, and returns cut off, with the witness in its log
                absent = chance.choice(nodes)
                yield max(1, at - chance.randrange(30 * US_PER_S)), KillProcess(absent), lasts
                yield at, PartitionNodes(side=(absent,)), lasts + 30 * US_PER_S
            case 1 if len(nodes) > 1:
                yield during, PartitionNodes(side=(LEADER,)), lasts
            case 2:
                yield during, KillProcess(chance.choice((LEADER, *nodes))), lasts
            case _:
                pass
