"""How each LUN is partitioned and formatted. This is a record for scripts: nothing is written to the LUN."""

from typing import Final

import msgspec

from model.formats import upgrades
from model.lab.windows import Windows, setting
from model.values import Value, replace

from .view import WindowsView

RAW: Final = "RAW"
DEFAULT_ALLOCATION_UNIT: Final = 4096
_KIND: Final = "disk_setup"


class DiskSetup(Value):
    """A disk with at most one partition, which fills it. `online_on` applies only outside the cluster."""

    style: str = RAW
    has_partition: bool = False
    drive_letter: str | None = None
    file_system: str = ""
    label: str = ""
    allocation_unit: int = DEFAULT_ALLOCATION_UNIT
    online_on: tuple[str, ...] = ()

    def formatted(self) -> DiskSetup:
        """Return the setup with the defaults for all steps that are left, as a disk of the cluster has it."""
        style = "GPT" if self.style == RAW else self.style
        return replace(self, style=style, has_partition=True, file_system=self.file_system or "NTFS")


def setup_of(view: WindowsView, lun: int) -> DiskSetup:
    """Return what scripts have made of a LUN, or else what the lab file says."""
    stored = view.changes.get(_KIND, {}).get(str(lun))
    if stored is not None:
        return upgrades.load(DiskSetup, msgspec.json.encode(stored))
    return DiskSetup().formatted() if lun in setting(view.declared, "formatted_luns") else DiskSetup()


def store(view: WindowsView, lun: int, setup: DiskSetup) -> None:
    """Replace the setup of a LUN for all hosts."""
    with view.lab.driver.host_data.changing() as changes:
        changes.setdefault(_KIND, {})[str(lun)] = msgspec.to_builtins(setup)


def stored_letters(changes: Windows) -> dict[int, str]:
    """Return the drive letters that scripts have given to LUNs."""
    return {int(lun): setup["drive_letter"] for lun, setup in changes.get(_KIND, {}).items() if setup["drive_letter"]}
