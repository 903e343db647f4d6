"""Takes, restores and removes VM checkpoints for a scenario on real processes.

Restoring a checkpoint rolls back the client writes made after it. Those writes do not count as lost.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable

from model import operations as op
from model.errors import Exit, Failure
from model.scenario.faults import Fault, FaultKind
from model.scenario.injection import RETRIED_CODES, checkpoint_at
from orchestrator.observe.observer import POLL_S, REQUEST_S, Observer
from orchestrator.operate import checkpoints
from orchestrator.operate.operations import perform

from .vm_clients import VmClients


class Checkpoints:
    """Performs the checkpoint steps of a scenario."""

    def __init__(self, observer: Observer, clients: VmClients) -> None:
        self._observer = observer
        self._clients = clients

    async def prepare(self, fault: Fault) -> Awaitable[str]:
        """Return the request of one step, which gives the cluster's reply. Raises Failure if no checkpoint matches."""
        observer, vm = self._observer, fault.target
        if fault.kind is FaultKind.CHECKPOINT_VM:
            return _persist(observer, op.TakeCheckpoint(vm))
        known = {each.name: each for _, each in checkpoints.listing(await observer.snapshot(), [vm])}
        name = checkpoint_at(list(known), fault)
        if not name:
            raise Failure(Exit.USAGE, f"{vm} has no checkpoint", "add a `checkpoint_vm` step before this one")
        if fault.kind is FaultKind.REMOVE_CHECKPOINT:
            return _persist(observer, op.RemoveCheckpoint(vm, name))
        return self._restore(vm, name, known[name].records)

    async def _restore(self, vm: str, name: str, last: int) -> str:
        text = await _persist(self._observer, op.RestoreCheckpoint(vm, name, remove_newer=True))
        if (probe := self._clients.probe) is not None and (stats := probe.stats.get(vm)) is not None:
            stats.acknowledged = {payload: at for payload, at in stats.acknowledged.items() if at <= last}
        return text


async def _persist(observer: Observer, operation: op.Operation) -> str:
    """Repeat an operation that is refused because of a fault of the scenario, for up to REQUEST_S seconds."""
    loop = asyncio.get_running_loop()
    end = loop.time() + REQUEST_S
    while True:
        try:
            return (await perform(observer, operation)).text
        except Failure as error:
            if (error.status is not Exit.UNREACHABLE and error.code not in RETRIED_CODES) or loop.time() >= end:
                raise
        await asyncio.sleep(POLL_S)
