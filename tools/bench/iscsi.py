"""Compare the array's iSCSI target with Debian's `tgtd`, using the same clients.

`iscsi-perf` reads and `qemu-img bench` writes 4 KiB and 64 KiB at queue depths 1 and 32. The targets take turns, and
neither flushes before it responds. The figures are medians: commands per second, CPU per command of the target and of
the client, and the ratios to tgtd (above 1: the array is better). Without tgtd, only the array is measured.
"""

import asyncio
import contextlib
import os
import re
import resource
import shutil
import statistics
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

import click

from runtime.process import parent, ports, ready

from .harness import BenchRun, entry, in_turns, option, progress, require
from .labs import DEADLINE_S, cpu_seconds, running_array

BLOCKS: Final = 524_288  # 256 MiB
NAME: Final = "iqn.2026-01.lab.hvcluster:bench"


@dataclass(frozen=True, slots=True)
class IoPattern:
    """One workload."""

    writes: bool
    kib: int
    depth: int

    def __str__(self) -> str:
        return f"{'write' if self.writes else 'read'}_{self.kib}k_qd{self.depth}"


class PatternResult(NamedTuple):
    """Commands per second, and microseconds of CPU per command, of the target and of the client."""

    iops: float
    cpu_us: float
    client_us: float


CELLS: Final = tuple(IoPattern(writes, kib, depth) for writes in (False, True) for kib in (4, 64) for depth in (1, 32))


async def output_of(*command: str) -> str:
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
async def tgtd(home: Path) -> AsyncIterator[ready.Ready]:
    """Run tgtd with one LUN, and yield its pid and port."""
    port, disk, log = ports.free(1)[0], home / "disk", home / "tgtd.log"
    disk.touch()
    os.truncate(disk, BLOCKS * 512)
    control = ("-C", str(port % 32_768))
    with log.open("ab") as output:
        argv = parent.tied(["tgtd", "-f", *control, "--iscsi", f"portal=127.0.0.1:{port}"])
        process = await asyncio.create_subprocess_exec(*argv, stdout=output, stderr=output)
    try:
        await ready.wait_listening(process, "tgtd", ports.LOOPBACK, port, DEADLINE_S, log)
        tgtadm = ("tgtadm", *control, "--lld", "iscsi", "--tid", "1", "--op")
        await output_of(*tgtadm, "new", "--mode", "target", "-T", NAME)
        await output_of(*tgtadm, "new", "--mode", "logicalunit", "--lun", "1", "-b", str(disk))
        await output_of(*tgtadm, "bind", "--mode", "target", "-I", "ALL")
        yield ready.Ready(process.pid, {"iscsi": port})
    finally:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
        await process.wait()


def client_seconds() -> float:
    """Return the CPU time of all child processes that have exited."""
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


async def measure(cell: IoPattern, target: ready.Ready, seconds: int, count: int) -> PatternResult:
    """Run one workload against one target."""
    pid, url = target.pid, f"iscsi://127.0.0.1:{target.ports['iscsi']}/{NAME}/1"
    before, client_before = cpu_seconds(pid), client_seconds()
    if cell.writes:
        text = await output_of(
            *("qemu-img", "bench", "-w", "-t", "none", "-f", "raw", "-c", str(count), "-d", str(cell.depth)),
            *("-s", str(cell.kib * 1024), url),
        )
        took = re.search(r"completed in ([0-9.]+) seconds", text)
        assert took is not None, text
        iops, commands = count / float(took[1]), float(count)
    else:
        text = await output_of("iscsi-perf", "-m", str(cell.depth), "-b", str(cell.kib * 2), "-t", str(seconds), url)
        rates = re.findall(r"iops average (\d+)", text)
        assert rates, text
        iops = float(rates[-1])
        commands = iops * seconds
    us = 1e6 / commands
    return PatternResult(iops, (cpu_seconds(pid) - before) * us, (client_seconds() - client_before) * us)


@entry(comparable=True)
@option("--rounds", 7, "Runs of each workload per target.")
@option("--seconds", 1, "Duration of each run.")
@click.option("--only", type=click.Choice([*map(str, CELLS)]), multiple=True, help="Run this workload; repeatable.")
async def command(run: BenchRun, rounds: int, seconds: int, only: tuple[str, ...]) -> None:
    require({"iscsi-perf": "libiscsi-bin", "qemu-img": "qemu-utils qemu-block-extra"})
    async with contextlib.AsyncExitStack() as stack:
        options = ("--iscsi-port=0", f"--name={NAME}", f"--lun=1:{BLOCKS}", "--unmask=1:*")
        targets = [await stack.enter_async_context(running_array(run.folder, *options))]
        if shutil.which("tgtd"):
            targets.append(await stack.enter_async_context(tgtd(run.folder)))
        else:
            progress("tgtd is not installed, so there are no ratios; on Debian: apt-get install tgt")
        for cell in (cell for cell in CELLS if not only or str(cell) in only):
            progress(f"measuring {cell}")
            warm_up = [await measure(cell, target, seconds, 4_096) for target in targets]
            rows: list[list[PatternResult]] = [[] for _ in targets]
            for at in in_turns(range(len(targets)), rounds):
                rows[at].append(await measure(cell, targets[at], seconds, int(warm_up[0].iops * seconds)))
            run.record(str(cell), **PatternResult(*map(statistics.median, zip(*rows[0], strict=True)))._asdict())
            for theirs in rows[1:]:  # compare round by round, because background load varies
                pairs = list(zip(rows[0], theirs, strict=True))
                run.record(str(cell), iops_ratio=statistics.median(our.iops / their.iops for our, their in pairs))
                run.record(str(cell), cpu_ratio=statistics.median(their.cpu_us / our.cpu_us for our, their in pairs))
