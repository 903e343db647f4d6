"""The layout that all pages share: navigation, health, the theme switch, and live updates."""

import asyncio
import contextlib
import html
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from nicegui import background_tasks, ui

from frontends.api.live.monitor import LiveLab
from frontends.console.pages import permission
from frontends.console.pages.widgets import VERSIONS, health_pill, pill, replayed_health_pill
from frontends.console.state.recordings import SimulatorRun
from frontends.console.state.scene_health import lab_state_of
from frontends.console.state.viewable import Viewable, ViewSource
from model.status.health import problems, summarize, verdict

STYLE: Final = Path(__file__).with_name("style.css")
NAVIGATION: Final = {
    "Cluster": {
        "/": "Overview",
        "/vms": "VMs and roles",
        "/nodes": "Nodes",
        "/storage": "Storage",
        "/networks": "Networks",
        "/events": "Events",
    },
    "Test": {"/chaos": "Clients and chaos"},
    "Analyse": {"/timeline": "Timeline", "/assess": "Assess", "/what-if": "What if", "/quorum": "Quorum calculator"},
    "Learn": {"/lessons": "Lessons", "/docs": "HTTP API"},
}
LIVE_ONLY: Final = frozenset({*NAVIGATION["Cluster"], *NAVIGATION["Test"], *NAVIGATION["Learn"]})
"""Pages that need running processes. They are hidden when the console shows a recording."""
SWITCH: Final = "dense no-caps unelevated toggle-color=chosen toggle-text-color=chosen"
"""The props of a `ui.toggle` with the class `switch`."""
THEME_COOKIE: Final = "hvc-theme"
THEMES: Final = {"auto": None, "light": False, "dark": True}
QUIET_S: Final = 0.04
MAX_DELAY_S: Final = 0.15
"""Changes are batched: the page redraws after `QUIET_S` without a change, or `MAX_DELAY_S` after the first one. This
keeps the browser from competing for CPU with a failover.
"""
POLL_S: Final = 0.25
"""How often the header checks an `OtherLab`."""


@dataclass(frozen=True, slots=True)
class OtherLab:
    """A lab other than the monitored one, such as a lesson's. `get` returns it, or None while it is not running."""

    get: Callable[[], Viewable | None]


@contextlib.contextmanager
def frame(source: ViewSource[Viewable], path: str, other: OtherLab | None = None) -> Iterator[ui.element]:
    """Wrap a page's content in the navigation and the header. `path` is the page's entry in NAVIGATION.

    Yields the header's toolbar, to which the page may add buttons. The header describes `other` if it is given, and
    otherwise the monitored lab.
    """
    ui.add_css(STYLE)
    for sheet in ("topology.css", "cluster.css"):
        ui.add_css(STYLE.with_name(sheet))
    ui.colors(primary="var(--mark)", negative="var(--bad)", dark="var(--card)", dark_page="var(--ground)")
    # ui.left_drawer keeps its state on the server, whose late reply can reopen it after the window became narrow.
    with ui.context.client.layout.props('view="lhh Lpr lff"'), ui.element("q-drawer") as drawer:
        drawer.props(":width=184 :breakpoint=900 show-if-above").classes("nicegui-drawer navigation").move(
            target_index=0
        )
        links = _navigation(path, recording=source.lab is not None and source.lab.virtual)
        ui.html(links, sanitize=False, tag="nav").props('aria-label="Pages"')
        _theme_switch()
    with ui.header().classes("top"):
        menu = ui.button(icon="menu", on_click=lambda: drawer.run_method("toggle"))
        menu.props('flat dense aria-label="Pages"').classes("menu")
        heading = ui.html(sanitize=False).classes("heading").props('role="status"')
        toolbar = ui.element("div").classes("buttons toolbar")

        def show(lab: Viewable | None) -> None:
            heading.set_content(_heading(lab))

        if other is None:
            show(source.lab)
            follow(source, show, lambda: show(None))
        else:
            heading.set_content(_heading(first := other.get()))
            if first is None or not first.virtual:
                ui.timer(POLL_S, lambda: heading.set_content(_heading(other.get())))
    with ui.element("div").classes("page"):
        permission.notice()
        yield toolbar


def preview(lab: LiveLab, path: str, content: str) -> None:
    """Show the navigation, the health and the HTML `content` while the browser loads and runs the page's scripts."""
    dark = {None: "matchMedia('(prefers-color-scheme: dark)').matches", True: "true", False: "false"}[THEMES[_theme()]]
    ui.add_body_html(f"""<script>document.body.classList.toggle("body--dark", {dark});
addEventListener("DOMContentLoaded", () => document.querySelector(".preview").remove());</script>
<div class="preview"><nav class="navigation">{_navigation(path, recording=False)}</nav>
<div class="top"><div class="heading">{_heading(lab)}</div></div><div class="page">{content}</div></div>""")


def _navigation(path: str, *, recording: bool) -> str:
    parts = ["<b>hvcluster</b>"]
    for section, pages in NAVIGATION.items():
        links = [
            _link(address, title, is_current=address == path)
            for address, title in pages.items()
            if not (recording and address in LIVE_ONLY)
        ]
        parts += [f"<small>{section}</small>", *links] if links else []
    return "".join(parts)


def _link(address: str, title: str, *, is_current: bool) -> str:
    if address == "/docs":  # it lacks the navigation, so it must not replace the console
        return f'<a href="{address}" target="_blank" title="Opens in a new tab">{title} ↗</a>'
    return f'<a href="{address}"{" aria-current=page" if is_current else ""}>{title}</a>'


def _remember(cookie: str, value: str) -> str:
    """Return the JavaScript that stores the JavaScript expression `value` in the browser for a year."""
    return f"document.cookie = '{cookie}=' + {value} + '; path=/; max-age=31536000; samesite=strict';"


def _theme() -> str:
    """Return the visitor's choice among THEMES."""
    chosen = ui.context.client.request.cookies.get(THEME_COOKIE, "")
    return chosen if chosen in THEMES else "auto"


def _theme_switch() -> None:
    chosen = _theme()
    dark = ui.dark_mode(THEMES[chosen])
    options = {theme: theme.capitalize() for theme in THEMES}
    toggle = ui.toggle(options, value=chosen, on_change=lambda event: dark.set_value(THEMES[event.value]))
    # The browser stores the choice itself, so that a reload cannot overtake a message from the server.
    toggle.on("update:model-value", js_handler=f"(at) => {{ {_remember(THEME_COOKIE, f'{[*THEMES]}[at]')} }}")
    toggle.props(SWITCH).props('spread role=group aria-label="Theme"').classes("switch theme")


def _heading(lab: Viewable | None) -> str:
    """Return the cluster's name, health and version as HTML. The health is that of `hvc status --check`."""
    if lab is None:
        return f"<h1>hvcluster</h1>{pill('No lab is running', 'plain')}"
    if isinstance(lab, SimulatorRun):
        state = pill("Simulation", "plain") + replayed_health_pill(
            verdict(lab_state_of(lab.definition, lab.scene)), " at the end"
        )
    elif not isinstance(lab, LiveLab):
        state = pill("Recording", "plain")
    elif (known := lab.lab_state) is None:
        state = pill("Checking", "plain")
    else:
        state = health_pill(verdict(known))
        if found := problems(known):
            why = html.escape(summarize([problem.text for problem in found]))
            state = f'<span title="{why}">{state}</span>'
    version = VERSIONS[lab.definition.properties.profile]
    return f'<h1>{html.escape(lab.definition.name)}</h1>{state}<span class="dim version">{version}</span>'


async def _next_batch(more: asyncio.Event) -> None:
    """Wait for the next batch of changes."""
    await more.wait()
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(MAX_DELAY_S):
            while more.is_set():
                more.clear()
                await asyncio.sleep(QUIET_S)
    more.clear()


def follow[S: Viewable](
    source: ViewSource[S], changed: Callable[[S], Awaitable[None] | None], gone: Callable[[], None]
) -> None:
    """Call `changed` now and after every change, and `gone` when no lab is running, until the page is closed."""
    client = ui.context.client
    slot = ui.context.slot

    async def work() -> None:
        while True:
            lab = source.lab
            if lab is None:
                with slot:
                    gone()
                await source.wait_for_change(None)
                continue
            more = asyncio.Event()
            more.set()
            with lab.listening(more.set):
                while source.lab is lab:
                    await _next_batch(more)
                    with slot:
                        result = changed(lab)
                        if result is not None:
                            await result

    task = background_tasks.create(work(), name="page updates")
    client.on_delete(task.cancel)
