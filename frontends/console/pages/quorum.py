"""The quorum calculator: fail nodes or sites, or cut them off, and see which side keeps quorum and why."""

from collections.abc import Callable, Collection, Mapping
from html import escape
from pathlib import Path

from nicegui import ui

from analysis.quorum.situation import MAX_NODES, WITNESSES, Seat, Setup, Situation, replay
from frontends.console.pages.frame import frame
from frontends.console.pages.widgets import VERSIONS, button, card
from frontends.console.state.quorum_setup import setup_of
from frontends.console.state.viewable import Viewable, ViewSource
from model.values import replace


class Calculator:
    """One visitor's calculator. The URL always encodes the complete state. Without one, it starts from the lab."""

    def __init__(self, source: ViewSource[Viewable], parameters: Mapping[str, str]) -> None:
        self._source = source
        lab, code = source.lab, parameters.get("at", "")
        self._situation = replay(code, parameters) if code or lab is None else Situation(setup_of(lab))
        self._marked: set[int] = set()
        self._drawn: Setup | None = None
        self._refreshers: list[Callable[[], object]] = []
        self._verdict = ui.html(sanitize=False).props('role="status"')
        with card("Votes", "click a node or the witness to fail it or bring it back"):
            self._voters = ui.element("div").classes("quorum-sites")
            self._why = ui.html(sanitize=False).classes("banner wait quorum-why").props('role="status"')
            with ui.element("div").classes("buttons"):
                self._fail = button("Fail selected nodes", lambda: self._play("", self._marked), kind="danger")
                self._cut = button("Isolate selected nodes", lambda: self._play("|", self._marked), kind="danger")
                self._undo = button("Undo", self._back)
                self._again = button("Start over", lambda: self._configure(self._situation.setup))
                ui.label("Select nodes to fail or isolate several at once.").classes("dim")
        with card("Cluster", "a change starts over"):
            self._settings = ui.element("div").classes("buttons quorum-settings")
        with card("What happened").classes("side"):
            self._history = ui.html(sanitize=False).classes("quorum-history")
        self._show(self._situation, renew=False)

    def _configure(self, setup: Setup) -> None:
        self._show(Situation(setup))

    def _change(self, setup: Setup) -> None:
        """Start over with a healthy cluster that has new settings."""
        self._configure(replace(setup, start=""))

    def _resize(self, count: float | None) -> None:
        setup, nodes = self._situation.setup, int(min(max(count or 1, 1), MAX_NODES))
        if nodes != setup.nodes:
            weightless = tuple(node for node in setup.weightless if node <= nodes)
            self._configure(Setup(nodes, setup.witness, setup.version, weightless))

    def _from_lab(self) -> None:
        if self._source.lab is None:
            ui.notify("The lab has stopped.")
        else:
            self._configure(setup_of(self._source.lab))

    def _play(self, prefix: str, nodes: Collection[int], *, witness: bool = False) -> None:
        self._situation.play(prefix + "+".join([*map(str, sorted(nodes)), *"w" * witness]))
        self._marked.clear()
        self._show(self._situation)

    def _back(self) -> None:
        situation = Situation(self._situation.setup)
        for step in self._situation.steps[:-1]:
            situation.play(step)
        self._show(situation)

    def _mark(self, node: int, marked: bool) -> None:
        (self._marked.add if marked else self._marked.discard)(node)
        self._fail.set_enabled(bool(self._marked))
        self._cut.set_enabled(bool(self._marked))

    def _show(self, situation: Situation, *, renew: bool = True) -> None:
        self._situation, self._seats = situation, situation.seats()
        if renew:
            ui.navigate.history.replace(f"/quorum?{situation.query()}")
        if self._drawn != situation.setup:  # otherwise the elements are kept, and with them the keyboard focus
            self._drawn, self._refreshers = situation.setup, []
            self._marked.clear()
            with self._voters.clear():
                self._make_voters(situation.setup)
            with self._settings.clear():
                self._make_settings(situation.setup)
        for refresh in self._refreshers:
            refresh()
        for control in (self._fail, self._cut):
            control.set_enabled(bool(self._marked))
        for history_button in (self._undo, self._again):
            history_button.set_enabled(bool(situation.steps))
        why = "".join(f"<p>{escape(line)}</p>" for line in situation.why)
        self._why.set_content(f"<div><b>Why</b>{why}</div>" if why else "")
        text = f"<p>{escape(situation.smallest_loss())}</p>"
        self._verdict.set_content(f"<div><h2>{escape(situation.verdict())}</h2>{text}</div>")
        self._verdict.classes(replace=f"banner quorum-verdict {'good' if situation.runs else 'bad'}")
        history = "".join(
            f"<li><b>{escape(what)}</b><ul>{''.join(f'<li>{escape(why)}</li>' for why in then)}</ul></li>"
            for what, then in situation.history
        )
        self._history.set_content(f"<ol>{history}</ol>" if history else "<p>Nothing yet. Click a node to fail it.</p>")

    def _make_settings(self, setup: Setup) -> None:
        sites = list(dict.fromkeys(site for site in (*setup.sites, setup.witness_site) if site))
        fields = [
            ui.number("Nodes", value=setup.nodes, min=1, max=MAX_NODES, on_change=lambda e: self._resize(e.value)),
            ui.select(list(WITNESSES), label="Witness", value=setup.witness).on_value_change(
                lambda event: self._change(replace(setup, witness=event.value))
            ),
            ui.select(VERSIONS, label="Version", value=setup.version).on_value_change(
                lambda event: self._change(replace(setup, version=event.value))
            ),
        ]
        fields[0].props("debounce=500")
        fields[2].classes("wide")
        if sites and setup.witness != "none":
            places = {"": "outside all sites"} | {site: site for site in sites}
            fields.append(ui.select(places, label="Witness site", value=setup.witness_site).classes("wide"))
            fields[-1].on_value_change(lambda event: self._change(replace(setup, witness_site=event.value)))
        for field in fields:
            field.props("dense outlined")
        if self._source.lab is not None:
            button(f"Start from {self._source.lab.definition.name}", self._from_lab)

    def _make_voters(self, setup: Setup) -> None:
        """Draw each site with its nodes, and the witness in its site or on its own."""
        sites = setup.sites or ("",) * setup.nodes
        has_witness = setup.witness != "none"
        home = setup.witness_site if setup.sites else ""
        for site in dict.fromkeys((*sites, *[home] * has_witness)):
            nodes = [number for number, node_site in enumerate(sites, 1) if node_site == site]
            with ui.element("div").classes("quorum-site" if setup.sites else "").style(f"flex-grow: {len(nodes) or 1}"):
                if setup.sites:
                    self._make_site_head(site, nodes, witness=has_witness and site == home)
                with ui.element("ul").classes("seats"):
                    for number in nodes:
                        self._make_node(number)
                    if has_witness and site == home:
                        self._make_witness()

    def _make_site_head(self, site: str, nodes: list[int], *, witness: bool) -> None:
        with ui.element("div").classes("buttons"):
            ui.label(f"Site {site}" if site else "Outside all sites").classes("dim")
            if not site or not nodes:
                return
            fail = button("Fail", lambda: self._play("", nodes, witness=witness), kind="danger")
            cut = button("Cut off", lambda: self._play("|", nodes), kind="danger")
            restore = button("Restore", lambda: self._play("-", nodes, witness=witness))
        for menu_button in (fail, cut, restore):
            menu_button.props["aria-label"] = f"{menu_button.text} site {site}"

        def refresh() -> None:
            here = sum(self._seats[node - 1].reachable for node in nodes)
            fail.set_visibility(here > 0)
            cut.set_visibility(0 < here < sum(seat.reachable for seat in self._seats))
            restore.set_visibility(here < len(nodes))

        self._refreshers.append(refresh)

    def _make_node(self, number: int) -> None:
        setup = self._situation.setup
        name = setup.name(number) if setup.names else f"Node {number}"

        def seat() -> Seat:
            return self._seats[number - 1]

        def toggle_weight() -> None:
            self._change(replace(setup, weightless=tuple(sorted(set(setup.weightless) ^ {number}))))

        voter = _VoterCard(name, lambda: self._play("" if seat().reachable else "-", [number]))
        with voter.element, ui.element("div").classes("seat-options"):
            box = ui.checkbox("select", on_change=lambda event: self._mark(number, bool(event.value)))
            box.props("dense size=xs").props["aria-label"] = f"select {name}"
            weight = ui.button(f"NodeWeight {int(number not in setup.weightless)}", on_click=toggle_weight)
            weight.props("flat dense no-caps")

        def refresh() -> None:
            voter.show(seat().state + ", leader" * seat().leads, seat().votes, seat().reachable)
            box.set_value(number in self._marked)
            box.set_visibility(seat().reachable)

        self._refreshers.append(refresh)

    def _make_witness(self) -> None:
        voter = _VoterCard("Witness", lambda: self._play("", (), witness=True))

        def refresh() -> None:
            up = self._situation.witness_up
            voter.show("up" if up else "down", self._situation.witness_votes, up)

        self._refreshers.append(refresh)


class _VoterCard:
    """The card of a node or the witness: a button with its name, its state and whether it has a vote."""

    def __init__(self, name: str, clicked: Callable[[], None]) -> None:
        self._name = name
        with ui.element("li") as self.element:
            self._button = ui.html(sanitize=False, tag="button").classes("voter").on("click", clicked)

    def show(self, state: str, votes: bool, reachable: bool) -> None:
        """Update the card."""
        vote = "1 vote" if votes else "no vote"
        self._button.set_content(f"<b>{escape(self._name)}</b> <span>{state} · {vote}</span>")
        self.element.classes(replace=f"seat {'votes' if votes else ''} {'' if reachable else 'gone'}")


def add(source: ViewSource[Viewable]) -> None:
    """Register the page. Its parameters encode the cluster and the steps applied so far."""

    @ui.page("/quorum", title="Quorum calculator")
    def quorum() -> None:
        ui.add_css(Path(__file__).with_name("quorum.css"))
        with frame(source, "/quorum"):
            Calculator(source, ui.context.client.request.query_params)
