"""The watches and chaos runs of a server. Each is a `ChaosRun` in a task that outlives the request that started it."""

import asyncio
import secrets
import tempfile
import time
from collections import deque
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal

from model.errors import Exit, Failure
from model.values import replace
from orchestrator.driver.driver import Driver

if TYPE_CHECKING:
    from orchestrator.chaos.run import ChaosOptions, ChaosResult

MAX_RUN_S: Final = 3600.0
KEPT_RUNS: Final = 5
"""With MAX_RUN_S, this bounds the histories, which a console in a container keeps in memory."""
REPAIR_S: Final = 20.0
"""How long a cancelled attack may take to repair the lab. The client kills a server that needs 30 s to stop."""
KEPT_LINES: Final = 12
RunPhase = Literal["starting", "running", "stopping", "ended"]


class BackgroundRun:
    """A run that starts when it is created. `history` is its file, which exists until `delete`.

    `progress` has the latest lines that `hvc chaos` would print. `created_us` is in microseconds since 1970.
    """

    def __init__(self, driver: Driver, options: ChaosOptions) -> None:
        from frontends.running_lab import design_of
        from orchestrator.chaos.run import ChaosRun  # slow to load, and most servers never need it

        self.id = secrets.token_hex(4)
        self.options = options
        self.driver = driver
        self.created_us = time.time_ns() // 1000
        self.progress: deque[str] = deque(maxlen=KEPT_LINES)
        self._report: asyncio.Task[str] | None = None
        self._folder = tempfile.TemporaryDirectory(prefix="hvcluster-run-", ignore_cleanup_errors=True)
        self.history = Path(self._folder.name, "history.jsonl")
        self._run = ChaosRun(driver, replace(options, history=self.history), self.progress.append, design_of)
        self._cancel_reason = ""
        self._task = asyncio.create_task(self._result_or_failure(), name=f"run {self.id}")

    async def _result_or_failure(self) -> ChaosResult | Failure:
        try:
            return await self._run.run()
        except Failure as failure:
            return failure

    @property
    def state(self) -> RunPhase:
        if self._task.done():
            return "ended"
        if self._run.stop.is_set():
            return "stopping"
        return "running" if self._run.began.is_set() else "starting"

    def result(self) -> ChaosResult:
        """Return the result. Raises Failure if the run has not ended, was cancelled or could not be carried out."""
        if not self._task.done():
            raise Failure(Exit.REFUSED, f"run {self.id} has not ended", "wait for it, or stop it")
        if self._cancel_reason:
            raise Failure(Exit.INCONCLUSIVE, f"run {self.id} has no verdict: {self._cancel_reason}", "run it again")
        result = self._task.result()
        if isinstance(result, Failure):
            raise result.with_traceback(None)
        return result

    async def report(self) -> str:
        """Return the page of `hvc chaos --html`. It is rendered only once. Raises Failure as `result` does."""
        from orchestrator.chaos.html_report import render
        from runs.verdict.history import read_history

        verdict = self.result().verdict
        if self._report is None:
            self._report = asyncio.create_task(asyncio.to_thread(render, verdict, read_history(self.history)))
        return await asyncio.shield(self._report)

    def stop(self) -> None:
        """Ask for the verdict. Raises Failure the second time: that caller's last faults may not have been judged."""
        if self._run.stop.is_set():
            text = f"run {self.id} was already stopped"
            raise Failure(Exit.REFUSED, f"{text}: {self._cancel_reason}" if self._cancel_reason else text, "run again")
        self._run.stop.set()

    async def cancel(self, reason: str) -> None:
        """End the run without a verdict, unless it has ended. An attack repairs its faults first."""
        if not self._task.done() and not self._cancel_reason:
            self._cancel_reason = reason
            self._run.stop.set()
            if self._run.began.is_set() and not self.options.criteria.watch:
                # Cancelling the task now could interrupt a repair.
                asyncio.get_running_loop().call_later(REPAIR_S, self._task.cancel)
            else:
                self._task.cancel()
        await asyncio.wait([self._task])

    def delete(self) -> None:
        self._folder.cleanup()


class RunRegistry:
    """The newest KEPT_RUNS runs. Only one is active at a time, because each would judge the other's faults."""

    def __init__(self) -> None:
        self._runs: list[BackgroundRun] = []

    @property
    def is_active(self) -> bool:
        return bool(self._runs) and self._runs[-1].state != "ended"

    def start(self, driver: Driver, options: ChaosOptions) -> BackgroundRun:
        """Start a run. Raises Failure REFUSED if another one is active."""
        if self.is_active:
            active = self._runs[-1].id
            remedy = f"wait for it, or end it with `cancel_run('{active}')` or POST /api/v1/runs/{active}/cancel"
            raise Failure(Exit.REFUSED, f"run {active} is still active", remedy)
        if len(self._runs) == KEPT_RUNS:
            self._runs.pop(0).delete()
        self._runs.append(BackgroundRun(driver, options))
        return self._runs[-1]

    def newest_first(self) -> list[BackgroundRun]:
        return self._runs[::-1]

    def find(self, run_id: str) -> BackgroundRun:
        """Return a run. Raises Failure NOT_FOUND."""
        for run in self._runs:
            if run.id == run_id:
                return run
        raise Failure(Exit.NOT_FOUND, f"there is no run '{run_id}'", f"the server keeps only its last {KEPT_RUNS} runs")

    async def cancel_active(self, reason: str) -> None:
        if self._runs:
            await self._runs[-1].cancel(reason)

    async def close(self) -> None:
        """Cancel the active run, and delete all runs."""
        await self.cancel_active("the server has stopped")
        while self._runs:
            self._runs.pop().delete()
