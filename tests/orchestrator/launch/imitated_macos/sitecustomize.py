"""Hides /proc and the functions that only Linux has from hvcluster's code. Put this folder on PYTHONPATH.

Libraries still see Linux, so psutil works here as its macOS build would there.
"""

import errno
import os
import socket
import sys
from pathlib import Path
from types import FrameType, ModuleType
from typing import Any

ROOT = str(Path(__file__).parents[4]) + os.sep
LINUX_ONLY = (
    "fdatasync", "posix_fallocate", "posix_fadvise", "pidfd_open", "pipe2", "sched_getaffinity", "eventfd",
    "memfd_create", "splice", "copy_file_range", "SO_PEERCRED", "TCP_KEEPIDLE", "TCP_QUICKACK", "TCP_USER_TIMEOUT",
)  # fmt: skip


def is_ours(frame: FrameType) -> bool:
    return frame.f_code.co_filename.startswith(ROOT) and "site-packages" not in frame.f_code.co_filename


def asked_by_us() -> bool:
    """Return True if the nearest caller outside this file and the standard library is our code."""
    frame: FrameType | None = sys._getframe()
    while frame is not None:
        file = frame.f_code.co_filename
        if "site-packages" in file or (file != __file__ and is_ours(frame)):
            return is_ours(frame)
        frame = frame.f_back
    return False


def audit(event: str, arguments: tuple[Any, ...]) -> None:
    if event in ("open", "os.listdir", "os.scandir"):
        if str(arguments[0]).startswith(("/proc", "/sys/")) and asked_by_us():
            raise FileNotFoundError(errno.ENOENT, "No such file or directory", arguments[0])
    elif event == "ctypes.dlsym":
        if arguments[1] in ("prctl", "fallocate") and asked_by_us():
            raise AttributeError(arguments[1])
    elif event in ("socket.bind", "socket.connect") and str(arguments[1]).startswith("\0"):
        raise FileNotFoundError(errno.ENOENT, "No such file or directory")


class Darwin(ModuleType):
    def __getattribute__(self, name: str) -> Any:
        if name in ("platform", *LINUX_ONLY) and is_ours(sys._getframe(1)):
            if name == "platform":
                return "darwin"
            raise AttributeError(name)
        return super().__getattribute__(name)


sys.addaudithook(audit)
for module in (os, socket, sys):
    module.__class__ = Darwin
