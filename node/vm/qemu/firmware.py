"""A real VM's firmware: its first UEFI variables, and its report that nothing boots (decision 0063).

Sources: UEFI Specification 2.10, 3.1.3 (load options) and 10.3.5.4 (file paths); EDK II, VariableFormat.h.
"""

import re
import struct
from typing import Final
from uuid import UUID

from model.cluster.vocabulary import BLOCK_BYTES
from node.vm.disk_requests import DiskRequests
from runtime.process import qemu

from .drives import QemuError

BIOS_LOG: Final = "bios"
BIOS_ARGUMENTS: Final = (
    "-chardev",
    f"ringbuf,id={BIOS_LOG}",
    "-device",
    f"isa-debugcon,iobase=0x402,chardev={BIOS_LOG}",
)
"""SeaBIOS writes its messages to this port. OVMF writes them to the serial console."""
WATCHED_BYTES: Final = 16 << 10
"""Output after this much is not the firmware's."""

_NOTHING_BOOTS: Final = re.compile(
    rb'No bootable device\.|BdsDxe: No bootable option|BdsDxe: starting Boot\w{4} "EFI Internal Shell"'
)
_FIRST_VARIABLE: Final = 100  # after the headers of the firmware volume and the variable store
_VARIABLE: Final = struct.Struct("<HBxI28xII16s")  # mark, state, attributes, sizes of name and data, vendor
_MARK: Final = 0x55AA
_ADDED: Final = 0x3F
_NON_VOLATILE_AND_VISIBLE: Final = 7
_GLOBAL: Final = UUID("8be4df61-93ca-11d2-aa0d-00e098032b8c").bytes_le
_ACTIVE: Final = 1
_FILE_PATH: Final = b"\x04\x04"
_END_OF_PATH: Final = b"\x7f\xff\x04\x00"


class BootWatch:
    """Reads the firmware's messages since the last reset. `failed` is set if it has found nothing to boot."""

    def __init__(self) -> None:
        self.failed = False
        self._output = b""

    def read(self, output: bytes) -> None:
        """Take the next part of the messages."""
        if output and len(self._output) < WATCHED_BYTES:
            self._output += output
            self.failed |= _NOTHING_BOOTS.search(self._output) is not None


async def prepare_variables(requests: DiskRequests, disk: int, loader: str) -> None:
    """Write the first variables to a blank disk. Raises QemuError, OSError, or Failure if OVMF is missing."""
    if await requests.read(disk, 0, 1) != bytes(BLOCK_BYTES):
        return
    _, empty = qemu.uefi_files()
    variables = _with_boot_entry(empty.read_bytes(), loader) if loader else empty.read_bytes()
    # The first sector comes last, so that the next owner repeats an interrupted write.
    for lba, data in ((1, variables[BLOCK_BYTES:]), (0, variables[:BLOCK_BYTES])):
        if await requests.write(disk, lba, data) is None:
            raise QemuError("the UEFI variables cannot be written")


def _with_boot_entry(empty: bytes, loader: str) -> bytes:
    """Add an entry that names only a file, for which the firmware searches every disk, on any bus."""
    file = _utf16(loader)
    path = _FILE_PATH + struct.pack("<H", 4 + len(file)) + file + _END_OF_PATH
    option = struct.pack("<IH", _ACTIVE, len(path)) + _utf16("Operating system") + path
    used = empty[:_FIRST_VARIABLE] + _variable("Boot0000", option) + _variable("BootOrder", bytes(2))
    return used + empty[len(used) :]


def _variable(name: str, data: bytes) -> bytes:
    encoded = _utf16(name)
    record = _VARIABLE.pack(_MARK, _ADDED, _NON_VOLATILE_AND_VISIBLE, len(encoded), len(data), _GLOBAL) + encoded + data
    return record + b"\xff" * (-len(record) % 4)


def _utf16(text: str) -> bytes:
    return f"{text}\0".encode("utf-16-le")
