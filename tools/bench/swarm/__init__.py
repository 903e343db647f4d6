"""Run compose/stack.yaml on three Docker engines, and kill and partition them while a client writes.

The engines run on this machine, each in its own namespaces, so this needs root. Before each fault, the VM is moved to
the victim. It must fail over, or return after the repair if the victim also has the array. After each repair, the lab
must become healthy without help, and the VM's journal must hold every acknowledged write. For comparison, the stack
first runs on a swarm of one engine.

`downtime_s` is the client's longest wait between two acknowledged writes. `recovery_s` runs from the repair until the
lab is healthy. `load` is this machine's load average over the last minute.
"""

import asyncio
import contextlib
import enum
import os
import time
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import Final

import click

from model.errors import Exit, Failure
from orchestrator.clients.probe import Probe
from runs.recording.limits import STALL_S
from tests.docker.engine import missing
from tools.bench.harness import BenchRun, Unavailable, entry, option, progress
from tools.bench.labs import lost_writes

from . import engines
from .engines import WAIT_S, until
from .stack import VM, Stack, save_images

WRITES_EVERY_S: Final = 0.02
ARRAY_HOST: Final = 3
"""The host that shares its engine with the array, the switch and the swarm's manager."""


class HostFault(enum.Enum):
    """What happens to the VM's host. A partition that is not brief lasts until the swarm replaces its containers."""

    KILL_CONTAINER = "container killed"
    PAUSE_CONTAINER = "container paused"
    KILL_ENGINE = "engine killed"
    PARTITION = "engine partitioned"
    BRIEF_PARTITION = "engine briefly partitioned"


def plan(count: int, rounds: int) -> list[tuple[HostFault, int]]:
    """Return the faults for a swarm of `count` engines, each with the number of its host."""
    faults = [HostFault.KILL_CONTAINER, HostFault.PAUSE_CONTAINER]
    if count > 1:
        faults = [HostFault.KILL_CONTAINER, HostFault.BRIEF_PARTITION, HostFault.KILL_ENGINE, HostFault.PARTITION]
    steps = [(fault, 1 + (at + turn) % 2) for turn in range(rounds) for at, fault in enumerate(faults)]
    return steps + ([(HostFault.KILL_ENGINE, ARRAY_HOST), (HostFault.PARTITION, ARRAY_HOST)] if count > 1 else [])


@contextlib.asynccontextmanager
async def _injected(stack: Stack, fault: HostFault, host: int) -> AsyncIterator[None]:
    """Inject a fault, and repair it after the block."""
    engine = stack.engine_of(host)
    others = [other for other in stack.engines if other is not engine]
    container = await stack.container(engine, f"hyperv-{host}")

    async def is_noticed() -> bool:
        return (await stack.states()).count("Down") == (len(others) if engine is stack.manager else 1)

    match fault:
        case HostFault.KILL_CONTAINER:
            await engine.docker("kill", container)
            yield  # the swarm starts a new one
        case HostFault.PAUSE_CONTAINER:
            await engine.docker("pause", container)
            yield
            await engine.docker("unpause", container)
        case HostFault.KILL_ENGINE:
            await engine.kill()
            yield
            await engine.start()
        case HostFault.PARTITION | HostFault.BRIEF_PARTITION:
            engine.partition(others)
            yield
            if fault is HostFault.PARTITION:
                await until(is_noticed, "the swarm to notice the partition")
            engine.heal()


async def _until_written(probe: Probe, when: str) -> None:
    if not await probe.until_acknowledged(VM, time.monotonic(), WAIT_S):
        raise Failure(Exit.TIMEOUT, f"{VM} accepted no write for {WAIT_S:g} s {when}: {probe.stats[VM].error}")


async def _survive(stack: Stack, probe: Probe, fault: HostFault, host: int) -> dict[str, float]:
    """Move the VM to a host, inject a fault there and repair it. Return the figures. Raises Failure."""
    name = f"HyperV-{host}"

    async def owner() -> object:
        return (await probe.describe(VM) or {}).get("node_name")

    async def has_failed_over() -> bool:
        return await owner() not in (None, name)

    if await owner() != name:
        await stack.hvc("move", VM, "--to", name)
    await _until_written(probe, "before the fault")
    probe.stats[VM].gaps.clear()
    async with _injected(stack, fault, host):
        if host != ARRAY_HOST:
            await until(has_failed_over, f"{VM} to fail over from {name}")
            await _until_written(probe, "after its failover")
    repaired_s = time.monotonic()
    await stack.until_healthy()
    recovery_s = time.monotonic() - repaired_s
    await _until_written(probe, "after the repair")
    if not (gaps := [gap.seconds for gap in probe.stats[VM].gaps]):
        raise Failure(Exit.FAILED, f"the client did not notice the fault of {name}")
    return {"downtime_s": max(gaps), "recovery_s": recovery_s, "load": os.getloadavg()[0]}


async def measure(run: BenchRun, stack: Stack, title: str, steps: Sequence[tuple[HostFault, int]]) -> None:
    """Inject each fault while a client writes, and then verify the writes, even if a fault was not survived."""
    async with Probe({VM: stack.vm_address}, WRITES_EVERY_S, stall_s=STALL_S) as probe:
        for fault, host in steps:
            subject = f"{title}, {fault.value}{' with the array' if host == ARRAY_HOST else ''}"
            progress(f"{subject}: HyperV-{host} on {stack.engine_of(host).name}")
            try:
                run.sample(subject, **await _survive(stack, probe, fault, host))
            except Failure as error:
                run.problems.append(f"{subject}: {error.text}")
                break
        await probe.pause()
        verdict = await probe.verify(VM)
    run.problems += [f"{title}: {problem}" for problem in verdict.problems]
    run.record(f"{title}, writes", acknowledged=verdict.acknowledged, lost=lost_writes([verdict]))


@contextlib.asynccontextmanager
async def _deployed(count: int, images: Path, logs: Path | None) -> AsyncIterator[Stack]:
    progress(f"starting a swarm of {count}, and deploying the stack")
    async with engines.running(count, images.with_name(f"swarm-of-{count}")) as started:
        stack = Stack(started)
        try:
            await stack.deploy(images)
            yield stack
        finally:
            if logs is not None:
                stack.save_logs(logs / f"swarm-of-{count}")


@entry()
@option("--rounds", 1, "How often to repeat the faults that cause a failover.")
@option("--hold", False, "Inject no fault. Print how to reach the three engines, and run until Ctrl-C.")
@click.option("--logs", type=click.Path(file_okay=False, path_type=Path), help="Save the engines' logs there.")
async def command(run: BenchRun, rounds: int, hold: bool, logs: Path | None) -> None:
    engines.require_support()
    if reason := missing():
        raise Unavailable(f"needs a Docker engine with Compose v2 for the images, but {reason}")
    await save_images(images := run.folder / "images.tar")
    if hold:
        async with _deployed(3, images, logs) as stack:
            for engine in stack.engines:
                progress(f"{engine.name} at {engine.address}: docker -H {engine.host} ps")
            progress(f"{VM}: curl {stack.vm_address}\nCtrl-C removes everything")
            await asyncio.Event().wait()
    for count, title in ((1, "one engine"), (3, "three engines")):
        async with _deployed(count, images, logs) as stack:
            await measure(run, stack, title, plan(count, rounds))
