"""Reads the virtual disks of a lab file's VMs, and gives them consecutive extents on their volumes."""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Final

from model.cluster.definition import EXTENT_BLOCKS, MAX_REAL_DISKS, Extent, VirtualDisk, VolumeDefinition
from model.cluster.vocabulary import BLOCK_BYTES, FIRST_EXTENT, MAX_LUN_BLOCKS, MAX_LUN_BYTES, LunId
from model.formats.suggestions import suggest
from model.formats.toml_reader import Table
from model.formats.wording import format_size
from model.storage.layers import HEADER_BLOCKS
from model.values import replace
from model.vms.vm_settings import with_data_disk

from .lab import LabLun, LabVm
from .storage import NO_LUN, check_lun_exists, read_own_lun, read_size, vm_noun

MIN_VHD_BYTES: Final = 128 << 10
MAX_DATA_DISKS: Final = 64
"""The number of locations on one SCSI controller."""


class VmDiskReader:
    """Places the disks of one cluster's VMs, in the order of the lab file."""

    def __init__(
        self, top: Table, volumes: Mapping[str, VolumeDefinition], luns: Sequence[LabLun], witness: LunId | None
    ) -> None:
        self._top = top
        self._volumes = volumes
        self._witness = witness
        self._capacity = {lun.id: lun.blocks for lun in luns}
        self._next_block: dict[LunId, int] = {}
        self._fixed = Counter[LunId]()
        self._lun_users: dict[LunId, tuple[str, Table]] = {}

    def read(self, table: Table, vm: LabVm) -> LabVm:
        """Return a VM with all its disks."""
        role = replace(vm.role, disk=self._disk(table, vm.name, vm.role.disk.lun))
        unsized = []
        for disk_table in table.tables("disk") if "disk" in table.keys else ():
            disk = self._data_disk(disk_table, vm.name)
            role = with_data_disk(role, disk)
            if disk.extent is not None and "size" not in disk_table:
                unsized.append(disk.lun)
        for name in table.get("other_volumes") if "other_volumes" in table.keys else ():
            if name != table.get("volume"):
                disk = self._on_volume(table, "other_volumes", name, vm.name, blocks=EXTENT_BLOCKS, dynamic=False)
                role = with_data_disk(role, disk)
                unsized.append(disk.lun)
        limit = MAX_DATA_DISKS if vm.image is None else MAX_REAL_DISKS - 1
        if len(role.data_disks) > limit:
            table.error(None, f"VM {vm.name!r} has {len(role.data_disks)} further disks", f"use at most {limit}")
        if len({(disk.lun, disk.file_of(vm.name).lower()) for disk in role.disks}) < len(role.disks):
            table.error(None, f"two disks of VM {vm.name!r} have the same path", "give each disk its own name")
        return replace(vm, role=role, unsized_luns=tuple(unsized))

    def _data_disk(self, table: Table, vm: str) -> VirtualDisk:
        lun = read_own_lun(self._top, table, "the disk")
        if lun is not None and "volume" in table:
            table.error("lun", "the disk has both a volume and a LUN", "set either volume or lun")
        elif lun is not None and lun == self._witness:
            table.error("lun", f"LUN {lun} is in use by the witness", "give the disk its own LUN")
        disk = self._disk(table, vm, NO_LUN if lun is None else lun)
        name = table.get("name")
        return replace(disk, file=f"{vm}\\{name}" if name else "")

    def _disk(self, table: Table, vm: str, lun: LunId) -> VirtualDisk:
        volume = table.get("volume")
        if volume is not None:
            blocks = HEADER_BLOCKS + read_size(table, MIN_VHD_BYTES, MAX_LUN_BYTES) // BLOCK_BYTES
            return self._on_volume(table, "volume", volume, vm, blocks=blocks, dynamic=table.get("dynamic_disk"))
        if "size" in table:
            table.error("size", "a disk without `volume` has the size of its own LUN", "remove size, or set volume")
        if table.get("dynamic_disk"):
            table.error("dynamic_disk", "a disk on its own LUN is fixed", "remove dynamic_disk, or set volume")
        if lun != NO_LUN:
            self._check_own_lun(table, f"{vm_noun(self._top)} {vm!r}", lun)
        return VirtualDisk(lun)

    def _on_volume(self, table: Table, key: str, name: str, vm: str, *, blocks: int, dynamic: bool) -> VirtualDisk:
        if name not in self._volumes:
            remedy = (
                "guest clusters have no shared volumes, so set lun instead" if self._top.path else "add a [[volume]]"
            )
            table.error(key, f"there is no volume {name!r}", suggest(name, self._volumes) or remedy)
            return VirtualDisk(NO_LUN)
        lun = self._volumes[name].lun
        extent = Extent(self._next_block.get(lun, FIRST_EXTENT), blocks)
        self._next_block[lun] = extent.end
        self._fixed[lun] += 0 if dynamic else blocks
        needed = 1 + self._fixed[lun]  # with the label; the LUN grows for the catalog
        text = f"VM {vm!r} does not fit on volume {name!r}"
        if extent.end > MAX_LUN_BLOCKS:
            table.error(key, text, "its disks may add up to 64 TiB, so use another volume")
        elif needed > self._capacity.get(lun, needed):
            table.error(key, text, f"enlarge LUN {lun} to at least {format_size(needed * BLOCK_BYTES)}")
        elif self._fixed[lun] > self._volumes[name].blocks:
            table.error(key, f"the fixed disk of {text}", "enlarge the volume, or set dynamic_disk = true")
        return VirtualDisk(lun, extent, dynamic)

    def _check_own_lun(self, table: Table, user: str, lun: LunId) -> None:
        check_lun_exists(self._top, table, user, lun, self._capacity)
        for name, volume in self._volumes.items():
            if volume.lun == lun:
                table.error("lun", f"LUN {lun} is in use by volume {name!r}", f'set volume = "{name}" instead')
        other, first = self._lun_users.setdefault(lun, (user, table))
        if first is not table:
            remedy = f"give each {vm_noun(self._top)} its own LUN, because reservations are per LUN"
            line = self._top.report.line((*first.path, "lun"))
            table.error("lun", f"LUN {lun} is in use by {other} (line {line})", remedy)
