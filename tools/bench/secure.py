"""Compare start-up time, failover time and idle CPU with and without --secure.

The two labs take turns, and idle at the same time, so that other load on the machine affects both alike. The run fails
if a median of the secure lab is more than 15 % higher.
"""

import asyncio
import contextlib
import os
import subprocess
import time
from collections.abc import AsyncIterator
from typing import Final

import click

from model.cluster.vocabulary import NodeId
from model.lab.lab import Lab
from model.values import replace
from orchestrator.clients.probe import Probe
from orchestrator.driver.local import Local
from orchestrator.launch.launcher import SECURE_VARIABLE
from orchestrator.observe.observer import Observer
from runtime.process import python_child

from .failover import one_failover
from .harness import BenchRun, entry, in_turns, option
from .labs import SETTLE_S, cpu_percent, healthy_status, make_lab, running

LIMIT_PERCENT: Final = 15.0
KINDS: Final = ("default", "secure")


async def _time_starts(run: BenchRun, rounds: int) -> None:
    """Time `hvc up` on the lab of `hvc new lab`. Each start is the first, so it includes creating the CA."""

    async def hvc(*arguments: str) -> None:
        argv = python_child.hvc(*arguments)
        await asyncio.to_thread(subprocess.run, argv, cwd=run.folder, check=True, capture_output=True, timeout=120)

    await hvc("new", "lab")
    for kind in in_turns(KINDS, rounds):
        began = time.monotonic()
        try:
            await hvc("up", "--state", str(run.folder), *(["--secure"] if kind == "secure" else []))
            run.sample(kind, startup_s=time.monotonic() - began)
        finally:
            await hvc("down", "--purge", "--state", str(run.folder))


@contextlib.asynccontextmanager
async def _both(run: BenchRun, lab: Lab) -> AsyncIterator[dict[str, Local]]:
    async with running(lab, run.folder) as default, running(replace(lab, secure=True), run.folder) as secure:
        yield {"default": default, "secure": secure}


@entry()
@option("--rounds", 8, "Starts and failovers of each lab.")
@option("--seconds", 30.0, "How long to watch the idle labs.")
async def command(run: BenchRun, rounds: int, seconds: float) -> None:
    if os.environ.get(SECURE_VARIABLE) == "1":
        raise click.UsageError(f"{SECURE_VARIABLE}=1 would make both labs secure; unset it")
    await _time_starts(run, rounds)
    async with _both(run, make_lab(3, 3, time_scale=0.1)) as drivers:
        for kind in in_turns(KINDS, rounds):
            async with Observer(drivers[kind]) as observer, Probe({}) as probe:
                leader = NodeId((await healthy_status(observer)).leader)
                phases = await one_failover(drivers[kind], observer, probe, leader)
                await healthy_status(observer)
            run.sample(kind, failover_ms=phases["detection_ms"] + phases["overhead_ms"])
    async with _both(run, make_lab(3, 3, time_scale=1.0)) as drivers:
        await asyncio.sleep(SETTLE_S)
        pids = [[member.pid for member in await drivers[kind].members()] for kind in KINDS]
        shares = await asyncio.gather(*(cpu_percent(pid, seconds) for pid in pids))
        for kind, share in zip(KINDS, shares, strict=True):
            run.sample(kind, idle_cpu_percent=sum(share.values()))
    for name in ("startup_s", "failover_ms", "idle_cpu_percent"):
        change = (run.median("secure", name) / run.median("default", name) - 1) * 100
        run.record(name, change_percent=change)
        run.check(change <= LIMIT_PERCENT, f"--secure raises {name} by {change:.0f} %; the limit is {LIMIT_PERCENT:g}")
