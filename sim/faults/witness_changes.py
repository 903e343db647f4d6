"""Generates replacements of the witness, and faults that interrupt them. They have their own random stream."""

import random
from collections.abc import Iterator, Sequence
from typing import Final

from model import operations as op
from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import MAX_LUNS, US_PER_S
from model.scenario.actions import Action, Submit
from model.scenario.faults import KillProcess, PartitionNodes
from model.scenario.targets import LEADER, WITNESS

REPLACING: Final = 0.25
"""Fraction of histories in which an operator replaces the witness."""
MAX_CHANGES: Final = 5
FILES: Final = (
    op.SetQuorum("file-share", name="a"),
    op.SetQuorum("file-share", name="b"),
    op.SetQuorum("cloud", name="a"),
)
SPARE_LUNS: Final = (MAX_LUNS - 1, MAX_LUNS - 2)
SWITCH_US: Final = 100_000
"""Roughly how long the switch takes in a healthy cluster."""


def witness_changes(
    seed: int, cluster: ClusterDefinition, moments: Sequence[int], end: int
) -> Iterator[tuple[int, Action, int | None]]:
    """Yield (time, fault, delay until repair or None) in microseconds. `moments` are the times of other faults.

    There are few witnesses, so that a former one is often used again.
    """
    chance = random.Random(f"{seed}/witness")
    if chance.random() >= REPLACING:
        return
    nodes = [node.name for node in cluster.nodes]
    luns = [lun for lun in (cluster.witness_lun, *SPARE_LUNS) if lun is not None and cluster.paths]
    targets = [*FILES, *(op.SetQuorum("disk", str(lun)) for lun in luns)]
    targets += [op.SetQuorum("disk-only", str(lun)) for lun in luns[-1:]]
    file_since = end if cluster.file_witness is None else 0  # from then on, the lab has a witness server
    for _ in range(1 + chance.randrange(MAX_CHANGES)):
        near = chance.choice(moments) + chance.randrange(-2 * US_PER_S, 20 * US_PER_S)
        at = max(1, min(near, end - 1)) if chance.random() < 0.5 else chance.randrange(1, end)
        target = chance.choice(targets)
        yield at, Submit(target), None
        file_since = min(file_since, at) if target in FILES else file_since
        before, lasts = max(1, at - chance.randrange(30 * US_PER_S)), chance.randrange(30, 60) * US_PER_S
        during = at + chance.randrange(SWITCH_US)
        match chance.randrange(6):
            case 0 if before > file_since:
                yield before, KillProcess(WITNESS), lasts
            case 1 if len(nodes) > 1:  # a node misses the change, and returns cut off, with the old witness in its log
                absent = chance.choice(nodes)
                yield before, KillProcess(absent), lasts
                yield at, PartitionNodes(side=(absent,)), lasts + 30 * US_PER_S
            case 2 if len(nodes) > 1:
                yield during, PartitionNodes(side=(LEADER,)), lasts
            case 3:
                yield during, KillProcess(chance.choice((LEADER, *nodes))), lasts
            case _:
                pass
