"""The overview, the tables and the frame in a real browser."""

import re
from typing import Any

import pytest
from playwright.sync_api import Browser, Page, expect

from tests.frontends.console.conftest import SOON_MS, Console
from tools.page_checks import NARROW, accessibility_problems, layout_problems, page_problems, resize

pytestmark = [pytest.mark.system, pytest.mark.needs("chromium")]

WATCH_MOVES = """() => {
  const animate = Element.prototype.animate;
  Element.prototype.animate = function (frames, options) {
    if (this.dataset.vm) window.moved = [this.dataset.vm, frames[0].transform];
    return animate.call(this, frames, options);
  };
}"""


def api(page: Page, console: Console, path: str) -> Any:
    """Return the reply to a GET request of the API."""
    return page.context.request.get(f"{console.address}api/v1/{path}").json()


@pytest.mark.smoke
def test_killing_a_host_shows_the_health_the_move_its_reason_and_the_remedy(console: Console, page: Page) -> None:
    """The state in the header is that of `hvc status --check`."""
    console.healthy()
    page.goto(console.address)
    health = page.locator(".heading .pill")
    expect(health).to_have_text("Healthy")
    page.evaluate(WATCH_MOVES)
    vm = page.get_by_role("button", name=re.compile("D1 Online"))
    hosts = page.locator(".host")
    host = hosts.filter(has=vm)
    name = host.locator(".label").inner_text()
    host.get_by_role("button", name=name).click()
    expect(page.locator(".impossible")).to_contain_text("It is not dead.")
    expect(page.get_by_role("button", name="Start", exact=True)).to_be_hidden()
    page.get_by_role("button", name="Kill", exact=True).click()
    expect(page.get_by_text(re.compile(f"{name} killed"))).to_be_visible()
    expect(hosts.filter(has_not_text=name).filter(has=vm)).to_have_count(1)
    expect(health).to_have_text("Degraded")
    assert "is degraded" in console.hvc("status", "--check").stdout
    expect(page.get_by_role("link", name="Nodes up")).to_contain_text("2 of 3")
    expect(page.get_by_role("link", name="Failover of D1")).to_be_visible()
    expect(page.locator(".slot").filter(has_text=name).locator(".stub.off")).to_have_count(3)
    expect(page.locator(".command button:visible")).to_have_text(["Start"])
    expect(page.locator(".vm.moved")).to_have_text("D1")
    moved, start = page.evaluate("window.moved")
    assert moved == "D1"
    assert not start.startswith("translate(0px")
    vm.click()
    expect(
        page.get_by_text(re.compile(f"failed over from {name} to HyperV-. because {name} was removed"))
    ).to_be_visible()
    expect(page.locator(".lun.lit")).to_contain_text("LUN 2")
    assert page_problems(page) == []
    page.locator(".banner").get_by_role("button", name=f"Start {name}").click()
    expect(health).to_have_text("Healthy")


def test_overview_shows_its_figures_before_any_script_has_loaded(console: Console, browser: Browser) -> None:
    """Scripts are disabled, so the page stays as it is at its first paint."""
    with browser.new_page(java_script_enabled=False, extra_http_headers=console.headers) as page:
        page.goto(console.address)
        expect(page.get_by_role("heading", name="SHOWN")).to_be_visible()
        expect(page.get_by_role("link", name="Nodes up")).to_contain_text("of 3")


@pytest.mark.parametrize(
    ("path", "listing"),
    [("vms", "groups"), ("nodes", "nodes"), ("storage", "disks"), ("networks", "networks")],
)
def test_table_has_the_rows_of_the_api_and_is_readable(console: Console, page: Page, path: str, listing: str) -> None:
    """The page is checked with a row selected, so that its actions are checked too."""
    total = len(api(page, console, listing))
    page.goto(console.address + path)
    expect(page.locator(".count")).to_have_text(f"Showing {total} of {total}")
    expect(page.locator("tbody tr")).to_have_count(total)
    page.locator("tbody").get_by_role("checkbox").first.click()
    expect(page.locator(".selection")).to_contain_text("of 1)")
    assert page_problems(page) == []


def test_table_searches_sorts_and_acts_on_selected_rows(console: Console, page: Page) -> None:
    """An action reports its error as well as its success, and `Repair all` undoes the faults."""
    console.healthy()
    page.goto(f"{console.address}nodes/hyperv-2")
    expect(page.get_by_role("heading", name="HyperV-2")).to_be_visible()
    page.get_by_role("button", name="Close").click()
    expect(page).to_have_url(f"{console.address}nodes")
    names = page.locator("tbody a")
    for _ in ("ascending", "descending"):
        page.get_by_role("columnheader", name="Name").click()
    expect(names).to_have_text(["HyperV-3", "HyperV-2", "HyperV-1"])
    page.get_by_role("checkbox", name="Select all").click()
    expect(page.get_by_role("button", name="Start (0 of 3)")).to_be_disabled()
    page.get_by_role("searchbox").fill("hyperv-3")
    expect(page.locator(".count")).to_have_text("Showing 1 of 3")
    page.get_by_role("button", name="Kill (1 of 1)").click()
    expect(page.get_by_text("HyperV-3 killed")).to_be_visible()
    names.click()
    expect(page).to_have_url(f"{console.address}nodes/HyperV-3")
    page.get_by_role("button", name="Repair all").click()
    expect(page.get_by_text("HyperV-3 started", exact=True)).to_be_visible()
    page.goto(f"{console.address}nodes/missing")
    expect(page.get_by_text("SHOWN has nothing named missing")).to_be_visible()


def test_events_show_the_time_of_day_and_have_urls(console: Console, page: Page) -> None:
    """The choice of the theme survives a change of page."""
    page.goto(f"{console.address}events")
    time = page.locator("tbody a").first
    expect(time).to_have_text(re.compile(r"^\d\d:\d\d:\d\d$"))
    assert page_problems(page) == []
    resize(page, NARROW)
    page.get_by_role("button", name="Pages").click()
    page.get_by_role("button", name="Dark").click()
    expect(page.locator("body")).to_have_class(re.compile("body--dark"))
    page.reload()
    expect(page.locator("body")).to_have_class(re.compile("body--dark"))
    page.goto(console.address.rstrip("/") + (time.get_attribute("href") or ""))
    expect(page.get_by_role("heading", name="Reported by")).to_be_visible()
    expect(page.locator(".details")).to_contain_text(" UTC")


def test_search_and_fault_menu_reach_an_item(console: Console, page: Page) -> None:
    """The menu shows the `hvc` command of each fault."""
    console.healthy()
    page.goto(console.address)
    expect(page.locator(".host")).to_have_count(3)
    page.get_by_role("button", name="Inject fault").click()
    page.get_by_role("menuitem").filter(has_text="hvc kill bus-B").click()
    expect(page.locator(".banner")).to_contain_text("Cluster Network B is dead.")
    page.keyboard.press("/")
    page.get_by_label("Find a VM").fill("network b")
    page.get_by_role("option", name="Cluster Network B").click()
    expect(page).to_have_url(f"{console.address}networks/bus-B")
    press(page, "Start", "bus-B started")


def test_page_checks_find_the_faults_that_they_look_for(page: Page) -> None:
    """Each element has one fault."""
    page.set_content(
        """<p>under<span style="margin-left: -20px">over</span></p>
        <p style="width: 30px; overflow: hidden; white-space: nowrap">too long for its box</p>
        <p style="width: 2000px">wide</p><button></button>"""
    )
    assert layout_problems(page) == [
        "the page scrolls sideways to 2008 px",
        '"too long for its box" is cut off at the side',
        '"under" overlaps "over"',
    ]
    assert any(problem.startswith("button-name") for problem in accessibility_problems(page))


def test_cut_and_healed_link_is_drawn(console: Console, page: Page) -> None:
    console.healthy()
    page.goto(console.address)
    page.get_by_role("button", name="HyperV-3").first.click()
    page.get_by_role("button", name="Cut network A").click()
    expect(page.locator(".details")).to_contain_text("links down: Cluster Network A")
    expect(page.locator(".stub.cut")).to_have_count(1)
    page.get_by_role("button", name="Heal the links of HyperV-3").click()
    expect(page.locator(".stub.cut")).to_have_count(0, timeout=SOON_MS)


def test_forcing_quorum_needs_confirmation(console: Console, page: Page) -> None:
    """Cancel leaves the node dead, so it can still be started in the normal way."""
    console.healthy()
    page.goto(f"{console.address}nodes/HyperV-1")
    for name in ("HyperV-1", "HyperV-2", "HyperV-3"):
        console.hvc("kill", name)
    page.get_by_role("button", name="Force quorum").click()
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("hvc start HyperV-1 --force-quorum")
    dialog.get_by_role("button", name="Cancel").click()
    expect(dialog).to_have_count(0)
    press(page, "Start", "HyperV-1 started")
    console.healthy()


def press(page: Page, label: str, result: str) -> None:
    """Click a button and wait for its result. A healthy lab proves nothing: it is also healthy before the click
    arrives.
    """
    page.get_by_role("button", name=label, exact=True).click()
    status = page.locator(".details").get_by_role("status")
    expect(status).to_contain_text(result)
    expect(status.locator("p")).to_have_class("good")


def test_all_host_and_vm_buttons_take_effect(console: Console, page: Page) -> None:
    """Most buttons are enabled only after the previous one took effect. A partitioned host must still be healable."""
    console.healthy()
    page.goto(console.address)
    vm = page.get_by_role("button", name=re.compile("^D1"))
    idle = page.locator(".host").filter(has_not=vm).first
    idle.locator(".host-name").click()
    press(page, "Freeze", "frozen")
    press(page, "Thaw", "thawed")
    for label in ("Cut network A", "Cut from all nodes", "Cut from the array"):
        press(page, label, "cut from")
        press(page, "Heal all links", "healed")
    console.healthy()
    press(page, "Drain", "is drained and paused")
    press(page, "Resume", "is resumed")
    press(page, "Stop gracefully", "stopped")
    press(page, "Start", "started")
    console.healthy()
    vm.click()
    press(page, "Take offline", "is offline")
    press(page, "Bring online", "D1 is online")
    here = page.get_by_text(re.compile(r"^D1 is online on HyperV-\d, fencing token \d+\.$"))
    expect(here).to_be_visible()
    owner = page.locator(".host").filter(has=vm).locator(".label").first.inner_text()
    target = next(name for name in ("HyperV-1", "HyperV-2") if name != owner)
    page.get_by_label("Move to").click()
    page.get_by_role("option", name=target).click()
    expect(page.locator(".command").first).to_contain_text(f"hvc move D1 --to {target}")
    press(page, "Move", f"D1 is online on {target}")
    expect(here).to_contain_text(target)
    for label in ("Crash application", "Crash VM", "Hang VM"):
        before = here.inner_text()
        page.get_by_role("button", name=label, exact=True).click()
        expect(page.locator(".details p").first).not_to_have_text(before)
        console.healthy()


@pytest.mark.parametrize("thing", ["Cluster Network A", "SAN array"])
def test_all_network_and_array_buttons_take_effect(console: Console, page: Page, thing: str) -> None:
    """Each button is enabled only after the previous one changed the process state."""
    console.healthy()
    page.goto(console.address)
    page.get_by_role("button", name=re.compile(f"^{thing}")).click()
    for label in ("Freeze", "Thaw", "Kill", "Start"):
        page.get_by_role("button", name=label, exact=True).click()
    expect(page.get_by_role("button", name="Kill", exact=True)).to_be_visible()
    console.healthy()
