"""Records the end of a scenario's steps, and the lab's recovery from them."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from model.formats.wording import format_seconds, listed
from runs.recording.recorder import POLL_S, Recorder
from runs.verdict.records import RecoveryEnded, StepsEnded

from .runner import ScenarioRunner


async def end_steps(
    runner: ScenarioRunner, recorder: Recorder, steps: int, problem: str, *, watch: Callable[[], Awaitable[None]]
) -> str:
    """Record the result of the steps and, if they have passed, repair the lab. Return the first problem, or "".

    `watch` records the faults that have ended. Raises Failure if the lab cannot be reached.
    """
    clock = recorder.clock
    recorder.history.add(StepsEnded(steps, problem, at_s=clock.now_s()))
    if problem:
        return problem
    if recorder.timeline.began.criteria is not None:
        await _until_failed_over(recorder)
    repaired_s = clock.now_s()
    problem = await runner.recover()
    await watch()
    recorder.history.add(RecoveryEnded(repaired_s, (problem,) if problem else (), at_s=clock.now_s()))
    return problem


async def _until_failed_over(recorder: Recorder) -> None:
    """Wait for the failovers that are owed, because the repair would hide one that does not happen."""
    began_s = recorder.clock.now_s()
    await recorder.poll()
    in_force = [fault.began.text for fault in recorder.timeline.active_faults()]
    is_owed = bool(recorder.pending_failovers())
    await recorder.until_failed_over()
    waited_s = recorder.clock.now_s() - began_s
    if in_force and is_owed and waited_s > POLL_S:
        recorder.note(
            f"no step has repaired {listed(in_force)}, so the repair waited {format_seconds(round(waited_s, 1))} for "
            "the failover; to repair it sooner, add a `repair` step"
        )
