"""Send an operation that may copy memory or disks, and report its progress until it ends."""

import asyncio
import contextlib
from typing import Final

from model.cluster.vocabulary import MigrationState
from model.errors import Exit, Failure
from model.operations import Operation
from model.status.view import GroupView
from orchestrator.observe.snapshot import Snapshot

from .requests import OutgoingRequest
from .steps import Caller

PROGRESS_S: Final = 0.1
"""The polling interval."""
PERCENT_STEP: Final = 10
_MIGRATION: Final = {
    MigrationState.SETUP: "setting up",
    MigrationState.DATA_TRANSFER: "copying memory",
    MigrationState.MOVE: "paused for the final transfer",
}


async def send_and_follow(operation: Operation, vm: str, caller: Caller) -> str | None:
    """Send an operation on `vm`, and follow it as `follow` does."""
    return await follow(OutgoingRequest(caller.observer, operation), vm, caller)


async def follow(request: OutgoingRequest, vm: str, caller: Caller) -> str | None:
    """Return the text of a request's result, or None if it continues after the caller's wait. Raises Failure.

    The request does not time out while the work on the disks of `vm` advances.
    """
    advanced = asyncio.Event()
    reporter = asyncio.create_task(_report(vm, caller, advanced), name="progress")
    try:
        while True:
            try:
                return await request.within(caller.wait_s)
            except Failure as error:
                if error.status is not Exit.TIMEOUT or caller.wait_s is not None or not advanced.is_set():
                    raise
                advanced.clear()
    finally:
        reporter.cancel()
        await asyncio.wait((reporter,))


async def _report(vm: str, caller: Caller, advanced: asyncio.Event) -> None:
    """Report each new phase until cancelled."""
    reported = ""
    last_job = None
    while True:
        await asyncio.sleep(PROGRESS_S)
        with contextlib.suppress(Failure):  # the request itself reports what goes wrong
            snapshot = await caller.observer.poll()
            group = next((group for group in snapshot.groups if group.name.lower() == vm.lower()), None)
            if group is None:
                continue
            job = snapshot.disk_job(group)
            if job is not None and job != last_job:
                advanced.set()
                last_job = job
            phase = _phase(snapshot, group)
            if phase and phase != reported:
                caller.progress(f"{group.name}: {phase}")
                reported = phase


def _phase(snapshot: Snapshot, group: GroupView) -> str:
    job = snapshot.disk_job(group)
    if job is not None and job.stage:
        return f"{job.stage}, {job.percent // PERCENT_STEP * PERCENT_STEP} %"
    if group.queued:
        return "queued for move"
    return _MIGRATION.get(snapshot.migration(group), "")
