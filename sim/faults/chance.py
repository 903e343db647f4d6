"""The random choices with which a fault's definition draws it for a campaign."""

import random
from collections.abc import Sequence
from typing import Final

from model.cluster.definition import ClusterDefinition
from model.scenario.targets import HOLDER, LEADER, OWNER_OF

ROLE_TARGETS: Final = 0.25
"""Fraction of faults that target a role (leader, VM owner, witness holder) instead of a named node."""


class SeededChance:
    """Implements `model.scenario.faults.Chance`."""

    def __init__(self, cluster: ClusterDefinition, source: random.Random) -> None:
        self.cluster = cluster
        self._random = source
        self._vms = [group.name for group in cluster.groups if not group.resources]

    def choice[T](self, items: Sequence[T]) -> T:
        return self._random.choice(items)

    def happens(self, probability: float) -> bool:
        return self._random.random() < probability

    def number(self, low: int, high: int) -> int:
        return self._random.randrange(low, high)

    def node(self) -> str:
        return self.choice(self.cluster.nodes).name

    def node_or_role(self) -> str:
        if not self.happens(ROLE_TARGETS):
            return self.node()
        roles = [LEADER]
        if self.cluster.has_witness:
            roles.append(HOLDER)
        if self._vms:
            roles.append(OWNER_OF + self.choice(self._vms))
        return self.choice(roles)
