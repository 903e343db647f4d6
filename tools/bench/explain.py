"""Measure the time and memory that `hvc explain` needs for large logs.

Two synthetic logs of equal size hold days of routine lines, followed by one incident. The last line of output is JSON.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from datetime import datetime, timedelta
from pathlib import Path
from typing import Final

NOISE: Final = (
    "INFO  [GUM] Node {node}: Executing locally gumId: {number}, updates: 1, first action: /dm/update",
    "DBG   [RCM] scheduling next RunRestartTasks task...",
    "INFO  [RES] Physical Disk <Cluster Disk {disk}>: PR reservation is still held, generation {number}",
    "INFO  [GEM] Node {node}: Deleting [2:{number} , 2:{number}] (both included) as it has been ack'd by every node",
    "DBG   [CORE] Service Alive, Checking Core Lock",
    "WARN  [RHS] Resource Cluster Disk {disk} took {number} ms to answer",
)
INCIDENT: Final = (
    "WARN  [NETWORK] Lost connection to node HV-{peer}",
    "INFO  [CORE] Node {node}: New View is <ViewChanged joiners=() downers=({peer}) newView=1301({node}) "
    "oldView=1101(1 2) "
    "joiner=false form=false/>",
)
EVERY: Final = timedelta(milliseconds=40)


def write(file: Path, node: int, mib: int) -> None:
    """Write a cluster log of about `mib` MiB."""
    at, written, number = datetime(2024, 5, 20), 0, 0  # noqa: DTZ001
    with file.open("w", encoding="utf-8") as log:
        while written < mib << 20:
            number += 1
            written += log.write(_line(at + number * EVERY, NOISE[number % len(NOISE)], node, number))
        for text in INCIDENT if node == 1 else ():
            number += 1
            log.write(_line(at + number * EVERY, text, node, number))


def _line(at: datetime, text: str, node: int, number: int) -> str:
    message = text.format(node=node, peer=3 - node, disk=number % 40, number=number)
    return f"[Verbose] 00000b1c.00000a0c::{at:%Y/%m/%d-%H:%M:%S}.{at.microsecond // 1000:03d} {message}\n"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mib", type=int, default=300, help="total size of both logs")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="hvcluster-explain-") as folder:
        for node in (1, 2):
            write(Path(folder, f"HV-{node}_cluster.log"), node, options.mib // 2)
        began = time.perf_counter()
        command = [sys.executable, "-m", "hvcluster", "explain", "--json", folder]
        with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
            assert process.stdout is not None
            found = json.load(process.stdout)
            _, status, usage = os.wait4(process.pid, 0)
            process.returncode = os.waitstatus_to_exitcode(status)
        took = time.perf_counter() - began
    lines = sum(log["lines"] for incident in found for log in incident["logs"])
    figures = {
        "mib": options.mib,
        "lines": lines,
        "seconds": round(took, 1),
        "memory_mib": round(usage.ru_maxrss / 1024),
        "cause": found[0]["causes"][0]["name"],
    }
    print(f"{options.mib} MiB, {lines:,} lines: {took:.1f} s, {figures['memory_mib']} MiB of memory")
    print(json.dumps(figures))


if __name__ == "__main__":
    main()
