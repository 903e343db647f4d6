"""Measure the delay, loss and rate of `hvc degrade` in the simulator, on processes and in containers.

A client writes to a VM, one record at a time. Each write is one SCSI command with one block. The delay is the rise of
the median latency, the loss is the share of writes that waited for a retransmission, and the rate is that of the
commands. The nodes' own counters show lost heartbeats. They look once per interval for a silence of 1.5 intervals, so
they miss the first loss of a series on half of the routes: a loss of p is counted as (p + p * p) / 2.
"""

import math
import secrets
import statistics
import time
from collections.abc import Iterable
from typing import Final, Protocol

import aiohttp
import click

from model.cluster.vocabulary import BLOCK_BYTES, US_PER_MS, US_PER_S
from model.lab.lab import Lab
from model.links.impairment import FIRST_RETRANSMISSION_US, HEADER_BYTES
from model.scenario.faults import DegradeLinks, Fault, HealLinks
from model.status.view import View
from orchestrator.driver.driver import Driver
from orchestrator.launch import compose_project
from orchestrator.observe.observer import Observer
from orchestrator.operate.faults import injection
from sim.checkers.lab import CheckedWorld
from sim.checkers.lab_state import cluster_view
from sim.faults.injector import FaultInjector

from .harness import BenchRun, entry, option, progress
from .labs import DEADLINE_S, make_lab, running

NODES: Final = 3
TIME_SCALE: Final = 0.1
DELAY_MS: Final = 100
LOSS: Final = 0.1
RATE_KBIT: Final = 128
"""High enough that most writes do not queue behind the commands of the node itself, which share the link."""
TOLERANCE: Final = 0.15
"""For the delay and the rate. The tolerance for a loss is four standard deviations of its sample."""


class MeasuredLab(Protocol):
    async def inject(self, fault: Fault) -> None: ...

    async def write_ms(self) -> float:
        """Write one record, and return how long that took."""

    async def views(self) -> tuple[float, Iterable[View]]:
        """Return the time in seconds, and each node's status."""


class MeasuredSimulation:
    def __init__(self, lab: Lab) -> None:
        self._world = CheckedWorld(lab.definition("links"), 1, append_every_us=10**6 * US_PER_S)
        self._world.start()
        self._world.run_for(20 * US_PER_S)

    async def inject(self, fault: Fault) -> None:
        FaultInjector(self._world).inject(fault)

    async def write_ms(self) -> float:
        world = self._world
        began = world.now
        before = world.clients.acknowledged_count
        world.clients.write("D1")
        while world.clients.acknowledged_count == before:
            assert world.now - began < DEADLINE_S * US_PER_S, "a write was not acknowledged"
            world.run_for(100)
        return (world.now - began) / US_PER_MS

    async def views(self) -> tuple[float, Iterable[View]]:
        return self._world.now / US_PER_S, cluster_view(self._world).replies.values()


class MeasuredNodes:
    def __init__(self, observer: Observer, session: aiohttp.ClientSession) -> None:
        self._observer = observer
        self._session = session

    async def inject(self, fault: Fault) -> None:
        await injection.inject(fault, self._observer.driver)

    async def write_ms(self) -> float:
        began = time.monotonic()
        async with self._session.post("/append", data=b"record", raise_for_status=True) as response:
            await response.read()
        return (time.monotonic() - began) * 1000

    async def views(self) -> tuple[float, Iterable[View]]:
        snapshot = await self._observer.poll_all()
        return time.monotonic(), snapshot.replies.values()


def missed_on_bus_a(views: Iterable[View]) -> int:
    return sum(sum(route.missed_total or 0 for route in view.routes if route.bus == "A") for view in views)


async def measure(run: BenchRun, name: str, lab: MeasuredLab, writes: int) -> None:
    """Record what was asked for and what was measured, and check that they agree."""

    async def latencies(fault: Fault, count: int) -> list[float]:
        await lab.inject(fault)
        found = [await lab.write_ms() for _ in range(count)]
        await lab.inject(HealLinks(links=("array", "network")))
        return found

    def compare(subject: str, expected: float, measured: float, tolerance: float) -> None:
        run.record(f"{name}: {subject}", expected=expected, measured=measured, tolerance=tolerance)
        run.check(abs(measured - expected) <= tolerance, f"{name}: {subject} is {measured:.3g}, not {expected:g}")

    def compare_loss(subject: str, share: float, lost: int, sent: float) -> None:
        compare(subject, 100 * share, 100 * lost / sent, 400 * math.sqrt(share * (1 - share) / sent))

    progress(f"measuring {name}")
    usual_ms = statistics.median(await latencies(HealLinks(), writes))
    await lab.inject(DegradeLinks("", ("bus:A",), "in", loss=f"{LOSS:.0%}"))
    began, views = await lab.views()
    missed_before = missed_on_bus_a(views)
    for link in ("array", "network"):
        delayed = await latencies(DegradeLinks("", (link,), delay=f"{DELAY_MS}ms"), 11)
        compare(f"{link} delay, ms", DELAY_MS, (statistics.median(delayed) - usual_ms) / 2, DELAY_MS * TOLERANCE)
    limited = await latencies(DegradeLinks("", ("array",), "out", rate=f"{RATE_KBIT}kbit"), 81)
    kbit = (BLOCK_BYTES + HEADER_BYTES) * 8 / (statistics.median(limited) - usual_ms)
    compare("array rate, kbit/s", RATE_KBIT, kbit, RATE_KBIT * TOLERANCE)
    lossy = await latencies(DegradeLinks("", ("network",), "in", loss=f"{LOSS:.0%}"), writes)
    compare_loss("network loss, %", LOSS, sum(ms > 0.9 * FIRST_RETRANSMISSION_US / US_PER_MS for ms in lossy), writes)
    ended, views = await lab.views()
    heartbeats = NODES * (NODES - 1) * (ended - began) / TIME_SCALE
    compare_loss(
        "heartbeats counted as missed, %", (LOSS + LOSS**2) / 2, missed_on_bus_a(views) - missed_before, heartbeats
    )


async def measure_nodes(run: BenchRun, name: str, driver: Driver, writes: int) -> None:
    async with Observer(driver) as observer:
        await observer.until_healthy(DEADLINE_S)
        async with aiohttp.ClientSession(f"http://{(await driver.addresses()).vms['D1']}") as session:
            await measure(run, name, MeasuredNodes(observer, session), writes)


@entry()
@option("--writes", 400, "Writes from which the loss is measured.", minimum=200)
@click.option(
    "--image", default="", help="The Docker image of this checkout. Without one, containers are not measured."
)
async def command(run: BenchRun, writes: int, image: str) -> None:
    lab = make_lab(NODES, 1, TIME_SCALE, same_subnet_threshold=60)
    await measure(run, "simulator", MeasuredSimulation(lab), writes)
    async with running(lab, run.folder) as driver:
        await measure_nodes(run, "processes", driver, writes)
    if not image:
        run.record("containers", measured="no; give --image")
        return
    async with compose_project.up(lab, f"links-{secrets.token_hex(4)}", image, progress) as project:
        await measure_nodes(run, "containers", project, writes)
