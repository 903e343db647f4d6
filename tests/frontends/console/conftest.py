"""Fixtures for the API and page tests: a lab with its console, and a browser."""

import contextlib
import re
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import IO

import pytest
from playwright.sync_api import Browser, Page, expect, sync_playwright

from model.errors import Exit
from tests.programs import CHROMIUM
from tests.support.hvc import Hvc
from tests.support.lab import LAB
from tests.support.timing import patient
from tools.page_checks import log_in

QUIET = (
    "--disable-gpu",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
)
"""Keeps Chromium from contacting anything but the console."""
SOON_MS = 60_000


@dataclass(frozen=True, slots=True)
class Console:
    """A running console, with the `hvc` runner for its lab. `link` is the owner's login link."""

    link: str
    hvc: Hvc
    process: subprocess.Popen[str]

    @property
    def address(self) -> str:
        """The URL of the first page."""
        return self.link.partition("login#")[0]

    @property
    def headers(self) -> dict[str, str]:
        """The headers with which a request acts as the owner."""
        return {"Authorization": f"Bearer {self.link.partition('#')[2]}"}

    def healthy(self) -> None:
        """Start any dead node and wait until the lab is healthy."""
        for name in ("HyperV-1", "HyperV-2", "HyperV-3"):
            self.hvc("start", name)
        done = self.hvc("status", "--wait", "60")
        assert done.returncode == Exit.OK, done.stderr


def stop_console(process: subprocess.Popen[str]) -> int:
    """Stop a console and return its exit status."""
    process.terminate()
    return process.wait(120)


def start_console(hvc: Hvc, *options: str, stderr: IO[str] | None = None) -> subprocess.Popen[str]:
    """Start `hvc console` on a free port, in a session of its own like a lab's processes."""
    command = [sys.executable, "-m", "hvcluster", "console", "--port", "0", *options]
    return subprocess.Popen(
        command,
        cwd=hvc.folder,
        env=hvc.environment,
        stdout=subprocess.PIPE,
        stderr=stderr,
        text=True,
        start_new_session=True,
    )


def link_of(process: subprocess.Popen[str]) -> str:
    """Read the next login link that a console prints: first the owner's, then the read-only one."""
    assert process.stdout is not None
    return next(found[0] for line in process.stdout if (found := re.search(r"\S+/login#\w+", line)))


@pytest.fixture(scope="package")
def console(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Console]:
    """A lab with its console, shared by all tests."""
    with lab_with_console(tmp_path_factory.mktemp("console")) as running:
        yield running


@contextlib.contextmanager
def lab_with_console(folder: Path) -> Iterator[Console]:
    """Run a lab with three hosts and one VM, and its console."""
    hvc = Hvc(folder)
    (folder / "lab.toml").write_text(patient(LAB.format(name="SHOWN")))
    done = hvc("up")
    assert done.returncode == Exit.OK, done.stderr
    process = start_console(hvc)
    try:
        yield Console(link_of(process), hvc, process)
    finally:
        stop_console(process)
        hvc("down", "--purge")


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    """Headless Chromium. Module-scoped, because Playwright keeps an event loop running."""
    expect.set_options(timeout=SOON_MS)
    with sync_playwright() as playwright:
        chromium = playwright.chromium.launch(executable_path=CHROMIUM, args=QUIET)
        yield chromium
        chromium.close()


@pytest.fixture
def page(browser: Browser, request: pytest.FixtureRequest) -> Iterator[Page]:
    """A blank page, logged in to `console` if the test uses it. Any JavaScript error fails the test."""
    errors: list[str] = []
    opened = browser.new_page(viewport={"width": 1280, "height": 900})
    opened.on("pageerror", lambda error: errors.append(str(error)))
    opened.on("console", lambda message: errors.append(message.text) if message.type == "error" else None)
    opened.set_default_timeout(SOON_MS)
    if "console" in request.fixturenames:
        log_in(opened, request.getfixturevalue("console").link)
    yield opened
    opened.close()
    assert errors == []
