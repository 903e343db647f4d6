"""The resource type Virtual Machine: a guest of QEMU's that has the disk of its group for itself.

A blank disk gets the image first, once; after that only the machine writes on it.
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

# ----------------------------------------------------------------------------------------------------------------------
# A virtual machine as a process of QEMU's, whose disk is an `iscsi://` address: started, asked, shut down, ended.
#
# One `QemuProcess` is one life of one machine. A write that its disk refuses stops the machine where it is, so that
# nothing in it goes on as if the write had been done; such a machine is not alive.

PROGRAM: Final = "qemu-system-x86_64"
PACKAGES: Final = "qemu-system-x86, qemu-block-extra"
ANSWER_S: Final = 5.0
"""QEMU answers its monitor within milliseconds, and not at all while its main loop waits for a disk that is gone."""


class CannotStart(Exception):
    """QEMU does not run; the text says why."""


@dataclass(frozen=True, slots=True)
class Hardware:
    """What the machine has. `serial`: a file that gets what it says on its first serial port."""

    disk: str
    memory_mb: int = 64
    serial: Path | None = None


class QemuProcess:
    """Runs from the constructor on, and no longer than the thread that called it. Raises CannotStart."""

    def __init__(self, name: str, hardware: Hardware) -> None:
        if shutil.which(PROGRAM) is None:
            raise CannotStart(f"{PROGRAM} is not installed (packages {PACKAGES})")
        self._answers: queue.SimpleQueue[dict[str, Any]] = queue.SimpleQueue()
        self._lock = threading.Lock()
        self._stopped = threading.Event()
        with tempfile.TemporaryFile() as complaints:  # QEMU may complain for as long as it runs: nobody reads a pipe
            self._process = subprocess.Popen(
                parent.tied(_command(name, hardware)), stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=complaints
            )
            threading.Thread(target=self._listen, name=f"{name}: monitor", daemon=True).start()
            if self._take() is None or self._ask("qmp_capabilities") is None:
                self.kill()
                complaints.seek(0)
                raise CannotStart(complaints.read().decode(errors="replace").strip()[-400:] or "it says nothing")

    @property
    def pid(self) -> int:
        """Of QEMU."""
        return self._process.pid

    def runs(self) -> bool:
        """Whether the process is there."""
        return self._process.poll() is None

    def status(self) -> str:
        """RunState as QEMU calls it: running, io-error, shutdown...; empty where it does not answer."""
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
        """Kill QEMU. Nothing of it runs when this returns."""
        self._process.kill()
        self._process.wait()

    def until_it_stops(self) -> str:
        """Wait until the guest stands still or has ended by itself; returns which of the two."""
        self._stopped.wait()
        return self.status() or "it has ended"

    # QMP: a line of JSON for each question, answer and event

    def _listen(self) -> None:
        assert self._process.stdout is not None, "a pipe was asked for"
        for line in self._process.stdout:
            told = json.loads(line)
            if "event" not in told:
                self._answers.put(told)
            elif told["event"] == "STOP":
                self._stopped.set()
        self._answers.put({})  # it has ended: nobody waits for it in vain
        self._stopped.set()

    def _take(self) -> dict[str, Any] | None:
        try:
            return self._answers.get(timeout=ANSWER_S) or None
        except queue.Empty:
            return None

    def _ask(self, command: str) -> dict[str, Any] | None:
        """What a command returns; None without an answer, after which the monitor is not asked again."""
        assert self._process.stdin is not None, "a pipe was asked for"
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
    """A PC without display or network. It is emulated in software, for the KVM of some machines boots nothing."""
    disk = f"file={hardware.disk.replace(',', ',,')},format=raw,if=ide,werror=stop,rerror=stop"
    serial = "null" if hardware.serial is None else "chardev:serial"
    path = str(hardware.serial).replace(",", ",,")  # a single comma would start another option
    kept = () if hardware.serial is None else ("-chardev", f"file,id=serial,path={path},append=on")
    return [
        *(PROGRAM, "-name", name.replace(",", ",,"), "-machine", "pc,accel=tcg"),
        *("-m", str(hardware.memory_mb), "-nodefaults", "-display", "none", "-no-reboot", "-drive", disk),
        *(*kept, "-serial", serial, "-qmp", "stdio"),
    ]


# ----------------------------------------------------------------------------------------------------------------------
# The resource type.

SHUT_DOWN_S: Final = 10.0
"""Time for a guest that reacts to the power button; a small one does not."""
STEP: Final = 1 << 20
"""Bytes of an image that are read at a time."""


class VirtualMachine:
    """`image`: what a blank disk begins with; `memory_mb`; `serial_file`: gets what the guest says, with the group's
    generation behind its name.
    """

    def __init__(self, properties: Mapping[str, str]) -> None:
        self._disk = properties["disk"]
        self._image = properties.get("image", "")
        serial = properties.get("serial_file", "")
        if serial:  # an older life that was frozen must not write into the file of this one
            serial += f".{properties.get('generation', '0')}"
        self._hardware = Hardware(self._disk, int(properties.get("memory_mb", "64")), Path(serial) if serial else None)
        self._machine: QemuProcess | None = None

    @property
    def pid(self) -> int:
        """Of QEMU; 0 before it was brought online."""
        return 0 if self._machine is None else self._machine.pid

    def online(self) -> None:
        """Power on. A disk that does not answer is a failure before there is a machine."""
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
        """Shut down, as far as the guest understands that."""
        if self._machine is not None:
            self._machine.shut_down(SHUT_DOWN_S)

    def terminate(self) -> None:
        """Kill QEMU."""
        if self._machine is not None:
            self._machine.kill()

    def looks_alive(self) -> bool:
        """Whether QEMU runs."""
        return self._machine is not None and self._machine.runs()

    def is_alive(self) -> bool:
        """Whether the guest runs. One that stands still because its disk refused a write does not."""
        if self._machine is None or not self._machine.runs():
            raise CannotRun("QEMU has ended")
        status = self._machine.status()
        if status != "running":
            raise CannotRun(f"the guest does not run: {status or 'QEMU does not answer'}")
        return True


def put(image: Path, lun: Lun, most: int) -> None:
    """Write an image of `most` blocks at most on a disk that begins with a blank block; to others nothing happens.

    Its first block is written last: whoever finds one that is not blank finds all of it.
    """
    if any(lun.read(0, 1)):
        return
    size = image.stat().st_size
    if size > most * BLOCK_BYTES:
        raise CannotRun(f"{image} has {size} bytes; there is room for {most * BLOCK_BYTES}")
    with image.open("rb") as file:
        first = file.read(BLOCK_BYTES).ljust(BLOCK_BYTES, b"\0")
        at = 1
        while data := file.read(STEP):
            data += bytes(-len(data) % BLOCK_BYTES)
            lun.write(at, data)
            at += len(data) // BLOCK_BYTES
    lun.write(0, first)
