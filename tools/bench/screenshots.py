"""Photograph every console page into build/screenshots, and find overlapped or clipped text.

Each page is photographed healthy and after a failure, wide and narrow, light and dark. Needs Chromium.
"""

import contextlib
import json
import os
import re
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

import click
from playwright.sync_api import Page
from playwright.sync_api import TimeoutError as BrowserTimeout

from frontends.api.login import STORED_TOKEN
from frontends.console.pages.frame import NAVIGATION
from tools.page_checks import NARROW, WIDE, accessibility_problems, chromium, layout_problems, log_in, resize, settle

from .harness import ROOT, BenchRun, entry, option, progress, require

HVC: Final = str(Path(sys.executable).with_name("hvc"))
PAGES: Final = [path.strip("/") or "overview" for pages in NAVIGATION.values() for path in pages if path != "/docs"]
PICTURES: Final = ROOT / "build" / "screenshots"
MAX_HEIGHT: Final = 4000
TIMEOUT_MS: Final = 300_000
LOADED: Final = """() => document.querySelector(
    {'/assess': '.failures tbody tr', '/what-if': '.predictions .panel'}[location.pathname] ?? '.page .panel')
  && !document.querySelector('.heading').innerText.includes('Checking')"""
IDLE: Final = "() => ![...document.querySelectorAll('.q-spinner, .q-linear-progress')].some((e) => e.checkVisibility())"
ASSESS_MS: Final = 45_000
"""An assessment that takes longer than this is photographed while it runs, and then stopped."""


@contextlib.contextmanager
def running_lab(lab: str) -> Iterator[str]:
    """Start a temporary lab and yield its console's login link. `lab` is a file, the name of an example, or "demo"."""
    with tempfile.TemporaryDirectory() as folder:
        environment = {**os.environ, "XDG_STATE_HOME": folder}

        def hvc(*arguments: str) -> str:
            return subprocess.check_output([HVC, *arguments], env=environment, text=True)

        if lab == "demo":
            lab = f"{folder}/lab.toml"
            Path(lab).write_text(hvc("demo", "--show-lab"), encoding="utf-8")
        try:
            hvc("up", lab, "--timeout", "600")
            command = [HVC, "console", "--port", "0"]
            with subprocess.Popen(command, cwd=folder, env=environment, stdout=subprocess.PIPE, text=True) as console:
                try:
                    assert console.stdout is not None
                    link = re.search(r"http://\S+", console.stdout.readline())
                    if link is None:
                        sys.exit("the console did not start; its error is above")
                    yield link[0]
                finally:
                    console.terminate()
        finally:
            for started in json.loads(hvc("labs", "--local", "--json")):
                hvc("down", "--purge", "--lab", started["name"])  # the lab of a file elsewhere must be named


@contextlib.contextmanager
def browser_page() -> Iterator[Page]:
    """Yield a blank page of headless Chromium."""
    with chromium() as browser:
        page = browser.new_page(viewport={"width": WIDE, "height": 800})
        page.set_default_timeout(TIMEOUT_MS)
        yield page


def busiest_host(page: Page, address: str) -> str:
    """Return the node that owns the most groups."""
    groups = page.request.get(f"{address}api/v1/groups").json()
    return str(Counter(group["owner"] for group in groups).most_common(1)[0][0])


def kill(page: Page, address: str, name: str) -> None:
    """Kill a process or site through the API."""
    reply = page.request.post(
        f"{address}api/v1/kill", data={"name": name}, headers={"Authorization": f"Bearer {page.evaluate(STORED_TOKEN)}"}
    )
    if not reply.ok:
        sys.exit(f"cannot kill {name}: {reply.text()}")


def photograph(page: Page, stem: Path, *, axe: bool) -> Iterator[str]:
    """Save the open page at both widths and in both themes, and yield its problems."""
    page.wait_for_function(LOADED)
    if page.url.endswith("/assess"):
        with contextlib.suppress(BrowserTimeout):
            page.wait_for_function(IDLE, timeout=ASSESS_MS)
    else:
        page.wait_for_function(IDLE)
    for width, themes in ((WIDE, ("light", "dark")), (NARROW, ("dark", "light"))):
        had_details = page.locator(".details h2").count()
        resize(page, width)
        if had_details and width == NARROW:  # the details close when the window becomes narrow
            page.reload()
            page.locator(".details h2").wait_for()
        yield from (f"{stem.name}-{width}: {problem}" for problem in layout_problems(page))
        height = min(MAX_HEIGHT, page.evaluate("document.documentElement.scrollHeight"))
        page.set_viewport_size({"width": width, "height": height})  # the navigation is as high as the window
        for theme in themes:
            page.emulate_media(color_scheme="dark" if theme == "dark" else "light")
            settle(page)
            name = f"{stem.name}-{width}-{theme}"
            page.screenshot(path=stem.with_name(f"{name}.png"))
            yield from (f"{name}: {problem}" for problem in (accessibility_problems(page) if axe else ()))
    page.set_viewport_size({"width": WIDE, "height": 800})
    page.get_by_role("button", name="Stop", exact=True).evaluate_all("all => all.forEach((each) => each.click())")


def tour(page: Page, address: str, lab: str, pages: Sequence[str], victim: str | None, *, axe: bool) -> Iterator[str]:
    """Photograph the pages before and after the failure, and yield their problems."""
    for state in ("healthy", "failure"):
        for name in pages:
            page.goto(address + name.replace("overview", ""))
            if state == "failure" and name == pages[0]:  # the first page is open while the failure happens
                page.wait_for_function(LOADED)
                kill(page, address, victim or busiest_host(page, address))
                page.locator(".heading .pill:is(.wait, .bad)").wait_for()
                page.get_by_text("has not noticed yet").wait_for(state="hidden")
            stem = "-".join((Path(lab).stem, state, re.sub(r"\W+", "-", name)))
            progress(stem)
            yield from photograph(page, PICTURES / stem, axe=axe)


@entry()
@click.option("--lab", default="demo", help="A lab file, or the name of an example. Default: the demo's lab.")
@click.option("--page", "pages", multiple=True, default=PAGES, help="Such as overview or vms/D1; repeatable.")
@click.option("--kill", "victim", help="The process or site that fails. Default: the host with the most VMs.")
@option("--axe", False, "Also report serious accessibility violations.")
def command(run: BenchRun, lab: str, pages: tuple[str, ...], victim: str | None, axe: bool) -> None:
    require({"chromium": "chromium"})
    PICTURES.mkdir(parents=True, exist_ok=True)
    with running_lab(lab) as link, browser_page() as page:
        run.problems += tour(page, log_in(page, link), lab, pages, victim, axe=axe)
    progress(f"the screenshots are in {PICTURES}")
