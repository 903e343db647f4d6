"""Finds out what a LUN holds, before anything is written to it."""

from collections.abc import Callable
from enum import Enum

from model.cluster.resources import SERVICE_MAGIC
from model.cluster.vocabulary import WITNESS_MAGIC
from model.formats.counts import count
from model.formats.wording import listed
from model.storage.catalog import CatalogError, ListedDisk
from model.storage.catalog_format import LABEL_LBA, read_lun
from model.values import Value


class LunKind(Enum):
    """What a LUN holds. Each value continues a sentence that begins with the LUN."""

    BLANK = "is blank"
    VOLUME = "holds a shared volume"
    DISK = "holds a virtual disk"
    VACATED = "was the disk of a VM"
    WITNESS = "holds a disk witness"
    ROLE = "holds the data of a role"
    UNREADABLE = "has a catalog that cannot be read"
    OTHER = "holds data, but no catalog"


class LunSurvey(Value):
    """A LUN's kind, the virtual disks that are on it, and the CatalogError's message if it is UNREADABLE."""

    kind: LunKind
    disks: tuple[ListedDisk, ...] = ()
    problem: str = ""
    volume_name: str = ""

    @property
    def may_become_witness(self) -> bool:
        """Whether a witness would overwrite nothing but an earlier witness."""
        return self.kind in (LunKind.BLANK, LunKind.WITNESS)

    def describe(self) -> str:
        """Return the rest of a sentence that begins with the LUN."""
        if not self.disks:
            return self.problem or self.kind.value
        files = listed([disk.entry.disk.file for disk in self.disks])
        volume = "a shared volume with " if self.kind is LunKind.VOLUME else ""
        return f"holds {volume}{count(len(self.disks), 'virtual disk')} ({files})"


def survey_lun(read: Callable[[int, int], bytes], holds_data: Callable[[], bool]) -> LunSurvey:
    """Return what a LUN holds. `read` is as for `read_lun`, and `holds_data` tells whether any block is not zeros."""
    try:
        contents = read_lun(read)
    except CatalogError as error:
        return LunSurvey(LunKind.UNREADABLE, problem=str(error))
    if contents is None:
        first_block = read(LABEL_LBA, 1)
        if first_block.startswith(WITNESS_MAGIC):
            return LunSurvey(LunKind.WITNESS)
        if first_block.startswith(SERVICE_MAGIC):
            return LunSurvey(LunKind.ROLE)
        return LunSurvey(LunKind.OTHER if holds_data() else LunKind.BLANK)
    disks = tuple(disk for disk in contents.disks if disk.is_here)
    if contents.label.shared:
        return LunSurvey(LunKind.VOLUME, disks, volume_name=contents.catalog.name)
    return LunSurvey(LunKind.DISK if disks else LunKind.VACATED, disks)
