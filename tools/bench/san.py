"""Measure the array's SCSI throughput and latency.

    python -m tools.bench.san [--seconds 3] [--no-power-loss-safe]

Measures 512-byte reads, FUA writes and registrations through a node's initiator at queue depths 1 and 32, and the
array's core alone. The last line of output is JSON.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import platform
import statistics
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Final

from model.cluster.vocabulary import BLOCK_BYTES, Instant, LunId, PathName
from model.storage.scsi import (
    GOOD,
    Command,
    Nexus,
    PersistentReserveOut,
    Read,
    ReserveOut,
    Result,
    Status,
    TestUnitReady,
    Write,
)
from node.array.initiator import Initiator
from runtime.process import loop, parent, ready
from san.core.array import Array
from san.core.interface import ArrayImage, CommandReceived, Login, LunImage, Respond

LUN: Final = LunId(2)
PATH: Final = PathName("A")
NAME: Final = "iqn.2026-01.lab.hvcluster:bench"
TARGET: Final = "iqn.2026-01.lab.hvcluster:array"
BLOCKS: Final = 2_048
CORE_COMMANDS: Final = 100_000


async def measure(
    initiator: Initiator, command: Command, depth: int, seconds: float, path: PathName = PATH
) -> list[float]:
    """Keep `depth` commands outstanding for `seconds`. Return their latencies in microseconds."""
    clock = time.perf_counter
    took: list[float] = []
    done = asyncio.Event()
    outstanding = 0
    end = clock() + seconds

    def submit() -> None:
        nonlocal outstanding
        outstanding += 1
        began = clock()

        def answered(result: Result) -> None:
            nonlocal outstanding
            assert result.status is Status.GOOD, result
            took.append((clock() - began) * 1e6)
            outstanding -= 1
            if clock() < end:
                submit()
            elif outstanding == 0:
                done.set()

        initiator.submit(path, LUN, command, answered)

    for _ in range(depth):
        submit()
    await done.wait()
    return took


async def with_array(
    work: Callable[[Initiator], Awaitable[dict[str, float]]], array_options: list[str]
) -> dict[str, float]:
    """Start an array, log in, and return the result of `work`."""
    figures: dict[str, float] = {}
    with (
        tempfile.TemporaryDirectory(prefix="hvcluster-bench-", dir=Path.cwd()) as data,
        ready.Announcement() as announcement,
    ):
        arguments = ["-m", "san", "--data", data, "--lun", f"{LUN}:{BLOCKS}", "--unmask", f"{LUN}:{NAME}"]
        array = await asyncio.create_subprocess_exec(
            sys.executable,
            *arguments,
            *array_options,
            *announcement.arguments(),
            *parent.arguments(),
            "--log-level",
            "error",
            pass_fds=(announcement.fd,),
        )
        announcement.started()
        try:
            announced = await announcement.wait(array, "array", 20)
            up = asyncio.Event()
            address = {PATH: ("127.0.0.1", announced.ports["grpc"])}
            initiator = Initiator(NAME, address, TARGET, lambda _, is_up: up.set() if is_up else None)
            async with asyncio.TaskGroup() as group:
                running = group.create_task(initiator.run(), name="initiator")
                await up.wait()
                figures = await work(initiator)
                running.cancel()
        finally:
            array.terminate()
            await array.wait()
    return figures


async def _all(initiator: Initiator, seconds: float) -> dict[str, float]:
    first: asyncio.Future[Result] = asyncio.get_running_loop().create_future()
    initiator.submit(PATH, LUN, TestUnitReady(), first.set_result)
    await first  # reports POWER ON once
    register = PersistentReserveOut(ReserveOut.REGISTER_AND_IGNORE_EXISTING_KEY, service_key=7)
    figures: dict[str, float] = {}
    for what, command, depth in (
        ("write_qd1", Write(8, bytes(BLOCK_BYTES)), 1),
        ("write_qd32", Write(8, bytes(BLOCK_BYTES)), 32),
        ("read_qd1", Read(8, 1), 1),
        ("read_qd32", Read(8, 1), 32),
        ("register_qd1", register, 1),
        ("register_qd32", register, 32),
    ):
        took = sorted(await measure(initiator, command, depth, seconds))
        figures[f"{what}_per_s"] = round(len(took) / seconds)
        figures[f"{what}_p50_us"] = round(statistics.median(took))
        figures[f"{what}_p99_us"] = round(took[int(len(took) * 0.99)])
        print(
            f"{what:14} {figures[f'{what}_per_s']:8,.0f} commands/s   median {figures[f'{what}_p50_us']:6,.0f} us"
            f"   p99 {figures[f'{what}_p99_us']:6,.0f} us"
        )
    return figures


def core_alone() -> float:
    """Return the writes per second of the core without any I/O."""
    array = Array(ArrayImage((LunImage(LUN, BLOCKS, (NAME,)),)))
    array.handle(Instant(0), Login(Nexus(NAME, PATH), 1))
    array.handle(Instant(0), CommandReceived(1, 1, LUN, TestUnitReady()))
    event = CommandReceived(1, 2, LUN, Write(8, bytes(BLOCK_BYTES)))
    assert array.handle(Instant(1), event)[-1] == Respond(1, 2, GOOD)
    began = time.perf_counter()
    for _ in range(CORE_COMMANDS):
        array.handle(Instant(1), event)
    took = time.perf_counter() - began
    return CORE_COMMANDS / took


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=3.0, help="duration of each measurement (%(default)s)")
    parser.add_argument("--no-power-loss-safe", action="store_true", help="do not flush writes to the device")
    loop.add_argument(parser)
    options = parser.parse_args()
    core = core_alone()
    print(f"{'core alone':14} {core:8,.0f} writes/s     {1e6 / core:.1f} us each")
    array_options = ["--no-power-loss-safe"] if options.no_power_loss_safe else []
    figures = loop.run(with_array(partial(_all, seconds=options.seconds), array_options), options.loop)
    figures |= {"core_writes_per_s": round(core), "power_loss_safe": not options.no_power_loss_safe}
    print(json.dumps({"bench": "san", "python": platform.python_version(), **figures}))


if __name__ == "__main__":
    main()
