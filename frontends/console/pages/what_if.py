"""The What if page: predictions of single failures and pairs from the cluster's current state, side by side."""

import html
from typing import Final

from nicegui import ui

from analysis.assess import html_report
from analysis.assess.cases import catalogue_of
from analysis.assess.result import (
    Assessment,
    CaseResult,
    FailureCase,
    FailureKind,
    PairOrder,
    SingleFailure,
    VmFate,
    VmResult,
)
from analysis.assess.rows import MEANINGS, CaseRow, already_down, problems_of, times_of
from analysis.quorum.situation import WITNESSES
from frontends.console.pages import permission, simulated
from frontends.console.pages.frame import frame
from frontends.console.pages.simulated import capital
from frontends.console.pages.widgets import VERSIONS, button, card
from frontends.console.state.clock import SIMULATED_NOTE
from frontends.console.state.items import group_state
from frontends.console.state.simulations import SimulationJob, Simulations
from frontends.console.state.viewable import Viewable, ViewSource
from model.formats.counts import count
from model.formats.wording import format_duration
from model.lab.lab_document import lab_of

ROWS_PER_PAGE: Final = 8
MAX_NAMES: Final = 8
_ORDERS: Final = {
    PairOrder.TOGETHER: "At the same time",
    PairOrder.AFTER: "After the cluster has settled",
    PairOrder.DURING: "During the drain",
}
_FIELD: Final = "outlined dense options-dense"
_HOST_CELL: Final = """<q-td :props="props">
  <span v-for="part in props.value.split(/ (?=→)/)" class="unbroken">{{ part + " " }}</span></q-td>"""


class PredictionCard:
    """The card of one prediction."""

    def __init__(self, simulations: Simulations, run: SimulationJob) -> None:
        self._simulations, self._run = simulations, run
        with ui.element("section").classes("panel") as self.element:
            self.element.props["aria-label"] = run.title
            with ui.element("div").classes("lead"):
                self._heading = ui.html(f"<h2>{html.escape(run.title)}</h2>", sanitize=False)
                with ui.element("div").classes("buttons"):
                    self._replay = button("Replay", self._open_replay)
                    remove = permission.owner_only("remove a prediction", lambda: simulations.remove(run))
                    permission.enable(self._replay)
                    permission.enable(button("Remove", remove))
            self._verdict = ui.html(sanitize=False).classes("bullets")
            self._status = simulated.SimulationStatus()
        self._replay.set_visibility(False)

    def refresh(self, cluster: Viewable | None) -> None:
        """Show the progress, then the verdict, and then what this lab does."""
        self._status.show(self._run, cluster)
        if self._run.verdict is not None and not self._verdict.content:
            self._show_verdict(self._run.verdict)
        if self._run.assessment is not None and not self._replay.visible:
            self._replay.set_visibility(True)
            with self.element:
                self._show(self._run.assessment)

    async def _open_replay(self) -> None:
        assert self._run.assessment is not None
        await simulated.replay(self._simulations, self._run, self._run.assessment.results[0], self._run.title)

    def _show_verdict(self, result: CaseResult) -> None:
        self._heading.set_content(f"<h2>{html.escape(self._run.title)} {html_report.verdict_pill(result.verdict)}</h2>")
        sentences = [MEANINGS[result.verdict], *problems_of(CaseRow.of([result]), MAX_NAMES)]
        sentences += [f"Unconfirmed: {text}" for text in result.assumptions]
        self._verdict.set_content(html_report.bullets(sentences))

    def _show(self, assessment: Assessment) -> None:
        assert self._run.origin is not None
        (result,) = assessment.results
        outcome = result.worst
        ui.html("<h3>What this lab does</h3>", sanitize=False)
        ui.label(simulated.describe_start(self._run.origin[1])).classes("dim")
        sentences = [f"Quorum is kept, and {outcome.leader} leads." if outcome.quorum else "Quorum is lost."]
        sentences += times_of(CaseRow.of([result]), format_duration)
        if len({tuple(vm.host for vm in outcome.vms) for outcome in (*result.outcomes, *result.variants)}) > 1:
            sentences.append("VMs may end on other hosts, depending on which host's loss is detected first.")
        sentences += filter(None, [already_down(assessment), "" if outcome.vms else "No VM is affected."])
        ui.html(html_report.bullets(sentences), sanitize=False).classes("bullets")
        if outcome.vms:
            rows = [_row(vm) for vm in sorted(outcome.vms, key=lambda vm: [*VmFate].index(vm.fate))]
            columns = [{"name": name, "label": name, "field": name, "align": "left"} for name in rows[0]]
            pages = ROWS_PER_PAGE if len(rows) > ROWS_PER_PAGE else None
            table = ui.table(rows=rows, columns=columns, row_key="VM", pagination=pages).classes("outcomes")
            table.props(f'flat dense wrap-cells :rows-per-page-options="[{pages or 0}]"')
            table.add_slot("body-cell-Host", _HOST_CELL)
            unaffected = assessment.vms - len(rows) - len(assessment.already_down)
            ui.label(f"Not affected: {count(unaffected, 'VM')}.").classes("dim").set_visibility(unaffected > 0)


def _name(part: SingleFailure) -> str:
    """Return the label of a failure. The kind is left out if the name has it, as in "Cluster Network A"."""
    return part.target if f" {part.kind}" in part.target.lower() else capital(str(part))


def _row(vm: VmResult) -> dict[str, str]:
    downtime = "until repaired" if vm.fate is VmFate.DOWN else "none"
    if vm.downtime:
        downtime = format_duration(vm.downtime.total).replace(" ", "\N{NO-BREAK SPACE}")
    return {
        "VM": vm.name,
        "Result": capital(vm.fate.value) + (f" ({vm.reason.value})" if vm.reason else ""),
        "Host": vm.source if vm.host in ("", vm.source) else f"{vm.source} → {vm.host}",
        "Downtime on Windows": downtime,
    }


class WhatIfPage:
    """One visitor's form, and the shared predictions. New ones start after `at` facts; see `starting_point`.

    `failure` is the failure to predict first, such as "rack R1".
    """

    def __init__(self, source: ViewSource[Viewable], simulations: Simulations, at: int, failure: str) -> None:
        self._source, self._simulations, self._at, self._wanted = source, simulations, at, failure
        self._cluster: Viewable | None = None
        self._dropped = 0
        self._failures: dict[str, SingleFailure] = {}
        self._cards: dict[SimulationJob, PredictionCard] = {}
        with card("What if?"):
            self._origin = ui.label().classes("dim")
            with ui.element("div").classes("question"):
                self._first = ui.select([], label="Failure", with_input=True, on_change=self._offer_orders)
                self._second = ui.select([], label="Second failure", with_input=True, on_change=self._offer_orders)
                self._order = ui.select(_ORDERS, label="When", value=PairOrder.TOGETHER)
                witnesses = {"": "Unchanged", **{name: capital(name) for name in WITNESSES}}
                self._witness = ui.select(witnesses, label="Witness", value="")
                self._version = ui.select({"": "Unchanged", **VERSIONS}, label="Version", value="")
            for field in (self._first, self._second, self._order, self._witness, self._version):
                field.props(_FIELD)
            self._simulate = button("Simulate", permission.owner_only("start a prediction", self._add), kind="primary")
        self._predictions = ui.element("div").classes("predictions")
        permission.enable(self._simulate, False)
        ui.timer(simulated.REFRESH_S, self._refresh)

    def _refresh(self) -> None:
        cluster = self._source.lab
        if cluster is None:
            self._origin.set_text(simulated.NO_LAB)
        elif cluster is not self._cluster:
            self._begin(cluster)
        permission.enable(self._simulate, cluster is not None and self._first.value in self._failures)
        runs = self._simulations.predictions
        for run in [run for run in self._cards if run not in runs]:
            self._cards.pop(run).element.delete()
        for run in reversed(runs):
            if run not in self._cards:
                with self._predictions:
                    self._cards[run] = PredictionCard(self._simulations, run)
                self._cards[run].element.move(target_index=0)
            self._cards[run].refresh(cluster)

    def _begin(self, cluster: Viewable) -> None:
        """Offer the failures of a cluster, and predict the loss of a host with VMs if there is no prediction yet."""
        facts = len(cluster.fact_log.facts)
        self._at = self._at if self._cluster is None and (cluster.virtual or self._at < facts) else 0
        self._cluster, self._dropped = cluster, cluster.fact_log.dropped
        self._simulations.use(cluster)
        self._failures = {_name(part): part for part in catalogue_of(lab_of(cluster.definition))}
        scene = cluster.fact_log.after(min(self._at, facts)) if self._at else cluster.scene
        owners = {view["owner"] for view in scene["groups"].values() if group_state(view, scene) == "Online"}
        wanted = next((name for name, part in self._failures.items() if str(part) == self._wanted), "")
        first = wanted or max(self._failures, key=lambda name: self._failures[name].target in owners)
        self._first.set_options([*self._failures], value=first)
        seconds = [
            name for name, part in self._failures.items() if part.kind not in (FailureKind.DRAIN, FailureKind.GROWTH)
        ]
        self._second.set_options(["None", *seconds], value="None")
        origin = "the recording, before its first fault" if cluster.virtual else "the lab's current state"
        origin = "the selected point of the timeline" if self._at else origin
        self._origin.set_text(f"Each simulation starts from {origin}. {SIMULATED_NOTE}")
        if wanted:
            self._wanted = ""
            ui.navigate.history.replace("/what-if")  # so that a reload does not repeat the prediction
        if (wanted or not self._simulations.predictions) and not permission.is_read_only():
            self._add()

    def _offer_orders(self) -> None:
        first = self._failures.get(self._first.value)
        drains = first is not None and first.kind is FailureKind.DRAIN
        orders = [PairOrder.DURING if drains else PairOrder.TOGETHER, PairOrder.AFTER]
        chosen = self._order.value if self._order.value in orders else orders[0]
        self._order.set_options({order: _ORDERS[order] for order in orders}, value=chosen)
        self._order.set_visibility(self._second.value in self._failures)

    def _add(self) -> None:
        cluster, first = self._cluster, self._failures.get(self._first.value)
        if cluster is None or first is None:
            return
        second = self._failures.get(self._second.value)
        case = FailureCase(first) if second in (None, first) else FailureCase(first, second, self._order.value)
        witness, profile = str(self._witness.value), str(self._version.value)
        title = [capital(str(case))]
        title += ["without a witness" if witness == "none" else f"with a {witness} witness"] if witness else []
        title += [f"on {VERSIONS[profile]}"] if profile else []
        at = self._at and max(1, self._at - (cluster.fact_log.dropped - self._dropped))
        self._simulations.predict(cluster, ", ".join(title), case, at=at, witness=witness, profile=profile)


def add(source: ViewSource[Viewable], simulations: Simulations) -> None:
    """Register the page. `at` is a point of the timeline, as a number of facts, and `failure` is one to predict."""

    @ui.page("/what-if", title="What if?")
    def page(at: int = 0, failure: str = "") -> None:
        with frame(source, "/what-if"):
            ui.add_css(simulated.STYLE)
            WhatIfPage(source, simulations, max(0, at), failure)
