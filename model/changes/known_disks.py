"""What a lab remembers about the disk that each entry of its file stands for (decision 0087)."""

import ntpath
from collections import Counter

import msgspec

from model.cluster.vocabulary import LunId
from model.lab.lab import LabVm
from model.values import Value

from .version import ImageFile, is_default_name


class DiskEntry(Value):
    """The place in a lab file that describes one disk: a VM's table, or with `name` one of its further disks."""

    vm: str
    name: str = ""

    @property
    def key(self) -> tuple[str, ...]:
        """Its `LabKey`, without the cluster's name."""
        return ("vm", self.vm, "disk", self.name) if self.name else ("vm", self.vm)

    @property
    def is_numbered(self) -> bool:
        """Whether it has the name of an unnamed disk, which means nothing once the entry has left the file."""
        return is_default_name(self.name, self.vm)

    def __str__(self) -> str:
        return f"{self.vm}/{self.name}" if self.name else self.vm


class DiskShape(Value):
    """What an entry says about its disk. `blocks` includes the footer, and is 0 if the LUN or the image decides."""

    lun: LunId
    on_volume: bool
    blocks: int
    dynamic: bool


class DeclaredDisk(Value):
    """An entry of one version of the file. `file` is the path that a new lab gives the disk, below its LUN's root."""

    entry: DiskEntry
    shape: DiskShape
    file: str


class RememberedDisk(Value, kw_only=True):
    """A disk that the lab has seen, or that an edit is about to create.

    Attributes:
        id: Its `VirtualDisk.id`, or 0 if that is not known yet.
        file: Its path below its LUN's root when it was last seen. A copy of the LUN keeps that, but not the id.
        entry: The entry that it stands for, also after that has left the file. None if there is none.
        former_entries: Those that it has stood for, oldest first.
        shape: What its entry last said.
        sizes: Every `DiskShape.blocks` that was applied to it. A return to one of them is a revert.
        planned_file: Where an unfinished edit creates it, on the LUN of `shape`.
        added_to: The VM to which an operator has attached it.
        image: The image that it was made from.
        awaits_image: That image has not been copied yet.
    """

    id: int = 0
    file: str = ""
    entry: DiskEntry | None = None
    former_entries: tuple[DiskEntry, ...] = ()
    shape: DiskShape | None = None
    sizes: tuple[int, ...] = ()
    planned_file: str = ""
    added_to: str = ""
    image: ImageFile | None = None
    awaits_image: bool = False

    @property
    def entries(self) -> tuple[DiskEntry, ...]:
        """The former entries and the present one."""
        return self.former_entries if self.entry is None else (*self.former_entries, self.entry)


class RememberedStorage(Value):
    """One cluster's disks, and the blocks that the file has ever given each "lun N" and "volume N"."""

    disks: tuple[RememberedDisk, ...] = ()
    sizes: dict[str, tuple[int, ...]] = msgspec.field(default_factory=dict)


def declared_disks(vm: LabVm) -> list[DeclaredDisk]:
    """Return the entries of a VM, in the order of its drives."""
    uses_of_name = Counter(ntpath.basename(disk.file) for disk in vm.role.data_disks)
    found = []
    for disk in vm.role.disks:
        on_volume = disk.extent is not None
        name = ntpath.basename(disk.file)
        blocks = disk.blocks
        if disk is vm.role.disk:
            name = ""
            if vm.image is not None:
                blocks = blocks + 1 if vm.size_given and on_volume else 0
        elif uses_of_name[name] > 1:
            name += f"@{disk.lun}"
        shape = DiskShape(disk.lun, on_volume, blocks, disk.dynamic)
        found.append(DeclaredDisk(DiskEntry(vm.name, name), shape, disk.file_of(vm.name)))
    return found
