"""The differences between Linux and macOS that psutil does not hide."""

import contextlib
import ctypes
import functools
import os
import sys
from pathlib import Path
from typing import Final

from model.errors import Exit, Failure

_KEEP_SIZE_AND_PUNCH: Final = 0x01 | 0x02  # FALLOC_FL_KEEP_SIZE | FALLOC_FL_PUNCH_HOLE
_PR_SET_PDEATHSIG: Final = 1


def is_linux() -> bool:
    """Return True on Linux."""
    return sys.platform == "linux"


def require_linux(user: str, reason: str) -> None:
    """Raise Failure (REFUSED) except on Linux. `user` names what needs Linux, and `reason` says why."""
    if not is_linux():
        raise Failure(Exit.REFUSED, f"{user} needs Linux: {reason}", "run hvc in a Linux VM or container")


@functools.cache
def boot_id() -> str:
    """Return the id of the current boot, or "" if the system does not provide one."""
    with contextlib.suppress(OSError, AttributeError):
        if is_linux():
            return Path("/proc/sys/kernel/random/boot_id").read_text(encoding="ascii").strip()
        text = ctypes.create_string_buffer(64)
        size = ctypes.c_size_t(len(text))
        if not ctypes.CDLL(None).sysctlbyname(
            b"kern.bootsessionuuid", text, ctypes.byref(size), None, ctypes.c_size_t()
        ):
            return text.value.decode("ascii")
    return ""


def request_death_signal(number: int) -> bool:
    """Ask the kernel for a signal when the parent thread ends. Return False if this system has no such call.

    The request survives exec, but not a change of user (prctl(2)). Raises OSError if the kernel refuses it.
    """
    if not is_linux():
        return False
    if ctypes.CDLL(None, use_errno=True).prctl(_PR_SET_PDEATHSIG, int(number), 0, 0, 0) != 0:
        error = ctypes.get_errno()
        raise OSError(error, f"prctl(PR_SET_PDEATHSIG): {os.strerror(error)}")
    return True


def sync_data(file: int) -> None:
    """Write an open file's data and size to its device. On macOS they may stay in the drive's cache. Raises OSError."""
    getattr(os, "fdatasync", os.fsync)(file)


def allocate(file: int, size: int) -> None:
    """Extend an open file with zeros to at least `size` bytes, and reserve the space. Raises OSError."""
    if hasattr(os, "posix_fallocate"):
        os.posix_fallocate(file, 0, size)
        return
    end = os.fstat(file).st_size
    while end < size:
        end += os.pwrite(file, bytes(size - end), end)


def punch(file: int, offset: int, size: int) -> bool:
    """Deallocate a byte range of an open file so that it reads as zeros. Return False if that is unsupported."""
    if size == 0:
        return True
    if not is_linux():
        return False
    call = ctypes.CDLL(None, use_errno=True).fallocate
    call.argtypes = (ctypes.c_int, ctypes.c_int, ctypes.c_int64, ctypes.c_int64)
    return bool(call(file, _KEEP_SIZE_AND_PUNCH, offset, size) == 0)
