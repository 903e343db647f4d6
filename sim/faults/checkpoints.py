"""Takes, restores and removes VM checkpoints in the simulator, as an operator who repeats a request until it works."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from model import operations as op
from model.cluster.vocabulary import US_PER_S
from model.operations.definition import UNKNOWN_OUTCOME
from model.scenario.faults import Fault, FaultKind
from model.scenario.injection import RETRIED_CODES, checkpoint_at
from model.scenario.replies import NO_REPLY, PollReply, RequestReply
from model.scenario.scenario import OK
from node.core.interface.requests import Request

if TYPE_CHECKING:
    from sim.checkers.lab import Lab
    from sim.world.machine import Machine

POLL_US: Final = US_PER_S // 10
RETRY_US: Final = US_PER_S
MAX_ATTEMPTS: Final = 120


def reply_to(machine: Machine, run_id: int, ticket: int) -> RequestReply | None:
    """Return the reply to a request that was sent to a node's process `run_id`, or None while it may still come."""
    reply = machine.replies.get(ticket)
    if reply is not None:
        return RequestReply(OK if reply.ok else reply.code, reply.text)
    if machine.alive and machine.run_id == run_id:
        return None
    return RequestReply(NO_REPLY, f"{machine.name} was dead, or its cluster service ended first")


@dataclass(slots=True)
class _Operation:
    vm: str
    request: Request
    reply: RequestReply | None = None
    """The reply to the last attempt; None until then."""


class Checkpoints:
    """Sends checkpoint requests. `send_request` returns the request's ticket."""

    def __init__(self, world: Lab, send_request: Callable[[Machine, Request], int]) -> None:
        self._world = world
        self._send_request = send_request
        self._taken = 0
        self._requests = 0
        self.unfinished: list[str] = []
        """The VM of each operation that is still in progress."""

    def begin(self, fault: Fault, leader: Machine | None) -> PollReply | None:
        """Start an operation. Return None if the leader does not know the checkpoint to restore or remove."""
        vm, request = fault.target, None
        if fault.kind is FaultKind.CHECKPOINT_VM:
            self._taken += 1
            request = op.TakeCheckpoint(vm, f"Checkpoint {self._taken}")
            self._world.checker.checkpoints.requested(vm, request.name)
        machines = list(self._world.machines.values())
        first = next((m for m in machines if m.name == fault.via), leader or machines[0])
        source = leader or first
        known = source.core.replica.database.storage.of(vm).checkpoints if source.run_id else ()
        name = checkpoint_at([each.name for each in known], fault)
        if request is None and not name:
            return None
        restores = fault.kind is FaultKind.RESTORE_VM
        other = op.RestoreCheckpoint(vm, name, remove_newer=True) if restores else op.RemoveCheckpoint(vm, name)
        self.unfinished.append(vm)
        operation = _Operation(vm, self._new_request(request or other))
        self._send(operation, machines.index(first), MAX_ATTEMPTS)
        return lambda: operation.reply

    def _new_request(self, operation: op.Operation) -> Request:
        self._requests += 1
        return Request(operation, f"checkpoint-{self._requests}")

    def _send(self, operation: _Operation, turn: int, left: int) -> None:
        """Send the request to the next node that is running."""
        machines = list(self._world.machines.values())
        machine = machines[turn % len(machines)]
        if not left:
            self._finish(operation, RequestReply(NO_REPLY, f"no result after {MAX_ATTEMPTS} attempts"))
        elif machine.alive and not machine.frozen:
            run_id = machine.run_id
            self._await(operation, turn, left, machine, run_id, self._send_request(machine, operation.request))
        else:
            self._world.after(POLL_US, self._send, operation, turn + 1, left - 1)

    def _await(self, operation: _Operation, turn: int, left: int, to: Machine, run_id: int, ticket: int) -> None:
        reply = reply_to(to, run_id, ticket)
        if reply is not None and reply.code not in (*RETRIED_CODES, *UNKNOWN_OUTCOME, NO_REPLY):
            self._finish(operation, reply)
        elif reply is None and not to.frozen:
            self._world.after(POLL_US, self._await, operation, turn, left, to, run_id, ticket)
        else:
            if reply is not None and reply.code in ("no-path", "busy"):  # the leader has refused this id for good
                operation.request = self._new_request(operation.request.operation)
            self._world.after(RETRY_US, self._send, operation, turn + 1, left - 1)

    def _finish(self, operation: _Operation, reply: RequestReply) -> None:
        operation.reply = reply
        self.unfinished.remove(operation.vm)
