#!/usr/bin/env bash
# QEMU 7.2.22 (Debian 12, qemu-system-x86 1:7.2+dfsg-7+deb12u18): a live migration under TCG can lose writes to memory.
#
# Expected: a migration that reports "completed" gives the destination exactly the source's memory.
#
# Seen: after QEMU has copied a page a second time while the guest runs, later writes to that page may not mark it dirty,
# and the destination keeps the older contents. Neither side reports an error. With `downtime-limit` 0, QEMU 7 makes only
# one pass before it pauses the guest, and loses nothing. QEMU 9.0 has the fix ("physmem: Fix migration dirty bitmap
# coherency with TCG memory access").
set -euo pipefail

qemu-system-x86_64 --version | grep -q "version 7\.2\." || { echo "this needs QEMU 7.2" >&2; exit 2; }
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"

cat >migrate.py <<'PYTHON'
import contextlib
import json
import socket
import subprocess
import time
from pathlib import Path

# cli; ds = 0; print B; then forever: inc dword [0x2000]
CODE = bytes.fromhex("FA 31C0 8ED8 BAF803 B042 EE 66FF060020 EBF9")
Path("disk").write_bytes((CODE.ljust(510, b"\0") + b"\x55\xaa").ljust(1 << 20, b"\0"))


@contextlib.contextmanager
def qemu(*more):
    """Run QEMU, and yield a function that executes a QMP command."""
    ours, theirs = socket.socketpair()
    command = ["qemu-system-x86_64", "-accel", "tcg", "-m", "64", "-nodefaults", "-display", "none", *more]
    command += ["-drive", "file=disk,format=raw,if=virtio,file.locking=off"]
    command += ["-chardev", f"socket,id=m,fd={theirs.fileno()}", "-mon", "m,mode=control"]
    with subprocess.Popen(command, pass_fds=[theirs.fileno()]) as process, ours.makefile("rw") as monitor:

        def execute(name, arguments={}):
            print(json.dumps({"execute": name, "arguments": arguments}), file=monitor, flush=True)
            while not {"return", "error"} & (reply := json.loads(monitor.readline())).keys():
                pass
            return reply["return"]

        execute("qmp_capabilities")
        try:
            yield execute
        finally:
            process.kill()


def loses_writes(downtime_ms):
    """Migrate, and compare the counter in the two paused copies."""
    with qemu("-serial", "file:serial") as source, qemu("-serial", "null", "-S", "-incoming", "unix:link") as target:
        while not Path("serial").read_bytes():
            time.sleep(0.05)
        source("migrate-set-parameters", {"downtime-limit": downtime_ms, "max-bandwidth": 300_000})
        source("migrate", {"uri": "unix:link"})
        for side in (source, target):
            while (status := side("query-migrate").get("status")) != "completed":
                assert status != "failed"
                time.sleep(0.05)
        sent, received = (side("human-monitor-command", {"command-line": "xp /1wu 0x2000"}) for side in (source, target))
    print(f"downtime-limit {downtime_ms}: the source counted to {sent.split()[1]}, the target has {received.split()[1]}")
    return sent != received


assert any(loses_writes(1) for _ in range(10)), "this has changed"
assert not any(loses_writes(0) for _ in range(5)), "this has changed"
PYTHON
python3 migrate.py
