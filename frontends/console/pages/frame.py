"""What all pages have around them: the name of the cluster, how it is, and the way to the other pages."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from typing import Final

from nicegui import background_tasks, ui

from frontends.api.feed.watch import Lab
from frontends.console.feed.shown import S, Shown, Source

MAX_PROBLEM_CHARS: Final = 32
"""The header shows the start of the first health problem; `hvc status` lists all of them."""
STYLE: Final = Path(__file__).with_name("style.css")
PAGES: Final = {
    "/": "Live",
    "/timeline": "Timeline",
    "/what-if": "What if",
    "/lessons": "Lessons",
    "/quorum": "Quorum",
}
ON_PROCESSES: Final = frozenset({"/", "/lessons"})
"""Pages about what runs; a history has none of them."""
CALM_S: Final = 0.04
LATEST_S: Final = 0.15
"""Changes that come together are drawn together: when none has come for `CALM_S`, or `LATEST_S` after the first. So the
browser leaves the processors to the VMs that fail over, and draws when they are there.
"""


@contextlib.contextmanager
def frame(source: Source[Shown], here: str, *, about_it: bool = True) -> Iterator[None]:
    """The page around its content. `here`: its address. `about_it`: the page is about what `source` shows."""
    ui.add_css(STYLE)
    ui.dark_mode(None)
    ui.colors(primary="var(--mark)")
    with ui.header().classes("top items-center justify-between"):
        with ui.element("nav").props('aria-label="Pages"'):
            shown = source.lab
            for address, title in PAGES.items():
                if address in ON_PROCESSES and shown is not None and shown.virtual:
                    continue  # nothing lives in a history
                link = ui.link(title, address)
                if address == here:
                    link.props('aria-current="page"')
        if about_it:
            state = ui.label().classes("pill").props('role="status"')
            follow(source, lambda lab: _show_state(state, lab), lambda: _show_nothing(state))
    with ui.element("main").classes("page"):
        yield


def _show_state(label: ui.label, lab: Shown) -> None:
    cluster = lab.scene["cluster"]
    held = cluster["quorum"]
    text = f"{cluster['name']}: quorum {'held' if held else 'lost'}"
    missing = lab.status["problems"] if held and isinstance(lab, Lab) and lab.status is not None else []
    if missing:
        text += f", not healthy: {missing[0][:MAX_PROBLEM_CHARS]}"
    label.set_text(text)
    label.classes(replace=f"pill {'bad' if not held else 'wait' if missing else 'good'}")


def _show_nothing(label: ui.label) -> None:
    label.set_text("no lab runs")
    label.classes(replace="pill wait")


async def _calm(more: asyncio.Event) -> None:
    """Wait for a change, and for those that come with it."""
    await more.wait()
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(LATEST_S):
            while more.is_set():
                more.clear()
                await asyncio.sleep(CALM_S)
    more.clear()


def follow(source: Source[S], changed: Callable[[S], Awaitable[None] | None], gone: Callable[[], None]) -> None:
    """Call `changed` now and after every change of the lab, and `gone` while there is none; ends with the page."""
    client = ui.context.client
    slot = ui.context.slot

    async def work() -> None:
        while True:
            lab = source.lab
            if lab is None:
                with slot:
                    gone()
                await source.another(None)
                continue
            more = asyncio.Event()
            more.set()
            with lab.listening(more.set):
                while source.lab is lab:
                    await _calm(more)
                    with slot:
                        result = changed(lab)
                        if result is not None:
                            await result

    task = background_tasks.create(work(), name="a page follows the lab")
    client.on_delete(task.cancel)
