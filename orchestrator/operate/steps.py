"""The work that the lab does before and after it sends an operation, such as creating a LUN or waiting.

A step is a function that is registered with `run` for one operation. Most operations need none.
"""

from dataclasses import dataclass
from functools import singledispatch

from model.operations import Operation
from orchestrator.observe.observer import Observer

from .done import OperationResult, Progress, continuing
from .requests import OutgoingRequest


@dataclass(frozen=True, slots=True)
class Caller:
    """The lab on which an operation runs, and how its caller waits. See `done.Wait`."""

    observer: Observer
    wait_s: float | None
    progress: Progress


@singledispatch
async def run(operation: Operation, caller: Caller) -> OperationResult:
    """Send an operation, and return its result. Raises Failure."""
    request = OutgoingRequest(caller.observer, operation)
    text = await request.within(caller.wait_s)
    if text is None:
        return continuing(f"{operation.NAME} has started")
    return OperationResult(text, notes=request.notes)
