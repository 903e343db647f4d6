"""Compares the array's iSCSI front end with Debian's `tgtd`, under the same C programs and on the same file system.

    python -m tools.bench.iscsi [--rounds 7] [--seconds 1] [--only write_4k]

`iscsi-perf` reads and `qemu-img bench` writes, 4 KiB and 64 KiB, at queue depths 1 and 32. The targets take turns
within each round, so that a busy moment of the machine meets all of them; the medians are printed. Neither target
flushes before it answers (the array runs with --no-power-loss-safe), so the path is measured and not the disk.

`client` is the CPU time that
the C program itself spends, measured on our array; no target can shorten it. The last line is JSON: for each cell
`iops`, `cpu_us` of the target per command, `client_us`, and the ratios to tgtd, above 1 where our array is ahead.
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
    """One kind of load."""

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
    """Run a program that must succeed; returns what it printed."""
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
    """A running target: its pid, and the address of its unit."""
    port, disk, log = ports.free(1)[0], home / kind / "disk", home / f"{kind}.log"
    disk.parent.mkdir()
    if kind != OURS:
        disk.touch()
        os.truncate(disk, BLOCKS * 512)
    words = {
        OURS: [
            *(sys.executable, "-m", "san", f"--data={disk.parent}", f"--iscsi-port={port}", f"--name={NAME}"),
            *(f"--lun=1:{BLOCKS}", "--unmask=1:*", "--no-power-loss-safe", f"--log={log}", *parent.arguments()),
        ],
        TGTD: parent.tied(["tgtd", "-f", "-C", str(port % 32_768), "--iscsi", f"portal=127.0.0.1:{port}"]),
    }[kind]
    with log.open("ab") as output:
        process = await asyncio.create_subprocess_exec(*words, stdout=output, stderr=output)
    try:
        await ready.wait_listening(process, kind, ports.LOOPBACK, port, DEADLINE_S, log)
        if kind == TGTD:
            tell = ("tgtadm", "-C", str(port % 32_768), "--lld", "iscsi", "--tid", "1", "--op")
            await run(*tell, "new", "--mode", "target", "-T", NAME)
            await run(*tell, "new", "--mode", "logicalunit", "--lun", "1", "-b", str(disk))
            await run(*tell, "bind", "--mode", "target", "-I", "ALL")
        yield process.pid, f"iscsi://127.0.0.1:{port}/{NAME}/1"
    finally:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
        await process.wait()


def client_seconds() -> float:
    """CPU of the programs that ended so far."""
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


async def measure(cell: Cell, pid: int, url: str, seconds: int, count: int) -> Row:
    """Put one kind of load on one target and measure it."""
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
    """Measure all cells on all targets, in turns."""
    figures: Figures = {str(cell): {kind: [] for kind in kinds} for cell in cells}
    with tempfile.TemporaryDirectory(prefix="hvcluster-bench-", dir=".") as home:
        async with contextlib.AsyncExitStack() as stack:
            found = {kind: await stack.enter_async_context(target(kind, Path(home).resolve())) for kind in kinds}
            counts: dict[Cell, int] = {}
            for cell in cells:  # write to the disk once, and find how many writes take as long as a turn of reads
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
    """Print a table; returns the figures for the last line."""
    summary: dict[str, dict[str, float]] = {}
    names = (TGTD, OURS)
    print(f"{'':16}{'commands a second':>20}{'CPU us a command':>27}{'ahead of tgtd':>20}")
    heads = "".join(f"{name:>10}" for name in names) + "".join(f"{name:>9}" for name in (*names, "client"))
    print(f"{'':16}{heads}{'IOPS':>12}{'CPU':>8}")
    for cell, by in figures.items():
        rate = {kind: statistics.median(row.iops for row in rows) for kind, rows in by.items()}
        cpu = {kind: statistics.median(row.cpu_us for row in rows) for kind, rows in by.items()}
        cpu["client"] = statistics.median(row.client_us for row in by[OURS])
        told = {"iops": round(rate[OURS]), "cpu_us": round(cpu[OURS], 1), "client_us": round(cpu["client"], 1)}
        if TGTD in by:  # compared round by round, because the machine is not equally busy in all of them
            pairs = list(zip(by[OURS], by[TGTD], strict=True))
            told["iops_ratio"] = round(statistics.median(ours.iops / theirs.iops for ours, theirs in pairs), 2)
            told["cpu_ratio"] = round(statistics.median(theirs.cpu_us / ours.cpu_us for ours, theirs in pairs), 2)
        summary[cell] = told
        shown = [f"{rate.get(kind, 0):10.0f}" for kind in names]
        shown += [f"{cpu.get(kind, 0):9.1f}" for kind in (*names, "client")]
        print(f"{cell:16}" + "".join(shown) + f"{told.get('iops_ratio', 0):12.2f}{told.get('cpu_ratio', 0):8.2f}")
    return summary


def main() -> int:
    """Measure what is installed."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--rounds", type=int, default=7, help="turns of each target in each cell (%(default)s)")
    parser.add_argument("--seconds", type=int, default=1, help="of each turn (%(default)s)")
    parser.add_argument("--only", default="", metavar="TEXT", help="cells with this in their name: 64k, write_4k_qd1")
    options = parser.parse_args()
    cells = [cell for cell in CELLS if options.only in str(cell)]
    if not cells:
        parser.error(f"no cell is called like that; there are {', '.join(map(str, CELLS))}")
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
