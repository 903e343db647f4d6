"""The drives of one QEMU: a device and an NBD export for each of the VM's disks.

A drive keeps its PCI slot for as long as the guest runs, also in a migration or a saved state. Only the guest can
release a slot. Until it does, a detached disk remains as a drive whose requests fail, as after a surprise removal.
Only virtio disks change while the guest runs; SATA disks, the DVD and the flash chip for UEFI variables do not.
"""

import asyncio
import itertools
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, TypeAlias

from model.cluster.definition import MAX_REAL_DISKS
from model.cluster.guest_setup import SATA
from model.cluster.vocabulary import BLOCK_BYTES
from model.values import Value
from model.vms.real_machine import RealMachine
from node.core.disk.interface import ReadDisk, Transferred, WriteDisk
from node.vm.disk_requests import DiskRequests
from node.vm.nbd import NbdServer
from runtime.process import qemu

PCI_SLOTS: Final = range(32 - MAX_REAL_DISKS, 32)
"""QEMU gives the lower slots to the other devices. With SATA, these stand for the ports of one controller."""
FLASH_SLOT: Final = 0
DVD_SLOT: Final = 1
SLOTS: Final = (FLASH_SLOT, DVD_SLOT, *PCI_SLOTS)
DETACHED: Final = -2
"""In place of a disk's id. The core rejects every request for it."""

ExecuteQmp: TypeAlias = Callable[[str, Mapping[str, object]], Awaitable[Any]]


class QemuError(Exception):
    """QEMU refused a command, did not reply in time, or has exited."""


class PluggedDrive(Value):
    """A drive as the guest knows it: one of SLOTS, and its disk's id and size."""

    slot: int
    disk: int
    sectors: int


def drives_at_boot(machine: RealMachine, disks: Sequence[tuple[int, int]]) -> tuple[PluggedDrive, ...]:
    """Return the drives for these ids and sizes, in order. Raises QemuError if there are too many."""
    free = list(PCI_SLOTS)
    drives = []
    for disk, sectors in disks:
        if disk == machine.firmware_disk:
            drives.append(PluggedDrive(FLASH_SLOT, disk, qemu.UEFI_VARIABLES_BYTES // BLOCK_BYTES))
        elif disk == machine.dvd_disk:
            drives.append(PluggedDrive(DVD_SLOT, disk, sectors))
        elif free:
            drives.append(PluggedDrive(free.pop(0), disk, sectors))
        else:
            raise QemuError(f"a real VM can have at most {len(PCI_SLOTS)} disks; detach some")
    return tuple(drives)


def _blank_flash() -> DiskRequests:
    """Return a disk that reads as zeros and rejects writes.

    QEMU reads its flash when it starts, but the target of a migration may not use the disks yet. The stream has the
    real contents.
    """

    def reply(request: ReadDisk | WriteDisk) -> None:
        data = bytes(request.blocks * BLOCK_BYTES) if isinstance(request, ReadDisk) else None
        asyncio.get_running_loop().call_soon(requests.complete, Transferred(request.ticket, data))

    requests = DiskRequests(reply)
    return requests


@dataclass(slots=True)
class _DriveExport:
    """An export. QEMU reaches it through the block node `name`."""

    name: str
    server: NbdServer


class QemuDrives:
    """The drives and their exports. A migration holds `lock`, so that they do not change meanwhile."""

    def __init__(self, machine: RealMachine, folder: Path, execute: ExecuteQmp) -> None:
        self.lock = asyncio.Lock()
        self._machine = machine
        self._folder = folder
        self._execute = execute
        self._exports: dict[int, _DriveExport] = {}  # by slot
        self._numbers = itertools.count()
        self._requests: DiskRequests | None = None
        self._closed = False

    @property
    def busy(self) -> bool:
        """Whether QEMU may be waiting for the array."""
        return self._requests is not None and self._requests.busy

    @property
    def plugged(self) -> tuple[PluggedDrive, ...]:
        """The drives that another QEMU needs in order to continue this guest."""
        return tuple(
            PluggedDrive(slot, export.server.disk, export.server.size_bytes // BLOCK_BYTES)
            for slot, export in self._exports.items()
        )

    def prepare(self, drives: Sequence[PluggedDrive]) -> list[str]:
        """Open the exports, and return the arguments for a QEMU with these drives. Raises OSError or Failure."""
        arguments = ["-device", "ich9-ahci,id=sata"] if self._machine.setup.disk_bus == SATA else []
        for drive in drives:
            export = self._exports[drive.slot] = self._export(drive)
            arguments += ["-blockdev", _option_list(self._nbd_node(export))]
            arguments += ["-blockdev", _option_list(_raw_node(drive.slot, export))]
            arguments += self._device_arguments(drive)
        return arguments

    def attach(self, requests: DiskRequests) -> None:
        """Pass QEMU's requests to the VM's core from now on. Until then they wait."""
        self._requests = requests
        for export in self._exports.values():
            export.server.attach(requests)

    async def follow(self, disks: Sequence[tuple[int, int]]) -> None:
        """Unplug, grow and plug drives until the guest has these ids and sizes. Raises QemuError or OSError."""
        wanted = dict(disks)
        async with self.lock:
            for drive in self.plugged:
                sectors = wanted.pop(drive.disk, None)
                if sectors is None and drive.disk != DETACHED:
                    self._exports[drive.slot].server.disk = DETACHED
                    await self._execute("device_del", {"id": _device_id(drive.slot)})
                elif sectors is not None and sectors != drive.sectors and drive.slot != FLASH_SLOT:
                    await self._grow(PluggedDrive(drive.slot, drive.disk, sectors))
            for disk, sectors in wanted.items():
                await self._plug(disk, sectors)

    async def ejected(self, device: str) -> None:
        """Free the slot of a device that the guest has released. Raises QemuError."""
        async with self.lock:
            slot = next((slot for slot in self._exports if _device_id(slot) == device), None)
            if slot is not None:
                await self._execute("blockdev-del", {"node-name": _raw_name(slot)})
                await self._remove(self._exports.pop(slot))

    def close(self) -> None:
        """Close all exports."""
        self._closed = True
        for export in self._exports.values():
            export.server.close()

    def _device_arguments(self, drive: PluggedDrive) -> list[str]:
        if drive.slot == FLASH_SLOT:
            code, _ = qemu.uefi_files()
            node = f"driver=file,node-name=uefi,read-only=on,filename={qemu.option(code)}"
            return ["-blockdev", node, "-machine", f"pflash0=uefi,pflash1={_raw_name(FLASH_SLOT)}"]
        device = _device(drive, self._machine.setup.disk_bus)
        if drive.disk in self._machine.boot_order:
            device["bootindex"] = self._machine.boot_order.index(drive.disk)
        return ["-device", _option_list(device)]

    async def _plug(self, disk: int, sectors: int) -> None:
        slot = next((slot for slot in PCI_SLOTS if slot not in self._exports), None)
        if slot is None:
            raise QemuError("no PCI slot is free, because the guest has not released its detached disks")
        drive = PluggedDrive(slot, disk, sectors)
        export = self._exports[slot] = self._export(drive)
        await self._execute("blockdev-add", self._nbd_node(export))
        await self._execute("blockdev-add", _raw_node(slot, export))
        await self._execute("device_add", _device(drive, self._machine.setup.disk_bus))

    async def _grow(self, drive: PluggedDrive) -> None:
        """Put a larger export under a drive, because NBD cannot change a size. `block_resize` tells the guest."""
        old = self._exports[drive.slot]
        new = self._exports[drive.slot] = self._export(drive)
        try:
            await self._execute("blockdev-add", self._nbd_node(new))
            await self._execute("blockdev-reopen", {"options": [_raw_node(drive.slot, new)]})
            await self._execute("block_resize", {"node-name": _raw_name(drive.slot), "size": new.server.size_bytes})
        finally:
            await self._remove(old)

    def _export(self, drive: PluggedDrive) -> _DriveExport:
        if self._closed:
            raise QemuError("QEMU has exited")
        name = f"export{next(self._numbers)}"
        server = NbdServer(self._folder / name, drive.disk, drive.sectors * BLOCK_BYTES)
        if self._requests is not None:
            server.attach(self._requests)
        elif drive.slot == FLASH_SLOT:
            server.attach(_blank_flash())
        return _DriveExport(name, server)

    async def _remove(self, export: _DriveExport) -> None:
        try:
            await self._execute("blockdev-del", {"node-name": export.name})
        finally:
            export.server.close()
        if not self._closed:
            (self._folder / export.name).unlink()

    def _nbd_node(self, export: _DriveExport) -> dict[str, object]:
        server = {"type": "unix", "path": str(self._folder / export.name)}
        return {"driver": "nbd", "server": server, "node-name": export.name}


def _device_id(slot: int) -> str:
    return f"drive{slot}"


def _raw_name(slot: int) -> str:
    return f"disk{slot}"


def _raw_node(slot: int, export: _DriveExport) -> dict[str, object]:
    return {"driver": "raw", "node-name": _raw_name(slot), "file": export.name}


def _device(drive: PluggedDrive, bus: str) -> dict[str, object]:
    if drive.slot == DVD_SLOT:
        return {"driver": "ide-cd", "drive": _raw_name(DVD_SLOT), "bus": "ide.0"}
    # Neither kind offers TRIM, because a layer cannot give sectors back.
    if bus == SATA:
        model = {"driver": "ide-hd", "bus": f"sata.{PCI_SLOTS.index(drive.slot)}", "discard_granularity": 0}
    else:
        model = {"driver": "virtio-blk-pci", "addr": f"{drive.slot:#x}", "discard": False}
    on_error = "stop" if drive.slot == PCI_SLOTS[0] else "report"  # the first disk is never detached from a guest
    return {
        **model,
        "id": _device_id(drive.slot),
        "drive": _raw_name(drive.slot),
        "serial": str(drive.disk),
        "werror": on_error,
        "rerror": on_error,
        "cyls": 16383,  # without a geometry, QEMU would read block 0 before the disk is fenced
        "heads": 16,
        "secs": 63,
    }


def _option_list(options: Mapping[str, object], prefix: str = "") -> str:
    """Return the arguments of a QMP command in the syntax of the command line."""
    parts = []
    for key, value in options.items():
        if isinstance(value, Mapping):
            parts.append(_option_list(value, f"{prefix}{key}."))
        else:
            parts.append(f"{prefix}{key}={qemu.option('off' if value is False else value)}")
    return ",".join(parts)
