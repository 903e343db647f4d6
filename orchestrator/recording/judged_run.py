"""The frame around the faults of any run: evidence before them, the user's commands, and evidence after them."""

from __future__ import annotations

import contextlib
import time
from collections.abc import AsyncIterator, Mapping

from model.formats.wording import listed
from model.scenario.criteria import Criteria
from orchestrator.clients.probe import REQUEST_S
from orchestrator.verdict.judge import RunVerdict
from orchestrator.waiting import waiting_for

from . import commands
from .recorder import RunRecorder
from .watcher import FaultWatcher


class JudgedRun:
    """A run that `judged_run` has begun. Cause the faults, and then call `conclude`.

    Attributes:
        recovery_s: How long the lab may take to serve again.
        watcher: It runs unless the run records its own faults.
    """

    def __init__(self, recorder: RunRecorder, healthy_s: float, variables: Mapping[str, str]) -> None:
        self.recorder = recorder
        self.criteria = recorder.timeline.began.criteria or Criteria()
        self.recovery_s = self.criteria.max_recovery_s or recorder.default_limit_s(healthy_s)
        self.watcher = FaultWatcher(recorder)
        self.workload: commands.UserCommand | None = None
        self._variables = variables

    def command(self, option: str, command: str) -> contextlib.AbstractAsyncContextManager[commands.UserCommand]:
        """Run a user's command during a block, with the VMs' present addresses in its environment."""
        variables = {**self._variables, **commands.address_variables(self.recorder.endpoints(), self.recorder.note)}
        return commands.started(option, command, variables, self.recorder.say)

    async def conclude(self, *, interrupted: bool = False, has_waited: bool = False) -> RunVerdict:
        """Collect the final evidence, and return the verdict. Raises Failure if the lab cannot be inspected.

        Set `has_waited` if the lab has already missed a time limit, so that it does not get another one.
        """
        recorder = self.recorder
        if self.criteria.watch:  # it may be causing the faults
            await self._stop_workload()
            await self.watcher.until_faults_took_effect()
        limit_s = REQUEST_S if has_waited else self.recovery_s
        began_s = time.monotonic()
        unserved = await recorder.until_served(limit_s)
        await self.watcher.stop()
        if recorder.timeline.last_change_s > began_s:
            await recorder.until_served(REQUEST_S if unserved else limit_s)
        await self._stop_workload()
        recorder.say("reading back the acknowledged writes")
        await recorder.finish(interrupted=interrupted)
        if self.criteria.verify:
            async with self.command("verify", self.criteria.verify) as verify:
                with waiting_for("the --verify command"):
                    recorder.history.add(await verify.wait(commands.VERIFY_S))
        if self.criteria.watch and self.watcher.unrepaired:
            recorder.note(f"watching repairs nothing; still in force: {'; '.join(self.watcher.unrepaired)}")
        return await recorder.verdict()

    async def _stop_workload(self) -> None:
        if self.workload is not None:
            self.recorder.history.add(await self.workload.stop())
            self.workload = None


@contextlib.asynccontextmanager
async def judged_run(
    recorder: RunRecorder,
    healthy_s: float,
    *,
    watch_faults: bool,
    variables: Mapping[str, str] | None = None,
    wait_for_service: bool = True,
) -> AsyncIterator[JudgedRun]:
    """Start `recorder`, wait until its clients are served, and start the workload. Raises Failure.

    `healthy_s` is the lab's usual limit for a recovery. `variables` select the lab in the user's commands.
    """
    async with recorder, contextlib.AsyncExitStack() as stack:
        run = JudgedRun(recorder, healthy_s, variables or {})
        if wait_for_service:
            await recorder.until_served(healthy_s)
        recorder.say(f"clients are running: {listed(list(recorder.probe.stats) or ['none'])}")
        if watch_faults:
            await stack.enter_async_context(run.watcher)
        if run.criteria.workload:
            run.workload = await stack.enter_async_context(run.command("workload", run.criteria.workload))
        yield run
