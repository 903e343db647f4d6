"""The Virtual Machine resource type: a QEMU guest with exclusive use of its group's disk.

The boot image is written once, to a blank disk. After that only the guest writes to the disk.
"""

from __future__ import annotations

import json
import queue
import shutil
import subprocess
import tempfile
import threading
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from model.cluster.vocabulary import BLOCK_BYTES
from node.rhs.lun import DiskGone, Lun
from node.rhs.types import CannotRun
from runtime.process import parent

PROGRAM: Final = "qemu-system-x86_64"
PACKAGES: Final = "qemu-system-x86, qemu-block-extra"
ANSWER_S: Final = 5.0
"""QMP replies take milliseconds, but never come while QEMU's main loop is blocked on a lost disk."""


class CannotStart(Exception):
    """QEMU could not be started."""


@dataclass(frozen=True, slots=True)
class Hardware:
    """A guest's hardware. `serial` is a file that receives the output of the first serial port."""

    disk: str
    memory_mb: int = 64
    serial: Path | None = None


class QemuProcess:
    """A QEMU process that starts on construction and dies with the creating thread. Raises CannotStart."""

    def __init__(self, name: str, hardware: Hardware) -> None:
        if shutil.which(PROGRAM) is None:
            raise CannotStart(f"{PROGRAM} is not installed (packages {PACKAGES})")
        self._answers: queue.SimpleQueue[dict[str, Any]] = queue.SimpleQueue()
        self._lock = threading.Lock()
        self._stopped = threading.Event()
        with tempfile.TemporaryFile() as complaints:  # a file, because an unread pipe would fill up
            self._process = subprocess.Popen(
                parent.tied(_command(name, hardware)), stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=complaints
            )
            threading.Thread(target=self._listen, name=f"{name}: monitor", daemon=True).start()
            if self._take() is None or self._ask("qmp_capabilities") is None:
                self.kill()
                complaints.seek(0)
                raise CannotStart(complaints.read().decode(errors="replace").strip()[-400:] or "no error output")

    @property
    def pid(self) -> int:
        return self._process.pid

    def runs(self) -> bool:
        return self._process.poll() is None

    def status(self) -> str:
        """Return QEMU's RunState (running, io-error, shutdown, ...), or "" if QEMU does not respond."""
        told = self._ask("query-status")
        return "" if told is None else str(told.get("status", ""))

    def shut_down(self, within_s: float) -> None:
        """Press the virtual power button, and kill QEMU if that has no effect in time."""
        self._ask("system_powerdown")
        try:
            self._process.wait(within_s)
        except subprocess.TimeoutExpired:
            self.kill()

    def kill(self) -> None:
        """Kill QEMU and wait for it to exit."""
        self._process.kill()
        self._process.wait()

    def until_it_stops(self) -> str:
        """Wait until the guest stops or QEMU exits, and return the reason."""
        self._stopped.wait()
        return self.status() or "QEMU exited"

    # QMP: each command, reply and event is one line of JSON.

    def _listen(self) -> None:
        assert self._process.stdout is not None, "opened with PIPE"
        for line in self._process.stdout:
            told = json.loads(line)
            if "event" not in told:
                self._answers.put(told)
            elif told["event"] == "STOP":
                self._stopped.set()
        self._answers.put({})  # QEMU exited: unblock any waiting caller
        self._stopped.set()

    def _take(self) -> dict[str, Any] | None:
        try:
            return self._answers.get(timeout=ANSWER_S) or None
        except queue.Empty:
            return None

    def _ask(self, command: str) -> dict[str, Any] | None:
        """Execute a QMP command and return its result. After a timeout, this and all later calls return None."""
        assert self._process.stdin is not None, "opened with PIPE"
        with self._lock:
            try:
                self._process.stdin.write(json.dumps({"execute": command}).encode() + b"\n")
                self._process.stdin.flush()
            except (OSError, ValueError):
                return None
            told = self._take()
            if told is None:
                self._process.stdin.close()
                return None
            found = told.get("return")
            return found if isinstance(found, dict) else None


def _command(name: str, hardware: Hardware) -> list[str]:
    """Return the command for a PC without display or network. It uses TCG, because KVM fails on some hosts."""
    disk = f"file={hardware.disk.replace(',', ',,')},format=raw,if=ide,werror=stop,rerror=stop"
    serial = "null" if hardware.serial is None else "chardev:serial"
    path = str(hardware.serial).replace(",", ",,")  # a single comma would start another option
    kept = () if hardware.serial is None else ("-chardev", f"file,id=serial,path={path},append=on")
    return [
        *(PROGRAM, "-name", name.replace(",", ",,"), "-machine", "pc,accel=tcg"),
        *("-m", str(hardware.memory_mb), "-nodefaults", "-display", "none", "-no-reboot", "-drive", disk),
        *(*kept, "-serial", serial, "-qmp", "stdio"),
    ]


SHUT_DOWN_S: Final = 10.0
"""Time for the guest to react to the power button. A minimal guest ignores it."""
STEP: Final = 1 << 20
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
        if serial:  # a frozen earlier run must not write to this run's file
            serial += f".{properties.get('generation', '0')}"
        self._hardware = Hardware(self._disk, int(properties.get("memory_mb", "64")), Path(serial) if serial else None)
        self._machine: QemuProcess | None = None

    @property
    def pid(self) -> int:
        """QEMU's process id, or 0 before the resource is brought online."""
        return 0 if self._machine is None else self._machine.pid

    def online(self) -> None:
        """Power on the guest. Raises CannotRun, without starting QEMU, if the disk does not respond."""
        try:
            lun = Lun(self._disk)
            try:
                if self._image:
                    put(Path(self._image), lun, lun.blocks)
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
        return self._machine is not None and self._machine.runs()

    def is_alive(self) -> bool:
        """Return True if the guest is running. Raises CannotRun otherwise, for example after a refused write."""
        if self._machine is None or not self._machine.runs():
            raise CannotRun("QEMU has exited")
        status = self._machine.status()
        if status != "running":
            raise CannotRun(f"the guest is not running: {status or 'QEMU is not responding'}")
        return True


def put(image: Path, lun: Lun, most: int) -> None:
    """Write an image to the disk if block 0 is blank. Raises CannotRun if it exceeds `max_blocks`.

    Block 0 is written last, so a non-blank block 0 implies a complete image.
    """
    if any(lun.read(0, 1)):
        return
    size = image.stat().st_size
    if size > most * BLOCK_BYTES:
        raise CannotRun(f"{image} is {size} bytes, but only {most * BLOCK_BYTES} fit on the disk")
    with image.open("rb") as file:
        first = file.read(BLOCK_BYTES).ljust(BLOCK_BYTES, b"\0")
        at = 1
        while data := file.read(STEP):
            data += bytes(-len(data) % BLOCK_BYTES)
            lun.write(at, data)
            at += len(data) // BLOCK_BYTES
    lun.write(0, first)
