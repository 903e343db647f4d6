"""Records the end of a scenario's steps, and the lab's recovery from them."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from runs.recording.recorder import Recorder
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
        await recorder.until_failed_over()  # the repair would hide a failover that does not happen
    repaired_s = clock.now_s()
    problem = await runner.recover()
    await watch()
    recorder.history.add(RecoveryEnded(repaired_s, (problem,) if problem else (), at_s=clock.now_s()))
    return problem
