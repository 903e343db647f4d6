"""Measures how fast `hvc explain` reads large logs, and how much memory it takes.

The logs are made up: the lines of one real incident, retold, stand at the end of days of lines that say nothing, a few
of them warnings. Two nodes wrote as much each. The last line is JSON.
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
    """One node's log of about so many MiB."""
    at, written, number = datetime(2024, 5, 20), 0, 0  # noqa: DTZ001
    with file.open("w", encoding="utf-8") as log:
        while written < mib << 20:
            number += 1
            written += log.write(_line(at + number * EVERY, NOISE[number % len(NOISE)], node, number))
        for text in INCIDENT if node == 1 else ():
            number += 1
            log.write(_line(at + number * EVERY, text, node, number))


def _line(at: datetime, text: str, node: int, number: int) -> str:
    said = text.format(node=node, peer=3 - node, disk=number % 40, number=number)
    return f"[Verbose] 00000b1c.00000a0c::{at:%Y/%m/%d-%H:%M:%S}.{at.microsecond // 1000:03d} {said}\n"


def main() -> None:
    """Write the logs, explain them, and print time and memory."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mib", type=int, default=300, help="of both logs together")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="hvcluster-explain-") as folder:
        for node in (1, 2):
            write(Path(folder, f"HV-{node}_cluster.log"), node, options.mib // 2)
        began = time.perf_counter()
        command = [sys.executable, "-m", "hvcluster", "explain", "--json", folder]
        with subprocess.Popen(command, stdout=subprocess.PIPE) as told:
            assert told.stdout is not None
            found = json.load(told.stdout)
            _, status, usage = os.wait4(told.pid, 0)
            told.returncode = os.waitstatus_to_exitcode(status)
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
