"""The virtual disks that a cluster has, and how `--erase` and `--disk` name them."""

import ntpath
import re
import shlex
from collections.abc import Collection, Iterable, Mapping
from typing import Final

import msgspec

from model.changes.keys import HOSTS
from model.changes.known_disks import DiskEntry
from model.cluster.definition import ClusterDefinition, Role, VirtualDisk
from model.cluster.identity import vhd_files, vhd_path
from model.errors import Exit, Failure
from model.values import Value
from model.vms.vm_settings import HARD_DRIVE

NEW_DISK: Final = "new"


class DiskChoices(Value):
    """What the user has said about disks.

    Attributes:
        erase: The disks that may be erased.
        answers: For the `entry_name` of an entry, in lower case, the disk that it stands for, or NEW_DISK.
    """

    erase: tuple[str, ...] = ()
    answers: Mapping[str, str] = msgspec.field(default_factory=dict)

    @staticmethod
    def parse(erase: Iterable[str], answers: Iterable[str]) -> DiskChoices:
        """Return the values of `--erase` and `--disk`. Raises Failure (USAGE)."""
        parsed: dict[str, str] = {}
        for answer in answers:
            entry, _, disk = answer.partition("=")
            if not entry or not disk or parsed.setdefault(entry.lower(), disk) != disk:
                remedy = f"write ENTRY=DISK or ENTRY={NEW_DISK}, once for each entry"
                raise Failure(Exit.USAGE, f"--disk {answer} is not valid", remedy)
        return DiskChoices(tuple(erase), parsed)

    def may_concern(self, cluster: str, found: Iterable[str]) -> bool:
        """Return True if a cluster may have one of the entries, or a disk besides those whose labels were `found`."""
        prefix = "" if cluster == HOSTS else f"{cluster.lower()}:"
        names_entry = any(entry.startswith(prefix) for entry in self.answers)
        labels = set(map(str.lower, found))
        return names_entry or any(name.lower() not in labels for name in self.erase)


class PresentDisk(Value):
    """A hard disk. `vm` is "" if it is detached. `label` is unique in the lab, as in "Volume1/DB/data.vhdx"."""

    disk: VirtualDisk
    vm: str
    file: str
    path: str
    label: str

    @property
    def id(self) -> int:
        return self.disk.id

    @property
    def name(self) -> str:
        """The name of its file."""
        return ntpath.basename(self.file)

    def is_in_folder_of(self, vm: str) -> bool:
        """Return True if it lies where a VM of this name is created or imported, as in "DB" or "DB+2"."""
        folder = self.file.partition("\\")[0]
        return re.sub(r"\+\d+$", "", folder).lower() == vm.lower()

    @property
    def erase_option(self) -> str:
        return f"--erase {shlex.quote(self.label)}"

    def is_named(self, text: str) -> bool:
        """Return True for its path, its label, or an end of either."""
        ending = "/" + text.replace("\\", "/").lower()
        return any(f"/{name}".replace("\\", "/").lower().endswith(ending) for name in (self.label, self.path))


class PresentDisks:
    """The hard disks and the VMs of a cluster at one moment."""

    def __init__(self, cluster: ClusterDefinition) -> None:
        self.cluster = cluster
        self.vms = {group.name: group for group in cluster.groups if not group.resources}
        self.by_id: dict[int, PresentDisk] = {}
        for user, disk, file in vhd_files(cluster):
            if user is not None and not disk.drive.startswith(HARD_DRIVE):
                continue
            vm = "" if user is None else user.name
            volume = cluster.volume_on(disk.lun)
            place = f"LUN{disk.lun}" if volume is None else volume.name
            label = f"{place}/{file}".replace("\\", "/")
            self.by_id[disk.id] = PresentDisk(disk, vm, file, vhd_path(cluster, disk, vm), label)
        self._by_place: dict[tuple[int, str], PresentDisk] = {
            (found.disk.lun, found.file.lower()): found for found in self.by_id.values()
        }

    def at(self, lun: int, file: str) -> PresentDisk | None:
        return self._by_place.get((lun, file.lower()))

    def of(self, vm: Role) -> list[PresentDisk]:
        return [self.by_id[disk.id] for disk in vm.disks if disk.id in self.by_id]


def entry_name(cluster: str, entry: DiskEntry) -> str:
    """Return how `--disk` names an entry."""
    return str(entry) if cluster == HOSTS else f"{cluster}:{entry}"


def disk_option(cluster: str, entry: DiskEntry, disk: str) -> str:
    return "--disk " + shlex.quote(f"{entry_name(cluster, entry)}={disk}")


def require_one_disk(name: str, labels: Collection[str]) -> None:
    """Raise Failure (USAGE) if a name that the user gave fits several disks."""
    if len(labels) > 1:
        remedy = f"name each that you mean: {', '.join(labels)}"
        raise Failure(Exit.USAGE, f"{name} is not one disk", remedy, code="edit-refused")
