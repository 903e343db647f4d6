"""Temporary labs and arrays of real processes, and what the benchmarks read from them (Linux only)."""

import asyncio
import contextlib
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Iterable, Sequence
from pathlib import Path
from typing import Final

from model.cluster.definition import Role, VirtualDisk
from model.cluster.properties import defaults, with_values
from model.cluster.vm import Vm
from model.cluster.vocabulary import LunId, NodeId
from model.history.recorded import RecordedFact
from model.lab.lab import Lab, LabLun, LabNode, LabVm
from model.status.view import View
from orchestrator.disks import images
from orchestrator.driver.local import Local
from orchestrator.driver.state import LabDir
from orchestrator.launch import launcher
from orchestrator.observe.observer import Observer
from runs.verdict.writes import ReadBackResult
from runtime.process import parent, ready

DEADLINE_S: Final = 60.0
SETTLE_S: Final = 10.0
"""How long a lab rests before its idle cost is measured."""


def make_lab(nodes: int, vms: int, time_scale: float, **properties: bool | int) -> Lab:
    """Return a Windows Server 2012 R2 lab with a disk witness and one LUN per VM. VMs have no boot delay."""
    return Lab(
        name="BENCH",
        nodes=tuple(LabNode(NodeId(n), f"HyperV-{n}") for n in range(1, nodes + 1)),
        luns=tuple(LabLun(LunId(n), 64 << 20) for n in range(1, vms + 2)),
        vms=tuple(LabVm(Role(f"D{n}", VirtualDisk(LunId(n + 1)), vm=Vm(boot_delay_ms=0))) for n in range(1, vms + 1)),
        witness_lun=LunId(1),
        properties=with_values(defaults("ws2012r2"), {"time_scale": time_scale, **properties}),
    )


@contextlib.asynccontextmanager
async def running(lab: Lab, home: Path, deadline_s: float = DEADLINE_S) -> AsyncIterator[Local]:
    """Run a lab in a new directory of `home` for the duration of the block. Raises Failure unless it gets healthy."""
    async with launcher.tied(lab, LabDir(Path(tempfile.mkdtemp(dir=home), lab.name))) as driver:
        async with Observer(driver) as observer:
            await images.install(observer, lab)
            await observer.until_healthy(deadline_s)
        yield driver


@contextlib.asynccontextmanager
async def running_array(home: Path, *options: str) -> AsyncIterator[ready.Ready]:
    """Run an array that does not flush, and yield its pid and ports."""
    log = home / "array.log"
    with ready.Announcement() as announcement:
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-m", "san", f"--data={home / 'array'}", "--port=0", "--no-power-loss-safe", *options),
            *(f"--log={log}", *announcement.arguments(), *parent.arguments()),
            pass_fds=(announcement.fd,),
        )
        announcement.started()
        try:
            yield await announcement.wait(process, "array", DEADLINE_S, log)
        finally:
            with contextlib.suppress(ProcessLookupError):
                process.terminate()
            await process.wait()


async def healthy_status(observer: Observer, deadline_s: float = DEADLINE_S) -> View:
    """Wait until the lab is healthy, and return the most authoritative node's status."""
    best = (await observer.until_healthy(deadline_s)).best
    assert best is not None, "a healthy lab has a node that replies"
    return best


def lost_writes(verdicts: Sequence[ReadBackResult]) -> int | str:
    """Return the number of acknowledged writes that are lost, or "unknown" if a journal could not be read."""
    return "unknown" if any(verdict.error for verdict in verdicts) else sum(verdict.lost for verdict in verdicts)


def now_us() -> int:
    """Return the time on the clock of the nodes' facts."""
    return time.monotonic_ns() // 1000


def times_us(facts: Iterable[RecordedFact], since_us: int, kind: str, **about: str) -> list[int]:
    """Return the times of the matching facts since `since_us`, in order. There must be at least one."""
    lines = (fact for fact in facts if fact.kind == kind and fact.monotonic_us >= since_us)
    times = [line.monotonic_us for line in lines if all(line.about.get(key) == value for key, value in about.items())]
    assert times, f"no node recorded {kind} {about}"
    return sorted(times)


async def cpu_percent(pids: Sequence[int], seconds: float) -> dict[int, float]:
    """Return each process's share of one core during the next `seconds`."""
    began, before = time.monotonic(), {pid: cpu_seconds(pid) for pid in pids}
    await asyncio.sleep(seconds)
    passed = time.monotonic() - began
    return {pid: (cpu_seconds(pid) - before[pid]) / passed * 100 for pid in pids}


def cpu_seconds(pid: int) -> float:
    """Return the CPU time of a process, including ended threads. The ticks in /proc/PID/stat would be too coarse."""
    return time.clock_gettime(~pid << 3 | 2)  # the clock that clock_getcpuclockid(3) returns


def memory_mib(pid: int, kind: str = "Pss") -> float:
    """Return the proportional set size, which divides shared pages among their processes, or the "Rss"."""
    lines = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith(f"{kind}:")) / 1024
