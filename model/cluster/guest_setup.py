"""What a real VM's guest gets besides the settings that Hyper-V has."""

import re
from collections.abc import Iterator
from typing import Final

from model.values import Value

MAX_DATA_BYTES: Final = 16 << 10
"""The limit of each text for a guest, because it is stored in the cluster database."""
VIRTIO: Final = "virtio"
SATA: Final = "sata"
E1000: Final = "e1000"
DISK_BUSES: Final = (VIRTIO, SATA)
ADAPTER_MODELS: Final = (VIRTIO, E1000)
LOADER_PATH: Final = re.compile(r"\\[ -~]{1,255}")
_VARIABLE: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_.-]*=[^\0]*")


class GuestSetup(Value, omit_defaults=True):
    """The choices that are made when a real VM is created.

    Attributes:
        environment: NAME=VALUE for the application or init of an image from `hvc vhd build`.
        user_data: The text for cloud-init, or "".
        disk_bus: One of DISK_BUSES.
        adapter_model: One of ADAPTER_MODELS.
        uefi_loader: The file for the boot entry in new UEFI variables, or "" if the firmware finds it without one.
    """

    environment: tuple[str, ...] = ()
    user_data: str = ""
    disk_bus: str = VIRTIO
    adapter_model: str = VIRTIO
    uefi_loader: str = ""

    def problems(self) -> Iterator[tuple[str, str, str]]:
        """Yield the name of each invalid field, the problem and its remedy."""
        for variable in self.environment:
            if not _VARIABLE.fullmatch(variable):
                remedy = "give it a value, and a name of letters, digits and underscores"
                yield "environment", f"invalid variable {variable[:80]!r}", remedy
        if len("".join(self.environment).encode()) > MAX_DATA_BYTES:
            yield "environment", f"the environment exceeds {MAX_DATA_BYTES} bytes", "put large values in the image"
        if len(self.user_data.encode()) > MAX_DATA_BYTES:
            yield "user_data", f"the user data exceeds {MAX_DATA_BYTES} bytes", "put large files in the image"
        if self.user_data and not self.user_data.lstrip().lower().startswith(("#", "content-type:", "mime-version:")):
            yield "user_data", "cloud-init would ignore this user data", "begin the text with #cloud-config or #!"
        if self.disk_bus not in DISK_BUSES:
            yield "disk_bus", "the disk bus is unknown", f"use {' or '.join(DISK_BUSES)}"
        if self.adapter_model not in ADAPTER_MODELS:
            yield "adapter_model", "the adapter model is unknown", f"use {' or '.join(ADAPTER_MODELS)}"
        if self.uefi_loader and not LOADER_PATH.fullmatch(self.uefi_loader):
            yield "uefi_loader", "the UEFI loader's path is invalid", "begin it with a backslash"
