"""Root file systems for the image builder, and the programs that it needs."""

import struct
import tarfile
from io import BytesIO
from pathlib import Path

from orchestrator.images import debian

SEEN = b"""
echo "seen: $(id) $PWD $HOME [$GREETING] [$1] $(stat -c %u:%g:%a /srv/own)" > /dev/stdout || exit
exec /bin/busybox sleep 3600
"""
NET_RAW = struct.pack("<5I", 0x0200_0001, 1 << 13, 0, 0, 0).decode()


def write_root(file: Path, script: bytes = SEEN) -> None:
    """Write a root file system whose program has the name of one of BusyBox's commands."""
    busybox = (debian.boot_files(print) / "busybox").read_bytes()
    files = {
        "bin/busybox": (busybox, 0, 0o755),
        "with capability/grep": (busybox, 0, 0o755),
        "usr/bin/sleep": (b"#!/bin/busybox sh" + script, 0, 0o755),
        "etc/passwd": (b"app:x:70:71::/home/app:/bin/sh\n", 0, 0o644),
        "etc/group": (b"app:x:71:\nextra:x:72:app\n", 0, 0o644),
        "srv/own": (b"", 70, 0o4750),
    }
    with tarfile.open(file, "w") as tar:
        for name, (data, owner, mode) in files.items():
            entry = tarfile.TarInfo(name)
            entry.size, entry.uid, entry.gid, entry.mode = len(data), owner, owner, mode
            if name.startswith("with capability"):
                entry.pax_headers = {"SCHILY.xattr.security.capability": NET_RAW}
            tar.addfile(entry, BytesIO(data))
