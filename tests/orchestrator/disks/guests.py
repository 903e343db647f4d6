"""A lab with a VM named X of each kind, and a way to tell from an exported disk which of its writes that holds."""

import base64
import contextlib
import itertools
import json
import re
import urllib.request
import zlib
from abc import ABC, abstractmethod
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeAlias

from model.errors import Exit
from model.history.fact_codes import FactCode
from tests.boot_image import BLOCK, COUNTER_BLOCK, boot_image
from tests.support.hvc import Hvc
from tests.support.lab import Lab
from tests.support.timing import REAL_VM_DETECTION_S, TIMEOUT_S
from tests.support.waiting import until

HOSTS = """
cluster = { name = "DISKS", timing = "lab" }
node = [{ name = "HV1" }, { name = "HV2" }]
lun = [{ id = 1, size = "16 MiB" }, { id = 2, size = "1 GiB" }, { id = 3, size = "1 GiB" }]
witness = { lun = 1 }
volume = [{ name = "Volume1", lun = 2 }, { name = "Volume2", lun = 3 }]
"""
IsOnDisk: TypeAlias = Callable[[bytes], bool]


class DiskLab(Lab, ABC):
    """The lab. `VM` is the part of its file that defines X."""

    detection_s = REAL_VM_DETECTION_S

    VM: str

    def __init__(self, folder: Path) -> None:
        super().__init__(Hvc(folder), "DISKS", HOSTS + self.VM)
        self._markers = (f"marker-{number:04}" for number in itertools.count())

    def up(self) -> None:
        done = self.hvc("up", "--trust", "DISKS.toml")
        assert done.returncode == Exit.OK, done.stderr

    @abstractmethod
    def write(self) -> IsOnDisk:
        """Let the guest complete a write to its first disk, and return a test for that write."""

    def rows(self, *arguments: str) -> list[dict[str, Any]]:
        """Return a table of `hvc get`."""
        return list(json.loads(self.ok("get", *arguments, "--json")))

    def contents(self, source: str = "X", checkpoint: str = "") -> bytes:
        """Return the sectors of a disk, or of a VM's first disk."""
        command = ("checkpoint", "export", "--name", checkpoint) if checkpoint else ("vhd", "export")
        self.ok(*command, source, "copy.raw", "--force")
        return (self.hvc.folder / "copy.raw").read_bytes()

    def starts(self, code: FactCode) -> int:
        """Return how often a VM has come online for this reason."""
        return self.ok("get", "log").count(f"code={code}")


class JournalVmLab(DiskLab):
    """X is the built-in VM."""

    VM = 'vm = [{ name = "X", volume = "Volume1", size = "8 MiB", memory = "32 MiB", boot_delay_ms = 0 }]'

    def write(self) -> IsOnDisk:
        marker = next(self._markers).encode()
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        opener.open(f"http://{self.healthy()['address']}/append", marker, TIMEOUT_S).close()
        return lambda disk: marker in disk


class RealVmLab(DiskLab):
    """X runs under QEMU, and keeps overwriting one sector with a higher number."""

    VM = 'vm = [{ name = "X", volume = "Volume1", image = "count.raw", memory = "32 MiB" }]'

    def up(self) -> None:
        (self.hvc.folder / "count.raw").write_bytes(boot_image("count"))
        super().up()

    def _counts(self) -> list[str]:
        return re.findall(r"count (\d+)\s", self.ok("connect", "X", "--log"))

    def write(self) -> IsOnDisk:
        self.healthy()
        before = len(self._counts())
        until(lambda: len(self._counts()) > before + 1)  # the next number may have been written already
        count = int(self._counts()[-1])
        return lambda disk: int.from_bytes(disk[COUNTER_BLOCK * BLOCK :][:4], "little") >= count


class GuestNodeLab(DiskLab):
    """X is a node of a guest cluster, and stores that cluster's database on its disk."""

    VM = """
[[guest_cluster]]
name = "GUESTS"
timing = "lab"
witness.lun = 10
lun = [{ id = 10, size = "16 MiB" }]
node = [
  { name = "X", volume = "Volume1", size = "64 MiB", memory = "32 MiB", boot_delay_ms = 0 },
  { name = "Y", volume = "Volume1", size = "64 MiB", memory = "32 MiB", boot_delay_ms = 0 },
]
"""

    def write(self) -> IsOnDisk:
        marker = next(self._markers)
        self.healthy()
        for command in (("status", "--wait", "60"), ("set", "description", marker)):
            done = self.hvc(*command, "--lab", "GUESTS")
            assert done.returncode == Exit.OK, done.stderr
        until(lambda: marker.encode() in stored_commands(self.contents()))  # X may be the last to store the entry
        return lambda disk: marker.encode() in stored_commands(disk)


def stored_commands(disk: bytes) -> bytes:
    """Return the commands and snapshots in the compressed frames of a guest node's store, where they are base64."""
    frames = b""
    for header in re.finditer(b"\x78\x01", disk):
        with contextlib.suppress(zlib.error):
            frames += zlib.decompressobj().decompress(disk[header.start() : header.start() + 64 * BLOCK])
    return b"".join(map(base64.b64decode, re.findall(rb'"(ey[^"]+)"', frames)))
