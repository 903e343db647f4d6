"""The values that a browser shows on the overview and in the tables."""

import json
import re
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from model.errors import Exit
from tests.frontends.console.conftest import lab_with_console
from tools.page_checks import log_in

pytestmark = [pytest.mark.system, pytest.mark.needs("chromium")]


def expect_row(page: Page, name: str, *values: str) -> None:
    row = page.locator("tbody tr").filter(has=page.get_by_role("link", name=name, exact=True))
    for value in values:
        expect(row.get_by_role("cell", name=value, exact=True).first).to_be_visible()


def test_pages_show_the_values_of_the_lab(tmp_path: Path, page: Page) -> None:
    with lab_with_console(tmp_path) as console:
        for command in (
            "add volume --name Used --size 256MiB",
            "add volume --name Spare --size 64MiB",
            "add vm Web --storage Used --size 16MiB",
            "add vm Mail --storage Used --size 16MiB",
        ):
            done = console.hvc(*command.split())
            assert done.returncode == Exit.OK, done.stderr
        groups = json.loads(console.hvc("status", "--json", "--wait", "60").stdout)["groups"]
        log_in(page, console.link)
        page.goto(console.address)
        expect(page.locator(".store").filter(has_text="Used")).to_contain_text(re.compile(r"of 256 MiB\s*2 VMs"))
        expect(page.locator(".store").filter(has_text="Spare")).to_contain_text(re.compile(r"of 64 MiB\s*0 VMs"))
        expect(page.get_by_role("link", name="VMs online")).to_contain_text(f"{len(groups)} of {len(groups)}")
        expect(page.locator(".rail").filter(has_text="Cluster Network A")).to_contain_text("3 of 3 nodes")
        expect(page.locator(".topology")).not_to_contain_text(re.compile("undefined|NaN|null"))
        for group in groups:
            expect(page.locator(".host").filter(has_text=group["owner"])).to_contain_text(group["name"])
        page.goto(f"{console.address}vms")
        expect_row(page, "Web", "Used")
        for group in groups:
            expect_row(page, group["name"], "Online", group["owner"], group["address"])
        page.goto(f"{console.address}nodes")
        owners = [group["owner"] for group in groups]
        for node in ("HyperV-1", "HyperV-2", "HyperV-3"):
            expect_row(page, node, "Up", str(owners.count(node)))
        page.goto(f"{console.address}storage")
        expect(page.locator("tbody tr").filter(has_text="Spare")).to_contain_text("64 MiB")
        page.goto(f"{console.address}networks")
        expect_row(page, "Cluster Network A", "Up", "3 of 3 nodes")
        page.goto("about:blank")  # otherwise the page would try to reconnect to the stopped console
