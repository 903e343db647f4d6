"""How many writes a second a node's initiator gets done over gRPC and over iSCSI, against one and the same array.

    python -m bench.paths [--seconds 1] [--rounds 7] [--no-power-loss-safe]

Both paths stay logged in; they are measured in turn, with 1 and with 32 commands outstanding, 512-byte FUA writes. The
last line is JSON: medians of the rounds, `<path>_qd<depth>_per_s` in writes a second and `<path>_qd<depth>_cpu_us`, the
processor time that each costs the node's process, in microseconds: a busy machine changes that least.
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
from pathlib import Path
from typing import Final

from bench.san import BLOCKS, LUN, NAME, TARGET, measure
from model.cluster.vocabulary import BLOCK_BYTES, PathName
from model.storage.scsi import Result, TestUnitReady, Transport, Write
from node.array.initiator import Initiator
from runtime.process import loop, parent, ready

PATHS: Final = {PathName("grpc"): Transport.FC, PathName("iscsi"): Transport.ISCSI}
DEPTHS: Final = (1, 32)


Figures = dict[str, list[tuple[float, float]]]


async def compare(seconds: float, rounds: int, array_options: list[str]) -> Figures:
    """Writes a second and microseconds of processor time for each, of every round, by path and depth."""
    with tempfile.TemporaryDirectory(prefix="hvcluster-bench-", dir=Path.cwd()) as data, ready.Announcement() as said:
        array = await asyncio.create_subprocess_exec(
            *(sys.executable, "-m", "san", "--data", data, "--iscsi-port", "0", "--log-level", "error"),
            *("--lun", f"{LUN}:{BLOCKS}", "--unmask", f"{LUN}:{NAME}"),
            *array_options,
            *said.arguments(),
            *parent.arguments(),
            pass_fds=(said.fd,),
        )
        said.started()
        try:
            ports = (await said.wait(array, "array", 20)).ports
            addresses = {path: ("127.0.0.1", ports[path]) for path in PATHS}
            up = {path: asyncio.Event() for path in PATHS}
            initiator = Initiator(
                NAME, addresses, TARGET, lambda path, is_up: up[path].set() if is_up else None, transports=PATHS
            )
            async with asyncio.TaskGroup() as group:
                running = group.create_task(initiator.run(), name="initiator")
                for path, event in up.items():
                    await event.wait()
                    first: asyncio.Future[Result] = asyncio.get_running_loop().create_future()
                    initiator.submit(path, LUN, TestUnitReady(), first.set_result)
                    await first  # reports POWER ON once
                figures = await _rounds(initiator, seconds, rounds)
                running.cancel()
        finally:
            array.terminate()
            await array.wait()
    return figures


async def _rounds(initiator: Initiator, seconds: float, rounds: int) -> Figures:
    figures: Figures = {f"{path}_qd{depth}": [] for path in PATHS for depth in DEPTHS}
    for _ in range(rounds):
        for depth in DEPTHS:
            for path in PATHS:
                began = time.process_time()
                took = await measure(initiator, Write(8, bytes(BLOCK_BYTES)), depth, seconds, path)
                cpu_us = (time.process_time() - began) * 1e6
                figures[f"{path}_qd{depth}"].append((len(took) / seconds, cpu_us / len(took)))
    return figures


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=1.0, help="for each figure of a round (default %(default)s)")
    parser.add_argument("--rounds", type=int, default=7, help="default %(default)s")
    parser.add_argument("--no-power-loss-safe", action="store_true", help="hand writes to the kernel only")
    loop.add_argument(parser)
    options = parser.parse_args()
    array_options = ["--no-power-loss-safe"] if options.no_power_loss_safe else []
    figures = loop.run(compare(options.seconds, options.rounds, array_options), options.loop)
    told: dict[str, int] = {}
    for name, found in figures.items():
        rates, costs = zip(*found, strict=True)
        told[f"{name}_per_s"], told[f"{name}_cpu_us"] = round(statistics.median(rates)), round(statistics.median(costs))
        print(
            f"{name:11} {told[f'{name}_per_s']:7,} writes/s (from {min(rates):,.0f} to {max(rates):,.0f})"
            f"   {told[f'{name}_cpu_us']:4} us of the node's processor each"
        )
    safe = not options.no_power_loss_safe
    print(json.dumps({"bench": "paths", "python": platform.python_version(), "power_loss_safe": safe, **told}))


if __name__ == "__main__":
    main()
