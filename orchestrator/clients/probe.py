"""A client that never changes its address: measures downtime, remembers what was acknowledged, verifies it afterwards.

Believes nothing but answers. An append without an answer may have happened or not; one that was acknowledged must be in
the journal for ever.
"""

from __future__ import annotations

import asyncio
import itertools
import secrets
import time
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from typing import Final, TypedDict

import aiohttp

from orchestrator.driver.driver import Address

INTERVAL_S: Final = 0.02
REQUEST_S: Final = 5.0
"""A request to a frozen owner hangs until the switch resets it; no client waits for ever."""
ASKED_S: Final = 1.0
"""How long a VM may take to answer when it is asked once whether it serves."""
PAGE: Final = 128
MAX_RECORDS: Final = 1_000_000
"""Guards the verification against a service that never comes to its last page."""


class RecordJson(TypedDict):
    """A journal record as the guest service shows it."""

    sequence: int
    generation: int
    node: int
    kind: str
    payload: str
    previous: str
    checksum: str
    anew: bool


@dataclass(frozen=True, slots=True)
class Gap:
    """A time without answers, on this machine's monotonic clock."""

    begin_s: float
    end_s: float

    @property
    def seconds(self) -> float:
        """How long."""
        return self.end_s - self.begin_s


@dataclass(slots=True)
class Seen:
    """What a client saw of one VM. `acknowledged`: payload -> the sequence it was told.

    `sequence`: that of the VM's last record, as a client that only reads was told last.
    """

    vm: str
    answers: int = 0
    failures: int = 0
    acknowledged: dict[str, int] = field(default_factory=dict)
    gaps: list[Gap] = field(default_factory=list)
    last_s: float | None = None
    failed_since: bool = False
    sequence: int = 0

    def answer(self, now_s: float) -> None:
        """A request was answered."""
        if self.failed_since and self.last_s is not None:
            self.gaps.append(Gap(self.last_s, now_s))
        self.answers += 1
        self.last_s = now_s
        self.failed_since = False

    def failure(self) -> None:
        """A request was not answered, or not with success."""
        self.failures += 1
        self.failed_since = True

    def rested(self, now_s: float) -> None:
        """Nothing was asked until now: who was served before that has missed nothing."""
        if self.last_s is not None and not self.failed_since:
            self.last_s = now_s

    @property
    def longest(self) -> Gap | None:
        """The longest gap."""
        return max(self.gaps, key=lambda gap: gap.seconds, default=None)


@dataclass(frozen=True, slots=True)
class Verdict:
    """What the journal of one VM says after the run. `problems` is empty when every promise held.

    `lost`: the acknowledged writes among them.
    """

    vm: str
    records: int
    acknowledged: int
    generations: tuple[int, ...]
    problems: tuple[str, ...]
    lost: frozenset[str] = frozenset()


class Probe:
    """Clients of several VMs. Use as an async context manager; they run until it is left."""

    def __init__(self, vms: Mapping[str, Address], interval_s: float = INTERVAL_S, write: bool = True) -> None:
        self._vms = dict(vms)
        self._interval_s = interval_s
        self._write = write
        self._run = secrets.token_hex(4)
        self.seen = {vm: Seen(vm) for vm in vms}
        self._session: aiohttp.ClientSession | None = None
        self._tasks: list[asyncio.Task[None]] = []
        self._numbers = itertools.count()
        self._changed = asyncio.Condition()

    async def __aenter__(self) -> Probe:
        connector = aiohttp.TCPConnector(limit=0)
        timeout = aiohttp.ClientTimeout(total=REQUEST_S)
        self._session = aiohttp.ClientSession(connector=connector, timeout=timeout, trust_env=False)
        self.resume()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.pause()
        if self._session is not None:
            await self._session.close()

    async def pause(self) -> None:
        """Stop asking; what was seen stays."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        self._tasks = []

    def resume(self) -> None:
        """Ask again after a pause."""
        if self._tasks:
            return
        for seen in self.seen.values():
            seen.rested(time.monotonic())
        self._tasks = [asyncio.create_task(self._client(vm), name=f"client of {vm}") for vm in self._vms]

    async def until_acknowledged(self, vm: str, after_s: float, deadline_s: float) -> bool:
        """Wait until an append that was answered later than the instant `after_s`; False if the deadline passes."""
        return await self._until(lambda: (self.seen[vm].last_s or 0.0) > after_s, deadline_s)

    async def until_unanswered(self, vm: str, deadline_s: float) -> bool:
        """Wait until an append has no answer, so that none from before is on its way; False if the deadline passes."""
        return await self._until(lambda: bool(self.seen[vm].failed_since), deadline_s)

    async def _until(self, holds: Callable[[], bool], deadline_s: float) -> bool:
        try:
            async with asyncio.timeout(deadline_s), self._changed:
                await self._changed.wait_for(holds)
        except TimeoutError:
            return False
        return True

    async def _client(self, vm: str) -> None:
        loop = asyncio.get_running_loop()
        while True:
            due = loop.time() + self._interval_s
            done = await self._ask(vm, f"probe-{self._run}-{next(self._numbers)}")
            seen = self.seen[vm]
            if done:
                seen.answer(time.monotonic())
            else:
                seen.failure()
            async with self._changed:
                self._changed.notify_all()
            await asyncio.sleep(max(0.0, due - loop.time()))

    async def _ask(self, vm: str, payload: str) -> bool:
        assert self._session is not None
        url = f"http://{self._vms[vm]}"
        try:
            if not self._write:
                async with self._session.get(f"{url}/") as response:
                    if response.status != 200:
                        return False
                    self.seen[vm].sequence = int((await response.json())["sequence"])
                    return True
            async with self._session.post(f"{url}/append", data=payload.encode()) as response:
                body = await response.json()
                if response.status != 200:
                    return False
                self.seen[vm].acknowledged[payload] = int(body["sequence"])
                return True
        except (aiohttp.ClientError, TimeoutError, OSError, ValueError, KeyError, TypeError):
            return False

    async def describe(self, vm: str) -> dict[str, int | str] | None:
        """`GET /`: what the VM says of itself, None when it does not answer."""
        assert self._session is not None
        try:
            async with self._session.get(f"http://{self._vms[vm]}/") as response:
                told: dict[str, int | str] = await response.json()
                return told if response.status == 200 else None
        except (aiohttp.ClientError, TimeoutError, OSError, ValueError):
            return None

    async def verify(self, vm: str) -> Verdict:
        """Read the whole journal back and compare it with what was acknowledged until now."""
        promised = dict(self.seen[vm].acknowledged)
        try:
            return judge(vm, await self._records(vm), promised)  # an infected VM answers with something else
        except (aiohttp.ClientError, TimeoutError, OSError, ValueError, KeyError, TypeError) as error:
            return Verdict(vm, 0, len(promised), (), (f"the journal cannot be read: {error!r}",))

    async def _records(self, vm: str) -> list[RecordJson]:
        """All records, over a new connection each time: those of the clients may lead to a host that has died. A VM may
        move just then: what lies on its disk does not depend on how often somebody begins to read it.
        """
        give_up = time.monotonic() + REQUEST_S
        while True:
            connector = aiohttp.TCPConnector(force_close=True)
            timeout = aiohttp.ClientTimeout(total=REQUEST_S)
            try:
                async with aiohttp.ClientSession(connector=connector, timeout=timeout, trust_env=False) as session:
                    return await self._read(session, vm)
            except (aiohttp.ClientError, TimeoutError, OSError):
                if time.monotonic() >= give_up:
                    raise
                await asyncio.sleep(self._interval_s)

    async def _read(self, session: aiohttp.ClientSession, vm: str) -> list[RecordJson]:
        records: list[RecordJson] = []
        first = 1
        while len(records) < MAX_RECORDS:
            url = f"http://{self._vms[vm]}/records?from={first}&limit={PAGE}"
            async with session.get(url) as response:
                response.raise_for_status()
                page: list[RecordJson] = await response.json()
            records += page
            if len(page) < PAGE:
                break
            first = page[-1]["sequence"] + 1
        return records


async def unserved(vms: Mapping[str, Address], asked: Collection[str]) -> frozenset[str]:
    """The VMs among those asked ("all": every one) that do not take a client's record, or answer something else."""
    names = [name for name in vms if name in asked or "all" in asked]
    timeout = aiohttp.ClientTimeout(total=ASKED_S)

    async def served(session: aiohttp.ClientSession, vm: str) -> bool:
        try:
            async with session.post(f"http://{vms[vm]}/append", data=b"asked") as response:
                return response.status == 200 and int((await response.json())["sequence"]) > 0
        except (aiohttp.ClientError, TimeoutError, OSError, ValueError, KeyError, TypeError):
            return False

    async with aiohttp.ClientSession(timeout=timeout, trust_env=False) as session:
        answers = await asyncio.gather(*(served(session, name) for name in names))
    return frozenset(name for name, answer in zip(names, answers, strict=True) if not answer)


def judge(vm: str, records: list[RecordJson], acknowledged: Mapping[str, int]) -> Verdict:
    """Check that the chain is unbroken, that generations fall on a restored disk only, and that no write is lost."""
    problems: list[str] = []
    for before, record in itertools.pairwise(records):
        at = record["sequence"]
        if at != before["sequence"] + 1:
            problems.append(f"record {at} follows record {before['sequence']}")
        if record["previous"] != before["checksum"]:
            problems.append(f"record {at} does not continue the chain")
        if record["generation"] < before["generation"] and not record["anew"]:
            problems.append(
                f"the generation falls from {before['generation']} to {record['generation']} at record {at}"
            )
    by_sequence = {record["sequence"]: record for record in records}
    lost = set()
    for payload, sequence in acknowledged.items():
        found = by_sequence.get(sequence)
        if found is None or found["payload"] != payload:
            lost.add(payload)
            problems.append(f"acknowledged write {payload} is not at record {sequence}: lost")
    payloads = [record["payload"] for record in records if record["payload"] in acknowledged]
    if len(payloads) != len(set(payloads)):
        problems.append("an acknowledged write is in the journal twice")
    generations = tuple(sorted({record["generation"] for record in records}))
    return Verdict(vm, len(records), len(acknowledged), generations, tuple(problems), frozenset(lost))
