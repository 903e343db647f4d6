"""The console's clients, their strips, and the runs that it starts."""

import re
from pathlib import Path
from typing import Any

import pytest
from playwright.sync_api import Page, expect

from frontends.console.state.clients import WINDOW_S, LiveClient
from model.errors import Exit
from orchestrator.driver.driver import Addresses
from runs.verdict.records import RequestEnded, RequestOutcome
from tests.frontends.console.conftest import lab_with_console
from tools.page_checks import log_in, page_problems


def test_client_keeps_only_its_window_and_its_last_gap() -> None:
    no_lab: Any = None
    client = LiveClient("D1", no_lab, Addresses())
    for second in range(3000):
        has_failed = second < 2000 and second % 2 == 1
        outcome = RequestOutcome.FAILED if has_failed else RequestOutcome.ACKNOWLEDGED
        client.record(RequestEnded("D1", second, outcome, error="refused" if has_failed else "", at_s=second))
    assert len(client.requests) == WINDOW_S + 1
    assert [(gap.begin_s, gap.end_s) for gap in client.stats.gaps] == [(1998, 2000)]


@pytest.mark.system
@pytest.mark.needs("chromium")
def test_strip_only_reads_and_shows_the_gap_and_a_watch_checks_the_writes(tmp_path: Path, page: Page) -> None:
    with lab_with_console(tmp_path) as console:
        address = log_in(page, console.link)
        (vm,) = page.request.get(f"{address}api/v1/groups").json()
        records = page.request.get(f"http://{vm['address']}/").json()["sequence"]
        page.goto(address)
        strip = page.locator(".strip", has_text="D1")
        expect(strip).to_contain_text("Served; no gap seen")
        assert page.request.get(f"http://{vm['address']}/").json()["sequence"] == records

        check = page.locator(".write-check")
        check.get_by_role("button", name="Start a watch").click()
        expect(check).to_contain_text("Clients are writing")
        assert console.hvc("freeze", vm["owner"]).returncode == Exit.OK
        expect(strip).to_contain_text(re.compile(r"Served; (latest )?gap of up to [\d.]+ s from \d\d:\d\d:\d\d"))
        check.get_by_role("button", name="Finish").click()
        expect(check).to_contain_text(re.compile(r"Passed Check for lost writes.*read back \d+ writes from D1"))
        with page.expect_popup() as report:
            check.get_by_role("link", name="Report").click()
        expect(report.value.get_by_text(re.compile(r"From [\d:]{8} to [\d:]{8} UTC"))).to_be_visible()
        report.value.close()

        assert console.hvc("kill", "san").returncode == Exit.OK
        expect(strip).to_contain_text("Not served")
        page.goto("about:blank")


@pytest.mark.system
@pytest.mark.needs("chromium")
def test_chaos_run_shows_its_progress_and_the_verdict_of_the_api(tmp_path: Path, page: Page) -> None:
    with lab_with_console(tmp_path) as console:
        address = log_in(page, console.link)
        page.goto(f"{address}chaos")
        page.get_by_role("button", name="Start a chaos run").click()
        run = page.locator(".run").first
        expect(run.locator("pre")).to_contain_text("kill")
        expect(page.get_by_role("button", name="Start a watch")).to_be_hidden()
        page.get_by_role("button", name="Finish").click()
        run_id = str(run.get_by_role("link", name="Report").get_attribute("href")).split("/")[2]
        verdict = page.request.get(f"{address}api/v1/runs/{run_id}").json()["verdict"]
        expect(run).to_contain_text(verdict["headline"])
        expect(run.locator(".pill")).to_have_text([check["outcome"].capitalize() for check in verdict["checks"]])
        assert page_problems(page) == []
        page.goto("about:blank")
