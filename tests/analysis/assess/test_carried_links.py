"""A network takes with it what it carries."""

import pytest

from analysis.assess.engine import assess
from analysis.assess.headline import unavoidable
from analysis.assess.result import CaseResult
from model.lab.lab_file import parse
from tests.analysis.assess.designs import case

LAB = """
cluster = {{ name = "NET", profile = "ws2012r2" }}
node = [{{ name = "H1" }}, {{ name = "H2" }}, {{ name = "H3" }}]
lun = [{{ id = 1, size = "16 MiB" }}, {{ id = 2, size = "16 MiB" }}]
vm = [{{ name = "Web", lun = 1 }}]
adapter = [{{ name = "NIC" }}]
cluster_network = [
  {{ name = "Public", adapter = "NIC", carries = [{carries}] }},
  {{ name = "Backup", role = "cluster", adapter = "NIC" }},
  {{ name = "Private", role = "cluster" }},
]
"""
ROLE = """
[[group]]
name = "Shop"
lun = 2
resource = [{ name = "IP", type = "IP Address", properties = { address = "127.0.0.1", port = 0 } }]
"""


def result(failure: str, carries: str = "", more: str = "") -> CaseResult:
    return assess(parse(LAB.format(carries=carries) + more), [case(failure)]).results[0]


@pytest.mark.parametrize(("carries", "down"), [("", ()), ('"network"', ("Web",)), ('"array"', ("Web",))])
def test_vm_is_down_if_the_lost_network_carries_its_clients_or_its_storage(carries: str, down: tuple[str, ...]) -> None:
    assert result("network Public", carries).worst.vms_down == down


def test_role_is_down_with_the_network_of_its_address() -> None:
    assert result("network Public", more=ROLE).worst.vms_down == ("Shop",)


@pytest.mark.parametrize("failure", ["network adapter NIC", "network Public"])
def test_only_way_to_a_vm_network_counts_against_the_design(failure: str) -> None:
    lost = result(failure, '"network"')
    assert (lost.worst.vms_down, unavoidable(lost)) == (("Web",), False)
