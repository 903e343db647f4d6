"""Gives the contents of a LUN from another lab, or of a copied LUN, ids that cannot clash with this lab's.

A new id depends only on the old lab and the old id. The disks and checkpoints of a VM that spans several LUNs therefore
still belong together, and an interrupted attempt can be repeated.
"""

import hashlib
from typing import Final

from model.cluster.definition import FIRST_DRIVE, Role, VirtualDisk
from model.cluster.vm import Vm
from model.cluster.vocabulary import LunId
from model.values import Value, replace

from .catalog import MAX_ID, ListedDisk
from .catalog_format import Label, lab_signature
from .checkpoints import CheckpointTree
from .layers import LayerTree

_FIRST_ID: Final = MAX_ID // 2
"""Above every token, and above the id of every disk of a lab file."""


def label_of_copy(label: Label) -> Label:
    """Return a label that is foreign in every lab. Two labs in containers have one id if they have one name."""
    return replace(label, lab=lab_signature(f"a copy from {label.lab.hex()}"))


def is_translated(disk_id: int) -> bool:
    """Return True for the id of a disk that came on a foreign or copied LUN."""
    return disk_id >= _FIRST_ID


class NewSignature(Value):
    """The translation of what the lab with the signature `old_lab` wrote, for use as `lun`."""

    old_lab: bytes
    lun: LunId

    def translate(self, listed: ListedDisk) -> ListedDisk:
        """Return a disk that `is_here` with its new ids."""
        old = listed.entry
        vm = old.vm
        if vm is None and old.disk.image:  # booting it needs the consent that a registration asks for
            system = Vm(image=old.disk.image, ports=old.disk.ports, setup=old.disk.setup)
            vm = Role("Recovered", replace(old.disk, drive=FIRST_DRIVE), vm=system)
        entry = replace(
            old,
            order=old.order if listed.tree is None else 0,
            disk=self._disk(old.disk),
            checkpoints=self._checkpoints(old.checkpoints),
            vm=None if vm is None else self._vm(vm),
        )
        return ListedDisk(entry, None if listed.tree is None else self._tree(listed.tree))

    def _id(self, old: int) -> int:
        digest = hashlib.blake2b(str(old).encode(), key=self.old_lab, digest_size=8).digest()
        return _FIRST_ID + int.from_bytes(digest) % _FIRST_ID if old else 0

    def _disk(self, disk: VirtualDisk) -> VirtualDisk:
        return replace(disk, lun=self.lun, serial=self._id(disk.id))

    def _vm(self, vm: Role) -> Role:
        return replace(vm.with_disks(map(self._disk, vm.disks)), first_key=f"{vm.name}/{self._id(vm.disk.id)}")

    def _checkpoints(self, tree: CheckpointTree) -> CheckpointTree:
        checkpoints = tuple(
            replace(old, id=self._id(old.id), parent=self._id(old.parent), disks=tuple(map(self._id, old.disks)))
            for old in tree.checkpoints
        )
        return CheckpointTree(checkpoints, self._id(tree.current))

    def _tree(self, tree: LayerTree) -> LayerTree:
        layers = tuple(replace(layer, checkpoint=self._id(layer.checkpoint)) for layer in tree.layers)
        return replace(
            tree,
            disk=self._id(tree.disk),
            lun=self.lun,
            layers=layers,
            generation=tree.generation + 1,
            order=0,
            restored=True,  # as after an import, the fencing tokens on the disk mean nothing here
            saved=None,
        )
