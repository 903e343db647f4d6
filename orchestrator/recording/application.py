"""Drives the user's client: writes through every endpoint, reads until they agree, and follows the leader.

Each endpoint has its own process, so a call that hangs holds up no other.
"""

import asyncio
import contextlib
import statistics
import time
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum
from typing import Final

from model.errors import Exit, Failure
from model.formats.counts import count
from model.formats.wording import format_seconds, listed
from model.status.health import summarize
from model.values import replace
from orchestrator.clients.client_process import ClientBroken, ClientProcess, ClientReply, client_command
from orchestrator.driver.driver import Addresses
from orchestrator.waiting import waiting_for
from runs.verdict import records as rec
from runs.verdict.application_timeline import ApplicationRecord, ApplicationTimeline
from runs.verdict.history import HistoryFile

SEE_REFERENCE: Final = "see docs/reference/client.md"
USUAL_ENDPOINTS: Final = 3
POLL_S: Final = 0.02
RECENT_US: Final = 24 * 3600 * 10**6
"""A write of an earlier run whose outcome was unknown may still appear."""
BY_CLIENT: Final = "is_leader"
BY_ADDRESS: Final = "the floating address"
BY_WRITES: Final = "which member takes writes"


class _ReadProblem(Enum):
    """What is wrong with a read. Each value continues "the members"."""

    UNREADABLE = "cannot be read"
    DISAGREEMENT = "disagree"
    MISSING = "lack values"


@dataclass(frozen=True, slots=True)
class ApplicationTiming:
    """Real seconds. The defaults suit emulated guests on a busy machine.

    Attributes:
        call_s: The limit on one call, after which its outcome is unknown. A read gets `read_s`.
        write_every_s: The pause between an endpoint's writes. After an error, it is `retry_s`. Fewer than
            USUAL_ENDPOINTS write faster, so that a pass rests on as many writes.
        burst_s: How long the writes follow each other without that pause, from just before a fault.
        ask_every_s: The interval of `is_leader`. A claim to lead expires after `claim_s`.
        start_s: How long the application may take to accept the first write.
        reader_s: How long to wait at the start for a member that does not answer reads.
        recovery_s: How long it may take to acknowledge a write, or to answer a read, after a fault.
        after_s: How long the writes continue after both. A deposed leader may still accept some, and an application
            that has recovered may fail again.
        agree_s: How long the members may disagree.
        missing_s: How long a value must be missing on all members to count as lost.
    """

    call_s: float = 20.0
    read_s: float = 60.0
    write_every_s: float = 0.25
    retry_s: float = 1.0
    burst_s: float = 2.0
    ask_every_s: float = 2.0
    claim_s: float = 6.0
    start_s: float = 120.0
    reader_s: float = 30.0
    recovery_s: float = 300.0
    after_s: float = 10.0
    agree_s: float = 120.0
    missing_s: float = 20.0


@dataclass(frozen=True, slots=True)
class ApplicationLayout:
    """Where the application is. `endpoints` has the key in `Addresses.ports` and the guest's port, by name.

    The endpoints are either the members, or the `floating` addresses.
    """

    members: tuple[str, ...]
    endpoints: dict[str, tuple[str, int]]
    floating: tuple[str, ...] = ()


def find_application(addresses: Addresses, networks: Mapping[str, str], port: int | None) -> ApplicationLayout:
    """Return the floating addresses that publish a port, or else the VMs that have it. Raises Failure USAGE.

    Args:
        networks: The network of each running VM that has an image.
        port: The client's port, or None for the first port of each.
    """

    def port_of(key: str) -> int | None:
        return next((opened for opened in addresses.ports.get(key, ()) if port in (None, opened)), None)

    endpoints = {}
    floating_networks = set()
    for floating in addresses.floating:
        if (found := port_of(floating.address)) is not None:
            endpoints[floating.name] = (floating.address, found)
            floating_networks.add(floating.network)
    if endpoints:
        members = tuple(vm for vm, network in networks.items() if network in floating_networks)
        return ApplicationLayout(members, endpoints, floating=tuple(endpoints))
    endpoints = {vm: (vm, found) for vm in networks if (found := port_of(vm)) is not None}
    if not endpoints:
        wanted = "a port" if port is None else f"the client's port {port}"
        raise Failure(Exit.USAGE, f"no running VM with an image has {wanted}", "add it to `ports` in the lab file")
    return ApplicationLayout(tuple(endpoints), endpoints)


def _now_us() -> int:
    return time.time_ns() // 1000


class ApplicationClient:
    """The user's client during one run. Call `start`, and `close` in any case.

    Args:
        addresses: Returns the lab's present addresses.
        problem: Receives the reason why the run cannot pass, if the client breaks the protocol later.
    """

    def __init__(
        self,
        client: str,
        history: HistoryFile,
        *,
        addresses: Callable[[], Addresses],
        variables: Mapping[str, str],
        note: Callable[[str], None],
        problem: Callable[[str], None],
        timing: ApplicationTiming,
    ) -> None:
        self.timing = timing
        self.is_broken = False
        self._client = client
        self._command = client_command(client)
        self._history = history
        self._addresses = addresses
        self._variables = variables
        self._note = note
        self._problem = problem
        self._layout = ApplicationLayout((), {})
        self._processes: dict[str, ClientProcess] = {}
        self._timeline: ApplicationTimeline | None = None
        # Each run counts up from its start in microseconds, and much slower than the clock, so no two share a value.
        self._first_value = _now_us()
        self._next_value = self._first_value
        self._earlier_values: set[int] = set()
        self._writers: list[asyncio.Task[None]] = []
        self._burst_end_s = 0.0
        self._burst_writes_s: list[float] = []  # how long each acknowledged write of a burst took
        self._claims: dict[str, float] = {}
        self._leaders: tuple[str, ...] = ()

    @property
    def members(self) -> tuple[str, ...]:
        """The VMs that run the application."""
        return self._layout.members

    @property
    def timeline(self) -> ApplicationTimeline:
        assert self._timeline is not None, "call `start` first"
        return self._timeline

    @property
    def is_writing(self) -> bool:
        return bool(self._writers)

    # The start

    async def start(self, networks: Mapping[str, str]) -> None:
        """Check that the client works, and start the writes. `networks` is for `find_application`. Raises Failure."""
        try:
            described = await self._describe()
            self._layout = find_application(self._addresses(), networks, described.port)
            self._processes = {name: ClientProcess(self._command, self._variables) for name in self._layout.endpoints}
            if "setup" in described.operations:
                await self._until_one_succeeds("setup")
            value = await self._until_one_succeeds("add")
            readers = await self._find_readers(value)
            leader_from = await self._leader_source(described)
        except ClientBroken as error:
            raise Failure(Exit.USAGE, f"the client does not follow the protocol: {error}", SEE_REFERENCE) from None
        self._first_value = self._next_value
        began = rec.ApplicationBegan(self.members, tuple(self._layout.endpoints), readers, leader_from)
        self._timeline = ApplicationTimeline(began)
        self._history.add(began)
        self.resume()

    async def _describe(self) -> ClientReply:
        process = ClientProcess(self._command, self._variables)
        try:
            reply = await process.call("describe", self.timing.read_s)
        finally:
            await process.close()
        if reply.error is not None:
            is_python = self._command[0] != "/bin/sh"
            remedy = f"it runs in {self._command[0]}, the first Python on PATH" if is_python else SEE_REFERENCE
            raise Failure(Exit.USAGE, f"{self._client} did not start: {reply.error}", remedy)
        if missing := [name for name in ("add", "read") if name not in reply.operations]:
            raise Failure(Exit.USAGE, f"{self._client} has no {listed(missing)}", SEE_REFERENCE)
        return reply

    async def _until_one_succeeds(self, operation: str) -> int:
        """Try an operation on each endpoint in turn, and return the last value. Raises Failure."""
        end_s = time.monotonic() + self.timing.start_s
        errors: dict[str, str] = {}
        with waiting_for(f"the client's first {operation} to succeed") as wait:
            while time.monotonic() < end_s:
                for endpoint in self._processes:
                    value = self._new_value()
                    fields = {"value": value} if operation == "add" else {}
                    reply = await self._call(endpoint, operation, self.timing.read_s, **fields)
                    if reply.error is None:
                        return value
                    wait.reason = errors[endpoint] = f"{endpoint}: {reply.error}"
                await asyncio.sleep(self.timing.retry_s)
        remedy = "it must also succeed when it is repeated" if operation == "setup" else "see `hvc connect VM --log`"
        text = f"the client's {operation} fails before any fault: {summarize(list(errors.values()), limit=3)}"
        raise Failure(Exit.INCONCLUSIVE, text, remedy)

    async def _find_readers(self, value: int) -> tuple[str, ...]:
        """Return the endpoints that answer reads. Raises Failure unless all those have an acknowledged value."""
        began_s = time.monotonic()
        with waiting_for("the first write to be read back"):
            while True:
                read = await self._read(began_s, self._processes)
                lacking = [endpoint for endpoint, values in read.values.items() if value not in values]
                waited_s = time.monotonic() - began_s
                if read.values and not lacking and (not read.errors or waited_s >= self.timing.reader_s):
                    break
                if waited_s >= self.timing.start_s:
                    reasons = [f"{endpoint} lacks it" for endpoint in lacking]
                    reasons += [f"{endpoint}: {error}" for endpoint, error in read.errors.items()]
                    text = f"before any fault, read does not return what add has stored: {summarize(reasons, limit=3)}"
                    raise Failure(
                        Exit.INCONCLUSIVE, text, "correct the client, and check that the VMs form one cluster"
                    )
                await asyncio.sleep(self.timing.retry_s)
        for endpoint, error in read.errors.items():
            self._note(f"{endpoint} did not answer reads before the faults ({error}), so fewer members are compared")
        return tuple(read.values)

    async def _leader_source(self, described: ClientReply) -> str:
        if self._layout.floating:  # of several holders, none need be the leader
            return BY_ADDRESS if len(self._layout.floating) == 1 else ""
        if len(self.members) == 1:
            return ""
        if "is_leader" in described.operations:
            await self._until_one_succeeds("is_leader")  # later, an error only means that the member does not lead
            return BY_CLIENT
        adds = (self._call(name, "add", self.timing.call_s, value=self._new_value()) for name in self._processes)
        accepted = sum(reply.error is None for reply in await asyncio.gather(*adds))
        return BY_WRITES if accepted == 1 else ""

    # Calls

    def _new_value(self) -> int:
        self._next_value += 1
        return self._next_value - 1

    def _without_other_runs(self, values: Iterable[int]) -> tuple[int, ...]:
        """Leave out what was stored before this run, and what a recent run may have written. The rest must be ours."""
        found = set(values)
        if self._timeline is None:
            self._earlier_values |= found
        own = range(self._first_value, self._next_value)
        recent = range(self._first_value - RECENT_US, _now_us())
        unknown = {value for value in found - self._earlier_values if value not in recent}
        return tuple(sorted(value for value in found if value in own or value in unknown))

    async def _call(self, endpoint: str, operation: str, limit_s: float, **fields: object) -> ClientReply:
        return await self._call_in(self._processes[endpoint], endpoint, operation, limit_s, **fields)

    async def _call_in(
        self, process: ClientProcess, endpoint: str, operation: str, limit_s: float, **fields: object
    ) -> ClientReply:
        key, port = self._layout.endpoints[endpoint]
        address = self._addresses().ports.get(key, {}).get(port)
        if address is None:
            return ClientReply(0, "the switch has not opened its port")
        return await process.call(operation, limit_s, address=[address.host, address.port], **fields)

    def _add(self, record: ApplicationRecord) -> None:
        self.timeline.feed(record)
        self._history.add(record)

    def _broke(self, error: ClientBroken) -> None:
        self.is_broken = True
        self._problem(f"the client does not follow the protocol: {error}")

    # Writes

    def resume(self) -> None:
        """Start the writes, unless they are running."""
        if not self._writers:
            self._add(rec.ApplicationWriting(is_on=True))
            self._writers = [
                asyncio.create_task(self._write(name), name=f"writes to {name}") for name in self._processes
            ]

    async def burst(self) -> None:
        """Write without a pause for a while, so that a fault finds a write that has only just been acknowledged.

        Otherwise an application that flushes soon after its reply would have done so by then.
        """
        was_bursting = self._is_bursting
        self._burst_end_s = time.monotonic() + self._write_pause_s + self.timing.burst_s
        if not was_bursting:
            await asyncio.sleep(self._write_pause_s)  # until each writer has ended its pause

    @property
    def _is_bursting(self) -> bool:
        return time.monotonic() < self._burst_end_s

    @property
    def _write_pause_s(self) -> float:
        return self.timing.write_every_s * min(1.0, len(self._processes) / USUAL_ENDPOINTS)

    async def _pause(self, *, gave_up: bool) -> None:
        """Stop the writes, and let the calls in progress end, so that none arrives during a read."""
        writers, self._writers = self._writers, []
        if writers:
            self._add(rec.ApplicationWriting(is_on=False, gave_up=gave_up))
            await asyncio.gather(*writers)

    async def _write(self, endpoint: str) -> None:
        timing = self.timing
        leader_from = self.timeline.began.leader_from
        asked_s = 0.0
        try:
            while self._writers:
                error = await self._write_once(endpoint)
                is_hurried = self._is_bursting and not error
                is_question_due = time.monotonic() - asked_s >= timing.ask_every_s
                if leader_from == BY_WRITES:
                    self._claim(endpoint, leads=not error)
                elif leader_from == BY_CLIENT and self._writers and is_question_due and not is_hurried:
                    reply = await self._call(endpoint, "is_leader", timing.call_s)
                    self._claim(endpoint, leads=bool(reply.leader))
                    asked_s = time.monotonic()
                self._observe_leaders()
                if not is_hurried:
                    await asyncio.sleep(timing.retry_s if error else self._write_pause_s)
        except ClientBroken as broken:
            self._broke(broken)

    async def _write_once(self, endpoint: str) -> str:
        value = self._new_value()
        sent_s = time.monotonic()
        error = "the client gave no valid reply"
        try:
            error = (await self._call(endpoint, "add", self.timing.call_s, value=value)).error or ""
        finally:
            self._add(rec.ApplicationWrite(endpoint, sent_s, value, error))
        if self._is_bursting and not error:
            self._burst_writes_s.append(time.monotonic() - sent_s)
        return error

    async def until_acknowledged(self) -> bool:
        """Wait until a write that is sent from now on is acknowledged. Return False after `recovery_s`."""
        began_s = time.monotonic()
        with waiting_for("the application to acknowledge a write"):
            while not self.timeline.is_served_since(began_s):
                if self.is_broken or time.monotonic() - began_s >= self.timing.recovery_s:
                    return False
                await asyncio.sleep(POLL_S)
        return True

    # The leader

    def _claim(self, member: str, *, leads: bool) -> None:
        if leads:
            self._claims[member] = time.monotonic()
        else:
            self._claims.pop(member, None)

    def _observe_leaders(self) -> None:
        if self.timeline.began.leader_from == BY_ADDRESS:
            holders = self._addresses().floating.items()
            leaders = tuple(vm for floating, vm in holders if vm and floating.name in self._layout.floating)
        else:
            since_s = time.monotonic() - self.timing.claim_s
            leaders = tuple(sorted(member for member, at_s in self._claims.items() if at_s >= since_s))
        if leaders != self._leaders:
            self._leaders = leaders
            self._add(rec.LeadersObserved(leaders))

    async def leader(self) -> str:
        """Return the only member that leads. Wait for one for a while, and return "" if there is none."""
        end_s = time.monotonic() + (self.timing.reader_s if self.timeline.began.leader_from else 0.0)
        self._observe_leaders()
        with waiting_for("one member to lead") as wait:
            while len(self._leaders) != 1 and time.monotonic() < end_s:
                wait.reason = f"{listed(self._leaders)} claim to" if self._leaders else "none does"
                await asyncio.sleep(self.timing.write_every_s)
                self._observe_leaders()
        return self._leaders[0] if len(self._leaders) == 1 else ""

    # Reads

    async def check(self) -> bool:
        """Wait until the application serves again, stop the writes, and read. Return True if all is well."""
        is_served = await self.until_acknowledged()
        reads_began_s = time.monotonic()
        is_readable = is_served and await self._until_readable()
        if is_served:
            await asyncio.sleep(self.timing.after_s)
            is_served = await self.until_acknowledged()  # the writes must not stop in the middle of another outage
        await self._pause(gave_up=not is_served and not self.is_broken)
        if self.is_broken:
            return False
        unreadable_s = self.timing.recovery_s if is_served and is_readable else self.timing.reader_s
        try:
            read = await self._read_until_settled(unreadable_s)
        except ClientBroken as broken:
            self._broke(broken)
            return False
        if not is_readable and not self.timeline.examine(read).is_complete:
            read = replace(read, since_s=reads_began_s)  # the reads already failed while the writes continued
        self._add(read)
        return is_served and self.timeline.findings[-1].is_sound and not self.timeline.lost

    async def _until_readable(self) -> bool:
        """Wait while the writes continue, since a member's return can cause an outage. Return False on timeout."""
        endpoints = self.timeline.began.readers
        if len(endpoints) == 1:
            return True
        began_s = time.monotonic()
        async with self._separate_readers(endpoints) as readers:
            with waiting_for("every member to answer a read") as wait:
                while errors := (await self._read(began_s, readers)).errors:
                    if time.monotonic() - began_s >= self.timing.recovery_s:
                        return False
                    wait.reason = f"not yet: {listed(list(errors))}"
                    await asyncio.sleep(self.timing.retry_s)
        return not self.is_broken

    @contextlib.asynccontextmanager
    async def _separate_readers(self, endpoints: Iterable[str]) -> AsyncIterator[dict[str, ClientProcess]]:
        """Yield new processes, since a long read in a writer's would look like an outage. Handles ClientBroken."""
        readers = {endpoint: ClientProcess(self._command, self._variables) for endpoint in endpoints}
        try:
            yield readers
        except ClientBroken as broken:
            self._broke(broken)
        finally:
            for process in readers.values():
                await process.close()

    async def check_without(self, absent: Sequence[str], before_s: float) -> bool:
        """Read the endpoints that serve while some members are absent. The writes continue.

        Return False if they cannot be read, or keep lacking a value that was acknowledged by `before_s`.
        """
        serving = sorted(self.timeline.endpoints_serving_since(before_s).difference(absent))
        if not serving or self.is_broken:
            return True
        async with self._separate_readers(serving) as readers:
            self._add(await self._read_remaining(readers, tuple(absent), before_s))
        if self.is_broken:
            return True
        finding = self.timeline.remaining_findings[-1]
        return bool(finding.read.values) and not finding.missing

    async def _read_remaining(
        self, readers: Mapping[str, ClientProcess], absent: tuple[str, ...], before_s: float
    ) -> rec.RemainingMembersRead:
        """Read until no value is missing, or until values or replies have been missing for `missing_s`."""
        began_s = time.monotonic()
        missing_since_s = None
        with waiting_for(f"a read without {listed(absent)} to have the earlier values"):
            while True:
                found = await self._read(began_s, readers)
                read = rec.RemainingMembersRead(absent, before_s, found.values, found.errors)
                if read.values and not self.timeline.examine_remaining(read).missing:
                    return read
                if read.values and missing_since_s is None:
                    missing_since_s = time.monotonic()
                if time.monotonic() - (missing_since_s or began_s) >= self.timing.missing_s:
                    return read
                await asyncio.sleep(self.timing.retry_s)

    async def _read_until_settled(self, unreadable_s: float) -> rec.ApplicationRead:
        """Read until the members agree and have every value, or until the same kind of problem has lasted."""
        began_s = time.monotonic()
        limits_s = {
            _ReadProblem.UNREADABLE: unreadable_s,
            _ReadProblem.DISAGREEMENT: self.timing.agree_s,
            _ReadProblem.MISSING: self.timing.missing_s,
        }
        first_seen_s: dict[_ReadProblem, float] = {}
        with waiting_for("a read with exactly the written values") as wait:
            while True:
                read = await self._read(began_s, self._processes)
                finding = self.timeline.examine(read)
                if finding.is_sound:
                    if _ReadProblem.MISSING in first_seen_s:
                        self._note("reads lacked acknowledged values for a while; stale reads do not count as a loss")
                    return read
                problem = _ReadProblem.DISAGREEMENT if finding.lacking else _ReadProblem.MISSING
                if not finding.is_complete:
                    problem = _ReadProblem.UNREADABLE
                wait.reason = "a value was never written" if finding.invented else f"the members {problem.value}"
                if problem is not _ReadProblem.MISSING:  # members that are still recovering may yet bring them back
                    first_seen_s.pop(_ReadProblem.MISSING, None)
                if time.monotonic() - first_seen_s.setdefault(problem, time.monotonic()) >= limits_s[problem]:
                    return read
                await asyncio.sleep(self.timing.retry_s)

    async def _read(self, since_s: float, readers: Mapping[str, ClientProcess]) -> rec.ApplicationRead:
        calls = (self._call_in(process, name, "read", self.timing.read_s) for name, process in readers.items())
        replies = await asyncio.gather(*calls)
        values = {}
        errors = {}
        for endpoint, reply in zip(readers, replies, strict=True):
            if reply.values is None:
                errors[endpoint] = reply.error or ""
            else:
                values[endpoint] = self._without_other_runs(reply.values)
        return rec.ApplicationRead(since_s, values, errors)

    def describe_resolution(self) -> str:
        """Return a sentence about the losses that are too brief for these writes to show."""
        if self._burst_writes_s:
            spacing = f"at the faults, a write took about {format_seconds(statistics.median(self._burst_writes_s))}"
        else:
            spacing = f"the client paused for {format_seconds(self._write_pause_s)} between its writes"
        return f"{spacing}; a flush or replication that follows the reply about that soon can escape a fault"

    async def close(self) -> None:
        """Kill the client's processes."""
        writers, self._writers = self._writers, []
        for writer in writers:
            writer.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await writer
        for process in self._processes.values():
            await process.close()
        if crashes := sum(process.crashes for process in self._processes.values()):
            self._note(f"the client exited {count(crashes, 'time')}, and was started again")
        self._processes = {}
