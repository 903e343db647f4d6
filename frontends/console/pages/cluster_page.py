"""What the overview and the tables have in common: the toolbar, the details drawer, and the results of actions."""

import html
from abc import ABC, abstractmethod
from collections.abc import Iterator
from functools import partial
from typing import Final

from nicegui import events, ui

from frontends.api.live.monitor import LabMonitor, LiveLab
from frontends.console.pages import permission
from frontends.console.pages.frame import follow
from frontends.console.pages.panel import Panel
from frontends.console.pages.results import ResultBox
from frontends.console.pages.widgets import button
from frontends.console.state.commands import Command, command, repair_all
from frontends.console.state.items import all_items, lab_items, title, url_of, whole_scene
from model.formats.counts import count

MAX_MENU_NODES: Final = 8
NO_LAB: Final = (
    "No lab is running. Start one with <code>hvc up</code> or <code>hvc demo</code>, and it will appear here."
)


class ClusterPage(ABC):
    """One visitor's page about the running lab."""

    def __init__(self, monitor: LabMonitor, toolbar: ui.element) -> None:
        self._lab: LiveLab | None = None
        self._facts: object = None  # replaced when VMs or volumes are added, removed or moved
        self._panel: Panel | None = None
        self.results = ResultBox()
        self._content = ui.element("div").classes("stack")
        with ui.context.client.content, ui.right_drawer(value=False, bordered=True) as self._drawer:
            self._drawer.props("width=380 breakpoint=1100 no-swipe-open").classes("details")
        with toolbar:
            self._tools = self._build_toolbar()
        if monitor.lab is not None:  # the first response has the content, so it does not wait for the WebSocket
            self._changed(monitor.lab)
        follow(monitor, self._changed, self._show_no_lab)

    @abstractmethod
    def build(self, lab: LiveLab) -> None:
        """Create the page's elements for a lab that has appeared."""

    @abstractmethod
    def update(self, lab: LiveLab) -> None:
        """Show the lab's current state."""

    @abstractmethod
    def selected(self, item: tuple[str, str] | None) -> None:
        """Mark the item whose details are shown, and put it in the URL."""

    def _show_no_lab(self) -> None:
        if self._lab is not None:
            self._close()
        self._lab = None
        for tool in self._tools:
            tool.set_visibility(False)
        with self._content.clear():
            ui.html(NO_LAB, sanitize=False).classes("panel")

    def _changed(self, lab: LiveLab) -> None:
        if lab is not self._lab or lab.fact_log is not self._facts:
            item = self._panel.item if self._panel is not None and lab is self._lab else None
            stays = item in lab_items(lab)  # the panel shows the result of the action that caused this
            if not stays:
                self._show_no_lab()
            self._lab, self._facts = lab, lab.fact_log
            for tool in self._tools:
                tool.set_visibility(True)
            with self._content.clear():
                self.build(lab)
            if stays:
                self.selected(item)
        self.update(lab)
        if self._panel is not None:
            self._panel.update()

    def select(self, kind: str, name: str) -> None:
        """Open the details of an item. An unknown item is ignored."""
        if self._lab is None or (kind != "event" and (kind, name) not in lab_items(self._lab)):
            return
        with self._drawer.clear(), ui.element("section").classes("panel").props('aria-label="Details"'):
            with ui.element("div").classes("details-head"):
                ui.html(html.escape(title(kind, name)), sanitize=False, tag="h2")
                ui.button(icon="close", color=None, on_click=self._close).props('flat dense aria-label="Close"')
            self._panel = Panel(self._lab, kind, name)
        self._drawer.show()
        self.selected((kind, name))

    def _close(self) -> None:
        self._panel = None
        self._drawer.hide()
        self.selected(None)

    # The toolbar

    def _build_toolbar(self) -> list[ui.button]:
        self._search = ui.dialog().props('position=top aria-label="Search"')
        search = _tool("Search", "search").on_click(self._open_search).tooltip("Press / to search")
        with _tool("Inject fault", "bolt") as inject:
            self._menu = ui.menu().props("auto-close").classes("faults").on("before-show", self._fill_menu)
        repair = _tool("Repair all", "build").on_click(self._repair)
        permission.enable(repair)
        repair.tooltip("Runs hvc start or hvc thaw for each stopped process, then hvc heal for each node")
        ui.keyboard(self._on_key, repeating=False, ignore=["input", "select", "textarea"])
        return [search, inject, repair]

    def _on_key(self, event: events.KeyEventArguments) -> None:
        if event.action.keydown and event.key == "/":
            self._open_search()
        elif event.action.keydown and event.key.escape and self._panel is not None:
            self._close()

    def _open_search(self) -> None:
        if self._lab is None:
            return
        options = {url_of(kind, name): title(kind, name) for kind, name in all_items(whole_scene(self._lab))}
        with self._search.clear(), ui.element("div").classes("panel search"):
            field = ui.select(options, label="Find a VM, node, disk or network", with_input=True)
            field.props("autofocus outlined dense").on_value_change(lambda event: ui.navigate.to(event.value))
        self._search.open()

    def _fill_menu(self) -> None:
        if self._lab is None:
            return
        with self._menu.clear():
            for label, fault_command in _faults(self._lab):
                with ui.menu_item(on_click=partial(self.results.run, [fault_command])).props(
                    "dense role=menuitem"
                ) as entry:
                    note = f"<code>{html.escape(fault_command.text)}</code>"
                    ui.html(f'<span class="bad">{html.escape(label)}</span> <span>{note}</span>', sanitize=False)
                permission.enable(entry)
            if more := len(self._lab.definition.nodes[MAX_MENU_NODES:]):
                ui.menu_item(f"{count(more, 'more node')} ...", lambda: ui.navigate.to("/nodes")).props(
                    "dense role=menuitem"
                )

    async def _repair(self) -> None:
        if self._lab is not None:
            await self.results.report("Repair all", partial(repair_all, self._lab))


def _tool(label: str, icon: str) -> ui.button:
    """Return a toolbar button. A narrow window shows only its icon."""
    return button(label).props(f'icon={icon} aria-label="{label}"')


def _faults(lab: LiveLab) -> Iterator[tuple[str, Command]]:
    """Yield the faults that are possible now, each with its label."""
    hidden = {node.name for node in lab.definition.nodes[MAX_MENU_NODES:]}
    for kind, name in all_items(lab.scene):
        if kind in ("node", "site", "rack", "process", "witness") and not (kind == "node" and name in hidden):
            for label in ("Kill", "Cut off"):
                if (found := command(lab, kind, name, label)) is not None and not found.refusal:
                    yield f"{label} {title(kind, name)}", found
