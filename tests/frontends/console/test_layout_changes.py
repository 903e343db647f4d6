"""The console in a real browser while VMs and disks change. The shared lab must not change, so it is not used."""

from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from model.errors import Exit
from tests.frontends.console.conftest import lab_with_console, link_of, start_console, stop_console
from tests.orchestrator.disks.layouts import LAB
from tests.support.hvc import Hvc
from tests.support.timing import patient
from tools.page_checks import log_in

pytestmark = [pytest.mark.system, pytest.mark.needs("chromium")]


def test_details_keep_the_result_of_a_storage_migration(tmp_path: Path, page: Page) -> None:
    """A new layout rebuilds the page. The details close only if their item is gone."""
    hvc = Hvc(tmp_path)
    (tmp_path / "lab.toml").write_text(patient(LAB))
    assert hvc("up").returncode == Exit.OK
    process = start_console(hvc)
    try:
        assert hvc("offline", "D1").returncode == Exit.OK
        link = link_of(process)
        log_in(page, link)
        details = page.locator(".details")
        for path, lun in (("?item=group+D1", 3), ("vms/D1", 4)):
            page.goto(link.partition("login#")[0] + path)
            page.get_by_role("button", name="Move storage to a new LUN").click()
            expect(details.locator("dd", has_text=f"LUN {lun}").filter(has_not_text="%")).to_be_visible()
            expect(details.get_by_role("status")).to_have_text(f"the disk of D1 is on LUN {lun}")
        assert hvc("add", "vm", "Web", "--no-start").returncode == Exit.OK
        expect(page.get_by_role("cell", name="Web", exact=True)).to_be_visible()
        expect(details.get_by_role("status")).to_be_in_viewport()
        assert page.url.endswith("/vms/D1")
        assert hvc("remove", "vm", "D1").returncode == Exit.OK
        page.wait_for_url("**/vms")
    finally:
        page.goto("about:blank")
        stop_console(process)
        hvc("down", "--purge")


def test_vm_is_created_and_gets_its_priority_and_owners(tmp_path: Path, page: Page) -> None:
    with lab_with_console(tmp_path) as console:
        page.goto(f"{log_in(page, console.link)}vms")
        dialog = page.get_by_role("dialog")
        page.get_by_role("button", name="New VM").click()
        dialog.get_by_label("Name").fill("Web")
        expect(dialog).to_contain_text("hvc add vm Web")
        dialog.get_by_role("button", name="Create").click()
        expect(page.locator(".results p.good")).to_contain_text("Web")
        page.get_by_role("link", name="Web", exact=True).click()
        for priority, owners in (("High", "HyperV-3"), ("No auto start", "None")):  # the second click deselects
            page.get_by_role("button", name="Set priority and owners").click()
            dialog.locator(".q-select", has_text="Priority").click()
            page.get_by_role("option", name=priority).click()
            dialog.locator(".q-select", has_text="Preferred owners").click()
            page.get_by_role("option", name="HyperV-3").click()
            dialog.get_by_role("heading").click()
            expect(dialog).to_contain_text("preferred=")
            expect(dialog).not_to_contain_text("possible=")
            dialog.get_by_role("button", name="Save").click()
            expect(page.locator("dt:text-is('Priority') + dd")).to_have_text(priority)
            expect(page.locator("dt:text-is('Preferred owners') + dd")).to_have_text(owners)
            expect(dialog).to_have_count(0)
        expect(page.get_by_role("heading", name="Resources")).to_be_visible()
        page.goto("about:blank")
