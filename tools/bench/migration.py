"""Measure how long clients wait during a live migration.

Clients write continuously. The blackout is the longest wait for an acknowledgement. The pause runs from pausing the VM
until it is online on the target. The run fails if a request fails, a write is lost or the VM reboots.
"""

import asyncio
import json
from collections.abc import Sequence
from dataclasses import dataclass, field

import aiohttp

from model import operations as op
from orchestrator.observe.observer import Observer
from orchestrator.operate.requests import send

from .harness import BenchRun, entry, option
from .labs import DEADLINE_S, make_lab, now_us, running, times_us

SETTLE_S = 0.5
"""The pause between migrations, in which outstanding responses arrive."""


@dataclass(slots=True)
class Load:
    """A client that appends continuously. Times are monotonic microseconds."""

    base: str
    name: str
    served: list[tuple[int, int]] = field(default_factory=list)  # request time, response time
    failed: list[str] = field(default_factory=list)
    acknowledged: dict[int, str] = field(default_factory=dict)  # record -> payload

    async def run(self) -> None:
        """Send requests one after another until cancelled."""
        async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=DEADLINE_S)) as session:
            number = 0
            while True:
                number += 1
                payload = f"{self.name}-{number}"
                sent = now_us()
                try:
                    async with session.post(f"{self.base}/append", data=payload) as response:
                        body = await response.read()
                        if response.status == 200:
                            self.acknowledged[json.loads(body)["sequence"]] = payload
                        else:
                            self.failed.append(f"{response.status} {body[:200]!r}")
                except (aiohttp.ClientError, TimeoutError) as error:
                    self.failed.append(repr(error))
                self.served.append((sent, now_us()))
                await asyncio.sleep(0.002)

    def longest_ms(self, since_us: int) -> float:
        """Return the longest wait among the requests that completed since `since_us`."""
        waits = [(end - begin) / 1000 for begin, end in self.served if end >= since_us]
        return max(waits, default=0.0)


async def migrate(run: BenchRun, observer: Observer, loads: Sequence[Load]) -> None:
    """Live-migrate the VM to another node."""
    await asyncio.sleep(SETTLE_S)
    began = now_us()
    await send(observer, op.Move("D1"))
    ended = now_us()
    await asyncio.sleep(SETTLE_S)
    facts = await observer.all_facts()
    paused, online = (times_us(facts, began, kind)[0] for kind in ("MIGRATION_PAUSED", "VM_ONLINE"))
    blackout_ms = max(load.longest_ms(began) for load in loads)
    run.sample("migration", total_ms=(ended - began) / 1000, pause_ms=(online - paused) / 1000, blackout_ms=blackout_ms)
    starts = [t.reason for t in facts if t.kind == "VM_ONLINE" and t.monotonic_us >= began]
    run.check(any("memory" in reason for reason in starts), f"the VM booted instead of resuming: {starts}")


async def missing(base: str, loads: Sequence[Load]) -> list[int]:
    """Return the acknowledged records that are missing from the VM's journal."""
    found: dict[int, str] = {}
    async with aiohttp.ClientSession() as session:
        while True:
            async with session.get(f"{base}/records?from={len(found) + 1}") as response:
                records = await response.json()
            if not records:
                break
            found.update({record["sequence"]: record["payload"] for record in records})
    acknowledged = {sequence: payload for load in loads for sequence, payload in load.acknowledged.items()}
    return sorted(sequence for sequence, payload in acknowledged.items() if found.get(sequence) != payload)


@entry(comparable=True)
@option("--nodes", 3, "Hosts.", minimum=2)
@option("--clients", 4, "Clients.")
@option("--migrations", 30, "Migrations.")
@option("--time-scale", 0.1, "1 is the timing of Windows Server.")
async def command(run: BenchRun, nodes: int, clients: int, migrations: int, time_scale: float) -> None:
    async with running(make_lab(nodes, 1, time_scale), run.folder) as driver, Observer(driver) as observer:
        base = f"http://{(await driver.addresses()).vms['D1']}"
        loads = [Load(base, f"client {n}") for n in range(clients)]
        tasks = [asyncio.create_task(load.run(), name="client") for load in loads]
        try:
            for _ in range(migrations):
                await migrate(run, observer, loads)
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
        lost = await missing(base, loads)
    failed = [reason for load in loads for reason in load.failed]
    run.record("clients", requests=sum(len(load.served) for load in loads), failed=len(failed), lost=len(lost))
    run.check(not failed, f"requests failed: {failed[:10]}")
    run.check(not lost, f"acknowledged records are lost: {lost[:10]}")
