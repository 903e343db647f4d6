"""The pages in a real browser: a host is killed with the mouse, and the page says why its VM is where it is."""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest
from playwright.sync_api import Page, TimeoutError, expect

from analysis.study.situation import Setup, Situation
from tests.frontends.console.conftest import SOON_MS, Console, needs_browser
from tests.frontends.console.prometheus import until

ROOT = Path(__file__).parents[3]
LOST_MS = 5_000
"""What a click leads to is there by then, unless the click was lost."""

pytestmark = needs_browser


def test_a_host_is_killed_with_the_mouse_and_the_page_says_why_its_vm_moved(console: Console, page: Page) -> None:
    """What must hold, 1: a newcomer opens the page, kills a host, and reads why D1 is where it is."""
    console.healthy()
    page.goto(console.address)
    vm = page.get_by_role("button", name=re.compile("D1 Online"))
    hosts = page.locator(".host")
    host = hosts.filter(has=vm)
    name = host.locator(".thing").inner_text()
    host.get_by_role("button", name=name).click()
    page.get_by_role("button", name="Kill", exact=True).click()
    expect(page.get_by_text(re.compile(f"{name} killed"))).to_be_visible()
    other = hosts.filter(has_not_text=name).filter(has=vm)
    expect(other).to_have_count(1, timeout=SOON_MS)
    vm.click()
    expect(
        page.get_by_text(re.compile(f"failed over from {name} to HyperV-. because {name} was removed"))
    ).to_be_visible(timeout=SOON_MS)
    expect(page.locator(".clock")).to_contain_text(
        re.compile("detection.*decision.*reservation.*start.*client", re.DOTALL)
    )
    page.get_by_role("button", name=name).first.click()
    page.get_by_role("button", name="Start", exact=True).click()
    expect(page.get_by_text(f"{name} started")).to_be_visible()


def test_a_wire_is_cut_and_healed_with_the_mouse(console: Console, page: Page) -> None:
    """B1: a cut cable is cut."""
    console.healthy()
    page.goto(console.address)
    page.get_by_role("button", name="HyperV-3").first.click()
    page.get_by_role("button", name="Cut heartbeat network A").click()
    expect(page.get_by_text("these wires do not work: bus:A")).to_be_visible()
    expect(page.locator(".wire.heartbeat.cut")).to_have_count(1)
    page.get_by_role("button", name="Heal all wires").click()
    expect(page.locator(".wire.heartbeat.cut")).to_have_count(0, timeout=SOON_MS)


def test_the_timeline_goes_back_to_any_fact_and_explains_a_vm_as_it_was_then(console: Console, page: Page) -> None:
    """B2: drag back, step fact by fact, and go along the chain behind a placement."""
    console.healthy()
    before = page.context.request.get(f"{console.address}api/v1/groups").json()[0]
    assert console.hvc("move", "D1").returncode == 0
    page.goto(f"{console.address}timeline")
    then = page.locator(".host").filter(has=page.get_by_role("button", name=re.compile("D1 Online")))
    expect(then).not_to_contain_text(before["owner"])
    page.get_by_role("button", name=re.compile("D1 Online")).click()
    expect(page.get_by_text(re.compile(r"was moved from \S+ to \S+ as planned"))).to_be_visible()
    began = page.get_by_role("status").filter(has_text="a planned move began")

    def led_there() -> bool:
        """The steps are drawn anew whenever the lab is looked at, and a click on one that was there before is lost."""
        page.get_by_role("button", name=re.compile(", cause: ")).first.click()
        with suppress(TimeoutError):
            began.wait_for(timeout=LOST_MS)
        return began.is_visible()

    until(led_there, SOON_MS / 1000, "the instant of the cause")
    expect(then).to_contain_text(before["owner"])
    page.get_by_role("button", name="Step on").click()
    expect(began).to_have_count(0)
    page.get_by_role("button", name="Now").click()
    expect(then).not_to_contain_text(before["owner"])


def test_the_quorum_calculator_needs_no_lab_and_its_address_holds_everything(console: Console, page: Page) -> None:
    """B4: click nodes away, read who lives and why; a link holds the situation."""
    page.goto(f"{console.address}quorum?at=4-none-ws2008r2")
    expect(page.get_by_text("4 of 4 votes available, 3 needed")).to_be_visible()
    page.get_by_role("button", name="Node 1: up, leads").click()
    expect(page.get_by_role("heading", name=re.compile("The cluster runs: 3 of 4"))).to_be_visible()
    page.get_by_role("button", name="Node 2: up").click()
    expect(page.get_by_role("heading", name=re.compile("The cluster is stopped: 2 of 4"))).to_be_visible(
        timeout=SOON_MS
    )
    expect(page).to_have_url(re.compile(r"\?at=4-none-ws2008r2_1_2$"))
    page.reload()
    expect(page.get_by_role("heading", name=re.compile("The cluster is stopped"))).to_be_visible()
    page.get_by_role("button", name="Undo").click()
    expect(page.get_by_role("heading", name=re.compile("The cluster runs"))).to_be_visible()
    for node in (3, 4):
        page.get_by_role("checkbox", name="mark").nth(node - 1).click()
    page.get_by_role("button", name="Lose the marked at once").click()
    expect(page.get_by_text("Node 3 and node 4 are lost simultaneously.")).to_be_visible()


def test_branches_of_a_running_lab_are_laid_side_by_side(console: Console, page: Page) -> None:
    """What if: three branches are there at once; another one is asked for, and the slider goes back in all of them."""
    console.healthy()
    page.goto(f"{console.address}what-if")
    cards = page.locator(".branches > section")
    expect(cards).to_have_count(3)
    expect(cards.locator(".topology")).to_have_count(3)
    expect(cards.nth(0)).to_contain_text("No VM was away.")
    expect(cards.nth(1)).to_contain_text(re.compile("D1: away for .* now on HyperV-"))
    page.get_by_label("Version").click()
    page.get_by_role("option", name="Windows Server 2012", exact=True).click()
    page.get_by_role("button", name="Play it").click()
    expect(cards.locator(".topology")).to_have_count(4)
    last = cards.nth(3)
    expect(last).to_contain_text("as Windows Server 2012")
    expect(last.locator(".host.dead")).not_to_contain_text("D1")
    page.locator(".q-slider").click(position={"x": 1, "y": 10})
    expect(last.locator(".host.dead")).to_contain_text("D1")
    last.get_by_role("button", name=re.compile("Remove")).click()
    expect(cards).to_have_count(3)


@contextmanager
def opened(page: Page, folder: Path, *arguments: str) -> Iterator[None]:
    """A page on what a command shows in the browser until it is interrupted."""
    command = [sys.executable, "-m", "hvcluster", *arguments]
    process = subprocess.Popen(command, cwd=folder, stdout=subprocess.PIPE, text=True)
    try:
        assert process.stdout is not None
        address = next(found[0] for line in process.stdout if (found := re.search(r"http://\S+/", line)))
        page.goto(address)
        yield
        page.goto("about:blank")
    finally:
        process.terminate()
        assert process.wait(20) is not None


def test_a_history_of_the_simulator_is_opened(tmp_path: Path, page: Page) -> None:
    """Timeline: `hvc sim run S --console` shows it step by step, and branches begin at any instant of it."""
    with opened(page, tmp_path, "sim", "run", "--console", str(ROOT / "examples" / "scenarios" / "node-killed.toml")):
        expect(page.get_by_role("link", name="Live")).to_have_count(0)
        expect(page.locator(".host")).to_have_count(3)
        page.get_by_role("button", name=re.compile("D1 Online")).click()
        page.get_by_role("button", name=re.compile("detection:")).first.click()
        page.get_by_role("button", name="What if, from here?").click()
        expect(page.get_by_text(re.compile(r"Branches begin \d+\.\d+ s after"))).to_be_visible()
        expect(page.locator(".branches .topology")).to_have_count(3)


def test_a_real_clusters_log_is_opened(tmp_path: Path, page: Page) -> None:
    """`hvc explain --console`: the cause stands beside the timeline, its proof leads there, and what if?"""
    log = ROOT / "tests" / "analysis" / "explain" / "logs" / "owner-dies-disks-taken.log"
    with opened(page, tmp_path, "explain", "--console", str(log)):
        dead = page.locator(".host").filter(has_text="HV-12")
        expect(page.locator(".host").filter(has_text="HV-11")).to_contain_text("Billing")
        expect(page.get_by_role("heading", name=re.compile("HV-12 stopped responding"))).to_be_visible()
        page.get_by_role("button", name=re.compile("Lost connection to node")).first.click()
        expect(dead).to_contain_text("Billing")
        page.get_by_role("button", name="What if, from here?").click()
        expect(page.get_by_text("with the nodes and groups that the logs name")).to_be_visible()
        expect(page.locator(".branches .topology")).to_have_count(3)


def test_the_quorum_calculator_is_saved_as_one_page(console: Console, page: Page, tmp_path: Path) -> None:
    """Quorum calculator: a teacher puts it on any web server; it needs no other file, and says the same."""
    page.goto(f"{console.address}quorum?at=3-disk-ws2022")
    with page.expect_download() as download:
        page.get_by_role("button", name="Save as a page").click()
    file = tmp_path / download.value.suggested_filename
    download.value.save_as(file)
    page.goto(file.as_uri())
    situation = Situation(Setup(3, "disk", "ws2022"))
    expect(page.get_by_text(situation.smallest_loss())).to_be_visible()
    for step, name in (("3", "Node 3: up"), ("w", "Witness: there"), ("-3", "Node 3: down")):
        page.get_by_role("button", name=name).click()
        situation.play(step)
        expect(page.get_by_role("heading", name=situation.verdict())).to_be_visible()
    page.get_by_label("mark").nth(0).check()
    page.get_by_label("mark").nth(1).check()
    page.get_by_role("button", name="Cut the marked off").click()
    situation.play("|1+2")
    expect(page.get_by_role("heading", name=situation.verdict())).to_be_visible()
    page.reload()
    expect(page.get_by_role("heading", name=situation.verdict())).to_be_visible()


def press(page: Page, label: str, answer: str) -> None:
    """Click a button, and wait until the page says that its action has ended so. A healthy lab is no sign of that: it
    is healthy as well before the console has heard of the click.
    """
    page.get_by_role("button", name=label, exact=True).click()
    said = page.locator(".side").get_by_role("status")
    expect(said).to_contain_text(answer)
    expect(said.locator("p")).to_have_class("good")


def test_every_button_of_a_host_and_of_a_vm_takes_effect(console: Console, page: Page) -> None:
    """What must hold, 1: most can be clicked only once the one before has changed what is drawn. A host that was cut
    off from all others can be healed, though nobody on its side knows of the cut any more.
    """
    console.healthy()
    page.goto(console.address)
    vm = page.get_by_role("button", name=re.compile("^D1"))
    idle = page.locator(".host").filter(has_not=vm).first
    idle.locator(".host-name").click()
    press(page, "Freeze", "frozen")
    press(page, "Thaw", "thawed")
    for label in ("Cut heartbeat network A", "Cut from all nodes", "Cut from the array"):
        press(page, label, "cut from")
        press(page, "Heal all wires", "healed")
    console.healthy()
    press(page, "Drain", "is drained and paused")
    press(page, "Resume", "is resumed")
    press(page, "Stop politely", "stopped")
    press(page, "Start", "started")
    console.healthy()
    vm.click()
    press(page, "Take offline", "is offline")
    press(page, "Bring online", "D1 is online")
    here = page.get_by_text(re.compile(r"^D1 is online on HyperV-\d, fencing token \d+\.$"))
    expect(here).to_be_visible()
    owner = page.locator(".host").filter(has=vm).locator(".thing").first.inner_text()
    target = next(name for name in ("HyperV-1", "HyperV-2") if name != owner)
    press(page, f"To {target}", f"D1 is online on {target}")
    expect(here).to_contain_text(target)
    for label in ("Crash its application", "Crash it", "Hang it"):
        before = here.inner_text()
        page.get_by_role("button", name=label, exact=True).click()
        expect(here).not_to_have_text(before)
        console.healthy()


@pytest.mark.parametrize("thing", ["Heartbeat network A", "SAN array"])
def test_every_button_of_a_bus_and_of_the_array_takes_effect(console: Console, page: Page, thing: str) -> None:
    """Each button is there only once the one before has changed how the process lives."""
    console.healthy()
    page.goto(console.address)
    page.get_by_role("button", name=re.compile(f"^{thing}")).click()
    for label in ("Freeze", "Thaw", "Kill", "Start"):
        page.get_by_role("button", name=label, exact=True).click()
    expect(page.get_by_role("button", name="Kill", exact=True)).to_be_visible()
    console.healthy()
