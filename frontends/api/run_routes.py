"""The routes that watch or attack the lab and give a verdict, as `hvc chaos` does."""

import secrets
from typing import Annotated, Final

from fastapi import APIRouter, Path
from fastapi.responses import FileResponse, PlainTextResponse

from frontends.api.live.monitor import LabMonitor
from frontends.api.run_models import ChaosRequest, RunStatus, VerdictReport, WatchRequest
from model.errors import Exit, Failure
from model.scenario.criteria import Criteria
from orchestrator.driver.driver import Driver
from orchestrator.driver.local import Local

TAG: Final = "verdict"
RunId = Annotated[str, Path(description="The run's `id`.")]


def add_routes(api: APIRouter, monitor: LabMonitor) -> None:
    """Add the routes under /runs."""
    _add_start_routes(api, monitor)
    _add_end_routes(api, monitor)
    _add_result_routes(api, monitor)


def _criteria(body: WatchRequest | ChaosRequest, driver: Driver) -> Criteria:
    return Criteria(
        max_downtime_s=body.max_downtime_s,
        max_recovery_s=body.max_recovery_s,
        watch=isinstance(body, WatchRequest),
        containers=not isinstance(driver, Local),
    )


def _add_start_routes(api: APIRouter, monitor: LabMonitor) -> None:
    @api.post("/runs/watch", tags=[TAG])
    async def start_watch(body: WatchRequest) -> RunStatus:
        """Start a client for every VM, to judge the lab while you cause faults. A watch repairs nothing.

        Wait until the run is `running`, cause the faults, and then stop it. In Python, `watch` does the waiting.

        Returns:
            The new run.

        Raises:
            REFUSED: Another run is active.
        """
        from orchestrator.chaos.run import ChaosOptions

        driver = monitor.require_lab().driver
        options = ChaosOptions(body.timeout_s, seed=0, criteria=_criteria(body, driver), must_be_stopped=True)
        run = monitor.runs.start(driver, options)
        return RunStatus(id=run.id, state=run.state)

    @api.post("/runs/chaos", tags=[TAG])
    async def start_chaos(body: ChaosRequest) -> RunStatus:
        """Start to inject and repair random faults, while a client uses every VM.

        The run ends by itself. In Python, `chaos` also waits for the verdict.

        Returns:
            The new run.

        Raises:
            REFUSED: Another run is active.
            USAGE: `overlap` needs `risky`.
        """
        from orchestrator.chaos.run import ChaosOptions

        if body.overlap > 1 and not body.risky:
            raise Failure(Exit.USAGE, "several faults at once can take away quorum", "set `risky` to allow `overlap`")
        driver = monitor.require_lab().driver
        options = ChaosOptions(
            body.seconds,
            seed=secrets.randbelow(1_000_000) if body.seed is None else body.seed,
            criteria=_criteria(body, driver),
            kinds=tuple(body.kinds),
            targets=tuple(body.targets),
            risky=body.risky,
            overlap=body.overlap,
        )
        run = monitor.runs.start(driver, options)
        return RunStatus(id=run.id, state=run.state)


def _add_end_routes(api: APIRouter, monitor: LabMonitor) -> None:
    @api.post("/runs/{run_id}/stop", tags=[TAG])
    async def stop_run(run_id: RunId) -> RunStatus:
        """Ask a run for its verdict. It repairs its own faults, waits for service and reads the writes back.

        Returns:
            The run, at once and without its verdict.

        Raises:
            NOT_FOUND: There is no such run.
            REFUSED: The run was already stopped or cancelled.
        """
        run = monitor.runs.find(run_id)
        run.stop()
        return RunStatus(id=run.id, state=run.state)

    @api.post("/runs/{run_id}/cancel", tags=[TAG])
    async def cancel_run(run_id: RunId) -> RunStatus:
        """End an active run without a verdict. It repairs its own faults first.

        Returns:
            The run, once it has ended.

        Raises:
            NOT_FOUND: There is no such run.
        """
        run = monitor.runs.find(run_id)
        await run.cancel("it was cancelled")
        return RunStatus(id=run.id, state=run.state)


def _add_result_routes(api: APIRouter, monitor: LabMonitor) -> None:
    @api.get("/runs/{run_id}", tags=[TAG])
    async def run_status(run_id: RunId) -> RunStatus:
        """Return the state of a run, or raise the error that has kept it from reaching a verdict.

        Returns:
            The run, with its verdict if it has ended. A verdict other than passed raises nothing.

        Raises:
            NOT_FOUND: There is no such run, or one of its kinds or targets is unknown.
            TIMEOUT: The lab did not become healthy, so the run did not begin.
            INCONCLUSIVE: The run was cancelled, or its lab has stopped.
        """
        from runs.verdict.report import report_text, verdict_document

        run = monitor.runs.find(run_id)
        if run.state != "ended":
            return RunStatus(id=run.id, state=run.state)
        verdict = run.result().verdict
        seed = None if run.options.criteria.watch else run.options.seed
        report = VerdictReport(**verdict_document(verdict), report=report_text(verdict), seed=seed)
        return RunStatus(id=run.id, state=run.state, verdict=report)

    @api.get("/runs/{run_id}/history", tags=[TAG], response_class=PlainTextResponse)
    async def run_history(run_id: RunId) -> FileResponse:
        """Return the history on which a run's verdict rests: requests, faults, events and the array's evidence.

        Returns:
            JSON Lines, with one record in each line.

        Raises:
            NOT_FOUND: There is no such run.
            REFUSED: The run has not ended.
        """
        run = monitor.runs.find(run_id)
        run.result()  # raises unless the file is complete
        return FileResponse(run.history, media_type="text/plain")

    @api.get("/runs/{run_id}/scenario", tags=[TAG], response_class=PlainTextResponse)
    async def run_scenario(run_id: RunId) -> str:
        """Return the scenario that replays a run, with its lab, faults and limits.

        Returns:
            The text of a TOML file for `hvc run`.

        Raises:
            NOT_FOUND: There is no such run.
            REFUSED: The run has not ended.
        """
        from frontends.running_lab import scenario_of
        from model.lab.write_scenario import format_scenario

        run = monitor.runs.find(run_id)
        return format_scenario(scenario_of(f"run-{run.id}", run.result()))
