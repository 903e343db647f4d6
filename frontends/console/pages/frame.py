"""The layout that all pages share: navigation, the cluster's status, and live updates."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from typing import Final

from nicegui import background_tasks, ui

from frontends.api.live.monitor import LiveLab
from frontends.console.state.viewable import S, Viewable, ViewSource

MAX_PROBLEM_CHARS: Final = 32
"""The header shows this many characters of the first health problem. `hvc status` lists all problems in full."""
STYLE: Final = Path(__file__).with_name("style.css")
PAGES: Final = {
    "/": "Live",
    "/timeline": "Timeline",
    "/what-if": "What if",
    "/lessons": "Lessons",
    "/quorum": "Quorum",
}
LIVE_ONLY: Final = frozenset({"/", "/lessons"})
"""Pages that need running processes. They are hidden when the console shows a recording."""
QUIET_S: Final = 0.04
MAX_DELAY_S: Final = 0.15
"""Changes are batched: the page redraws after `QUIET_S` without a change, or `MAX_DELAY_S` after the first one. This
keeps the browser from competing for CPU with a failover.
"""


@contextlib.contextmanager
def frame(source: ViewSource[Viewable], path: str, *, show_status: bool = True) -> Iterator[None]:
    """Wrap a page's content in the header. `path` is the page's URL path."""
    ui.add_css(STYLE)
    ui.dark_mode(None)
    ui.colors(primary="var(--mark)")
    with ui.header().classes("top items-center justify-between"):
        with ui.element("nav").props('aria-label="Pages"'):
            current = source.lab
            for address, title in PAGES.items():
                if address in LIVE_ONLY and current is not None and current.virtual:
                    continue
                link = ui.link(title, address)
                if address == path:
                    link.props('aria-current="page"')
        if show_status:
            state = ui.label().classes("pill").props('role="status"')
            follow(source, lambda lab: _show_state(state, lab), lambda: _show_no_lab(state))
    with ui.element("main").classes("page"):
        yield


def _show_state(label: ui.label, lab: Viewable) -> None:
    cluster = lab.scene["cluster"]
    held = cluster["quorum"]
    text = f"{cluster['name']}: quorum {'held' if held else 'lost'}"
    problems = lab.status["problems"] if held and isinstance(lab, LiveLab) and lab.status is not None else []
    if problems:
        text += f", not healthy: {problems[0][:MAX_PROBLEM_CHARS]}"
    label.set_text(text)
    label.classes(replace=f"pill {'bad' if not held else 'wait' if problems else 'good'}")


def _show_no_lab(label: ui.label) -> None:
    label.set_text("no lab is running")
    label.classes(replace="pill wait")


async def _next_batch(more: asyncio.Event) -> None:
    """Wait for the next batch of changes."""
    await more.wait()
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(MAX_DELAY_S):
            while more.is_set():
                more.clear()
                await asyncio.sleep(QUIET_S)
    more.clear()


def follow(source: ViewSource[S], changed: Callable[[S], Awaitable[None] | None], gone: Callable[[], None]) -> None:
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
