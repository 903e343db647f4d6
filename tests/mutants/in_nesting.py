"""Mutants of guest clusters: how a guest node stores its state on its VM's disk.

They run in nested labs, generated from the seed as in `hvc sim explore --nested`.
"""

from model.storage.journal import decode
from node.core.interface import effects as ef
from node.core.interface.saved_state import SavedState
from sim.nested.hosts import HostedVm
from sim.nested.labs import random_nested
from sim.nested.nodes import NestedNode
from sim.nested.run_seed import run_nested
from sim.nested.world import MARK, NestedLab
from tests.mutants.patching import Mutant, Patch, applied, breaks

MINUTES = 3.0


@breaks("a guest node's state is saved only once it is on its VM's disk")
def guest_node_does_not_wait_for_save(patch: Patch) -> None:
    """A guest node continues while its save is still in flight to the array."""
    real = NestedLab.write

    def write(self: NestedLab, node: NestedNode, saved: SavedState, save: ef.Save) -> None:
        real(self, node, saved, save)
        if node.ticket:
            node.ticket = 0
            node.saved = saved
            self.nested.checker.saved(node, save)

    patch.set(NestedLab, "write", write)


@breaks("a guest node starts from the newest state on its disk")
def guest_node_loses_last_saves(patch: Patch) -> None:
    """A VM boots with an older state of its node, as if a checkpoint had been applied."""
    real = NestedLab._on_disk

    def on_disk(self: NestedLab, sim: HostedVm, node: NestedNode) -> SavedState:
        newest = real(self, sim, node)
        medium = self.hosts.array.media[sim.core.trees[0].lun]
        found: list[SavedState] = []
        for _, block in sorted(medium.used(range(medium.blocks)).items()):
            record = decode(block)
            if record is not None and record.payload.startswith(MARK):
                found.append(self._kept[record.payload][0])
        return found[-4] if len(found) > 4 else newest

    patch.set(NestedLab, "_on_disk", on_disk)


NESTING: tuple[Mutant, ...] = (
    guest_node_does_not_wait_for_save,
    guest_node_loses_last_saves,
)


def find_nested_violation(mutant: Mutant | None, seed: int) -> str | None:
    """Run a nested seed with the mutant applied. Return the violation, or None if there is none."""
    with applied(mutant):
        verdict = run_nested(random_nested(seed, MINUTES), seed).verdict
    return verdict.broken or None
