"""Checks that no VM, volume or disk has the identity of a removed one, and that a volume keeps a folder of its own."""

from typing import TYPE_CHECKING

from .exemptions import ExcusingWorld, Exemption

if TYPE_CHECKING:
    from node.core.database.database import Database


class IdentityChecker:
    """Follows the layouts of one force epoch. Forced quorum may rightly bring back a removed object."""

    def __init__(self, world: ExcusingWorld) -> None:
        self._violation = world.violation
        self._excuses = world.excuses
        self._epoch = 0
        self._present: set[tuple[str, int]] = set()
        self._removed: set[tuple[str, int]] = set()
        self._folders: dict[tuple[int, int], str] = {}

    def follow(self, database: Database) -> None:
        """Check the newest layout."""
        layout = database.layout
        present: set[tuple[str, int]] = {(f"LUN {disk.lun}", disk.id) for disk in layout.disks}
        present |= {(group.name, group.id) for group in layout.groups}
        present |= {(f"LUN {volume.lun}", volume.id) for volume in layout.volumes}
        is_new_epoch = database.epoch != self._epoch
        reused = present & self._removed
        if reused and not self._excuses(Exemption.RESTORED_IDENTITY, when=is_new_epoch):
            raise self._violation(f"{min(reused)[0]} has the id of a removed object with that name")
        if is_new_epoch:
            self._epoch, self._present, self._removed = database.epoch, present, set()
        self._present, self._removed = present, self._removed | (self._present - present)
        if len({volume.folder.lower() for volume in layout.volumes}) < len(layout.volumes):
            raise self._violation("two volumes have the same folder")
        in_use = [volume for volume in layout.volumes if database.disks.users(volume.lun)]
        for volume in in_use:  # an operator may rename the folder of any other
            if self._folders.get((volume.lun, volume.id), volume.folder) != volume.folder:
                raise self._violation(f"the folder of {volume.name} changed to {volume.folder}")
        self._folders = {(volume.lun, volume.id): volume.folder for volume in in_use}
