"""The Virtual Machine resource type: a QEMU guest with exclusive use of its group's disk.

The boot image is written once, to a blank disk. After that only the guest writes to the disk.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Final

from model.cluster.vocabulary import BLOCK_BYTES
from node.rhs.lun import DiskGone, LunDevice
from node.rhs.types import CannotRun

from .qemu import CannotStart, Hardware, QemuProcess

SHUT_DOWN_S: Final = 10.0
"""Time for the guest to react to the power button. A minimal guest ignores it."""
CHUNK_BYTES: Final = 1 << 20
"""Chunk size for copying an image."""


class VirtualMachine:
    """A QEMU guest as a cluster resource.

    Its properties are `image` (written to a blank disk), `memory_mb` and `serial_file` (receives serial output; the
    group's fencing token is appended to the name).
    """

    def __init__(self, properties: Mapping[str, str]) -> None:
        self._disk = properties["disk"]
        self._image = properties.get("image", "")
        serial = properties.get("serial_file", "")
        if serial:  # a frozen earlier instance must not write to this instance's file
            serial += f".{properties.get('fencing_token', '0')}"
        self._hardware = Hardware(self._disk, int(properties.get("memory_mb", "64")), Path(serial) if serial else None)
        self._machine: QemuProcess | None = None

    @property
    def pid(self) -> int:
        """QEMU's process id, or 0 before the resource is brought online."""
        return 0 if self._machine is None else self._machine.pid

    def online(self) -> None:
        """Power on the guest. Raises CannotRun, without starting QEMU, if the disk does not respond."""
        try:
            lun = LunDevice(self._disk)
            try:
                if self._image:
                    write_image(Path(self._image), lun, lun.blocks)
            finally:
                lun.close()
            self._machine = QemuProcess("guest", self._hardware)
        except (DiskGone, CannotStart, OSError) as error:
            raise CannotRun(str(error)) from None

    def offline(self) -> None:
        """Shut down the guest, or kill QEMU if the guest does not react."""
        if self._machine is not None:
            self._machine.shut_down(SHUT_DOWN_S)

    def terminate(self) -> None:
        """Kill QEMU."""
        if self._machine is not None:
            self._machine.kill()

    def looks_alive(self) -> bool:
        """Return True if QEMU is running."""
        return self._machine is not None and self._machine.is_running()

    def is_alive(self) -> bool:
        """Return True if the guest is running. Raises CannotRun otherwise, for example after a refused write."""
        if self._machine is None or not self._machine.is_running():
            raise CannotRun("QEMU has exited")
        status = self._machine.status()
        if status != "running":
            raise CannotRun(f"the guest is not running: {status or 'QEMU is not responding'}")
        return True


def write_image(image: Path, lun: LunDevice, max_blocks: int) -> None:
    """Write an image to the disk if block 0 is blank. Raises CannotRun if it exceeds `max_blocks`.

    Block 0 is written last, so a non-blank block 0 implies a complete image.
    """
    if any(lun.read(0, 1)):
        return
    size = image.stat().st_size
    if size > max_blocks * BLOCK_BYTES:
        raise CannotRun(f"{image} is {size} bytes, but only {max_blocks * BLOCK_BYTES} fit on the disk")
    with image.open("rb") as file:
        first = file.read(BLOCK_BYTES).ljust(BLOCK_BYTES, b"\0")
        at = 1
        while data := file.read(CHUNK_BYTES):
            data += bytes(-len(data) % BLOCK_BYTES)
            lun.write(at, data)
            at += len(data) // BLOCK_BYTES
    lun.write(0, first)
