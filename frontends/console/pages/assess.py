"""The Assess page: the report and the advice of `hvc assess` for the displayed cluster."""

import html
from typing import Final

from nicegui import events, ui

from analysis.assess import acceptance, advice_text, availability_text, headroom_text, html_report
from analysis.assess.advice import Advice
from analysis.assess.availability import availability_of
from analysis.assess.headroom import Headroom
from analysis.assess.result import Assessment, CaseResult
from analysis.assess.rows import rows_of, sentences_of
from frontends.console.pages import permission, simulated
from frontends.console.pages.frame import frame
from frontends.console.pages.widgets import button, card
from frontends.console.state.clock import SIMULATED_NOTE
from frontends.console.state.simulations import SimulationJob, Simulations
from frontends.console.state.viewable import Viewable, ViewSource
from model.formats.counts import count
from model.formats.wording import format_duration

_ROW: Final = """
<q-tr v-if="props.row.group" class="group" no-hover><q-td colspan="100%">{{ props.row.group }}</q-td></q-tr>
<q-tr :props="props">
  <q-td><div class="name">
    <q-btn flat dense round size="sm" :icon="props.expand ? 'expand_less' : 'expand_more'"
      :aria-label="'Details: ' + props.row.Failure" :aria-expanded="props.expand"
      @click="props.expand = !props.expand" />{{ props.row.Failure }}</div></q-td>
  <q-td v-for="col in props.cols.slice(1, -1)" :key="col.name" :data-label="col.name">
    <div :data-label="col.name" v-html="col.value"></div></q-td>
  <q-td auto-width><q-btn unelevated dense no-caps class="btn" label="Replay"
    :disable="!!props.row.refusal" :title="props.row.refusal"
    :aria-label="'Replay: ' + props.row.Failure" @click="$parent.$emit('replay', props.row.Failure)" /></q-td>
</q-tr>
<q-tr v-if="props.expand" :props="props" class="expanded" no-hover>
  <q-td colspan="100%"><div class="bullets" v-html="props.row.details"></div></q-td>
</q-tr>
"""
_OWN_ORDER: Final = "<p class='dim'>Replay uses this lab's own order of placement, which may not go wrong.</p>"
_NOT_STARTED: Final = "The assessment appears here when the lab's owner opens this page."
_NO_ADVICE: Final = (
    "There is no advice or headroom, because parts of the cluster do not work. Repair them and assess again, "
    "or run `hvc assess` on the lab file."
)


class FailureTable:
    """The table of an assessment. It is updated in place, so that expanded rows stay open while results arrive."""

    def __init__(self, simulations: Simulations, run: SimulationJob) -> None:
        self._simulations, self._run = simulations, run
        self._worst: dict[str, CaseResult] = {}
        with ui.element("section").classes("panel").props('aria-label="Failures"') as self._panel:
            self._table = ui.table(rows=[], columns=[], row_key="Failure").props("flat dense wrap-cells")
            self._table.classes("outcomes failures").add_slot("body", _ROW)
            self._table.on("replay", self._replay)
            self._notes = ui.html(sanitize=False)
        self._panel.set_visibility(False)

    def show(self, assessment: Assessment) -> None:
        """Show the final or interim results."""
        rows = rows_of(assessment, complete=assessment is self._run.assessment)
        self._worst = {row.label: row.result for row in rows.shown}
        first_unavoidable = next((row for row in rows.shown if row.unavoidable), None)
        cells = [html_report.cells_of(row, rows, assessment, format_duration) for row in rows.shown]
        labels = {"Longest downtime": "Longest downtime on Windows"}
        self._table.columns = [
            {"name": name, "label": labels.get(name, name), "field": name, "align": "left"}
            for name in ("Failure", *cells[0], "Timeline")
        ]
        self._table.rows = [
            {
                "Failure": row.label,
                **columns,
                "group": html_report.UNAVOIDABLE * (row is first_unavoidable),
                "refusal": permission.REASON if permission.is_read_only() else "",
                "details": html_report.bullets(sentences_of(row, html_report.MAX_NAMES, format_duration)),
            }
            for row, columns in zip(rows.shown, cells, strict=True)
        ]
        replay = _OWN_ORDER * any(row.result.bad_order for row in rows.shown)
        self._notes.set_content(replay + html_report.format_notes(rows))
        self._panel.set_visibility(True)

    async def _replay(self, event: events.GenericEventArguments) -> None:
        if (result := self._worst.get(event.args)) is None:
            ui.notify("That row has just changed. Try again.")
        else:
            await simulated.replay(self._simulations, self._run, result, str(result.case))


class AssessPage:
    """One visitor's view of the shared assessment. The owner's first visit starts it."""

    def __init__(self, source: ViewSource[Viewable], simulations: Simulations) -> None:
        self._source, self._simulations = source, simulations
        self._drawn: dict[ui.element, object] = {}
        self._shown: Assessment | None = None
        with ui.element("section").classes("panel").props('aria-label="Summary"'):
            with ui.element("div").classes("lead"):
                self._summary = ui.html(sanitize=False)
                with ui.element("div").classes("buttons") as self._controls:
                    self._pairs = ui.checkbox("Include pairs").props("dense").classes("q-mr-sm")
                    self._again = button(
                        "Assess again", permission.owner_only("start an assessment", self._start), kind="primary"
                    )
                    self._stop = button("Stop", permission.owner_only("stop an assessment", self._cancel))
                    self._save = button("Save report", self._download)
            self._status = simulated.SimulationStatus()
        self._failures, self._advice, self._figures = (ui.element("div").classes("stack") for _ in range(3))
        permission.enable(self._again)
        permission.enable(self._stop)
        self._controls.set_visibility(False)
        ui.timer(simulated.REFRESH_S, self._refresh)

    def _start(self) -> None:
        if self._source.lab is not None:
            self._simulations.assess(self._source.lab, depth=2 if self._pairs.value else 1)

    def _cancel(self) -> None:
        if self._simulations.assessment is not None:
            self._simulations.assessment.cancel()

    def _download(self) -> None:
        run = self._simulations.assessment
        if run is not None and run.assessment is not None:
            page = html_report.format_html(run.assessment, run.advice, run.headroom, accepted=_accepted(run))
            ui.download.content(page, f"{run.assessment.cluster}-assessment.html", "text/html")

    def _refresh(self) -> None:
        cluster = self._source.lab
        if cluster is not None:
            self._simulations.use(cluster)
            if self._simulations.assessment is None and not permission.is_read_only():
                self._simulations.assess(cluster)
        run = self._simulations.assessment
        if run is None:
            self._summary.set_content(simulated.NO_LAB if cluster is None else _NOT_STARTED)
            self._controls.set_visibility(False)
            return
        self._controls.set_visibility(cluster is not None)
        assessment, running = run.assessment, run.progress is not None
        self._status.show(run, cluster)
        self._pairs.set_visibility(not running)
        self._again.set_visibility(not running)
        self._stop.set_visibility(running)
        self._save.set_visibility(assessment is not None)
        if self._changed(self._failures, run):
            self._summary.set_content(_summary(run))
            with self._failures:
                self._table = FailureTable(self._simulations, run)
        if (latest := assessment or run.interim) is not None and latest is not self._shown:
            self._shown = latest
            self._summary.set_content(_summary(run))
            self._table.show(latest)
        if self._changed(self._figures, (run, assessment is None, run.headroom is None)) and assessment is not None:
            with self._figures:
                _show_figures(assessment, run.headroom)
        if self._changed(self._advice, (run, running)) and not running and not run.error:
            with self._advice:
                _show_advice(run.advice)

    def _changed(self, section: ui.element, content: object) -> bool:
        """Clear a section and return True, unless it already shows `content`."""
        if self._drawn.get(section) == content:
            return False
        self._drawn[section] = content
        section.clear()
        return True


def _accepted(run: SimulationJob) -> list[str]:
    if run.origin is None or run.assessment is None:
        return []
    lab, _ = run.origin
    return acceptance.accepted_names(lab, run.assessment)


def _summary(run: SimulationJob) -> str:
    """Return the headline, and the state from which the assessment started, as HTML."""
    headline = '<h2 class="big">Which failures does this cluster survive?</h2>'
    if run.assessment is not None:
        headline = html_report.format_headline(run.assessment)
        if accepted := _accepted(run):
            headline += f"<p>Accepted weaknesses: {html.escape(', '.join(accepted))}</p>"
    elif run.interim is not None:
        done = count(len(run.interim.results), "failure")
        headline += f'<p class="note wait">The table is incomplete. It has {done} so far.</p>'
    start = "" if run.origin is None else html.escape(simulated.describe_start(run.origin[1]))
    return f'{headline}<p class="dim">The lab is not affected. {SIMULATED_NOTE} {start}</p>'


def _show_figures(assessment: Assessment, headroom: Headroom | None) -> None:
    if headroom is not None and headroom.margins:
        with card(headroom_text.TITLE):
            ui.html(html_report.format_headroom(headroom), sanitize=False)
    with card(availability_text.TITLE, "at the default rates, on Windows Server"):
        ui.html(html_report.format_availability(availability_of(assessment)), sanitize=False)
    with ui.element("div").classes("panel"), ui.expansion("General assumptions").props("dense"):
        ui.html(html_report.bullets(assessment.assumptions), sanitize=False).classes("bullets")


def _show_advice(advice: Advice | None) -> None:
    if advice is not None and advice.steps:
        ui.label(f"What to change. {advice_text.STEPS_BUILD_UP}").classes("dim")
        with ui.element("div").classes("columns"):
            for number, step in enumerate(advice.steps, 1):
                ui.html(html_report.format_step(number, step), sanitize=False).classes("panel advice")
    if remarks := [_NO_ADVICE] if advice is None else [*advice_text.closing_remarks(advice)]:
        with card("Advice" if advice is None else "Remaining risks"):
            ui.html(html_report.bullets(remarks), sanitize=False).classes("bullets")


def add(source: ViewSource[Viewable], simulations: Simulations) -> None:
    """Register the page."""

    @ui.page("/assess", title="Assess")
    def page() -> None:
        with frame(source, "/assess"):
            ui.add_css(simulated.STYLE)
            AssessPage(source, simulations)
