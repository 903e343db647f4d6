"""Runs one client for each of several VMs and roles, and records every request in a history."""

import asyncio
import itertools
import math
import secrets
import time
from collections.abc import Awaitable, Callable, Collection, Mapping
from dataclasses import dataclass
from typing import Final

import aiohttp

from model.cluster.resources import GROUP_KEY_HEADER
from model.storage.journal import JournalBroken, Record
from orchestrator.driver.driver import Address
from runs.recording.journals import stored_value
from runs.recording.limits import REQUEST_S
from runs.verdict import records as rec
from runs.verdict.gaps import ClientStats
from runs.verdict.history import HistoryFile
from runs.verdict.writes import ReadBackResult, compare_writes

from .services import NO_REPLY, JournalClient, JournalReader, RequestRefused, ServiceClient, WritingClient, error_text
from .write_budget import TEMPORARY_DISK, WriteBudget

INTERVAL_S: Final = 0.02
READ_AGAIN_S: Final = 0.25
EARLIER_RECORDS: Final = 10_000
"""How many records from before its start `hvc probe` also checks. The whole journal may be too long to read."""


@dataclass(slots=True)
class _Client:
    service: ServiceClient
    budget: WriteBudget | None = None
    wants_write: bool = True
    task: asyncio.Task[None] | None = None


class Probe:
    """The clients. They run for the duration of an `async with` block.

    Attributes:
        stats: What each client has observed, by its name.
        throttled: The clients that have sent checks in place of writes, to spare a small disk.
    """

    def __init__(
        self,
        vms: Mapping[str, Address],
        interval_s: float = INTERVAL_S,
        *,
        write: bool = True,
        stall_s: float | None = None,
        history: HistoryFile | None = None,
        disk_share: float = TEMPORARY_DISK,
        planned_s: float = 0.0,
    ) -> None:
        """Create a client for each built-in VM in `vms`.

        A request that takes `stall_s` counts as a gap even if it succeeds. `disk_share` and `planned_s` are for each
        client's `WriteBudget`. Without a `history`, the probe keeps a temporary one.
        """
        self.interval_s = interval_s
        self.stats: dict[str, ClientStats] = {}
        self.throttled: set[str] = set()
        self._stall_s = stall_s
        self._disk_share = disk_share
        self._planned_s = planned_s
        self._owns_history = history is None
        self._history = HistoryFile() if history is None else history
        self._prefix = f"probe-{secrets.token_hex(4)}"
        self._numbers = itertools.count()
        self._clients: dict[str, _Client] = {}
        self._paused = True
        self._changed = asyncio.Condition()
        for vm, address in vms.items():
            self.add(vm, JournalClient(str(address), EARLIER_RECORDS) if write else JournalReader(str(address)))

    async def __aenter__(self) -> Probe:
        self.resume()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.pause()
        if self._owns_history:
            self._history.close()

    def add(self, name: str, service: ServiceClient) -> None:
        """Add a client under a new name. It starts immediately if the probe is running."""
        self._clients[name] = _Client(service)
        self.stats[name] = ClientStats(name)
        if not self._paused:
            self._start(name)

    async def remove(self, name: str) -> None:
        """Stop a client for good. Its statistics are kept."""
        await self._stop([name])
        del self._clients[name]

    async def pause(self) -> None:
        """Stop sending requests."""
        self._paused = True
        await self._stop(self._clients)

    def resume(self) -> None:
        """Resume sending requests after a pause."""
        self._paused = False
        for name, client in self._clients.items():
            if client.task is None:
                self._start(name)

    def write_next(self) -> None:
        """Make each client's next request a write, if its disk has room."""
        for client in self._clients.values():
            client.wants_write = True

    def writes_left(self, name: str) -> float:
        """Return how many more writes a client may send, or 0 if that is not known yet."""
        budget = self._clients[name].budget
        return 0.0 if budget is None else budget.left

    def room(self, name: str) -> float:
        """Return how many values would fill a client's disk if nothing else wrote there, or infinity if unknown."""
        budget = self._clients[name].budget
        return math.inf if budget is None else budget.room

    def has_written_since(self, name: str, since_s: float) -> bool:
        """Return True if a write that was sent after this time is acknowledged, or the client can send none."""
        budget = self._clients[name].budget
        if budget is None or not budget.allows(since_s, urgent=True):
            return True
        return (self.stats[name].last_write_s or 0.0) > since_s

    def _start(self, name: str) -> None:
        client = self._clients[name]
        interval_s = max(self.interval_s, client.service.MIN_INTERVAL_S)
        self._record(rec.ClientStarted(name, client.service.kind, interval_s, self._stall_s, client.service.disk))
        client.task = asyncio.create_task(self._run(name, client, interval_s), name=f"client of {name}")

    async def _stop(self, names: Collection[str]) -> None:
        tasks = {name: task for name in names if (task := self._clients[name].task) is not None}
        for name, task in tasks.items():
            self._clients[name].task = None
            task.cancel()
        results = await asyncio.gather(*tasks.values(), return_exceptions=True)
        for name, result in zip(tasks, results, strict=True):
            if isinstance(result, Exception):
                raise result
            self._record(rec.ClientStopped(name))

    def _record(self, record: rec.ClientStarted | rec.ClientStopped | rec.RequestEnded) -> None:
        self.stats[record.client].feed(record)
        self._history.add(record)

    async def until_acknowledged(self, vm: str, after_s: float, deadline_s: float) -> bool:
        """Wait for a request to succeed after the monotonic time `after_s`. Return False after `deadline_s` seconds."""
        return await self.until(lambda: (self.stats[vm].last_s or 0.0) > after_s, deadline_s)

    async def until_written(self, vm: str, count: int, deadline_s: float) -> bool:
        """Wait until `count` more writes are acknowledged. Return False after `deadline_s` seconds."""
        wanted = self.stats[vm].acknowledged + count
        return await self.until(lambda: self.stats[vm].acknowledged >= wanted, deadline_s)

    async def until(self, condition: Callable[[], bool], deadline_s: float) -> bool:
        """Wait for a condition, which is tested after each request. Return False after `deadline_s` seconds."""
        try:
            async with asyncio.timeout(deadline_s), self._changed:
                await self._changed.wait_for(condition)
        except TimeoutError:
            return False
        return True

    async def _run(self, name: str, client: _Client, interval_s: float) -> None:
        async with _session(client.service) as session:
            while client.task is asyncio.current_task():
                due_s = time.monotonic() + interval_s
                await self._request(name, client, session)
                async with self._changed:
                    self._changed.notify_all()
                await asyncio.sleep(max(0.0, due_s - time.monotonic()))

    async def _request(self, name: str, client: _Client, session: aiohttp.ClientSession) -> None:
        service = client.service
        sent_s = time.monotonic()
        value = ""
        try:
            if isinstance(service, WritingClient) and await self._may_write(name, client, service, session):
                value = f"{self._prefix}-{next(self._numbers)}"
                sequence = await service.write(session, value)
            else:
                sequence = await service.check(session)
        except NO_REPLY as error:
            client.wants_write = True  # a gap should end with a write
            self._record(rec.RequestEnded(name, sent_s, _outcome_of(error), value, error=error_text(error)))
        except asyncio.CancelledError:
            self._record(rec.RequestEnded(name, sent_s, rec.RequestOutcome.ABANDONED, value))
            raise
        else:
            if value and client.budget is not None:
                client.budget.spend(sent_s)
            self._record(rec.RequestEnded(name, sent_s, rec.RequestOutcome.ACKNOWLEDGED, value, sequence))

    async def _may_write(
        self, name: str, client: _Client, service: WritingClient, session: aiohttp.ClientSession
    ) -> bool:
        urgent = client.wants_write
        client.wants_write = False
        if client.budget is None:
            room = await service.room(session)
            client.budget = WriteBudget(time.monotonic(), room=room, share=self._disk_share, planned_s=self._planned_s)
        if client.budget.allows(time.monotonic(), urgent=urgent):
            return True
        self.throttled.add(name)
        return False

    async def describe(self, vm: str) -> dict[str, int | str] | None:
        """Return a built-in VM's description of itself (`GET /`), or None if the request fails."""
        service = self._clients[vm].service
        try:
            async with _session(service) as session:
                description: dict[str, int | str] = await service.get_json(session, "")
        except NO_REPLY:
            return None
        return description

    async def read_back(self, name: str) -> None:
        """Record what a writing client's service has stored. A VM may be moving, so this retries for REQUEST_S."""
        service = self._clients[name].service
        if not isinstance(service, WritingClient):
            return
        ended = await self._read_once(name, service)
        give_up_s = time.monotonic() + REQUEST_S
        while ended.error and not ended.damaged and time.monotonic() < give_up_s:
            await asyncio.sleep(READ_AGAIN_S)
            ended = await self._read_once(name, service)

    async def _read_once(self, name: str, service: WritingClient) -> rec.ReadBackEnded:
        self._history.add(rec.ReadBackBegan(name))
        try:
            # The client's pooled connections may lead to a dead host.
            async with _session(service) as session:
                async for values in service.read(session, self._prefix):
                    self._history.add(rec.ValuesRead(name, values))
        except NO_REPLY as error:
            damaged = isinstance(error, RequestRefused) and error.code == "damaged"
            ended = rec.ReadBackEnded(name, error_text(error), damaged)
        else:
            ended = rec.ReadBackEnded(name)
        self._history.add(ended)
        return ended

    async def read_back_from_disk(
        self, name: str, read: Callable[[int], Awaitable[list[Record] | JournalBroken]]
    ) -> bool:
        """Record the journal that `read` finds from a sequence number on. Raises what `read` raises.

        Return False if the client does not write to a journal.
        """
        service = self._clients[name].service
        if not isinstance(service, JournalClient):
            return False
        began = rec.ReadBackBegan(name)
        found = await read(service.first_to_read())
        self._history.add(began)  # only now, because it replaces an earlier read-back
        if isinstance(found, JournalBroken):
            self._history.add(rec.ReadBackEnded(name, found.reason, damaged=True))
            return True
        values = []
        for record in found:
            payload = record.payload.decode(errors="replace")
            values.append(stored_value(record, payload if payload.startswith(self._prefix) else ""))
        self._history.add(rec.ValuesRead(name, tuple(values)))
        self._history.add(rec.ReadBackEnded(name))
        return True

    async def verify(self, name: str) -> ReadBackResult:
        """Read a writing client's data back, and compare it with the acknowledged writes."""
        await self.read_back(name)
        return compare_writes(self._history)[name]


def _session(service: ServiceClient) -> aiohttp.ClientSession:
    """Return a session whose requests only the client's own group accepts."""
    headers = {GROUP_KEY_HEADER: service.group_key} if service.group_key else None
    # aiohttp rounds a timeout up to a whole second from `ceil_threshold` on, which would lengthen gaps.
    timeout = aiohttp.ClientTimeout(total=REQUEST_S, ceil_threshold=2 * REQUEST_S)
    return aiohttp.ClientSession(headers=headers, timeout=timeout, trust_env=False)


def _outcome_of(error: Exception) -> rec.RequestOutcome:
    was_refused = isinstance(error, RequestRefused) and error.is_definite
    if was_refused or isinstance(error, aiohttp.ClientConnectorError):
        return rec.RequestOutcome.FAILED
    return rec.RequestOutcome.UNKNOWN
