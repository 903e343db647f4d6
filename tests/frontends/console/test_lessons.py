"""Lessons in a real browser: played to their end by clicking, told from what was measured, and gone without a trace."""

from __future__ import annotations

import json
import re
import signal
import time
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from frontends.console.feed.lessons import FOLDER
from orchestrator.demos.catalogue import DEMOS
from orchestrator.driver.state import marked
from tests.conftest import WHOLE, sample
from tests.frontends.cli.test_cli import Hvc
from tests.frontends.console.conftest import SOON_MS, Console, address_of, needs_browser, started

STEP_MS = 120_000
"""A step waits for VMs that boot, on a machine that may be busy."""


def labs(console: Console) -> Path:
    """Where the labs of lessons are."""
    return console.hvc.folder / "state" / "hvcluster" / FOLDER


def chosen(console: Console, page: Page, name: str) -> None:
    """Choose a lesson, and wait until its first step can be played."""
    page.goto(f"{console.address}lessons")
    page.get_by_role("button", name=re.compile(rf"{re.escape(DEMOS[name].title)}$")).click()
    expect(page.get_by_role("heading", name=DEMOS[name].title)).to_be_visible()
    expect(page.locator(".do")).to_be_enabled(timeout=STEP_MS)


def played(page: Page, title: str) -> str:
    """Play the step that waits, and return what the page then says that happened."""
    expect(page.get_by_role("heading", name=title, exact=True)).to_be_visible()
    page.locator(".do").click()
    expect(page.locator(".steps button[aria-current=step]")).to_contain_text("✓", timeout=STEP_MS)
    return page.get_by_role("log").inner_text()


def owner(console: Console, group: str) -> str:
    """Who has a group of the lesson's lab, as its own cluster says."""
    level = ("--lab", "GUESTS") if group == "Orders" else ()
    done = console.hvc("get", "group", group, "-o", "json", "--state", str(labs(console)), *level)
    return str(json.loads(done.stdout)[0]["OwnerNode"])


def checked(console: Console, lab: Path, text: str) -> int:
    """Hold what a step tells against the lab itself; returns how many of its sentences could be."""
    places = re.findall(r"([A-Z]\w+) (?:failed over to|runs in|runs on) ([\w-]+)", text)
    for group, node in places:
        assert owner(console, group) == node
    files = re.findall(r"(\S+\.vhd) \((\d+) MiB", text)
    for name, size in files:
        assert (lab / name).stat().st_size >> 20 == int(size)
    return len(places) + len(files)


@needs_browser
@pytest.mark.parametrize("name", list(DEMOS) if WHOLE else sample(["recovery", "guest-cluster"], 1))
def test_a_lesson_is_played_to_its_end_and_leaves_nothing(console: Console, page: Page, name: str) -> None:
    """The lessons: each step by a click, told from what was measured, and what was lost in a table. Whoever looks at
    another lab goes on doing so.
    """
    chosen(console, page, name)
    (lab,) = labs(console).iterdir()
    held = 0
    steps = [step.title for step in DEMOS[name].steps()]
    for title, then in zip(steps, [*steps[1:], ""], strict=True):
        held += checked(console, lab, played(page, title))
        if then:
            page.get_by_role("button", name=f"Next: {then}").click()
    assert held > 0
    expect(page.get_by_text("That was all")).to_be_visible()
    assert page.context.request.get(f"{console.address}api/v1/cluster").json()["cluster"] == "SHOWN"
    expect(page.locator(".losses tbody")).to_contain_text(re.compile(r"\d+(\.\d)? m?s"))
    expect(page.locator(".losses tbody")).not_to_contain_text("not known")
    page.get_by_role("button", name="End the lesson").click()
    expect(page.get_by_text("its lab is gone")).to_be_visible()
    assert marked(lab) == []
    assert not labs(console).exists()


@needs_browser
def test_a_lesson_ends_with_its_console_however_that_ends(tmp_path: Path, page: Page) -> None:
    """Nothing is left of a lesson whose console is killed."""
    hvc = Hvc(tmp_path)
    process = started(hvc)
    console = Console(address_of(process), hvc, process)
    chosen(console, page, "recovery")
    (lab,) = labs(console).iterdir()
    assert marked(lab)
    page.goto("about:blank")
    process.send_signal(signal.SIGKILL)
    process.wait(10)
    deadline = time.monotonic() + SOON_MS / 1000
    while marked(lab) and time.monotonic() < deadline:
        time.sleep(0.05)
    assert marked(lab) == []
