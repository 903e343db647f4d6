"""The console's pages in a real browser."""

import json
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from tests.frontends.console.conftest import SOON_MS, Console, link_of
from tools.page_checks import log_in, page_problems

ROOT = Path(__file__).parents[3]

pytestmark = [pytest.mark.system, pytest.mark.needs("chromium")]


def test_timeline_jumps_to_explanation_steps_and_back_to_now(console: Console, page: Page) -> None:
    console.healthy()
    before = page.context.request.get(f"{console.address}api/v1/groups").json()[0]
    assert console.hvc("move", "D1").returncode == 0
    after = page.context.request.get(f"{console.address}api/v1/groups").json()[0]
    page.goto(f"{console.address}timeline?vm=D1")
    expect(page.locator(".row-names li").filter(has_text="D1")).to_contain_text(re.compile(f"on {after['owner']}$"))
    page.get_by_role("button", name="Now").click()
    host = page.locator(".host").filter(has=page.get_by_role("button", name=re.compile("D1 Online")))
    expect(host).to_contain_text(after["owner"])
    assert after["owner"] != before["owner"]
    page.get_by_text("Recorded steps").click()
    chosen = page.locator(".hosts-compared tr").filter(has_text="chosen").locator("th").inner_text()
    page.locator(".jumps button").first.click()
    expect(page.locator(".host").filter(has_text="D1").locator(".label")).not_to_have_text(chosen)


def test_quorum_calculator_keeps_its_state_in_the_url(console: Console, page: Page) -> None:
    page.goto(f"{console.address}quorum?at=4-none-ws2008r2")
    expect(page.get_by_text("4 of 4 votes available, 3 needed")).to_be_visible()
    page.get_by_role("button", name="Node 1 up, leader").click()
    expect(page.get_by_role("heading", name=re.compile("The cluster runs: 3 of 4"))).to_be_visible()
    page.get_by_role("button", name="Node 2 up").click()
    expect(page.get_by_role("heading", name=re.compile("The cluster is stopped: 2 of 4"))).to_be_visible(
        timeout=SOON_MS
    )
    expect(page).to_have_url(re.compile(r"\?at=4-none-ws2008r2_1_2$"))
    page.reload()
    expect(page.get_by_role("heading", name=re.compile("The cluster is stopped"))).to_be_visible()
    page.get_by_role("button", name="Undo").click()
    expect(page.get_by_role("heading", name=re.compile("The cluster runs"))).to_be_visible()
    for node in (3, 4):
        page.get_by_role("checkbox", name=f"select Node {node}").click()
    page.get_by_role("button", name="Fail selected nodes").click()
    expect(page.get_by_text("Node 3 and node 4 are lost simultaneously.")).to_be_visible()


def choose(page: Page, label: str, option: str) -> None:
    page.get_by_label(label, exact=True).click()
    page.get_by_role("option", name=option, exact=True).click()
    expect(page.get_by_role("listbox")).to_have_count(0)


def test_what_if_predicts_a_failure_and_a_pair(console: Console, page: Page) -> None:
    console.healthy()
    page.goto(f"{console.address}what-if")
    cards = page.locator(".predictions > section")
    expect(cards.first).to_contain_text("Survives")
    expect(cards.first.get_by_role("row", name=re.compile("D1 Restarted HyperV-. → HyperV-"))).to_be_visible()
    choose(page, "Failure", "Host HyperV-1")
    choose(page, "Second failure", "Host HyperV-2")
    choose(page, "Witness", "None")
    page.get_by_role("button", name="Simulate").click()
    pair = page.get_by_role("region", name="Host HyperV-1 and host HyperV-2, without a witness")
    expect(pair).to_contain_text("Fails")
    expect(pair.get_by_role("row", name=re.compile(r"D1 Down \(no quorum\)"))).to_be_visible()
    assert page_problems(page) == []
    pair.get_by_role("button", name="Remove").click()
    expect(cards).to_have_count(1)


def test_what_if_opens_from_a_nodes_details_and_labels_its_durations(console: Console, page: Page) -> None:
    console.healthy()
    owner = page.context.request.get(f"{console.address}api/v1/groups").json()[0]["owner"]
    page.goto(f"{console.address}nodes/{owner}")
    page.get_by_role("link", name="What if it fails?").click()
    expect(page).to_have_url(f"{console.address}what-if")
    card = page.locator(".predictions > section").first
    expect(card.get_by_role("heading")).to_contain_text(f"Host {owner}")
    expect(card.get_by_role("columnheader", name="Downtime on Windows")).to_be_visible()
    card.get_by_role("button", name="Remove").click()


def test_assess_shows_the_report_and_replays_a_row(console: Console, page: Page) -> None:
    console.healthy()
    page.goto(f"{console.address}assess")
    expect(page.get_by_role("progressbar")).to_be_visible()
    expect(page.get_by_role("row", name=re.compile("Storage array.*Fails"))).to_be_visible()
    expect(page.get_by_role("region", name="Remaining risks")).to_contain_text("array SAN")
    failures = json.loads(console.hvc("assess", "--json", "--no-advice").stdout)["failures"]
    headline = page.get_by_role("heading", name=re.compile(f"Survives (all )?{sum(e['survives'] for e in failures)} "))
    expect(page.get_by_role("region", name="Expected downtime per year")).to_contain_text("The average VM is down")
    expect(page.get_by_role("region", name="Headroom")).to_contain_text("1 failed host")
    expect(headline).to_be_visible()
    page.get_by_role("button", name="Details: Storage array").click()
    expect(page.get_by_text("Down (no storage): D1.")).to_be_visible()
    assert page_problems(page) == []
    page.get_by_role("button", name="Replay: Storage array").click()
    expect(page.get_by_text("Simulation: array SAN")).to_be_visible()
    expect(page.locator(".heading")).to_contain_text(re.compile("(Degraded|Down) at the end"))
    page.go_back()
    expect(headline).to_be_visible()


@contextmanager
def opened(page: Page, folder: Path, *arguments: str) -> Iterator[None]:
    """Run a command that serves a console, and open it in `page`."""
    command = [sys.executable, "-m", "hvcluster", *arguments]
    process = subprocess.Popen(command, cwd=folder, stdout=subprocess.PIPE, text=True)
    try:
        page.goto(log_in(page, link_of(process)))
        yield
        page.goto("about:blank")
    finally:
        process.terminate()
        assert process.wait(20) is not None


def test_simulator_run_opens_with_timeline_and_branches(tmp_path: Path, page: Page) -> None:
    with opened(page, tmp_path, "sim", "run", "--console", str(ROOT / "examples" / "scenarios" / "node-killed.toml")):
        expect(page.get_by_role("link", name="Overview")).to_have_count(0)
        page.get_by_role("button", name="HyperV-1 stopped").click()
        page.get_by_text("Recorded steps").click()
        page.get_by_role("button", name=re.compile("detection:")).first.click()
        expect(page.locator(".host")).to_have_count(3)
        page.get_by_role("button", name="What if, from here?").click()
        expect(page.get_by_text("starts from the selected point of the timeline")).to_be_visible()
        expect(page.locator(".predictions")).to_contain_text("Starting state:")


def test_topology_draws_no_link_from_a_host_without_the_switch(tmp_path: Path, page: Page) -> None:
    """HyperV-2 lacks the switch until the scenario adds it, after the failure of HyperV-1."""
    scenario = ROOT / "examples" / "scenarios" / "hosts-that-differ.toml"
    with opened(page, tmp_path, "sim", "run", "--console", str(scenario)):
        links = page.locator(".stub", has_text="Production")
        page.get_by_text("Recorded steps").click()
        page.locator(".jumps button").first.click()
        expect(links).to_have_count(1)
        expect(links).to_have_attribute("title", re.compile("from HyperV-1"))
        page.get_by_role("button", name="End", exact=True).click()
        expect(links).to_have_count(2)


def test_real_cluster_log_opens_with_causes_and_branches(tmp_path: Path, page: Page) -> None:
    log = ROOT / "tests" / "analysis" / "explain" / "logs" / "owner-dies-disks-taken.log"
    with opened(page, tmp_path, "explain", "--console", str(log)):
        dead = page.locator(".host").filter(has_text="HV-12")
        page.get_by_role("button", name="End", exact=True).click()
        expect(page.locator(".host").filter(has_text="HV-11")).to_contain_text("Billing")
        expect(page.get_by_role("heading", name=re.compile("HV-12 stopped responding"))).to_be_visible()
        page.get_by_role("button", name=re.compile("Lost connection to node")).first.click()
        expect(dead).to_contain_text("Billing")
        page.get_by_role("button", name="What if, from here?").click()
        expect(page.get_by_text("starts from the selected point of the timeline")).to_be_visible()
        expect(page.locator(".predictions")).to_contain_text("Starting state:")
