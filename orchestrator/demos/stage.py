"""The environment of a demo: a temporary lab, its clients, and helpers to inject faults and check the results.

Everything that a demo reports comes from a status reply, a recorded fact or a client's measurement.
"""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from model.cluster.vocabulary import US_PER_S
from model.errors import Failure
from model.history.facts import FactKind
from model.history.recorded import RecordedFact
from model.lab import guest_clusters
from model.lab.lab import Lab
from model.values import replace
from orchestrator.clients.probe import EARLIER_RECORDS, INTERVAL_S, Probe
from orchestrator.disks import images
from orchestrator.driver.state import LabDir
from orchestrator.launch import launcher
from orchestrator.launch.launcher import StartOptions
from orchestrator.observe.narration.narrator import Narrator
from orchestrator.observe.observer import POLL_S, Observer
from orchestrator.observe.readiness import boot_allowance_s
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate.done import OperationResult
from orchestrator.operate.nested.drivers import LocalNestedDriver
from orchestrator.recording.recorder import RunRecorder
from runs.recording.groups import ClientChoice
from runs.recording.recorder import RecorderOptions
from runs.verdict.check import PASSED
from runs.verdict.gaps import Gap
from runs.verdict.writers import check_writers
from runs.verdict.writes import ReadBackResult, check_writes

from . import topology
from .outcomes import FaultOutcome

HEALTHY_S: Final = 120.0
"""How long to wait for a healthy lab. Guest nodes must wait for their VMs to boot, which is slow on a busy machine."""
TAKEOVER_S: Final = 60.0
WARM_WRITES: Final = 25
WARM_S: Final = 30.0


@dataclass(frozen=True, slots=True)
class Owner:
    """The node that owns a group, and the group's fencing token."""

    node: int
    name: str
    fencing_token: int


@dataclass(frozen=True, slots=True)
class Recovery:
    """The result of a failover. `gap` is the period in which the client got no reply."""

    owner: Owner
    gap: Gap
    fault_us: int


@dataclass(slots=True)
class Stage:
    """The shared state of a demo. `nested` is None without a guest cluster; `warnings` come from `hvc check`."""

    directory: LabDir
    hosts: Observer
    nested: Observer | None
    narrator: Narrator
    recorder: RunRecorder
    warnings: tuple[str, ...] = ()
    outcomes: list[FaultOutcome] = field(default_factory=list)
    load: contextlib.AsyncExitStack = field(default_factory=contextlib.AsyncExitStack)
    """The demo's own clients, which are stopped before the lab."""

    @property
    def probe(self) -> Probe:
        return self.recorder.probe

    def level(self, group: str) -> Observer:
        """Return the observer of the cluster that contains a group."""
        if self.nested is not None and any(role.name == group for role in self.nested.driver.definition.groups):
            return self.nested
        return self.hosts

    async def owner(self, group: str) -> Owner:
        """Wait until a group has an owner, and return it. Raises Failure TIMEOUT."""
        level = self.level(group)

        def owned(snapshot: Snapshot) -> bool:
            row = snapshot.group(group)
            return snapshot.quorum and row is not None and row.owner > 0

        return owner_in(await level.until(owned, f"an owner of {group}", TAKEOVER_S), group)

    async def scene(self) -> topology.DemoScene:
        """Return the current topology of both clusters."""
        return topology.scene(
            await self.hosts.snapshot(), None if self.nested is None else await self.nested.snapshot()
        )

    async def warm(self, *groups: str) -> None:
        """Check that each group acknowledges WARM_WRITES more appends from its client."""
        for group in groups:
            seen = self.probe.stats[group]
            before = seen.acknowledged
            await self.probe.until_written(group, WARM_WRITES, WARM_S)
            count = seen.acknowledged - before
            self.narrator.check(
                count >= WARM_WRITES,
                f"{group} serves its client: {count} appends acknowledged",
                f"only {count} appends to {group} were acknowledged in {WARM_S:g} s",
            )

    @contextlib.asynccontextmanager
    async def narrating(self) -> AsyncIterator[int]:
        """Show the facts that nodes record while the block runs. Yield the start time in microseconds."""
        levels = [self.hosts] if self.nested is None else [self.hosts, self.nested]
        zero_us = self.narrator.reset_clock()
        task = asyncio.create_task(self.narrator.follow(*levels), name="narrator")
        try:
            yield zero_us
            await asyncio.sleep(0.25)  # let the last facts print; no check depends on them
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)

    async def inject(self, group: str, fault: Callable[[], Awaitable[OperationResult]]) -> Recovery | None:
        """Inject a fault, narrate the failover, and return the result of `await_recovery`."""
        before = await self.owner(group)
        async with self.narrating() as fault_us:
            self.narrator.action((await fault()).text)
            return await self.await_recovery(group, before.fencing_token, fault_us)

    async def await_recovery(self, group: str, fencing_token: int, fault_us: int) -> Recovery | None:
        """Wait until a group is online with a token above `fencing_token` and serves its client.

        On timeout, report a failed check and return None.
        """
        try:
            after = await self.level(group).until_online_after(group, fencing_token, TAKEOVER_S)
        except Failure as error:
            self.narrator.check(False, "", f"{group} did not recover: {error.text}")
            return None
        served = await self.probe.until_acknowledged(group, time.monotonic(), TAKEOVER_S)
        gap = self.longest_outage(group, fault_us)
        if not served or gap is None:
            self.narrator.check(False, "", f"{group} is online, but its client gets no reply")
            return None
        return Recovery(owner_in(after, group), gap, fault_us)

    async def recorded(self, kind: FactKind, group: str, since_us: int, wait_s: float = 0.0) -> list[RecordedFact]:
        """Return a group's facts of one kind since `since_us`, waiting up to `wait_s` for the first one."""
        end = time.monotonic() + wait_s
        while True:
            facts = [fact for fact in await self.level(group).all_facts() if fact.monotonic_us >= since_us]
            found = [t for t in facts if t.kind == kind.name and t.about.get("group") == group]
            if found or time.monotonic() >= end:
                return found
            await asyncio.sleep(POLL_S)

    def longest_outage(self, group: str, fault_us: int) -> Gap | None:
        """Return the client's longest outage that ended after `fault_us`, if any."""
        gaps = [gap for gap in self.probe.stats[group].gaps if gap.end_s > fault_us / US_PER_S]
        return max(gaps, key=lambda gap: gap.seconds, default=None)

    def was_read(self, verdict: ReadBackResult) -> bool:
        """Return True if the data could be read. Otherwise fail a check: nothing is known about loss."""
        if verdict.error:
            self.narrator.check(False, "", f"the data of {verdict.vm} is not verified: {verdict.error}")
        return not verdict.error

    async def verify(self, group: str) -> None:
        """Stop the clients, read a group's records back, and check that every acknowledged append is there."""
        await self.probe.pause()
        verdict = await self.probe.verify(group)
        if not self.was_read(verdict):
            return
        fencing_tokens = ", ".join(map(str, verdict.fencing_tokens))
        counts = f"{verdict.records} records with fencing tokens {fencing_tokens}"
        self.narrator.note(f"{group} holds {counts}. The client saw {verdict.acknowledged} acknowledgements.")
        writes = check_writes(self.recorder.timeline, {group: verdict})
        self.narrator.check(
            writes.outcome is PASSED,
            "every acknowledged append is on disk, in one unbroken chain; fencing tokens never decrease",
            writes.text,
        )
        await self.recorder.catch_up()
        writers = check_writers(self.recorder.history)
        self.narrator.check(writers.outcome is PASSED, "no disk ever had two writers", writers.text)
        lost = f"{verdict.lost} appends" if verdict.lost else "none"
        self.outcomes = [
            replace(row, lost=lost) if row.client == group and not row.lost else row for row in self.outcomes
        ]


def owner_in(snapshot: Snapshot, group: str) -> Owner:
    """Return the owner of a group. The snapshot must have quorum."""
    row = snapshot.group(group)
    assert row is not None, "a cluster with quorum knows its groups"
    return Owner(row.owner, snapshot.node_name(row.owner), row.fencing_token)


@contextlib.asynccontextmanager
async def open_stage(home: Path, lab: Lab, narrator: Narrator) -> AsyncIterator[Stage]:
    """Start a lab with a client for each VM and role, and wait until it is healthy. Remove the lab on exit."""
    directory = launcher.demo_directory(home)
    async with contextlib.AsyncExitStack() as stack:
        driver = await stack.enter_async_context(launcher.tied(lab, directory, StartOptions(tied=True), narrator.note))
        hosts = await stack.enter_async_context(Observer(driver))
        await images.install(hosts, lab, narrator.note)
        for vm in lab.real_vms:
            narrator.note(f"waiting for the guest of {vm.name} to boot; without KVM, that can take a minute or two")
        await hosts.until_healthy(HEALTHY_S + await boot_allowance_s(driver))
        nested = None
        real = {vm.name for vm in lab.real_vms}
        clients = {vm: address for vm, address in (await driver.addresses()).vms.items() if vm not in real}
        for cluster in lab.nested[:1]:
            nested = await stack.enter_async_context(Observer(LocalNestedDriver(directory.nested_dir(cluster.name))))
            await nested.until_healthy(HEALTHY_S)
            clients |= (await nested.driver.addresses()).vms
        choice = ClientChoice(only=clients, earlier_records=EARLIER_RECORDS)
        options = RecorderOptions("demo", interval_s=INTERVAL_S, own_lab=True, clients=choice)
        recorder = await stack.enter_async_context(RunRecorder([hosts] if nested is None else [hosts, nested], options))
        stage = Stage(directory, hosts, nested, narrator, recorder, tuple(guest_clusters.warnings(lab)))
        async with stage.load:
            yield stage
