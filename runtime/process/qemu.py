"""Finds QEMU and the fastest accelerator that works on this machine."""

import contextlib
import functools
import os
import shutil
import subprocess
import tempfile
from pathlib import Path
from typing import Final

from model.errors import Exit, Failure

from . import system

PROGRAM: Final = "qemu-system-x86_64"
INSTALL: Final = "install it with `apt install qemu-system-x86 qemu-utils` or `conda install -c conda-forge qemu`"
EMULATE_VARIABLE: Final = "HVC_EMULATE"
KVM_TIMEOUT_S: Final = 3.0
"""Time for the test guest. With a working KVM it needs a tenth of a second."""
SANDBOX_TIMEOUT_S: Final = 1.0
"""Time for QEMU to print its version, which takes about 30 ms. The caller may be an event loop."""
UEFI_VARIABLES_BYTES: Final = 528 << 10
"""The variables of OVMF's 4 MiB build. Stored variables fit no other build."""

_UEFI_FILES: Final = (
    ("share/OVMF/OVMF_CODE_4M.fd", "share/OVMF/OVMF_VARS_4M.fd"),  # Debian and Ubuntu
    ("share/qemu/edk2-x86_64-code.fd", "share/qemu/edk2-i386-vars.fd"),  # QEMU's own, as in conda-forge
)
_EXIT_SECTOR: Final = bytes.fromhex("B0 2A E6 F4").ljust(510, b"\0") + b"\x55\xaa"  # mov al, 42; out 0xF4, al
_EXIT_STATUS: Final = 42 << 1 | 1  # how the isa-debug-exit device reports the value


def require(user: str) -> None:
    """Raise Failure (REFUSED) with a remedy unless this is Linux with QEMU. `user` names what needs it."""
    system.require_linux(user, "QEMU's sockets are reached through /proc")
    if shutil.which(PROGRAM) is None:
        raise Failure(Exit.REFUSED, f"{user} needs QEMU, but {PROGRAM} is not installed", INSTALL)


def uefi_files() -> tuple[Path, Path]:
    """Return OVMF's code and its empty variables. Raises Failure (REFUSED) if they are not installed."""
    program = Path(shutil.which(PROGRAM) or f"/usr/bin/{PROGRAM}").resolve()
    for prefix in (program.parent.parent, Path("/usr")):
        for code, variables in _UEFI_FILES:
            if (prefix / code).is_file() and (prefix / variables).is_file():
                return prefix / code, prefix / variables
    text = "a real VM of generation 2 needs UEFI firmware, but OVMF is not installed"
    raise Failure(Exit.REFUSED, text, "install it with `apt install ovmf`")


def machine(accelerator: str) -> list[str]:
    """Return the start of the command line for a PC without display or devices. An emulated CPU is x86-64-v2."""
    cpu = "host" if accelerator == "kvm" else "qemu64,+ssse3,+sse4.1,+sse4.2,+popcnt"
    return [
        PROGRAM,
        *sandbox(),
        *("-machine", "pc", "-accel", accelerator, "-cpu", cpu),
        *("-nodefaults", "-display", "none"),
    ]


def sandbox(*, with_helpers: bool = False) -> list[str]:
    """Return the arguments for QEMU's seccomp filter, or none if it has no such filter here.

    A QEMU `with_helpers` may start programs. It calls setsid for them, which counts as elevating privileges.
    """
    if not has_sandbox():
        return []
    denied = ["obsolete", "resourcecontrol"]
    if not with_helpers:
        denied += ["elevateprivileges", "spawn"]
    return ["-sandbox", ",".join(["on", *(f"{group}=deny" for group in denied)])]


@functools.cache
def has_sandbox() -> bool:
    """Return False if QEMU rejects `-sandbox`, because it or the kernel lacks seccomp. The first call runs QEMU."""
    command = [PROGRAM, "-sandbox", "on", "-version"]
    try:
        done = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, timeout=SANDBOX_TIMEOUT_S, check=False
        )
    except OSError, subprocess.TimeoutExpired:
        return True  # a busy machine must not switch the filter off
    return done.returncode == 0 or b"sandbox" not in done.stderr


def read_accelerator(file: Path | None) -> str:
    """Return the accelerator that a lab has stored in `file`, or "tcg" if it has stored none."""
    with contextlib.suppress(OSError):
        if file is not None and file.read_bytes() == b"kvm":
            return "kvm"
    return "tcg"


def accelerator() -> str:
    """Return "kvm" if KVM boots a test guest, or else "tcg", which is software emulation.

    Opening /dev/kvm proves nothing: inside some virtual machines it opens, but no guest ever runs. Setting
    HVC_EMULATE=1 skips the test.
    """
    if os.environ.get(EMULATE_VARIABLE) == "1":
        return "tcg"
    with tempfile.TemporaryDirectory(prefix="hvc-") as folder:
        disk = Path(folder, "disk")
        disk.write_bytes(_EXIT_SECTOR.ljust(1 << 20, b"\0"))
        command = [
            *machine("kvm"),
            *("-m", "32", "-device", "isa-debug-exit,iobase=0xf4"),
            *("-drive", f"file={option(disk)},format=raw,if=virtio"),
        ]
        try:
            done = subprocess.run(
                command, stdin=subprocess.DEVNULL, capture_output=True, timeout=KVM_TIMEOUT_S, check=False
            )
        except OSError, subprocess.TimeoutExpired:
            return "tcg"
    return "kvm" if done.returncode == _EXIT_STATUS else "tcg"


def option(value: object) -> str:
    """Escape a value for one of QEMU's comma-separated options."""
    return str(value).replace(",", ",,")
