"""Writes the LUNs and volumes of an imported lab."""

from collections.abc import Iterable
from typing import Final

from model.cluster.vocabulary import MAX_LUN_BYTES, MAX_LUNS
from model.formats.wording import format_size

from . import remarks
from .draft import Draft, Value
from .names import Names

GIB: Final = 1 << 30
OTHER_STORAGE: Final = "Other storage"


class ImportedVolumes:
    """Numbers the LUNs, and writes each volume when it is first used. Every volume has room for `vms` small disks."""

    def __init__(self, draft: Draft, names: Names, vms: int) -> None:
        self._draft = draft
        self._names = names
        self._min_size = vms << 22
        self._luns = 0
        self._written: set[str] = set()

    def __contains__(self, real: str) -> bool:
        return real.lower() in self._written

    @property
    def has_free_lun(self) -> bool:
        """False if only the LUN for OTHER_STORAGE is left."""
        return self._luns < MAX_LUNS - 2

    def add_lun(self, size: int = GIB, comment: str = "") -> int:
        """Write a LUN of about `size` bytes, and return its id."""
        self._luns += 1
        size = min(max(size // GIB, 1) * GIB, MAX_LUN_BYTES)
        self._draft.table("[[lun]]", {"id": self._luns, "size": format_size(size)}, [comment] if comment else [])
        return self._luns

    def name_of(self, real: str, size: int = 0, *, failed: bool = False) -> str:
        """Return the lab's name for a volume, and write the volume if it is new."""
        if real not in self:
            if not self.has_free_lun and real != OTHER_STORAGE:
                self._draft.remark(remarks.TOO_MANY_VOLUMES)
                return self.name_of(OTHER_STORAGE)
            self._written.add(real.lower())
            lun = self.add_lun(max(size or 1024 * GIB, self._min_size))
            self._draft.table(
                "[[volume]]", {"name": self._names.of("Volume", real), "lun": lun, "failed": failed or ""}
            )
        return self._names.of("Volume", real)

    def of_vm(self, real: Iterable[str]) -> dict[str, Value]:
        """Return the keys of a [[vm]] whose disks are on these volumes. There must be at least one."""
        first, *others = dict.fromkeys(map(self.name_of, real))
        return {"volume": first, "other_volumes": others}
