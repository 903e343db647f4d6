"""Keeps one writing client on each VM of a scenario while steps add and remove VMs, and verifies the writes."""

from __future__ import annotations

import asyncio

from model.cluster.vocabulary import GroupState
from orchestrator.clients.journal_check import JournalVerdict
from orchestrator.clients.probe import Probe
from orchestrator.observe.observer import POLL_S, Observer
from orchestrator.observe.snapshot import Snapshot


class VmClients:
    """The clients of one cluster's VMs. Until `probe` is set, steps do not affect any client."""

    def __init__(self, observer: Observer) -> None:
        self._observer = observer
        self.probe: Probe | None = None
        self._waiting: dict[str, asyncio.Task[None]] = {}
        self._removed: list[JournalVerdict] = []

    def adding(self, vm: str, snapshot: Snapshot, old_name: str = "") -> None:
        """Start a client as soon as a VM that is about to be added runs. Does nothing if the name is in use.

        If the VM is about to be renamed from `old_name`, the client takes over the writes to verify.
        """
        if self.probe is not None and snapshot.group(vm) is None and vm not in self._waiting:
            self._waiting[vm] = asyncio.create_task(self._start(self.probe, vm, old_name), name=f"wait for {vm}")

    async def _start(self, probe: Probe, vm: str, old_name: str) -> None:
        while True:
            snapshot = await self._observer.poll()
            group = snapshot.group(vm)
            address = (await self._observer.driver.addresses()).vms.get(vm)
            if group is not None and group.state is GroupState.ONLINE and address is not None:
                probe.add(vm, address)
                if old_name in probe.stats and snapshot.group(old_name) is None:
                    probe.stats[vm].acknowledged.update(probe.stats[old_name].acknowledged)
                    await probe.remove(old_name)
                return
            await asyncio.sleep(POLL_S)

    async def removing(self, vm: str, snapshot: Snapshot) -> None:
        """Stop the client of a VM that is about to be removed. If the VM is online, verify its writes first."""
        await self._stop_waiting(vm)
        if self.probe is None or vm not in self.probe.stats:
            return
        group = snapshot.group(vm)
        if group is not None and group.state is GroupState.ONLINE and (verdict := await self.probe.verify(vm)).complete:
            self._removed.append(verdict)
        await self.probe.remove(vm)

    def restored(self, vm: str, records: int) -> None:
        """Forget the writes that a VM has discarded by returning to a checkpoint. `records` is its length."""
        if self.probe is not None and (stats := self.probe.stats.get(vm)) is not None:
            stats.acknowledged = {payload: at for payload, at in stats.acknowledged.items() if at <= records}

    async def verify(self) -> list[JournalVerdict]:
        """Return the verdicts on the removed VMs, followed by those on the remaining ones."""
        assert self.probe is not None, "the scenario has started"
        await self.close()
        return [*self._removed, *[await self.probe.verify(vm) for vm in self.probe.stats]]

    async def close(self) -> None:
        """Stop waiting for VMs that have not started."""
        for vm in tuple(self._waiting):
            await self._stop_waiting(vm)

    async def _stop_waiting(self, vm: str) -> None:
        if (task := self._waiting.pop(vm, None)) is not None:
            task.cancel()
            await asyncio.wait([task])
            if not task.cancelled():
                task.result()
