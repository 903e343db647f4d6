"""Lessons in a real browser."""

import json
import re
import signal
import time
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from frontends.console.state.lessons import FOLDER
from orchestrator.demos.catalogue import LESSONS
from orchestrator.driver.state import marked
from tests.frontends.console.conftest import SOON_MS, Console, link_of, start_console
from tests.support.hvc import Hvc
from tools.page_checks import log_in

pytestmark = pytest.mark.system

STEP_MS = 120_000
"""A step may wait for VMs to boot on a busy machine."""


def labs(console: Console) -> Path:
    """Return the folder of the lessons' labs."""
    return console.hvc.folder / "state" / "hvcluster" / FOLDER


def open_lesson(console: Console, page: Page, name: str) -> None:
    """Start a lesson and wait until its first step is ready."""
    page.goto(f"{console.address}lessons")
    page.get_by_role("button", name=re.compile(rf"{re.escape(LESSONS[name].title)}$")).click()
    expect(page.get_by_role("heading", name=LESSONS[name].title, exact=True)).to_be_visible()
    expect(page.locator(".heading .pill")).to_have_text("Healthy", timeout=STEP_MS)
    expect(page.locator(".do")).to_be_enabled(timeout=STEP_MS)


def run_step(page: Page, title: str) -> str:
    """Run the waiting step and return its report."""
    expect(page.get_by_role("heading", name=title, exact=True)).to_be_visible()
    page.locator(".do").click()
    step, lesson = page.locator(".steps button[aria-current=step]"), page.get_by_role("region", name="Lesson")
    ended = step.filter(has_text=re.compile("[✓✗]")).or_(page.get_by_text("The lesson cannot continue"))
    expect(ended).to_be_visible(timeout=STEP_MS)
    assert "✓" in step.inner_text(), lesson.inner_text()
    return page.get_by_role("log").inner_text()


def owner(console: Console, lab: Path, group: str) -> str:
    """Return a group's owner according to the lesson's own cluster."""
    # The console's folder has a lab of its own, so a temporary lab must be named.
    cluster = f"{lab.name}/GUESTS" if group == "Orders" else lab.name
    done = console.hvc("get", "group", group, "-o", "json", "--state", str(lab.parent), "--lab", cluster)
    assert done.returncode == 0, done.stderr
    return str(json.loads(done.stdout)[0]["owner"])


def check_claims(console: Console, lab: Path, text: str) -> int:
    """Check the claims in a step's report against the lab. Return how many were checked."""
    places = re.findall(r"([A-Z]\w+) (?:failed over to|runs in|runs on) ([\w-]+)", text)
    # A step repeats a freeze until the array has rejected a write, so only the last place of a group still holds.
    for group, node in dict(places).items():
        assert owner(console, lab, group) == node
    files = re.findall(r"(\S+\.vhd) \((\d+) MiB", text)
    for name, size in files:
        assert (lab / name).stat().st_size >> 20 == int(size)
    return len(places) + len(files)


@pytest.mark.needs("chromium")
@pytest.mark.parametrize("name", LESSONS)
def test_lesson_runs_to_completion_and_removes_its_lab(console: Console, page: Page, name: str) -> None:
    """The reports match the lab, and the console's main lab is unaffected."""
    open_lesson(console, page, name)
    (lab,) = labs(console).iterdir()
    claims = 0
    steps = [step.title for step in LESSONS[name].steps()]
    for title, following in zip(steps, [*steps[1:], ""], strict=True):
        claims += check_claims(console, lab, run_step(page, title))
        if following:
            page.get_by_role("button", name=f"Next: {following}").click()
    assert claims > 0
    expect(page.get_by_text("Lesson complete")).to_be_visible()
    assert page.context.request.get(f"{console.address}api/v1/cluster").json()["cluster"] == "SHOWN"
    expect(page.locator(".losses tbody")).to_contain_text(re.compile(r"\d+(\.\d)? (m?s|min)"))
    expect(page.locator(".losses thead")).to_contain_text("Downtime")
    expect(page.locator(".losses tbody")).not_to_contain_text("not known")
    page.get_by_role("button", name="End the lesson").click()
    expect(page.get_by_text("its lab has been removed")).to_be_visible()
    assert marked(lab) == []
    assert not labs(console).exists()


@pytest.mark.needs("chromium")
def test_killing_the_console_stops_the_lesson_lab(tmp_path: Path, page: Page) -> None:
    hvc = Hvc(tmp_path)
    process = start_console(hvc)
    console = Console(link_of(process), hvc, process)
    log_in(page, console.link)
    open_lesson(console, page, "recovery")
    (lab,) = labs(console).iterdir()
    assert marked(lab)
    page.goto("about:blank")
    process.send_signal(signal.SIGKILL)
    process.wait(10)
    deadline = time.monotonic() + SOON_MS / 1000
    while marked(lab) and time.monotonic() < deadline:
        time.sleep(0.05)
    assert marked(lab) == []
