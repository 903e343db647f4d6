#!/usr/bin/env bash
# Patroni 3.0.2 with psutil 7.0.0: after a step of the clock, a new postmaster is not recognized by its PID file.
#
# Expected: a postmaster that starts after the step is found, since its PID file and the kernel use the same clock.
#
# Seen: psutil 7.0.0 keeps the boot time that it read first, so each later start time is wrong by the size of the step.
# Patroni allows 3 s, and so ignores the process. With psutil 7.2.2, it finds it. In a guest whose clock had jumped
# after a pause, Patroni logged "is not postmaster", and its standby did not follow the new primary.
#
# A time namespace moves the boot time as a step does, and leaves the machine's clock alone. It needs Linux 5.11.
set -euo pipefail

folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT

cat >"$folder/step.py" <<'PYTHON'
import os
import subprocess
import sys
import time
from pathlib import Path

import psutil
from patroni.postgresql.postmaster import PostmasterProcess

CLONE_NEWTIME = 0x80  # not every build of Python has the name
data = Path(sys.argv[1])


def is_found():
    """Start a stand-in for the postmaster, which is no child of this process, and look it up."""
    started = subprocess.run("sleep 30 >/dev/null & echo $!", shell=True, stdout=subprocess.PIPE, check=True)
    pid = int(started.stdout)
    try:
        (data / "postmaster.pid").write_text(f"{pid}\n{data}\n{int(time.time())}\n5432\n")
        return PostmasterProcess.from_pidfile(str(data)) is not None
    finally:
        psutil.Process(pid).kill()


before = is_found()
os.unshare(CLONE_NEWTIME)
Path("/proc/self/timens_offsets").write_text("boottime -45 0")
os.setns(os.open("/proc/self/ns/time_for_children", os.O_RDONLY), CLONE_NEWTIME)
print(f"found before the step: {before}, after it: {is_found()}")
PYTHON

python3 -m venv "$folder/venv"
for case in '7.0.0 False' '7.2.2 True'; do
  read -r version expected <<<"$case"
  "$folder/venv/bin/pip" install -qq patroni==3.0.2 "psycopg[binary]==3.3.11" "psutil==$version"
  seen=$(unshare --user --map-root-user "$folder/venv/bin/python" "$folder/step.py" "$folder")
  echo "psutil $version: $seen"
  [ "$seen" = "found before the step: True, after it: $expected" ] || { echo "this has changed" >&2; exit 1; }
done
