"""The checkpoints of a VM, as the cluster database stores them (decision 0059).

A checkpoint has the VM's settings, and pins one layer of each of its disks. It has no memory, so a restored VM boots.
"""

from collections.abc import Container, Mapping
from typing import Final

from model.cluster.vm import Vm
from model.values import Value, replace

from .layers import NO_CHECKPOINT

MAX_CHECKPOINTS: Final = 50
"""The limit per VM, from "Plan for Hyper-V scalability in Windows Server" (Microsoft Learn)."""
MAX_CHECKPOINT_NAME: Final = 100


class Checkpoint(Value):
    """A VM at one instant.

    Attributes:
        id: The id of the order that took it, with which each disk pins a layer.
        parent: The id of the checkpoint from which the VM had continued, or 0.
        created_s: The operator's time in seconds since 1970, or 0 in the simulator.
        disks: The ids of the disks that the VM had.
        vm: The VM's settings and devices.
        holder: The holder of the hold with which the checkpoint ends, or "" if it stays.
    """

    id: int
    name: str
    parent: int = NO_CHECKPOINT
    created_s: int = 0
    disks: tuple[int, ...] = ()
    vm: Vm = Vm()
    holder: str = ""


class CheckpointTree(Value):
    """A VM's checkpoints, oldest first, and the id of the one from which the VM has continued, or 0."""

    checkpoints: tuple[Checkpoint, ...] = ()
    current: int = NO_CHECKPOINT

    @property
    def ids(self) -> tuple[int, ...]:
        """The ids of all checkpoints."""
        return tuple(checkpoint.id for checkpoint in self.checkpoints)

    @property
    def is_valid(self) -> bool:
        """Whether each checkpoint follows its parent and has a usable name. Check this for a tree from outside."""
        seen = {NO_CHECKPOINT}
        for checkpoint in self.checkpoints:
            if checkpoint.id in seen or checkpoint.parent not in seen or not checkpoint.name:
                return False
            seen.add(checkpoint.id)
        return self.current in seen

    def joined(self, other: CheckpointTree) -> CheckpointTree:
        """Return the tree with the checkpoints that another of the VM's disks has brought along."""
        by_id = {checkpoint.id: checkpoint for checkpoint in self.checkpoints}
        for new in other.checkpoints:
            if (known := by_id.get(new.id)) is not None:
                by_id[new.id] = replace(known, disks=tuple(dict.fromkeys((*known.disks, *new.disks))))
            elif any(old.name.lower() == new.name.lower() for old in by_id.values()):
                by_id[new.id] = replace(new, name=f"{new.name} ({new.id})")
            else:
                by_id[new.id] = new
        return CheckpointTree(tuple(by_id.values()), self.current or other.current)

    def of_disk(self, disk: int) -> CheckpointTree:
        """Return one disk's part of the checkpoints, which stays valid whatever becomes of the other disks."""
        tree = self.without([old.id for old in self.checkpoints if disk not in old.disks])
        return replace(tree, checkpoints=tuple(replace(old, disks=(disk,)) for old in tree.checkpoints))

    def without_disk(self, disk: int) -> CheckpointTree:
        """Return the tree without one disk's part, and without the checkpoints that had no other."""
        tree = self.without([old.id for old in self.checkpoints if old.disks == (disk,)])
        kept = []
        for old in tree.checkpoints:
            others = tuple(other for other in old.disks if other != disk)
            kept.append(replace(old, disks=others))
        return replace(tree, checkpoints=tuple(kept))

    def get(self, checkpoint_id: int) -> Checkpoint | None:
        """Return the checkpoint with this id, if there is one."""
        return next((checkpoint for checkpoint in self.checkpoints if checkpoint.id == checkpoint_id), None)

    def find(self, name: str) -> Checkpoint | None:
        """Return the checkpoint with this name, ignoring case, or the latest lasting one if `name` is empty."""
        for checkpoint in reversed(self.checkpoints):
            if checkpoint.name.lower() == name.lower() or not (name or checkpoint.holder):
                return checkpoint
        return None

    def common_ancestor(self, checkpoint_id: int) -> int:
        """Return the latest checkpoint from which both the VM and this checkpoint have continued, or 0.

        It may be that checkpoint itself. A restore keeps what was written before it.
        """
        parents = {checkpoint.id: checkpoint.parent for checkpoint in self.checkpoints}
        return common_ancestor(parents, self.current, checkpoint_id)

    def subtree(self, root: Checkpoint) -> tuple[Checkpoint, ...]:
        """Return a checkpoint and its descendants."""
        found = {root.id: root}
        for checkpoint in self.checkpoints:
            if checkpoint.parent in found:
                found[checkpoint.id] = checkpoint
        return tuple(found.values())

    def with_checkpoint(self, new: Checkpoint) -> CheckpointTree:
        """Return the tree after the VM has taken a checkpoint."""
        return CheckpointTree((*self.checkpoints, replace(new, parent=self.current)), new.id)

    def renamed(self, checkpoint_id: int, name: str) -> CheckpointTree:
        """Return the tree in which one checkpoint has another name."""
        checkpoints = (replace(old, name=name) if old.id == checkpoint_id else old for old in self.checkpoints)
        return replace(self, checkpoints=tuple(checkpoints))

    def without(self, removed: Container[int]) -> CheckpointTree:
        """Return the tree without some checkpoints. Their children get the nearest remaining ancestor."""
        successors = {NO_CHECKPOINT: NO_CHECKPOINT}
        kept = []
        for checkpoint in self.checkpoints:
            parent = successors[checkpoint.parent]
            if checkpoint.id in removed:
                successors[checkpoint.id] = parent
            else:
                successors[checkpoint.id] = checkpoint.id
                kept.append(replace(checkpoint, parent=parent))
        return CheckpointTree(tuple(kept), successors[self.current])


def common_ancestor(parents: Mapping[int, int], one: int, other: int) -> int:
    """Return the id of the latest checkpoint from which two checkpoints descend, or 0. It may be one of them."""
    ancestors = {NO_CHECKPOINT}
    while one not in ancestors:
        ancestors.add(one)
        one = parents.get(one, NO_CHECKPOINT)
    while other not in ancestors:
        other = parents.get(other, NO_CHECKPOINT)
    return other
