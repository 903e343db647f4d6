"""Runs a virtual machine as a QEMU process with an `iscsi://` disk, controlled over QMP.

Each `QemuProcess` is one instance of a machine. A refused write pauses the machine, so the guest never continues as if
the write had succeeded.
"""

from __future__ import annotations

import json
import queue
import shutil
import subprocess
import tempfile
import threading
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from runtime.process import parent

PROGRAM: Final = "qemu-system-x86_64"
PACKAGES: Final = "qemu-system-x86, qemu-block-extra"
QMP_TIMEOUT_S: Final = 5.0
"""The QMP timeout. Replies take milliseconds, but never arrive while QEMU is blocked on a lost disk."""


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
        self._replies: queue.SimpleQueue[dict[str, Any]] = queue.SimpleQueue()
        self._lock = threading.Lock()
        self._stopped = threading.Event()
        with tempfile.TemporaryFile() as stderr_file:  # a file, because an unread pipe would fill up
            self._process = subprocess.Popen(
                parent.tied(_command(name, hardware)), stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=stderr_file
            )
            threading.Thread(target=self._listen, name=f"{name}: monitor", daemon=True).start()
            if self._next_reply() is None or self._execute("qmp_capabilities") is None:
                self.kill()
                stderr_file.seek(0)
                raise CannotStart(stderr_file.read().decode(errors="replace").strip()[-400:] or "no error output")

    @property
    def pid(self) -> int:
        return self._process.pid

    def is_running(self) -> bool:
        return self._process.poll() is None

    def status(self) -> str:
        """Return QEMU's RunState (running, io-error, shutdown, ...), or "" if QEMU does not respond."""
        message = self._execute("query-status")
        return "" if message is None else str(message.get("status", ""))

    def shut_down(self, within_s: float) -> None:
        """Press the virtual power button, and kill QEMU if it has not exited within `within_s` seconds."""
        self._execute("system_powerdown")
        try:
            self._process.wait(within_s)
        except subprocess.TimeoutExpired:
            self.kill()

    def kill(self) -> None:
        """Kill QEMU and wait for it to exit."""
        self._process.kill()
        self._process.wait()

    def wait_until_stopped(self) -> str:
        """Wait until the guest stops or QEMU exits, and return the reason."""
        self._stopped.wait()
        return self.status() or "QEMU exited"

    # QMP: each command, reply and event is one line of JSON.

    def _listen(self) -> None:
        assert self._process.stdout is not None, "opened with PIPE"
        for line in self._process.stdout:
            message = json.loads(line)
            if "event" not in message:
                self._replies.put(message)
            elif message["event"] == "STOP":
                self._stopped.set()
        self._replies.put({})  # QEMU exited: unblock any waiting caller
        self._stopped.set()

    def _next_reply(self) -> dict[str, Any] | None:
        try:
            return self._replies.get(timeout=QMP_TIMEOUT_S) or None
        except queue.Empty:
            return None

    def _execute(self, command: str) -> dict[str, Any] | None:
        """Execute a QMP command and return its result. After a timeout, this and all later calls return None."""
        assert self._process.stdin is not None, "opened with PIPE"
        with self._lock:
            try:
                self._process.stdin.write(json.dumps({"execute": command}).encode() + b"\n")
                self._process.stdin.flush()
            except (OSError, ValueError):
                return None
            message = self._next_reply()
            if message is None:
                self._process.stdin.close()
                return None
            found = message.get("return")
            return found if isinstance(found, dict) else None


def _command(name: str, hardware: Hardware) -> list[str]:
    """Return the command for a PC without display or network. It uses TCG, because KVM fails on some hosts."""
    disk = f"file={hardware.disk.replace(',', ',,')},format=raw,if=ide,werror=stop,rerror=stop"
    serial = "null" if hardware.serial is None else "chardev:serial"
    path = str(hardware.serial).replace(",", ",,")  # a single comma would start another option
    chardev = () if hardware.serial is None else ("-chardev", f"file,id=serial,path={path},append=on")
    return [
        *(PROGRAM, "-name", name.replace(",", ",,"), "-machine", "pc,accel=tcg"),
        *("-m", str(hardware.memory_mb), "-nodefaults", "-display", "none", "-no-reboot", "-drive", disk),
        *(*chardev, "-serial", serial, "-qmp", "stdio"),
    ]
