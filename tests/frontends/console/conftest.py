"""A lab with its console, and a browser: what all tests of pages and of the API share."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, expect, sync_playwright

from orchestrator.errors import Exit
from tests.frontends.cli.test_cli import Hvc
from tests.orchestrator.test_lab_end_to_end import LAB

CHROMIUM = next((name for name in ("chromium", "chromium-browser", "google-chrome") if shutil.which(name)), None)
QUIET = (
    "--disable-gpu",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
)
"""It asks nobody but the console."""
SOON_MS = 60_000

needs_browser = pytest.mark.skipif(CHROMIUM is None, reason="no Chromium is installed")


@dataclass(frozen=True, slots=True)
class Console:
    """A running console: its address, the command for its lab, and its process."""

    address: str
    hvc: Hvc
    process: subprocess.Popen[str]

    def healthy(self) -> None:
        """Every process runs, and the lab is well."""
        for name in ("HyperV-1", "HyperV-2", "HyperV-3"):
            self.hvc("start", name)
        done = self.hvc("status", "--wait", "60")
        assert done.returncode == Exit.OK, done.stderr


def ended(process: subprocess.Popen[str]) -> int:
    """Ask a console to end; returns its exit status. It stands back for everything else, so this may take long."""
    process.terminate()
    return process.wait(120)


def started(hvc: Hvc, *options: str) -> subprocess.Popen[str]:
    """`hvc console` on a free port; its first line says where."""
    command = [sys.executable, "-m", "hvcluster", "console", "--port", "0", *options]
    return subprocess.Popen(command, cwd=hvc.folder, env=hvc.environment, stdout=subprocess.PIPE, text=True)


def address_of(process: subprocess.Popen[str]) -> str:
    """Where a console is that has just been started."""
    assert process.stdout is not None
    line = process.stdout.readline()
    found = re.search(r"http://\S+/", line)
    assert found is not None, line
    return found[0]


@pytest.fixture(scope="package")
def console(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Console]:
    """A lab of three hosts and one VM, with its console."""
    folder: Path = tmp_path_factory.mktemp("console")
    hvc = Hvc(folder)
    (folder / "lab.toml").write_text(LAB.format(name="SHOWN"))
    done = hvc("up")
    assert done.returncode == Exit.OK, done.stderr
    process = started(hvc)
    try:
        yield Console(address_of(process), hvc, process)
    finally:
        ended(process)
        hvc("down", "--purge")


STANDS_BACK = """#!/bin/sh
read -r _ _ _ _ _ session _ </proc/$$/stat
[ "$session" != $$ ] || echo 10 >/proc/$$/autogroup
exec nice -n 10 "{}" "$@"
"""
"""Linux weighs sessions: the browser's own one stands back as a whole."""


@pytest.fixture(scope="module")
def browser(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Browser]:
    """Debian's Chromium, without a window. It takes what the lab leaves of the processors, and ends with these tests:
    as long as it is there, this process has an event loop.
    """
    program = tmp_path_factory.mktemp("browser") / "chromium"
    program.write_text(STANDS_BACK.format(shutil.which(CHROMIUM or "")))
    program.chmod(0o700)
    expect.set_options(timeout=SOON_MS)
    with sync_playwright() as playwright:
        started = playwright.chromium.launch(executable_path=program, args=QUIET)
        yield started
        started.close()


@pytest.fixture
def page(browser: Browser) -> Iterator[Page]:
    """An empty page; an error in it fails the test."""
    errors: list[str] = []
    opened = browser.new_page(viewport={"width": 1280, "height": 900})
    opened.on("pageerror", lambda error: errors.append(str(error)))
    opened.on("console", lambda message: errors.append(message.text) if message.type == "error" else None)
    opened.set_default_timeout(SOON_MS)
    yield opened
    opened.close()
    assert errors == []
