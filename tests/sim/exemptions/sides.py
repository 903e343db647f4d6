"""The two sides of a test of an exemption, and a small lab in which to stage them.

The cores never do what a checker reports, and seldom what it excuses. So most of these tests change a node's state, or
show an event to a checker directly.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from model.cluster.definition import ClusterDefinition
from model.values import replace
from node.core.database.database import Database
from sim.checkers.exemptions import Exemption
from sim.checkers.lab import CheckedWorld
from sim.world.interface import InvariantViolation
from tests.sim.lab import leader, start_lab


@contextmanager
def excused(world: CheckedWorld, exemption: Exemption) -> Iterator[None]:
    """Require that a block violates nothing, and that the exemption is counted in it."""
    before = world.excused[exemption.label]
    yield
    assert world.excused[exemption.label] > before, f"{exemption.label} did not apply"


@contextmanager
def reported(world: CheckedWorld, violation: str) -> Iterator[None]:
    """Require that a block raises a matching violation, and that no exemption is counted in it."""
    before = world.excused.copy()
    with pytest.raises(InvariantViolation, match=violation):
        yield
    assert world.excused == before


def started(definition: ClusterDefinition) -> CheckedWorld:
    world = CheckedWorld(definition, seed=1)
    start_lab(world)
    return world


def check_recovery(world: CheckedWorld) -> None:
    """Raise a violation if a run that ended now would count as not recovered."""
    if problems := world.checker.problems():
        raise world.violation("; ".join(problems))


def leaders_database(world: CheckedWorld) -> Database:
    return leader(world).core.replica.database


def change_group(world: CheckedWorld, name: str, **changes: Any) -> None:
    """Change a group in the leader's database, without an entry in the log."""
    groups = leaders_database(world).groups
    groups[name] = replace(groups[name], **changes)
