"""The console's own clients, which repeat the client check (`model.status.served`) for every VM and role.

They only read, so any visitor may cause them, and they can neither fill a disk nor change the data that a run checks.
All pages share them. Nothing is stored on disk, and they stop when no page has shown them for IDLE_S.
"""

import asyncio
import contextlib
import time
from collections import deque
from typing import Final

from frontends.api.live.monitor import LabMonitor, LiveLab
from frontends.console.state.items import shown_name
from model.errors import Failure
from model.status.served import CHECK_TIMEOUT_S
from orchestrator.driver.driver import Addresses
from orchestrator.observe.client_check import request_errors
from orchestrator.observe.readiness import probe_error
from runs.verdict.gaps import ClientStats
from runs.verdict.records import ClientKind, ClientStarted, RequestEnded, RequestOutcome

WINDOW_S: Final = 120.0
"""How long a request is kept."""
IDLE_S: Final = 300.0
MIN_INTERVAL_S: Final = 0.1
MIN_PROBE_INTERVAL_S: Final = 2.0
"""A readiness probe makes a real guest work, so it is sent less often."""
MAX_REQUESTS_PER_S: Final = 20
LOCATE_EVERY_S: Final = 2.0
STALLED_S: Final = 0.5


class LiveClient:
    """The client of one VM or role of the cluster `level`. `stats` has the gaps of the window, or else the last one."""

    def __init__(self, name: str, level: LiveLab, addresses: Addresses) -> None:
        self.name = name
        self.title = name
        self.level = level
        self.addresses = addresses
        self.requests: deque[RequestEnded] = deque()
        self.stats = ClientStats(name)
        self.stats.feed(ClientStarted(name, ClientKind.READER, MIN_INTERVAL_S))
        self.task: asyncio.Task[None] | None = None

    @property
    def reaches_guest(self) -> bool:
        """False for a real VM without a readiness probe, for which its host replies."""
        return self.name in self.addresses.probes or self.name not in self.level.definition.real_vms

    @property
    def is_wanted(self) -> bool:
        """False if an operator has taken the group offline."""
        group = None if self.level.snapshot is None else self.level.snapshot.group(self.name)
        return group is None or group.desired_online

    @property
    def is_due(self) -> bool:
        if self.task is not None and not self.task.done():
            return False
        if self.requests and self.name in self.addresses.probes:
            return time.monotonic() - self.requests[-1].sent_s >= MIN_PROBE_INTERVAL_S
        return True

    async def check(self) -> str:
        """Send one request, and return its error or ""."""
        address = self.addresses.vms.get(self.name) or self.addresses.services.get(self.name)
        if address is None:
            return "it has no port on the switch"
        errors = await request_errors({self.name: address})
        return errors.get(self.name) or await probe_error(self.addresses, self.name)

    def record(self, request: RequestEnded) -> None:
        """Add a request, and forget what has left the window."""
        self.stats.feed(request)
        self.requests.append(request)
        oldest_s = request.at_s - WINDOW_S
        while self.requests[0].at_s < oldest_s:
            self.requests.popleft()
        gaps = self.stats.gaps
        while len(gaps) > 1 and gaps[0].end_s < oldest_s:
            del gaps[0]


class LiveClients:
    """The clients of the monitored lab and its guest clusters."""

    def __init__(self, monitor: LabMonitor) -> None:
        self._monitor = monitor
        self._clients: dict[tuple[str, str], LiveClient] = {}  # by cluster and `Role.key`
        self._wanted = asyncio.Event()
        self._shown_s = 0.0
        self._stalled_s = 0.0

    @property
    def interval_s(self) -> float:
        """The least time between two requests of one client."""
        return max(MIN_INTERVAL_S, len(self._clients) / MAX_REQUESTS_PER_S)

    def show(self) -> list[LiveClient]:
        """Return the clients, and keep them running for another IDLE_S."""
        self._shown_s = time.monotonic()
        self._wanted.set()
        return list(self._clients.values())

    async def run(self) -> None:
        """Run the clients whenever a page shows them, until cancelled."""
        while True:
            await self._wanted.wait()
            if self._monitor.lab is not None:
                await self._follow(self._monitor.lab)
            self._wanted.clear()
            self._clients.clear()

    async def _follow(self, lab: LiveLab) -> None:
        levels = {"": lab}
        async with asyncio.TaskGroup() as tasks:
            sender = tasks.create_task(self._take_turns(tasks))
            while self._monitor.lab is lab and time.monotonic() - self._shown_s < IDLE_S:
                levels |= lab.nested  # a guest cluster that has stopped keeps its clients
                for cluster, level in levels.items():
                    with contextlib.suppress(Failure):  # the clients keep their addresses, as real ones would
                        self._locate(cluster, level, await level.driver.addresses())
                for client in self._clients.values():
                    client.title = shown_name(lab, client.level, client.name)
                await asyncio.sleep(LOCATE_EVERY_S)
            sender.cancel()

    def _locate(self, cluster: str, level: LiveLab, addresses: Addresses) -> None:
        """Add, redirect and remove clients to match a cluster's groups."""
        names = {(cluster, role.key): role.name for role in level.definition.groups}
        for key in self._clients.keys() - names.keys():
            if key[0] == cluster:
                del self._clients[key]
        for key, name in names.items():
            if client := self._clients.get(key):
                client.name = name
                client.level = level
                client.addresses = addresses
            elif name in addresses.vms or name in addresses.services:
                self._clients[key] = LiveClient(name, level, addresses)

    async def _take_turns(self, tasks: asyncio.TaskGroup) -> None:
        """Spread the requests evenly, because a burst could delay a large lab's heartbeats."""
        while True:
            clients = list(self._clients.values())
            pause_s = self.interval_s / max(1, len(clients))
            if not clients:
                await asyncio.sleep(pause_s)
            for client in clients:
                if client.is_due:
                    client.task = tasks.create_task(self._request(client))
                due_s = time.monotonic() + pause_s
                await asyncio.sleep(pause_s)
                if time.monotonic() - due_s >= STALLED_S:
                    self._stalled_s = time.monotonic()

    async def _request(self, client: LiveClient) -> None:
        sent_s = time.monotonic()
        error = await client.check()
        has_timed_out = bool(error) and time.monotonic() - sent_s >= CHECK_TIMEOUT_S
        if has_timed_out and self._stalled_s > sent_s:
            return  # the console itself did not get to run, so the timeout says nothing about the VM
        outcome = RequestOutcome.FAILED if error else RequestOutcome.ACKNOWLEDGED
        client.record(RequestEnded(client.name, sent_s, outcome, error=error))
