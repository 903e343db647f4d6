"""Runs the soak test: rounds of load on a private lab, first without faults, then while nodes flap."""

import asyncio
import contextlib
import itertools
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Awaitable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from model.errors import Exit, Failure
from orchestrator.driver.state import LabDir
from runtime.process import durable_files
from tools.bench.harness import progress

from . import clients
from .clients import Counts
from .usage import Samples

LAB: Final = """\
cluster = { name = "SOAK", timing = "lab" }
properties = { same_subnet_threshold = 30 }  # 3 s: the load takes every core, and must not look like a failure
node = [{ name = "HyperV-1" }, { name = "HyperV-2" }, { name = "HyperV-3" }]
lun = [{ id = 1, size = "16 MiB" }, { id = 2, size = "256 MiB" }, { id = 3, size = "256 MiB" }]
witness = { lun = 1 }
vm = [{ name = "D1", lun = 2, owner = "HyperV-1" }, { name = "D2", lun = 3, owner = "HyperV-3" }]
"""
FLAPS: Final = (("kill", "start", "HyperV-3"), ("freeze", "thaw", "HyperV-1"), ("freeze", "thaw", "HyperV-2"))
"""Fault, repair and node, in turn. Only one node is ever killed, because a restart would hide its leaks."""
ROUND_S: Final = 4
IDLE_CLIENTS: Final = 550
"""More than a VM accepts, and more than the switch can relay with 1,024 file descriptors."""
RECOVERY_S: Final = 60
RELEASE_S: Final = 15
"""How long processes get to close their sockets after the last client has left."""


@dataclass(slots=True)
class SoakReport:
    """The result of a run. Requests may fail in `with_faults`, but not in `without_faults`."""

    without_faults: Counts = field(default_factory=Counts)
    with_faults: Counts = field(default_factory=Counts)
    flaps: int = 0
    browser: bool = False
    seconds: float = 0.0
    samples: Samples = field(default_factory=Samples)
    problems: list[str] = field(default_factory=list)


class Soak:
    """One run in an empty `folder`. The caller sets the limits and the environment that the lab inherits."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._lab = LabDir(folder / "state" / "SOAK")
        self._console = ""
        self._ports: list[int] = []
        self._began = time.monotonic()
        self._report = SoakReport()

    async def run(self, seconds: float, connections: int, *, faults: bool, browser: bool) -> SoakReport:
        """Serve `connections` without faults, then continue until `seconds` are over. Raises Failure."""
        report = self._report
        try:
            await self._start()
            report.samples.take(self._lab)
            self._began = time.monotonic()
            sampler = asyncio.create_task(self._sample())
            try:
                with self._open_console(browser=browser):
                    await self._rounds(seconds, connections, faults=faults)
            finally:
                sampler.cancel()
            await self._settle()
        finally:
            await self._hvc("down", "--purge")
        report.seconds = round(time.monotonic() - self._began, 1)
        report.problems += report.samples.problems()
        return report

    async def _hvc(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        hvc = str(Path(sys.executable).with_name("hvc"))
        return await clients.run(hvc, *arguments, "--state", str(self._lab.path.parent))

    async def _must(self, *arguments: str) -> str:
        done = await self._hvc(*arguments)
        if done.returncode:
            raise Failure(Exit.FAILED, f"`hvc {' '.join(arguments)}` failed: {done.stdout}{done.stderr}".strip())
        return done.stdout + done.stderr

    async def _start(self) -> None:
        file = self._folder / "lab.toml"
        file.write_text(LAB, encoding="utf-8")
        output = await self._must("up", str(file), "--console")
        runtime = self._lab.load()
        assert runtime is not None, "the lab is running"
        self._ports = [vm.port for vm in runtime.ports]
        self._console, token = re.findall(r"(http://\S+)/login#(\w+)", output)[-1]  # the read-only link
        page = f'<meta http-equiv="refresh" content="0; url={self._console}/login#{token}">'
        durable_files.write_text(self._folder / "login.html", page)
        durable_files.write_text(self._folder / "header", f"Authorization: Bearer {token}")

    @contextlib.contextmanager
    def _open_console(self, *, browser: bool) -> Iterator[None]:
        """Follow the stream of facts with curl, and show the overview in Chromium if it is wanted and installed."""
        facts = f"{self._console}/api/v1/facts?follow=true"
        commands = [["curl", "-sfN", "--retry", "10", "--retry-all-errors", "-H", f"@{self._folder}/header", facts]]
        chromium = shutil.which("chromium") if browser else None
        if chromium:
            options = ["--headless", "--no-sandbox", "--remote-debugging-port=0", f"--user-data-dir={self._folder}/ui"]
            commands.append(["nice", chromium, *options, (self._folder / "login.html").absolute().as_uri()])
        self._report.browser = bool(chromium)
        with contextlib.ExitStack() as stack:
            viewers = []
            for command in commands:
                viewers.append(subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
                stack.enter_context(viewers[-1])
                stack.callback(viewers[-1].terminate)
            yield
            for command, viewer in zip(commands, viewers, strict=True):
                if viewer.poll() is not None:
                    self._report.problems.append(f"the console was not open to the end: `{' '.join(command)}` exited")

    async def _sample(self) -> None:
        while True:
            await asyncio.sleep(1)
            self._report.samples.take(self._lab)

    async def _rounds(self, seconds: float, connections: int, *, faults: bool) -> None:
        report = self._report
        for number in itertools.count():
            enough = report.without_faults.connections >= connections
            if enough and time.monotonic() - self._began >= seconds and (report.flaps or not faults):
                return
            busy, flooded = self._ports[number % 2], self._ports[1 - number % 2]
            if enough and faults:
                fault, repair, node = FLAPS[report.flaps % len(FLAPS)]
                counts, flap = Counts(), asyncio.create_task(self._flap(fault, repair, node))
                while not flap.done():
                    counts.add(await self._load(busy, flooded))
                await flap
                report.flaps += 1
                report.with_faults.add(counts)
                self._print(f"{fault} {node}", counts)
                await self._await_recovery(f"{fault} and {repair} of {node}")
            else:
                counts = await self._load(busy, flooded)
                report.without_faults.add(counts)
                self._print("no fault", counts)
                if counts.errors or not counts.connections:
                    served = report.without_faults.connections
                    report.problems.append(f"{counts.errors} requests failed without a fault ({served} connections)")
            if report.problems:
                return

    async def _flap(self, fault: str, repair: str, node: str) -> None:
        await self._must(fault, node)
        await asyncio.sleep(ROUND_S)  # longer than the failure detection
        await self._must(repair, node)

    async def _load(self, busy: int, flooded: int) -> Counts:
        """Run one round: wrk on the VM at port `busy`, idle clients on the other, and all other clients on both."""
        counts, end = Counts(), time.monotonic() + ROUND_S

        async def add(client: Awaitable[Counts]) -> None:
            counts.add(await client)

        async def others() -> None:
            with contextlib.ExitStack() as silent:
                await clients.idle(flooded, IDLE_CLIENTS, silent)
                while True:
                    for port in (flooded, busy):
                        await add(clients.curl(f"http://127.0.0.1:{port}/append", "--data", "soak"))
                        await add(clients.half_close(port))
                        await clients.abandon(port)
                    await add(clients.curl(f"{self._console}/metrics"))
                    await clients.abandon(int(self._console.rpartition(":")[2]))
                    if time.monotonic() >= end:
                        return
                    await asyncio.sleep(0.25)

        await asyncio.gather(
            add(clients.wrk(busy, ROUND_S, keep_alive=False)), add(clients.wrk(busy, 1, keep_alive=True)), others()
        )
        return counts

    async def _await_recovery(self, after: str) -> None:
        end = time.monotonic() + RECOVERY_S
        while (status := await self._hvc("status", "--check")).returncode:
            if time.monotonic() >= end:
                self._report.problems.append(f"not healthy {RECOVERY_S} s after {after}: {status.stdout}")
                return
            await asyncio.sleep(0.5)

    async def _settle(self) -> None:
        """Wait until the sockets of the clients are closed, then take the last sample."""
        samples, end = self._report.samples, time.monotonic() + RELEASE_S
        samples.take(self._lab)
        while any(usage.leaks_descriptors for usage in samples.processes.values()) and time.monotonic() < end:
            await asyncio.sleep(1)
            samples.take(self._lab)

    def _print(self, fault: str, counts: Counts) -> None:
        report, usages = self._report, self._report.samples.processes.values()
        total = report.without_faults.connections + report.with_faults.connections
        progress(
            f"{time.monotonic() - self._began:4.0f} s  {fault:<15} {total:>9,} connections  {counts.errors:>6,} errors"
            f"  {sum(usage.descriptors[-1] for usage in usages):>5,} descriptors"
            f"  {sum(usage.memory_kib[-1] for usage in usages) // 1024:>4} MiB"
        )
