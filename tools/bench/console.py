"""Measure the console's overview with 64 hosts and 1,000 VMs, in Chromium.

The facts are synthetic, so polling the nodes is not measured. Latency is the time from applying one VM move to the next
change of the diagram.
"""

import asyncio
import subprocess
import sys
import time
from types import SimpleNamespace
from typing import Any, Final, cast

from fastapi import FastAPI
from playwright.sync_api import Browser, Page

from frontends.api import guard, service
from frontends.api.live.monitor import LabMonitor, LiveLab
from frontends.api.tokens import ServerAccess
from frontends.console import server
from frontends.console.pages import overview
from frontends.console.state.clients import LiveClients
from frontends.console.state.scene_health import lab_state_of
from model.cluster.definition import ClusterDefinition, NodeDefinition, Role, VirtualDisk
from model.cluster.vocabulary import LunId, NodeId
from model.history.recorded import RecordedFact
from tools.page_checks import chromium, settle

from .harness import BenchRun, entry, option, require
from .labs import cpu_seconds, memory_mib

WATCHED: Final = """window.changes = []; new MutationObserver(() => window.changes.push(Date.now()))
.observe(document.querySelector('.topology'), {subtree: true, childList: true, attributes: true})"""
DRAWN: Final = """new MutationObserver((_, observer) => {
  if (!document.querySelector('.vm')) return;
  observer.disconnect();
  requestAnimationFrame(() => setTimeout(() => (window.drawn = performance.now())));
}).observe(document, {subtree: true, childList: true})"""
"""Sets `drawn` to the time when the first frame with VMs has been painted."""
VISITS: Final = 5
PAINT: Final = "performance.getEntriesByName('first-contentful-paint')[0]?.startTime"


class Moving:
    """A synthetic lab in which the VMs move to the next host, one at a time."""

    def __init__(self, hosts: int, vms: int) -> None:
        nodes = tuple(NodeDefinition(NodeId(number), f"HyperV-{number}") for number in range(1, hosts + 1))
        groups = tuple(Role(f"D{number}", VirtualDisk(LunId(number + 1))) for number in range(1, vms + 1))
        self._hosts, self._vms, self._moves = hosts, vms, 0
        definition = ClusterDefinition("LARGE", "large", nodes, groups, LunId(1))
        self.lab = LiveLab(cast("Any", SimpleNamespace(driver=SimpleNamespace(definition=definition))))
        self._sequence = 0
        self._apply([self._fact(node.id, "SERVICE_STARTED", {}) for node in nodes])
        self._apply([self._fact(nodes[0].id, "LEADER_ELECTED", {"term": "1"})])
        self._apply([self._fact(nodes[0].id, "NODE_UP", {"peer": str(node.id)}) for node in nodes])
        for number in range(1, vms + 1):
            self._apply(self._placed(number, 1 + number % hosts, 1))
        self.lab._lab_state = lab_state_of(
            self.lab.definition, self.lab.scene
        )  # so that each update pays for the health check

    def _fact(self, node: int, kind: str, about: dict[str, str]) -> RecordedFact:
        self._sequence += 1
        now = time.time_ns() // 1000
        return RecordedFact(NodeId(node), self._sequence, now, now, kind, "measured", kind, about=about)

    def _placed(self, vm: int, host: int, fencing_token: int) -> list[RecordedFact]:
        about = {"group": f"D{vm}", "owner": str(host), "fencing_token": str(fencing_token), "lun": str(vm + 1)}
        return [self._fact(host, kind, about) for kind in ("GROUP_ASSIGNED", "DISK_ONLINE", "VM_ONLINE")]

    def _apply(self, facts: list[RecordedFact]) -> None:
        self.lab.fact_log.extend(facts)
        for fact in facts:
            self.lab._live.apply(fact)  # as LiveLab does with new facts

    def move(self) -> None:
        """Move the next VM."""
        self._moves += 1
        vm = 1 + self._moves % self._vms
        self._apply(self._placed(vm, 1 + (vm + self._moves) % self._hosts, 1 + self._moves))
        self.lab._notify()


async def show(hosts: int, vms: int) -> None:
    """Serve the console and print its address. For each line of input, move a VM and print the time."""
    moving = Moving(hosts, vms)
    watch = LabMonitor(cast("Any", None))
    watch.lab = moving.lab
    overview.add(watch, LiveClients(watch))
    app = server.with_pages(FastAPI(), watch)
    guard.protect(app, ServerAccess(public_read=True), service.LOCAL)
    serving = asyncio.create_task(service.serve(app, "127.0.0.1", 0, lambda address: print(address, flush=True)))
    while await asyncio.to_thread(sys.stdin.readline):
        at = time.time() * 1000
        moving.move()
        print(at, flush=True)
    serving.cancel()
    await asyncio.wait((serving,))


def _visit(run: BenchRun, browser: Browser, address: str) -> Page:
    """Open the page with an empty cache, and sample how long it takes to paint."""
    page = browser.new_page(viewport={"width": 1280, "height": 900})
    page.set_default_timeout(120_000)
    page.add_init_script(DRAWN)
    page.goto(address)
    diagram_ms, first_paint_ms = (page.wait_for_function(script).json_value() for script in ("window.drawn", PAINT))
    run.sample("visit", first_paint_ms=first_paint_ms, diagram_ms=diagram_ms)
    return page


@entry(comparable=True)
@option("--nodes", 64, "Hosts.", minimum=2)
@option("--vms", 1000, "VMs.")
@option("--moves", 60, "VM moves.")
@option("--seconds", 10.0, "How long to watch the idle console.")
def command(run: BenchRun, nodes: int, vms: int, moves: int, seconds: float) -> None:
    require({"chromium": "chromium"})
    argv = [sys.executable, "-c", f"import asyncio, {__name__}; asyncio.run({__name__}.show({nodes}, {vms}))"]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as console:
        assert console.stdout is not None
        address = console.stdout.readline().strip()
        with chromium() as browser:
            for _ in range(VISITS - 1):
                _visit(run, browser, address).close()
            page = _visit(run, browser, address)
            page.evaluate(WATCHED)
            for _ in range(moves):
                page.evaluate("window.changes = []")
                print(file=console.stdin, flush=True)
                at = float(console.stdout.readline())
                changed = page.wait_for_function("at => changes.find(when => when >= at)", arg=at).json_value()
                run.sample("move", latency_ms=changed - at)
                settle(page)
            before = cpu_seconds(console.pid)
            time.sleep(seconds)
            cpu_percent = (cpu_seconds(console.pid) - before) / seconds * 100
            run.record("idle console", cpu_percent=cpu_percent, resident_mib=memory_mib(console.pid, "Rss"))
