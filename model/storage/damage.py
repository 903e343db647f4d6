"""Persistent damage inside a VM. The damage is stored on the VM's disk, so it survives restarts and failovers.

Every journal record carries the damage flags. For faults that a restart repairs, see `node/core/vm/health.py`.
"""

from collections.abc import Iterable
from enum import IntFlag
from typing import Final

from model.cluster.definition import Role


class Damage(IntFlag):
    """The damage flags in a journal record."""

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
"""The kinds of damage, by the names used in requests."""

DESCRIPTIONS: Final = {
    Damage.SYSTEM: "its operating system is corrupted and cannot boot",
    Damage.APPLICATION: "its application is corrupted and fails after every start",
    Damage.VIRUS: "it is infected and returns wrong replies",
    Damage.DISK_FULL: "its disk is full and rejects writes",
}

CAUGHT: Final = "caught"
"""Like "virus", but for a VM infected by another VM over the network."""

REMEDY: Final = "the damage is on its disk and follows it to every node; restore the disk to repair it"


def infection_target(vm: str, number: int, groups: Iterable[Role]) -> str | None:
    """Return the VM that an infected VM attacks on attempt `number` (from 0), or None if there is none to attack.

    Targets are the other VMs on the same network, chosen round robin in name order.
    """
    network = {group.name: group.vm.network for group in groups if not group.resources}
    others = sorted(name for name, where in network.items() if name != vm and where == network[vm])
    return others[number % len(others)] if others else None


def names(damage: int) -> str:
    """Return the names of the flags in `damage`, separated by spaces."""
    return " ".join(word for word, flag in DAMAGES.items() if damage & flag)


def describe_damage(damage: int) -> str:
    """Describe non-zero damage flags and their remedy."""
    return "; ".join(text for flag, text in DESCRIPTIONS.items() if damage & flag) + f": {REMEDY}"
