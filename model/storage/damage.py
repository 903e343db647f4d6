"""What can be broken inside a VM so that it lies on its disk: it goes where the disk goes, and no restart mends it.

Only words and sentences. Every record of the VM's `journal` says what is broken. What a restart does mend is in
`node/core/guest/health.py`.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import IntFlag
from typing import Final

from model.cluster.definition import GroupDefinition


class Damage(IntFlag):
    """Bits of a journal record."""

    SYSTEM = 1
    APPLICATION = 2
    VIRUS = 4
    DISK_FULL = 8


ALL: Final = int(Damage.SYSTEM | Damage.APPLICATION | Damage.VIRUS | Damage.DISK_FULL)

DAMAGES: Final = {
    "os-corruption": Damage.SYSTEM,
    "app-corruption": Damage.APPLICATION,
    "virus": Damage.VIRUS,
    "disk-full": Damage.DISK_FULL,
}
"""What can be broken, by the word with which a person asks for it."""

DESCRIPTIONS: Final = {
    Damage.SYSTEM: "its operating system is corrupted, and no longer boots",
    Damage.APPLICATION: "its application is corrupted, and fails again after every start",
    Damage.VIRUS: "it is infected, and answers its clients wrongly",
    Damage.DISK_FULL: "its disk is full, and takes no more records",
}

CAUGHT: Final = "caught"
"""Like the word `virus`, for a VM that is infected by another one over its network."""

REMEDY: Final = "that is on its disk, and goes with it to every node; restoring the disk mends it"


def infection_target(vm: str, number: int, groups: Iterable[GroupDefinition]) -> str | None:
    """The VM that an infected one tries to infect the `number`-th time, from 0: one of the others on its network, which
    take turns in order of their names. None where it is alone there.
    """
    network = {group.name: group.network for group in groups if not group.resources}
    others = sorted(name for name, where in network.items() if name != vm and where == network[vm])
    return others[number % len(others)] if others else None


def names(damage: int) -> str:
    """The words for what is broken, for the record that says so."""
    return " ".join(word for word, each in DAMAGES.items() if damage & each)


def describe_damage(damage: int) -> str:
    """What is broken, for people; `damage` is not 0."""
    return "; ".join(text for each, text in DESCRIPTIONS.items() if damage & each) + f": {REMEDY}"
