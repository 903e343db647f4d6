"""Compare the array's iSCSI target with Debian's `tgtd`, using the same clients and file system.

    python -m tools.bench.iscsi [--rounds 7] [--seconds 1] [--only write_4k]

`iscsi-perf` reads and `qemu-img bench` writes 4 KiB and 64 KiB at queue depths 1 and 32. The targets alternate within
each round, so background load affects both. Neither flushes before it responds. The last line of output is JSON with
the medians of each workload: `iops`, CPU per command of the target (`cpu_us`) and of the client (`client_us`), and the
ratios to tgtd (above 1: the array is better).
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import json
import os
import re
import resource
import shutil
import statistics
import sys
import tempfile
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

from runtime.process import parent, ports, ready
from tools.bench.usage import cpu_seconds

BLOCKS: Final = 524_288  # 256 MiB
OURS, TGTD = "ours", "tgtd"
NAME: Final = "iqn.2026-01.lab.hvcluster:bench"
DEADLINE_S: Final = 60.0
PACKAGES: Final = {"iscsi-perf": "libiscsi-bin", "qemu-img": "qemu-utils, qemu-block-extra", "tgtd": "tgt"}


@dataclass(frozen=True, slots=True)
class Cell:
    """One workload."""

    writes: bool
    kib: int
    depth: int

    def __str__(self) -> str:
        return f"{'write' if self.writes else 'read'}_{self.kib}k_qd{self.depth}"


class Row(NamedTuple):
    """Commands per second, and microseconds of CPU per command, of the target and of the client."""

    iops: float
    cpu_us: float
    client_us: float


CELLS: Final = tuple(Cell(writes, kib, depth) for writes in (False, True) for kib in (4, 64) for depth in (1, 32))


async def run(*command: str) -> str:
    """Run a program and return its output. Exit if it fails."""
    process = await asyncio.create_subprocess_exec(
        *command, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT
    )
    async with asyncio.timeout(DEADLINE_S):
        output, _ = await process.communicate()
    if process.returncode != 0:
        raise SystemExit(f"{' '.join(command)}: {output.decode(errors='replace')}")
    return output.decode(errors="replace")


@contextlib.asynccontextmanager
async def target(kind: str, home: Path) -> AsyncIterator[tuple[int, str]]:
    """Start a target and yield its pid and the URL of its LUN."""
    port, disk, log = ports.free(1)[0], home / kind / "disk", home / f"{kind}.log"
    disk.parent.mkdir()
    if kind != OURS:
        disk.touch()
        os.truncate(disk, BLOCKS * 512)
    argv = {
        OURS: [
            *(sys.executable, "-m", "san", f"--data={disk.parent}", f"--iscsi-port={port}", f"--name={NAME}"),
            *(f"--lun=1:{BLOCKS}", "--unmask=1:*", "--no-power-loss-safe", f"--log={log}", *parent.arguments()),
        ],
        TGTD: parent.tied(["tgtd", "-f", "-C", str(port % 32_768), "--iscsi", f"portal=127.0.0.1:{port}"]),
    }[kind]
    with log.open("ab") as output:
        process = await asyncio.create_subprocess_exec(*argv, stdout=output, stderr=output)
    try:
        await ready.wait_listening(process, kind, ports.LOOPBACK, port, DEADLINE_S, log)
        if kind == TGTD:
            tgtadm = ("tgtadm", "-C", str(port % 32_768), "--lld", "iscsi", "--tid", "1", "--op")
            await run(*tgtadm, "new", "--mode", "target", "-T", NAME)
            await run(*tgtadm, "new", "--mode", "logicalunit", "--lun", "1", "-b", str(disk))
            await run(*tgtadm, "bind", "--mode", "target", "-I", "ALL")
        yield process.pid, f"iscsi://127.0.0.1:{port}/{NAME}/1"
    finally:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
        await process.wait()


def client_seconds() -> float:
    """Return the CPU time of all child processes that have exited."""
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


async def measure(cell: Cell, pid: int, url: str, seconds: int, count: int) -> Row:
    """Run one workload against one target."""
    before, client_before = cpu_seconds(pid), client_seconds()
    if cell.writes:
        text = await run(
            *("qemu-img", "bench", "-w", "-t", "none", "-f", "raw", "-c", str(count), "-d", str(cell.depth)),
            *("-s", str(cell.kib * 1024), url),
        )
        took = re.search(r"completed in ([0-9.]+) seconds", text)
        assert took is not None, text
        iops, commands = count / float(took[1]), float(count)
    else:
        text = await run("iscsi-perf", "-m", str(cell.depth), "-b", str(cell.kib * 2), "-t", str(seconds), url)
        rates = re.findall(r"iops average (\d+)", text)
        assert rates, text
        iops = float(rates[-1])
        commands = iops * seconds
    us = 1e6 / commands
    return Row(iops, (cpu_seconds(pid) - before) * us, (client_seconds() - client_before) * us)


Figures = dict[str, dict[str, list[Row]]]


async def compare(kinds: Sequence[str], cells: Sequence[Cell], rounds: int, seconds: int) -> Figures:
    """Measure every workload on every target, alternating between targets."""
    figures: Figures = {str(cell): {kind: [] for kind in kinds} for cell in cells}
    with tempfile.TemporaryDirectory(prefix="hvcluster-bench-", dir=".") as home:
        async with contextlib.AsyncExitStack() as stack:
            found = {kind: await stack.enter_async_context(target(kind, Path(home).resolve())) for kind in kinds}
            counts: dict[Cell, int] = {}
            for cell in cells:  # warm up, and find the number of writes that takes `seconds`
                counts[cell] = int((await measure(cell, *found[OURS], seconds, 4_096)).iops * seconds)
                for kind in kinds:
                    await measure(cell, *found[kind], seconds, 4_096)
            for turn in range(rounds):
                print(f"round {turn + 1} of {rounds}", file=sys.stderr, flush=True)
                for cell in cells:
                    for at in range(len(kinds)):
                        kind = kinds[(at + turn) % len(kinds)]
                        figures[str(cell)][kind].append(await measure(cell, *found[kind], seconds, counts[cell]))
    return figures


def report(figures: Figures) -> dict[str, dict[str, float]]:
    """Print a table and return the JSON summary."""
    summary: dict[str, dict[str, float]] = {}
    names = (TGTD, OURS)
    print(f"{'':16}{'commands a second':>20}{'CPU us a command':>27}{'ahead of tgtd':>20}")
    heads = "".join(f"{name:>10}" for name in names) + "".join(f"{name:>9}" for name in (*names, "client"))
    print(f"{'':16}{heads}{'IOPS':>12}{'CPU':>8}")
    for cell, by in figures.items():
        rate = {kind: statistics.median(row.iops for row in rows) for kind, rows in by.items()}
        cpu = {kind: statistics.median(row.cpu_us for row in rows) for kind, rows in by.items()}
        cpu["client"] = statistics.median(row.client_us for row in by[OURS])
        result = {"iops": round(rate[OURS]), "cpu_us": round(cpu[OURS], 1), "client_us": round(cpu["client"], 1)}
        if TGTD in by:  # compare round by round, because background load varies
            pairs = list(zip(by[OURS], by[TGTD], strict=True))
            result["iops_ratio"] = round(statistics.median(ours.iops / theirs.iops for ours, theirs in pairs), 2)
            result["cpu_ratio"] = round(statistics.median(theirs.cpu_us / ours.cpu_us for ours, theirs in pairs), 2)
        summary[cell] = result
        columns = [f"{rate.get(kind, 0):10.0f}" for kind in names]
        columns += [f"{cpu.get(kind, 0):9.1f}" for kind in (*names, "client")]
        print(f"{cell:16}" + "".join(columns) + f"{result.get('iops_ratio', 0):12.2f}{result.get('cpu_ratio', 0):8.2f}")
    return summary


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--rounds", type=int, default=7, help="runs of each workload per target (%(default)s)")
    parser.add_argument("--seconds", type=int, default=1, help="duration of each run (%(default)s)")
    parser.add_argument(
        "--only", default="", metavar="TEXT", help="only workloads whose name contains TEXT, such as 64k"
    )
    options = parser.parse_args()
    cells = [cell for cell in CELLS if options.only in str(cell)]
    if not cells:
        parser.error(f"no workload matches; choose from {', '.join(map(str, CELLS))}")
    missing = [program for program in PACKAGES if shutil.which(program) is None]
    for program in missing:
        print(f"{program} is not installed; on Debian: apt-get install {PACKAGES[program]}", file=sys.stderr)
    if set(missing) - {"tgtd"}:
        return 2
    kinds = [kind for kind in (TGTD, OURS) if kind not in missing]
    print(json.dumps(report(asyncio.run(compare(kinds, cells, options.rounds, options.seconds)))))
    return 0


if __name__ == "__main__":
    sys.exit(main())
