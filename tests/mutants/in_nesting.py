"""Mutants of guest clusters: what binds a guest node to its VM, and the disk on which it saves.

Each is one mistake that a person could make, chosen without regard to how it will be found. They are hunted in nested
labs, drawn from the seed as `hvc sim explore --nested` draws them.
"""

from __future__ import annotations

from model.storage.journal import decode
from node.core.interface import effects as ef
from node.core.interface.saved_state import SavedState
from sim.nested.guest_nodes import GuestNode
from sim.nested.hosts import HostedVm
from sim.nested.labs import random_nested
from sim.nested.run_seed import run_nested
from sim.nested.world import MARK, NestedLab
from tests.mutants.patching import Mutant, Patch, breaks, put_on

MINUTES = 3.0


@breaks("a guest node has saved only what is on its VM's disk")
def said_before_it_is_on_the_disk(patch: Patch) -> None:
    """A guest node goes on while its save is still on the way to the array."""
    real = NestedLab.write

    def write(self: NestedLab, node: GuestNode, saved: SavedState, save: ef.Save) -> None:
        real(self, node, saved, save)
        if node.ticket:
            node.ticket = 0
            node.saved = saved
            self.guests.checker.saved(node, save)

    patch.set(NestedLab, "write", write)


@breaks("a guest node starts with the newest state on its disk")
def a_guest_node_forgets_its_last_saves(patch: Patch) -> None:
    """A VM boots with an older state of its node, as from a checkpoint that somebody applied."""
    real = NestedLab._on_disk

    def on_disk(self: NestedLab, sim: HostedVm, node: GuestNode) -> SavedState:
        newest = real(self, sim, node)
        medium = self.hosts.array.media[self._disks[sim.group].lun]
        found: list[SavedState] = []
        for at in range(0, len(medium), 512):
            record = decode(medium[at : at + 512]) if medium[at] else None
            if record is not None and record.payload.startswith(MARK):
                found.append(self._kept[record.payload][0])
        return found[-4] if len(found) > 4 else newest

    patch.set(NestedLab, "_on_disk", on_disk)


NESTING: tuple[Mutant, ...] = (
    said_before_it_is_on_the_disk,
    a_guest_node_forgets_its_last_saves,
)


def hunted_in_nests(mutant: Mutant | None, seed: int) -> str | None:
    """What is wrong under this nested seed; None when nothing was seen."""
    with put_on(mutant):
        verdict = run_nested(random_nested(seed, MINUTES), seed).verdict
    return verdict.broken or None
