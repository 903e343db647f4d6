"""Sends the operations of a scenario to real nodes, and records the data that they discard."""

import asyncio
import time
from collections.abc import Awaitable, Container
from contextlib import suppress
from itertools import count
from typing import Final

from model import operations as op
from model.cluster.vocabulary import BLOCK_BYTES, NodeId
from model.errors import Exit, Failure
from model.operations.preparation import OperationToPrepare, PreparedOperation
from model.scenario.actions import Submit
from model.scenario.injection import RETRIED_CODES
from model.scenario.replies import NO_REPLY, RequestReply, unsent_reply
from model.scenario.scenario import OK
from model.storage.checkpoints import common_ancestor
from orchestrator.disks.journals import records_at
from orchestrator.observe.observer import POLL_S, REQUEST_S, Observer
from orchestrator.operate.faults import injection
from orchestrator.operate.requests import UNANSWERED, OutgoingRequest
from orchestrator.operate.storage import checkpoints, local_luns, luns
from orchestrator.operate.storage.preparation import LabPreparation
from orchestrator.operate.storage.vm_disk import find_vm
from orchestrator.operate.vms.vm import state
from orchestrator.recording.recorder import RunRecorder
from runs.verdict.records import WritesDiscarded

from .lab import LUN_BYTES

_CODES: Final = {Exit.USAGE: "invalid", Exit.NOT_FOUND: "unknown-name"}
"""The codes for the failures that the lab finds before it sends an operation."""


def _reply_for(error: Failure) -> RequestReply:
    code = error.code or _CODES.get(error.status, NO_REPLY)
    return RequestReply(NO_REPLY if code in ("restarted", UNANSWERED) else code, error.text)


async def reply_to(request: Awaitable[str]) -> RequestReply:
    """Return the result of a request that gives a text or raises Failure."""
    try:
        return RequestReply(OK, await request)
    except Failure as error:
        return _reply_for(error)


class StepRequests:
    """Sends the requests of a scenario's steps to one cluster."""

    def __init__(self, observer: Observer) -> None:
        self._observer = observer
        self.recorder: RunRecorder | None = None
        """Learns which writes a step gives up on purpose."""
        self._taken_s: dict[tuple[str, int], float] = {}  # when a step asked for each checkpoint, by VM key and id

    async def prepared(self, submit: Submit, at: NodeId | None, unchecked: Container[int]) -> Awaitable[RequestReply]:
        """Do the lab's part of an operation, as `prepare` describes it. Return the rest, which sends it to `at`."""
        operation = submit.operation
        try:
            operation.check()
            if isinstance(operation, OperationToPrepare):
                snapshot = await self._observer.poll_all()
                preparation = LabPreparation(self._observer, snapshot, min_blocks=LUN_BYTES // BLOCK_BYTES)
                prepared = await preparation.run(operation, unchecked=unchecked)
                return self._send_prepared(prepared, at, retry=submit.retry)
            if self.recorder is not None:
                await self.recorder.read_back_before(submit)
        except Failure as error:
            return asyncio.sleep(0, unsent_reply(error))
        if isinstance(operation, op.Stop | op.Shutdown):
            return reply_to(self._stop(operation, at))
        if isinstance(operation, op.TakeCheckpoint):
            return self._take_checkpoint(operation, at, retry=submit.retry)
        if isinstance(operation, op.RestoreCheckpoint):
            with suppress(Failure):  # without that checkpoint, the leader refuses the request
                checkpoint = await self._common_checkpoint(operation)
                records = None
                with suppress(Failure):  # the array is down, or this process has not reconnected to it yet
                    records = await self._kept_records(operation.vm, checkpoint)
                return self._restore(operation, checkpoint, records, at, retry=submit.retry)
        return self._send(operation, at, retry=submit.retry)

    async def _send_prepared(self, prepared: PreparedOperation, at: NodeId | None, *, retry: bool) -> RequestReply:
        reply = await self._send(prepared.operation, at, retry=retry)
        if reply.is_refusal:
            with suppress(Failure):  # the array is down
                await luns.undo(self._observer, prepared)
        return reply

    async def _send(self, operation: op.Operation, at: NodeId | None, *, retry: bool) -> RequestReply:
        reply = await self._request(operation, at, retry=retry)
        if reply.code == OK and isinstance(operation, local_luns.VacatingOperation):
            with suppress(Failure):  # the next removal of a disk withdraws them
                await local_luns.withdraw(self._observer)
        return reply

    async def _request(self, operation: op.Operation, at: NodeId | None, *, retry: bool) -> RequestReply:
        if not retry:
            return await reply_to(OutgoingRequest(self._observer, operation, at).once())
        loop, nodes = asyncio.get_running_loop(), self._observer.driver.definition.nodes
        end, turns = loop.time() + REQUEST_S, count()
        while True:
            reply = await reply_to(OutgoingRequest(self._observer, operation, at).result())
            if reply.code not in (*RETRIED_CODES, "no-leader", NO_REPLY) or loop.time() >= end:
                return reply
            at = nodes[next(turns) % len(nodes)].id
            await asyncio.sleep(POLL_S)

    async def _take_checkpoint(self, operation: op.TakeCheckpoint, at: NodeId | None, *, retry: bool) -> RequestReply:
        """Send the request, and remember its time, because the checkpoint must have all earlier writes."""
        asked_s = time.monotonic()
        reply = await self._send(operation, at, retry=retry)
        if reply.code == OK:
            with suppress(Failure):  # a later step has removed it
                vm = find_vm(self._observer, operation.vm)
                taken = await checkpoints.lookup(self._observer, vm.name, operation.name)
                self._taken_s.setdefault((vm.key, taken.id), asked_s)
        return reply

    async def _common_checkpoint(self, operation: op.RestoreCheckpoint) -> int:
        """Return the id of the latest ancestor of both the VM's disks and the checkpoint to restore, or 0."""
        vm = await state(self._observer, find_vm(self._observer, operation.vm).name)
        parents = {checkpoint.id: checkpoint.parent for checkpoint in vm.checkpoints}
        target = await checkpoints.lookup(self._observer, vm.name, operation.name)
        return common_ancestor(parents, vm.current_checkpoint, target.id)

    async def _kept_records(self, vm: str, checkpoint: int) -> int:
        """Return the length of a VM's journal in a checkpoint. Raises Failure."""
        if not checkpoint:
            return 0
        return await records_at(self._observer, find_vm(self._observer, vm).name, checkpoint)

    async def _restore(
        self, operation: op.RestoreCheckpoint, checkpoint: int, records: int | None, at: NodeId | None, *, retry: bool
    ) -> RequestReply:
        """Send a restore, and record that it discards the writes after `records`, or after `checkpoint` if None."""
        reply = await self._send(operation, at, retry=retry)
        if self.recorder is None or reply.is_refusal:
            return reply
        group = self.recorder.group(operation.vm)
        if group is None:
            return reply
        if records is None:
            try:
                await self._observer.until(lambda now: now.luns is not None, "the array to reply", REQUEST_S)
                records = await self._kept_records(operation.vm, checkpoint)
            except Failure as error:
                return RequestReply(NO_REPLY, f"the writes that the restore discards are unknown: {error.text}")
        taken_s = self._taken_s.get((group.role.key, checkpoint), 0.0)
        self.recorder.history.add(WritesDiscarded(group.client, records, taken_s))
        return reply

    async def _stop(self, operation: op.Stop | op.Shutdown, at: NodeId | None) -> str:
        await injection.leave(self._observer, operation.name, at, shutdown=isinstance(operation, op.Shutdown))
        return f"{operation.name} has stopped"
