"""What ignores a degraded link is said next to the result."""

from typing import cast

import pytest

from frontends.running_lab import running_lab
from model.lab import lab_file
from model.scenario.faults import CutLinks, DegradeLinks
from model.scenario.link_changes import rules_after
from model.values import replace
from orchestrator.driver.driver import Driver
from orchestrator.operate.faults import links
from orchestrator.operate.nested import drivers
from sim.faults.labs import Plan
from tests.orchestrator.driver.fake_links import FakeLinks
from tests.orchestrator.driver.recording_driver import RecordingDriver
from tests.sim.small_cluster import snapshot, two_hosts

LAB = """
cluster = { name = "MIXED" }
node = [{ name = "A1", transport = "iscsi" }]
lun = [{ id = 1, size = "64 MiB" }, { id = 2, size = "64 MiB" }]
vm = [{ name = "Web", lun = 1 }]
"""
ROLE = 'group = [{ name = "Orders", lun = 2, resource = [{ name = "Orders database", type = "Database" }] }]'


@pytest.mark.parametrize(
    ("role", "has_guests", "link", "named"),
    [
        (ROLE, False, "network", ["Orders"]),
        ("", True, "network", ["HyperV-1 and HyperV-2"]),
        ("", False, "network", []),
        (ROLE, True, "array", []),
    ],
    ids=["role", "guest nodes", "only VMs", "another link"],
)
async def test_degrade_and_cut_name_the_groups_that_bypass_the_network(
    role: str, has_guests: bool, link: str, named: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    if has_guests:
        guests = FakeLinks(Plan(nodes=2).definition(), monkeypatch)
        monkeypatch.setattr(drivers, "nested_drivers", lambda _: [guests])
    driver = RecordingDriver(monkeypatch)
    driver.definition = lab_file.parse(LAB + role).definition("x")
    for fault in (DegradeLinks("A1", (link,), delay="1s"), CutLinks("A1", (link,))):
        result = await links.inject(cast("Driver", driver), fault)
        assert [warning.rpartition(": ")[2] for warning in result.warnings] == named


def test_assessed_lab_names_its_cut_links_apart_from_the_degraded_ones_that_it_ignores() -> None:
    healthy = snapshot(two_hosts())
    rules = rules_after(healthy.definition, (), CutLinks("HyperV-2", ("bus:A",)), 0)
    rules = rules_after(healthy.definition, rules, DegradeLinks("HyperV-1", ("array",), delay="1s"), 0)
    cut, degraded = running_lab(replace(healthy, link_faults=rules))[0].assumptions
    assert cut.text.endswith(": HyperV-2 to bus:A.")
    assert degraded.text.endswith("ignored: HyperV-1 to array.")
