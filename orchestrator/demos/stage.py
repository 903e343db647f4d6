"""What all stories share: a lab that lives as long as its story, its clients, and what each fault did.

Every sentence comes from an answer or a recorded row, and a promise is checked after the fact. The outcome of a fault
says at which level it was mended, and what it cost the clients, as a client measured it.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

from model.cluster.vocabulary import US_PER_S
from model.history.facts import FactKind
from orchestrator.clients.journal_check import Verdict
from orchestrator.clients.probe import Gap, Probe
from orchestrator.driver.state import LabDir
from orchestrator.errors import Failure
from orchestrator.lab import guest_clusters
from orchestrator.lab.lab import Lab
from orchestrator.launch import launcher
from orchestrator.launch.launcher import StartOptions
from orchestrator.observe.narrator import Narrator
from orchestrator.observe.observer import POLL_S, NodeFact, Observer
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate.done import Done
from orchestrator.operate.guest_lab import GuestLab

from . import topology
from .outcomes import FaultOutcome

HEALTHY_S: Final = 120.0
"""A guest node starts when its VM has booted, and on a busy machine each of them takes seconds."""
TAKEOVER_S: Final = 60.0
WARM_WRITES: Final = 25
WARM_S: Final = 30.0


@dataclass(frozen=True, slots=True)
class Owner:
    """Where a group is. `name`: of the node."""

    node: int
    name: str
    generation: int


@dataclass(frozen=True, slots=True)
class Recovery:
    """What became of a group after a fault. `gap`: when its clients had no answer."""

    owner: Owner
    gap: Gap
    fault_us: int


@dataclass(slots=True)
class Stage:
    """Everything the steps need. `guests`: the guest cluster, if the lab has one. `warnings`: what `hvc check` says of
    the lab.
    """

    directory: LabDir
    hosts: Observer
    guests: Observer | None
    narrator: Narrator
    probe: Probe
    warnings: tuple[str, ...] = ()
    outcomes: list[FaultOutcome] = field(default_factory=list)

    def level(self, group: str) -> Observer:
        """The cluster that a group is one of."""
        if self.guests is not None and any(each.name == group for each in self.guests.driver.definition.groups):
            return self.guests
        return self.hosts

    async def owner(self, group: str) -> Owner:
        """Who has a group now. Raises Failure after a while without an answer."""
        level = self.level(group)

        def owned(snapshot: Snapshot) -> bool:
            row = snapshot.group(group)
            return snapshot.quorum and row is not None and row.owner > 0

        return owner_in(await level.until(owned, f"an owner of {group}", TAKEOVER_S), group)

    async def scene(self) -> topology.Scene:
        """Both levels as they are now."""
        return topology.scene(
            await self.hosts.snapshot(), None if self.guests is None else await self.guests.snapshot()
        )

    async def warm(self, *groups: str) -> None:
        """Wait until the clients of these groups have written for a moment."""
        for group in groups:
            seen = self.probe.seen[group]
            before = len(seen.acknowledged)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(WARM_S):
                    while len(seen.acknowledged) < before + WARM_WRITES:
                        await self.probe.until_acknowledged(group, seen.last_s or 0.0, 1.0)
            count = len(seen.acknowledged) - before
            self.narrator.check(
                count >= WARM_WRITES,
                f"the client of {group} is served: {count} appends acknowledged",
                f"only {count} appends to {group} were acknowledged in {WARM_S:g} s",
            )

    @contextlib.asynccontextmanager
    async def narrating(self) -> AsyncIterator[int]:
        """Tell what the nodes of both levels record while the block runs; the instant it began in microseconds."""
        levels = [self.hosts] if self.guests is None else [self.hosts, self.guests]
        zero_us = self.narrator.reset_clock()
        task = asyncio.create_task(self.narrator.follow(*levels), name="the story")
        try:
            yield zero_us
            await asyncio.sleep(0.25)  # the last lines are on their way; nothing depends on them
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)

    async def inject(self, group: str, fault: Callable[[], Awaitable[Done]]) -> Recovery | None:
        """Make a fault and follow a group until it is online anew and its client served; None, and a broken promise, if
        that does not happen.
        """
        before = await self.owner(group)
        async with self.narrating() as fault_us:
            self.narrator.action((await fault()).text)
            return await self.back(group, before.generation, fault_us)

    async def back(self, group: str, generation: int, fault_us: int) -> Recovery | None:
        """Wait until a group is online in a newer generation and its client served; None, and a broken promise, if that
        does not happen.
        """
        try:
            after = await self.level(group).until_online_after(group, generation, TAKEOVER_S)
        except Failure as error:
            self.narrator.check(False, "", f"{group} did not come back: {error.text}")
            return None
        served = await self.probe.until_acknowledged(group, time.monotonic(), TAKEOVER_S)
        gap = self.absence(group, fault_us)
        if not served or gap is None:
            self.narrator.check(False, "", f"the client of {group} was not served again")
            return None
        return Recovery(owner_in(after, group), gap, fault_us)

    async def recorded(self, kind: FactKind, group: str, since_us: int, wait_s: float = 0.0) -> list[NodeFact]:
        """What the cluster of a group has recorded of that kind since an instant; with `wait_s`, once there is any."""
        end = time.monotonic() + wait_s
        while True:
            facts = [told for told in await self.level(group).all_facts() if told.line.monotonic_us >= since_us]
            found = [t for t in facts if t.line.kind == kind.name and t.line.about.get("group") == group]
            if found or time.monotonic() >= end:
                return found
            await asyncio.sleep(POLL_S)

    def absence(self, group: str, fault_us: int) -> Gap | None:
        """The longest time without answers to a client of a group that ended after a fault."""
        gaps = [gap for gap in self.probe.seen[group].gaps if gap.end_s > fault_us / US_PER_S]
        return max(gaps, key=lambda gap: gap.seconds, default=None)

    async def verify(self, group: str) -> Verdict:
        """Stop the clients, read the journal of a group back, and check that all they were promised is there."""
        await self.probe.pause()
        verdict = await self.probe.verify(group)
        generations = ", ".join(map(str, verdict.generations))
        counts = f"{verdict.records} records of generations {generations}; {verdict.acknowledged} were acknowledged"
        self.narrator.note(f"{group}: {counts} to this client")
        self.narrator.check(
            not verdict.problems,
            "one chain, generations never fall, every acknowledged append is in it",
            "; ".join(verdict.problems[:3]),
        )
        lost = f"{len(verdict.lost)} appends" if verdict.lost else "none"
        self.outcomes = [
            replace(row, lost=lost) if row.client == group and not row.lost else row for row in self.outcomes
        ]
        return verdict


def owner_in(snapshot: Snapshot, group: str) -> Owner:
    """Who has a group, as a snapshot with a leader says."""
    row = snapshot.group(group)
    assert row is not None, "a cluster with quorum knows its groups"
    return Owner(row.owner, snapshot.node_name(row.owner), row.generation)


@contextlib.asynccontextmanager
async def open_stage(home: Path, lab: Lab, narrator: Narrator) -> AsyncIterator[Stage]:
    """A healthy lab with a client for everything that serves. Leaves no process, port or file behind."""
    directory = launcher.demo_directory(home)
    async with contextlib.AsyncExitStack() as stack:
        driver = await stack.enter_async_context(launcher.tied(lab, directory, StartOptions(tied=True), narrator.note))
        hosts = await stack.enter_async_context(Observer(driver))
        await hosts.until_healthy(HEALTHY_S)
        guests = None
        clients = dict((await driver.addresses()).vms)
        for guest in lab.guests[:1]:
            guests = await stack.enter_async_context(Observer(GuestLab(directory.guest(guest.name))))
            await guests.until_healthy(HEALTHY_S)
            clients |= (await guests.driver.addresses()).vms
        probe = await stack.enter_async_context(Probe(clients))
        yield Stage(directory, hosts, guests, narrator, probe, tuple(guest_clusters.warnings(lab)))
