"""Sends operations to simulated nodes: once, or as a client that repeats a request until it knows the result."""

from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Final

from model import operations as op
from model.cluster.vocabulary import US_PER_S
from model.operations.definition import UNKNOWN_OUTCOME
from model.scenario.injection import RETRIED_CODES
from model.scenario.replies import NO_REPLY, PollReply, RequestReply
from model.scenario.scenario import OK
from node.core.interface import events as ev
from node.core.interface.requests import Request

if TYPE_CHECKING:
    from sim.checkers.lab import CheckedWorld
    from sim.world.machine import Machine

POLL_US: Final = US_PER_S // 10
RETRY_US: Final = US_PER_S
MAX_ATTEMPTS: Final = 120
_REPEATED: Final = frozenset({"no-leader", NO_REPLY, *UNKNOWN_OUTCOME, *RETRIED_CODES})


def _reply_to(machine: Machine, run_id: int, ticket: int) -> RequestReply | None:
    """Return the reply to a request that was sent to a node's process `run_id`, or None while it may still come."""
    reply = machine.replies.get(ticket)
    if reply is not None:
        return RequestReply(OK if reply.ok else reply.code, reply.text)
    if machine.alive and machine.run_id == run_id:
        return None
    return RequestReply(NO_REPLY, f"{machine.name} was dead, or its cluster service ended first")


@dataclass(slots=True)
class _Attempts:
    """A request that is being repeated. `turn` counts through the nodes, and `reply` is the final one."""

    request: Request
    turn: int
    awaited: bool
    left: int = MAX_ATTEMPTS
    reply: RequestReply | None = None


class SimulatedOperator:
    """The operator of one simulated cluster."""

    def __init__(self, world: CheckedWorld) -> None:
        self._world = world
        self.unfinished: list[op.Operation] = []
        """The awaited operations that are still being repeated."""

    def send(self, machine: Machine, request: Request | op.Operation) -> int:
        """Deliver a request to a node, and return its ticket."""
        world, request = self._world, request if isinstance(request, Request) else self._new(request)
        world.last_ticket += 1
        world.checker.requests.sent(machine.node, world.last_ticket, request)
        machine.deliver(ev.Requested(world.last_ticket, request))
        return world.last_ticket

    def once(self, machine: Machine, request: Request | op.Operation) -> PollReply:
        """Make one attempt, and return the poll for its reply."""
        run_id = machine.run_id
        return partial(_reply_to, machine, run_id, self.send(machine, request))

    def until_answered(self, first: Machine, operation: op.Operation, *, awaited: bool = True) -> PollReply:
        """Send a request to one node after another, and return the poll for its final reply."""
        attempts = _Attempts(self._new(operation), list(self._world.machines).index(first.node), awaited)
        if awaited:
            self.unfinished.append(operation)
        self._attempt(attempts)
        return lambda: attempts.reply

    def _new(self, operation: op.Operation) -> Request:
        world = self._world
        world.last_ticket += 1
        since = max((machine.core.state.commit for machine in world.machines.values() if machine.alive), default=1)
        return Request(operation, f"request-{world.last_ticket}", since)

    def _attempt(self, attempts: _Attempts) -> None:
        machines = list(self._world.machines.values())
        machine = machines[attempts.turn % len(machines)]
        attempts.turn += 1
        attempts.left -= 1
        if attempts.left < 0:
            self._finish(attempts, RequestReply(NO_REPLY, f"no result after {MAX_ATTEMPTS} attempts"))
        elif machine.alive and not machine.frozen:
            self._await(attempts, machine, self.once(machine, attempts.request))
        else:
            self._world.after(POLL_US, self._attempt, attempts)

    def _await(self, attempts: _Attempts, receiver: Machine, poll: PollReply) -> None:
        reply = poll()
        if reply is not None and reply.code not in _REPEATED:
            self._finish(attempts, reply)
        elif reply is None and not receiver.frozen:
            self._world.after(POLL_US, self._await, attempts, receiver, poll)
        else:
            if reply is not None and reply.code in RETRIED_CODES:  # the leader has refused this id for good
                attempts.request = self._new(attempts.request.operation)
            self._world.after(RETRY_US, self._attempt, attempts)

    def _finish(self, attempts: _Attempts, reply: RequestReply) -> None:
        attempts.reply = reply
        if attempts.awaited:
            self.unfinished.remove(attempts.request.operation)
