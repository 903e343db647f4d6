"""Record the demo and take the screenshots for the documentation: `make generate NAME=pictures`."""

import io
import os
import re
import subprocess
import sys
import tempfile
import time
from functools import partial
from pathlib import Path
from typing import Final

from rich.console import Console
from rich.text import Text

from tools.bench.screenshots import HVC, browser_page, busiest_host, kill, running_lab
from tools.docs import sample_logs
from tools.page_checks import log_in, settle

IMAGES: Final = Path(__file__).resolve().parents[2] / "docs" / "images"
COLUMNS: Final = 100
SLOWDOWN: Final = 3
"""The failover takes about a second, which is too fast to follow."""
STRIP_MS: Final = 5000
"""How long the clients run before and after a fault, so that their strips have something to show."""
HOLD_S: Final = 15
"""How long the complete picture stays before the animation repeats."""


def record_demo() -> list[tuple[float, Text]]:
    """Run `hvc demo` and return the lines of its failover step, each with the second at which it was printed."""
    environment = {**os.environ, "COLUMNS": str(COLUMNS)}
    with subprocess.Popen([HVC, "demo"], stdout=subprocess.PIPE, text=True, env=environment) as demo:
        assert demo.stdout is not None
        lines = [(time.monotonic(), Text(line.rstrip())) for line in demo.stdout]
    if demo.returncode:
        sys.exit("the demo failed; run `make demo` to see why")
    headings = [index for index, (_, line) in enumerate(lines) if line.plain.startswith("== ")]
    first = next(index for index in headings if "dies" in lines[index][1].plain)
    end = headings[headings.index(first) + 1] - 1
    return [(at - lines[first][0], line) for at, line in lines[first:end]]


def animate(lines: list[tuple[float, Text]]) -> str:
    """Return an SVG of a terminal in which each line appears at its recorded time. Long lines are truncated."""
    console = Console(record=True, width=COLUMNS, file=io.StringIO())
    total_s = lines[-1][0] * SLOWDOWN + HOLD_S
    rules = []
    for row, (at, line) in enumerate(lines):
        console.print(line, no_wrap=True, overflow="ellipsis")
        rules += [
            f"@keyframes row{row} {{ 0% {{ opacity: 0 }} {at * SLOWDOWN / total_s:.2%}, 100% {{ opacity: 1 }} }}",
            f'[clip-path="url(#demo-line-{row})"] {{ animation: row{row} {total_s:.1f}s step-end infinite }}',
        ]
    svg = console.export_svg(title=f"hvc demo (excerpt, at 1/{SLOWDOWN} speed)", unique_id="demo")
    svg = re.sub(r"@font-face \{.*?\}", "", svg, flags=re.DOTALL)  # an image cannot load remote fonts
    style = "\n".join(["@media (prefers-reduced-motion: no-preference) {", *rules, "}</style>"])
    return re.sub(r" +\n", "\n", svg.replace("</style>", style))


def screenshot(path: Path) -> None:
    """Kill D1's host during a watch of the demo's lab, and save the overview with the verdict."""
    with running_lab("demo") as link, browser_page() as page:
        page.goto(log_in(page, link))
        page.get_by_role("button", name="Start a watch").click()
        page.get_by_text("Clients are writing").wait_for()
        page.wait_for_timeout(STRIP_MS)
        page.get_by_role("button", name="HyperV-1").first.click()
        page.get_by_role("button", name="Kill", exact=True).click()
        page.get_by_role("link", name="Failover of D1").wait_for()
        page.get_by_role("button", name="Close").click()
        page.wait_for_timeout(STRIP_MS)
        page.get_by_role("button", name="Finish").click()
        page.get_by_role("link", name="Report").wait_for()
        page.mouse.move(0, 0)
        page.get_by_text("The cluster continues without it.").wait_for()
        settle(page)
        page.screenshot(path=path)


def isolated_host(path: Path, timeline: Path) -> None:
    """Kill a host of a cluster in two sites. Save the overview while the cluster waits, and then the timeline."""
    with running_lab("two-sites") as link, browser_page() as page:
        page.goto(address := log_in(page, link))
        page.locator(".heading").get_by_text("Healthy").wait_for()
        page.wait_for_timeout(STRIP_MS)
        kill(page, address, busiest_host(page, address))
        page.locator(".banner", has_text="is isolated").locator(".countdown", has_text="left").wait_for()
        page.wait_for_timeout(STRIP_MS)
        page.screenshot(path=path)
        page.get_by_role("link", name="Failover of").wait_for()
        page.goto(f"{address}timeline")
        page.get_by_role("heading", name="was down for").wait_for()
        settle(page)
        page.screenshot(path=timeline)


def chaos_report(path: Path) -> None:
    """Attack the example lab `two-nodes` as the guide does, and save the HTML report down to the charts."""
    with tempfile.TemporaryDirectory() as folder:
        hvc = partial(subprocess.check_output, cwd=folder, env={**os.environ, "XDG_STATE_HOME": folder})
        try:
            hvc([HVC, "up", "two-nodes"])
            hvc([HVC, "chaos", "--minutes", "1", "--seed", "7", "--max-downtime", "10", "--html", "chaos.html"])
        finally:
            hvc([HVC, "down", "--purge"])
        with browser_page() as page:
            page.set_viewport_size({"width": 1240, "height": 800})
            page.goto(Path(folder, "chaos.html").as_uri())
            bottom = page.locator(".card:has(svg)").evaluate("card => card.getBoundingClientRect().bottom")
            page.screenshot(path=path, full_page=True, clip={"x": 0, "y": 0, "width": 1240, "height": bottom + 10})


def assessment(path: Path) -> None:
    """Assess the example lab `contoso`, and save its HTML report down to the end of the advice."""
    with tempfile.TemporaryDirectory() as folder, browser_page() as page:
        subprocess.check_output([HVC, "assess", "contoso", "--html", "report.html"], cwd=folder)
        page.set_viewport_size({"width": 1240, "height": 800})
        page.goto(Path(folder, "report.html").as_uri())
        bottom = page.locator(".steps").evaluate("steps => steps.getBoundingClientRect().bottom")
        page.screenshot(path=path, full_page=True, clip={"x": 0, "y": 0, "width": 1240, "height": bottom + 10})


def incident_report(path: Path) -> None:
    """Explain six weeks of logs, and save the HTML report down to the first steps of the timeline."""
    with tempfile.TemporaryDirectory() as folder, browser_page() as page:
        sample_logs.write(Path(folder))
        subprocess.check_output([HVC, "explain", ".", "--html", "report.html"], cwd=folder)
        page.set_viewport_size({"width": 1060, "height": 800})
        page.goto(Path(folder, "report.html").as_uri())
        bottom = page.locator("#log1-step3").evaluate("step => step.getBoundingClientRect().bottom")
        page.screenshot(path=path, full_page=True, clip={"x": 0, "y": 0, "width": 1060, "height": bottom})


def main() -> None:
    IMAGES.mkdir(exist_ok=True)
    (IMAGES / "demo.svg").write_text(animate(record_demo()), encoding="utf-8")
    screenshot(IMAGES / "console.png")
    assessment(IMAGES / "assess.png")
    incident_report(IMAGES / "explain.png")
    isolated_host(IMAGES / "overview.png", IMAGES / "timeline.png")
    chaos_report(IMAGES / "chaos.png")


if __name__ == "__main__":
    main()
