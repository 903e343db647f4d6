"""Starts watches and chaos runs, and shows their verdicts and reports. The runs are those of the HTTP API."""

import secrets
from collections.abc import Callable
from functools import partial
from html import escape
from typing import TYPE_CHECKING, Final

from fastapi import FastAPI
from fastapi.responses import HTMLResponse
from nicegui import ui

from frontends.api.live.monitor import LabMonitor
from frontends.api.live.runs import KEPT_RUNS, BackgroundRun
from frontends.console.pages import permission
from frontends.console.pages.frame import frame
from frontends.console.pages.strips import REFRESH_S, ClientStrips
from frontends.console.pages.widgets import button, card, pill
from frontends.console.state.clients import LiveClients
from frontends.console.state.clock import ZONE, time_of_day
from model.errors import Failure
from model.formats.wording import format_seconds
from model.scenario.criteria import Criteria
from orchestrator.driver.local import Local

if TYPE_CHECKING:
    from runs.verdict.check import CheckResult
    from runs.verdict.judge import RunVerdict

WATCH_S: Final = 600.0
LENGTHS_S: Final = (10, 30, 120, 600)
INTRODUCTION: Final = f"""<p>During a run, a client writes to each built-in VM and role. At the end, it reads back every
acknowledged write. The writes stay on the disks, and take up to about a fifth of their free space.</p>
<p>A <b>chaos run</b> injects and repairs random faults, as <code>hvc chaos</code> does. A <b>watch</b> records the
faults that you cause, for up to {format_seconds(WATCH_S)}, and repairs nothing.</p>"""
_TONES: Final = {"passed": "good", "failed": "bad", "inconclusive": "wait"}
_PHASES: Final = {
    "starting": "Waiting until the lab is ready. Cause no fault yet.",
    "running": "Clients are writing. Their writes are checked at the end.",
    "stopping": "Waiting for service, and reading the writes back. A VM that stays down fails the run.",
}


class RunButtons:
    """The buttons that start and end a run. Only those that apply are shown."""

    def __init__(self, monitor: LabMonitor, *, offers_chaos: bool) -> None:
        self._monitor = monitor
        self._active: BackgroundRun | None = None
        with ui.element("div").classes("buttons") as self._starts:
            if offers_chaos:
                lengths = {seconds: format_seconds(seconds) for seconds in LENGTHS_S}
                length = ui.select(lengths, label="New faults for", value=30).props("dense outlined options-dense")
                _owner_button("Start a chaos run", lambda: self._start(length.value, watch=False), "danger")
            _owner_button("Start a watch", partial(self._start, WATCH_S, watch=True))
        self._finish = _owner_button("Finish and check the writes", self._finish_run, "primary")
        self._cancel = _owner_button("Cancel the run", self._cancel_run)

    def update(self) -> None:
        self._active = next((run for run in self._monitor.runs.newest_first() if run.state != "ended"), None)
        state = "ended" if self._active is None else self._active.state
        self._starts.set_visibility(state == "ended" and self._monitor.lab is not None)
        self._finish.set_visibility(state == "running")
        self._cancel.set_visibility(state == "starting")

    def _start(self, seconds: float, *, watch: bool) -> None:
        from orchestrator.chaos.run import ChaosOptions  # slow to load

        try:
            driver = self._monitor.require_lab().driver
            criteria = Criteria(watch=watch, containers=not isinstance(driver, Local))
            self._monitor.runs.start(driver, ChaosOptions(seconds, secrets.randbelow(1_000_000), criteria))
        except Failure as failure:
            ui.notify(str(failure), type="negative")
        self.update()

    def _finish_run(self) -> None:
        if self._active is not None and self._active.state == "running":
            self._active.stop()
        self.update()

    async def _cancel_run(self) -> None:
        if self._active is not None:
            await self._active.cancel("it was cancelled in the console")


def _owner_button(label: str, handler: Callable[[], object], kind: str = "") -> ui.button:
    created = button(label, permission.owner_only(label.lower(), handler), kind=kind)
    permission.enable(created)
    return created


class WriteCheck:
    """A line that says what the lab's latest run has shown about acknowledged writes, with the buttons for a watch."""

    def __init__(self, monitor: LabMonitor) -> None:
        self._monitor = monitor
        with ui.element("div").classes("buttons write-check"):
            self._text = ui.html(sanitize=False)
            self._buttons = RunButtons(monitor, offers_chaos=False)
        ui.timer(REFRESH_S, self._update)
        self._update()

    def _update(self) -> None:
        self._buttons.update()
        lab = self._monitor.lab
        runs = self._monitor.runs.newest_first()
        if lab is not None and runs and runs[0].driver is lab.driver:
            self._text.set_content(_run_html(runs[0], _writes_html))
        else:
            self._text.set_content("To check that no write is lost, start a watch before the fault. It adds test data.")


class RunList:
    """The buttons, the progress of the active run, and the verdicts of the runs that the server keeps."""

    def __init__(self, monitor: LabMonitor) -> None:
        self._monitor = monitor
        with card("Chaos runs and watches"):
            ui.html(INTRODUCTION, sanitize=False)
            self._buttons = RunButtons(monitor, offers_chaos=True)
        with card("Runs", f"The console keeps the last {KEPT_RUNS} until it stops.") as self._card:
            self._runs = [ui.html(sanitize=False).classes("run") for _ in range(KEPT_RUNS)]
        ui.timer(REFRESH_S, self._update)
        self._update()

    def _update(self) -> None:
        self._buttons.update()
        runs = self._monitor.runs.newest_first()
        self._card.set_visibility(bool(runs))
        for position, element in enumerate(self._runs):
            element.set_visibility(position < len(runs))
        for run, element in zip(runs, self._runs, strict=False):
            content = _run_html(run, _checks_html if run is runs[0] else lambda _: "")
            if run.state != "ended" and run.progress:
                lines = "\n".join(run.progress)
                content += f"<pre>{escape(lines)}</pre>"
            element.set_content(content)


def _run_html(run: BackgroundRun, details: Callable[[RunVerdict], str]) -> str:
    """Return a run's state, or its verdict with a link to the report, followed by `details` of the verdict."""
    kind = "Watch" if run.options.criteria.watch else "Chaos run"
    title = f"<b>{kind} from {time_of_day(run.created_us)} {ZONE}.</b>"
    if run.state != "ended":
        return f"{title} {_PHASES[run.state]}"
    try:
        verdict = run.result().verdict
    except Failure as failure:
        return f"{title} {pill('No verdict', 'wait')} {escape(str(failure))}"
    headline = f'<b class="{_TONES[verdict.outcome.value]}">{escape(verdict.headline)}.</b>'
    return f'{title} {headline} <a href="/chaos/{run.id}/report" target="_blank">Report</a>{details(verdict)}'


def _outcome(check: CheckResult) -> str:
    return pill(check.outcome.value.capitalize(), _TONES.get(check.outcome.value, "plain"))


def _writes_html(verdict: RunVerdict) -> str:
    from runs.verdict.writes import NO_LOSS

    check = next(check for check in verdict.checks if check.name == NO_LOSS)
    end = verdict.timeline.time_of_day(verdict.timeline.end_s)
    return f"<div>{_outcome(check)} Check for lost writes, up to {end}: {escape(check.text)}.</div>"


def _checks_html(verdict: RunVerdict) -> str:
    from runs.verdict.report import describe_check, note_lines

    rows = ""
    for check in verdict.checks:
        evidence = f'<span class="dim">{escape(describe_check(check))}</span>'
        rows += f"<tr><td>{_outcome(check)}</td><td>{escape(check.name)}: {evidence}</td></tr>"
    notes = "".join(f'<div class="dim">{escape(line)}</div>' for line in note_lines(verdict))
    return f'<table class="plain">{rows}</table>{notes}'


def add(monitor: LabMonitor, clients: LiveClients, app: FastAPI) -> None:
    """Register the page, and the route of the reports."""

    @ui.page("/chaos", title="Clients and chaos")
    def chaos() -> None:
        with frame(monitor, "/chaos"):
            RunList(monitor)
            ClientStrips(clients)

    @app.get("/chaos/{run_id}/report", include_in_schema=False)
    async def report(run_id: str) -> HTMLResponse:
        return HTMLResponse(await monitor.runs.find(run_id).report())
