"""Records the end of a scenario's steps, and the lab's recovery from them."""

from collections.abc import Awaitable, Callable, Sequence
from itertools import chain
from typing import Final

from model.formats.wording import format_seconds, listed
from model.operations import Offline
from runs.recording.conditions import MARGIN_S
from runs.recording.recorder import POLL_S, Recorder
from runs.verdict.records import FaultBegan, RecoveryEnded, StepsEnded
from runs.verdict.timeline import BROKEN_VM, GUEST_NODE, LEFT_OFFLINE

from .runner import ScenarioRunner

_NOT_REPAIRED: Final = (BROKEN_VM, GUEST_NODE, LEFT_OFFLINE, Offline.NAME)
"""The kinds of fault that the last repair does not end by itself."""


async def end_steps(
    runner: ScenarioRunner, recorder: Recorder, steps: int, problem: str, *, watch: Callable[[], Awaitable[None]]
) -> str:
    """Record the result of the steps and, if they have passed, repair the lab. Return the first problem, or "".

    `watch` records the faults that have ended. Raises Failure if the lab cannot be reached.
    """
    clock = recorder.clock
    recorder.record_refusals()
    recorder.history.add(StepsEnded(steps, problem, at_s=clock.now_s()))
    if problem:
        return problem
    for number in runner.late_steps:
        recorder.note(f"step {number} was met only after its `within_s`, in the extra time that real processes get")
    for number in runner.overdue_steps:
        recorder.note(f"step {number} began later than its `at_s`, so its expectation says nothing about that time")
    await watch()  # the last step may have repaired a fault
    criteria = recorder.timeline.began.criteria
    has_new_fault = any(fault.began.at_s >= runner.expected_until_s for fault in recorder.timeline.faults.values())
    if criteria is not None or has_new_fault:
        await _until_stated_ends(recorder)
        await watch()
        await _until_failed_over(recorder)
    repaired_s = clock.now_s()
    max_recovery_s = None if criteria is None else criteria.max_recovery_s
    problem = await runner.recover(max_recovery_s or recorder.restoring_limit_s())
    await watch()
    for text in chain.from_iterable(runner.not_recovered.values()):
        recorder.note(f"the lab has not fully recovered: {text}")
    if criteria is not None and not problem:
        await recorder.until_served(MARGIN_S)  # the faults account for each gap until its client's next request
    recorder.history.add(RecoveryEnded(repaired_s, (problem,) if problem else (), at_s=clock.now_s()))
    return problem


async def _until_failed_over(recorder: Recorder) -> None:
    """Wait for the failovers that are owed, because the repair would hide one that does not happen."""
    began_s = recorder.clock.now_s()
    await recorder.poll()
    in_force = _own_faults(recorder)
    await _until_noticed(recorder, in_force)
    await recorder.until_failed_over()
    waited_s = recorder.clock.now_s() - began_s
    if in_force and waited_s > 2 * POLL_S:
        names = listed([fault.text for fault in in_force])
        recorder.note(
            f"no step has repaired these faults: {names}. The repair waited {format_seconds(round(waited_s, 1))} for "
            "their effects and any failover; to repair them sooner, add a `repair` step"
        )


def _own_faults(recorder: Recorder) -> list[FaultBegan]:
    """Return the faults of this run that the last repair would end."""
    active = (fault.began for fault in recorder.timeline.active_faults())
    return [fault for fault in active if not fault.is_earlier and fault.kind not in _NOT_REPAIRED]


async def _until_stated_ends(recorder: Recorder) -> None:
    """Wait until each fault that has a duration has lasted that long. One that repeats is waited for once."""
    clock = recorder.clock
    for fault in _own_faults(recorder):
        remaining_s = recorder.stated_ends_s.get(fault.fault, 0.0) - clock.now_s()
        if remaining_s > 0:
            remaining = format_seconds(round(remaining_s, 1))
            recorder.say(f"  waiting {remaining} for the end of {fault.text}; a `repair` step would end it sooner")
            await clock.sleep(remaining_s)


async def _until_noticed(recorder: Recorder, faults: Sequence[FaultBegan]) -> None:
    """Wait until faults have had the time to cost a host, and the cluster the time to move that host's groups.

    A cut takes effect only after a timeout, and the VMs of an isolated host may serve for their resiliency period.
    """
    if not faults:
        return
    clock = recorder.clock
    longest_s = max(cluster.onset_s for cluster in recorder.clusters)
    noticed_s = max(fault.at_s for fault in faults) + longest_s
    while clock.now_s() < max([noticed_s, *(owed.begin_s + owed.allowed_s for owed in recorder.pending_failovers())]):
        await clock.sleep(POLL_S)
