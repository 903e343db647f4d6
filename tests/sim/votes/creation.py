"""Helpers for the tests that create clusters."""

import pytest

from model import operations as op
from model.scenario.actions import Submit
from model.scenario.replies import PollReply, RequestReply
from model.status import health
from sim.checkers.lab import CheckedWorld
from sim.checkers.lab_state import lab_state
from sim.faults.injector import FaultInjector
from tests.sim.lab import wait


def submit(world: CheckedWorld, operation: op.Operation, via: str = "", *, retry: bool = False) -> PollReply:
    injector = FaultInjector(world)
    injector.inject(Submit(operation, via, retry))
    return injector.last_reply


def awaited(world: CheckedWorld, poll: PollReply) -> RequestReply:
    for _ in range(60):
        wait(world, 3)
        if (reply := poll()) is not None:
            return reply
    pytest.fail("there is no reply")


def code_of(world: CheckedWorld, operation: op.Operation, via: str = "") -> str:
    return awaited(world, submit(world, operation, via)).code


def assert_healthy(world: CheckedWorld, name: str) -> None:
    """Check that the lab becomes healthy, and that every host knows the same cluster."""
    for _ in range(20):
        wait(world, 5)
        if not health.problems(lab_state(world, {})):
            break
    assert health.problems(lab_state(world, {})) == []
    assert {machine.core.definition.name for machine in world.machines.values()} == {name}
