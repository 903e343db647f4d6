"""Checks of what a visitor sees on a console page. The browser tests and the screenshot tool share them.

Each check returns a list of problems, which is empty if the page passes. Text inside a canvas is not checked.
"""

import contextlib
import shutil
from collections.abc import Iterator
from typing import Final

from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import Browser, Page, sync_playwright

WIDE: Final = 1280
NARROW: Final = 390
"""The widths of a laptop's window and of a phone, in CSS pixels."""

_LAYOUT: Final = """() => {
  const problems = [], boxes = [], slack = 1.5, root = document.documentElement;
  if (root.scrollWidth > root.clientWidth) problems.push(`the page scrolls sideways to ${root.scrollWidth} px`);
  const walker = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
  for (let node; (node = walker.nextNode()); ) {
    const text = node.data.trim().slice(0, 40), element = node.parentElement;
    if (!text || !element.checkVisibility({ opacityProperty: true, visibilityProperty: true })) continue;
    if (element.closest('.unseen, .q-icon, [aria-hidden=true]')) continue;
    const range = document.createRange();
    range.selectNodeContents(node);
    for (const { left, right, top, bottom, height } of range.getClientRects()) {
      // A line's box is taller than its letters, and may touch the next line.
      const box = { text, node, left, right, top: top + height / 5, bottom: bottom - height / 5, layer: null };
      for (let outer = element; outer !== document.body && !box.layer; outer = outer.parentElement) {
        const style = getComputedStyle(outer), edge = outer.getBoundingClientRect();
        if (style.position === 'fixed' || outer.matches('.q-drawer')) box.layer = outer;
        if (style.overflowX !== 'visible' && (box.left < edge.left - slack || box.right > edge.right + slack))
          problems.push(`"${text}" is cut off at the side`);
        if (style.overflowY === 'visible') continue;
        if (!/auto|scroll/.test(style.overflowY) && (box.top < edge.top - slack || box.bottom > edge.bottom + slack))
          problems.push(`"${text}" is cut off at the top or bottom`);
        Object.assign(box, { top: Math.max(box.top, edge.top), bottom: Math.min(box.bottom, edge.bottom) });
      }
      const drawer = box.layer?.matches('.q-drawer') && box.layer.getBoundingClientRect();
      if (drawer && (drawer.right <= slack || drawer.left >= root.clientWidth - slack)) continue;  // it is closed
      if (box.left < -slack || box.right > root.clientWidth + slack) problems.push(`"${text}" is outside the window`);
      if (box.bottom > box.top) boxes.push(box);
    }
  }
  boxes.sort((a, b) => a.top - b.top).forEach((a, at) => {
    for (let next = at + 1, b; (b = boxes[next]) && b.top < a.bottom - slack; next++) {
      if (a.node !== b.node && a.layer === b.layer && Math.min(a.right, b.right) - Math.max(a.left, b.left) > slack)
        problems.push(`"${a.text}" overlaps "${b.text}"`);
    }
  });
  return [...new Set(problems)];
}"""
_SETTLED: Final = """async () => {
  await document.fonts.ready;
  for (let round = 0; round < 3; round++) {
    await new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)));
    const finite = document.getAnimations().filter((each) => each.effect.getComputedTiming().endTime < Infinity);
    await Promise.allSettled(finite.map((each) => each.finished));
  }
}"""


@contextlib.contextmanager
def chromium() -> Iterator[Browser]:
    """Yield the system's Chromium, headless."""
    with (
        sync_playwright() as playwright,
        playwright.chromium.launch(executable_path=shutil.which("chromium"), args=["--disable-gpu"]) as browser,
    ):
        yield browser


def settle(page: Page) -> None:
    """Wait until the fonts are loaded and the running animations have ended."""
    page.evaluate(_SETTLED)


def resize(page: Page, width: int) -> None:
    """Change the window's width, and wait until the navigation has moved in or out."""
    page.set_viewport_size({"width": width, "height": 800})
    page.wait_for_function(
        """() => (document.querySelector('.navigation')?.getBoundingClientRect().right > 1) === innerWidth > 900"""
    )
    settle(page)


def layout_problems(page: Page) -> list[str]:
    """Return the text that is overlapped or cut off, and report horizontal scrolling, at the current width."""
    settle(page)
    return list(page.evaluate(_LAYOUT))


def accessibility_problems(page: Page) -> list[str]:
    """Return the serious and critical violations that axe-core finds, with up to three examples of each."""
    settle(page)
    return [
        f"{violation['id']}: {node['html'][:200]} ({' '.join(node['failureSummary'].split())[:250]})"
        for violation in Axe().run(page).response["violations"]
        if violation["impact"] in ("serious", "critical")
        for node in violation["nodes"][:3]
    ]


def page_problems(page: Page) -> list[str]:
    """Run all checks twice: narrow and dark, then wide and light. The page is left wide and light."""
    found = []
    for width, dark in ((NARROW, True), (WIDE, False)):
        page.emulate_media(color_scheme="dark" if dark else "light")
        resize(page, width)
        found += [f"{width} px: {problem}" for problem in (*layout_problems(page), *accessibility_problems(page))]
    return found


def log_in(page: Page, link: str) -> str:
    """Open a login link, but skip loading the page to which it leads. Return the console's address."""
    address = link.partition("login#")[0]
    page.route(address, lambda route: route.fulfill(content_type="text/html", body='<link rel="icon" href="data:,">'))
    page.goto(link, wait_until="commit")
    page.wait_for_url(address)
    page.unroute(address)
    return address
