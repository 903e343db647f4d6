"""The timeline and the quorum calculator in a real browser, for a simulated cluster with two sites."""

import re
import subprocess
import sys
from collections.abc import Iterator

import pytest
from playwright.sync_api import Page, expect

from model.history.facts import FactKind
from model.lab import scenario_file
from sim.scenario.run import run
from tests.frontends.console.conftest import link_of
from tools.page_checks import NARROW, log_in, page_problems

HOSTS = {"LON-HV01": "London", "LON-HV02": "London", "MAN-HV01": "Manchester", "MAN-HV02": "Manchester"}
VMS = 30
SCENARIO = (
    'why = "A host dies."\n[lab.cluster]\nname = "SITES"\nprofile = "ws2022"\n'
    "[lab.properties]\nresiliency_default_period_ms = 20000\nauto_balancer_mode = 0\n"
    '[lab.witness]\nkind = "file-share"\nsite = "London"\n'
    + "".join(f'[[lab.node]]\nname = "{name}"\nsite = "{site}"\n' for name, site in HOSTS.items())
    + '[[lab.lun]]\nid = 1\nsize = "1 GiB"\n[[lab.volume]]\nname = "CSV01"\nlun = 1\n'
    + "".join(f'[[lab.vm]]\nname = "SQL-PROD-{n:02}"\nvolume = "CSV01"\nsize = "2 MiB"\n' for n in range(VMS))
    + '[[step]]\ndo = "kill"\ntarget = "LON-HV02"\nwait_s = 50\n'
    '[[step]]\ndo = "start"\ntarget = "LON-HV02"\nexpect = { within_s = 60, healthy = true }\n'
)

pytestmark = [pytest.mark.system, pytest.mark.needs("chromium")]


@pytest.fixture(scope="module")
def recording(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[str, set[str]]]:
    """The URL of a console that shows SCENARIO, and the VMs that changed their owner in it."""
    file = tmp_path_factory.mktemp("timeline") / "sites.toml"
    file.write_text(SCENARIO)
    command = [sys.executable, "-m", "hvcluster", "sim", "run", "--console", str(file)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            facts = run(scenario_file.parse(file.name, SCENARIO), 1).facts
            assigned = [fact for fact in facts if fact.kind is FactKind.GROUP_ASSIGNED]
            yield link_of(process), {str(fact.get("group")) for fact in assigned if fact.get("fencing_token") != 1}
        finally:
            process.terminate()


def test_every_vm_that_moved_has_a_row_and_the_others_are_counted(recording: tuple[str, set[str]], page: Page) -> None:
    link, moved = recording
    page.goto(f"{log_in(page, link)}timeline")
    page.get_by_role("button", name="Whole history").click()
    expect(page.get_by_role("heading", name="Whole history")).to_be_visible()
    rows = page.locator(".row-names button")
    assert 0 < len(moved) < VMS
    expect(rows).to_have_text(sorted(moved))
    expect(page.get_by_text(f"Hidden: {VMS - len(moved)} VMs and 3 nodes that did not change.")).to_be_visible()
    page.get_by_role("checkbox", name="Show unaffected").click()
    expect(page.get_by_text(f"Rows 1 to 24 of {1 + len(HOSTS) + VMS}.")).to_be_visible()
    page.get_by_label("Find a row").fill("prod-29")
    expect(rows).to_have_text(["SQL-PROD-29"])


def test_incident_shows_downtime_to_scale_on_an_axis_that_zooms(recording: tuple[str, set[str]], page: Page) -> None:
    page.goto(f"{log_in(page, recording[0])}timeline")
    page.get_by_role("button", name="LON-HV02 stopped").click()
    expect(page.get_by_role("heading", name=re.compile(r"SQL-PROD-\d+ was down for \d"))).to_be_visible()
    expect(page.get_by_role("heading", name="Why LON-HV01?")).to_be_visible()
    expect(page.get_by_text(re.compile("^Rule: .*within site 'London'"))).to_be_visible()
    expect(page.get_by_text("Simulated time")).to_be_visible()
    phases = ("detection", "resiliency")
    seconds = [float(page.locator(f".phases tr:has(.{phase}) td").first.inner_text().split()[0]) for phase in phases]
    pixels = [page.locator(f".phase-bar .{phase}").evaluate("bar => bar.offsetWidth") for phase in phases]
    assert pixels[0] / pixels[1] == pytest.approx(seconds[0] / seconds[1], rel=0.05)
    assert page_problems(page) == []
    before = page.locator(".plot").get_by_text("on LON-HV02").or_(page.locator(".plot").get_by_text("Up", exact=True))
    expect(before.first).to_be_visible()
    plot = page.locator(".plot").bounding_box()
    assert plot is not None
    page.mouse.move(plot["x"] + plot["width"] * 0.5, plot["y"] + 60)
    page.mouse.down()
    page.mouse.move(plot["x"] + plot["width"] * 0.7, plot["y"] + 60, steps=3)
    page.mouse.up()
    expect(before).to_have_count(0)
    page.get_by_role("button", name="Fit the whole period").click()
    expect(before.first).to_be_visible()


def test_time_axis_has_labels_at_every_zoom_on_a_phone(recording: tuple[str, set[str]], page: Page) -> None:
    """The last steps show only a few milliseconds."""
    page.set_viewport_size({"width": NARROW, "height": 800})
    page.goto(f"{log_in(page, recording[0])}timeline")
    for _ in range(13):
        page.get_by_role("button", name="Zoom in").click()
        expect(page.locator(".plot").get_by_text(re.compile(r"^\d\d:\d\d:\d\d")).first).to_be_visible()


def test_calculator_starts_from_the_cluster_and_explains_the_loser(recording: tuple[str, set[str]], page: Page) -> None:
    page.goto(f"{log_in(page, recording[0])}quorum")
    expect(page.locator(".voter b")).to_have_text(["LON-HV01", "LON-HV02", "Witness", "MAN-HV01", "MAN-HV02"])
    page.get_by_role("button", name="Cut off site Manchester").click()
    why = page.locator(".quorum-why")
    expect(why).to_contain_text("MAN-HV01 and MAN-HV02 lose quorum with 2 of 5 votes; 3 needed.")
    expect(page).to_have_url(re.compile("names=LON-HV01,"))
    page.reload()
    expect(why).to_contain_text("The witness is in London, on the other side of the cut.")
    assert page_problems(page) == []
