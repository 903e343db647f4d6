"""A lab with PostgreSQL in a real VM, and a client that remembers its commits."""

import contextlib
from collections.abc import AsyncIterator
from dataclasses import dataclass

import pytest

from model import operations as op
from model.cluster.vocabulary import MigrationState
from orchestrator.clients.postgres import BOOT_S, Writer
from orchestrator.demos.stage import Owner, owner_in
from orchestrator.observe.observer import Observer
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate.faults import injection
from orchestrator.operate.operations import perform
from tests.programs import IMAGE_BUILDER

MARKS = [
    pytest.mark.system,
    pytest.mark.early,
    pytest.mark.timeout(3600),  # 13 boots, each of which can take minutes without KVM and beside other labs
    pytest.mark.needs(*IMAGE_BUILDER),
]
NODES = ("HV-1", "HV-2", "HV-3")
COMMITS = 30


@dataclass
class Database:
    """A lab with PostgreSQL under load. Each fault ends once the lab is healthy and the client commits again."""

    observer: Observer
    client: Writer

    async def settled(self) -> Owner:
        snapshot = await self.observer.until_healthy(BOOT_S)
        await self.client.commits(COMMITS)
        return owner_in(snapshot, "DB")

    async def owner(self) -> Owner:
        return owner_in(await self.observer.until_healthy(BOOT_S), "DB")

    async def kill_owner(self) -> None:
        owner = await self.owner()
        await injection.kill(self.observer.driver, owner.name)
        await self.observer.until_online_after("DB", owner.fencing_token, BOOT_S)
        await injection.start(self.observer.driver, owner.name)
        await self.settled()

    async def freeze_owner(self) -> None:
        """The old QEMU wakes up, in the middle of its commits, while the new one writes to the same disk."""
        owner = await self.owner()
        await self.observer.driver.freeze(owner.name)
        await self.observer.until_online_after("DB", owner.fencing_token, BOOT_S)
        await self.client.commits(COMMITS)
        await self.observer.driver.thaw(owner.name)
        await self.settled()

    @contextlib.asynccontextmanager
    async def without_reconnecting(self) -> AsyncIterator[None]:
        connections = self.client.connections
        yield
        await self.settled()
        assert self.client.connections == connections

    async def cut_each_path(self) -> None:
        driver, owner = self.observer.driver, await self.owner()
        for path in driver.definition.paths:
            await injection.cut(driver, owner.name, (f"array:{path}",))
            await self.client.commits(COMMITS)
            await injection.heal(driver, owner.name)
            await self.settled()

    async def restart_array(self) -> None:
        await injection.kill(self.observer.driver, "san")
        await injection.start(self.observer.driver, "san")

    async def next_node(self) -> str:
        return NODES[(NODES.index((await self.owner()).name) + 1) % len(NODES)]

    async def interrupt_migration(self, *, kill_source: bool) -> bool:
        """Kill a node once it copies memory. Return False if the migration was faster than the polling."""
        driver, source, target = self.observer.driver, await self.owner(), await self.next_node()

        def copies(now: Snapshot) -> bool:
            row = now.group("DB")
            return row is not None and now.migration(row) in (MigrationState.DATA_TRANSFER, MigrationState.MOVE)

        await perform(self.observer, op.Move("DB", target), wait_s=0)
        seen = await self.observer.until(
            lambda now: copies(now) or (now.quorum and owner_in(now, "DB") != source), "the migration", BOOT_S
        )
        victim = source.name if kill_source else target
        await injection.kill(driver, victim)
        await self.observer.until(
            lambda now: now.is_settled and not any(row.moving_to for row in now.groups), "the move to end", BOOT_S
        )
        await injection.start(driver, victim)
        await self.settled()
        return copies(seen)
