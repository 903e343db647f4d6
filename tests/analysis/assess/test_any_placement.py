"""The report says whether "survives" still holds after the VMs have moved."""

from collections.abc import Sequence
from itertools import product

import pytest
from markupsafe import escape

from analysis.assess.engine import assess
from analysis.assess.headline import scope_note
from analysis.assess.html_report import format_html
from analysis.assess.result import Assessment, PlacementScope
from analysis.assess.simulation import simulate
from analysis.assess.table import format_table
from tests.analysis.assess.designs import SHARE, case, design, result_of


def loss_of_first_host(host_gb: int, owners: Sequence[int]) -> Assessment:
    """Assess three hosts with VMs of 4, 2 and 2 GiB on these `owners`."""
    vms = [f'memory = "{size} GB", owner = "H{owner}"' for size, owner in zip((4, 2, 2), owners, strict=True)]
    return assess(design([f'memory = "{host_gb} GB"'] * 3, vms, SHARE), [case("host H1")], with_scope=True)


@pytest.mark.parametrize(("host_gb", "scope"), [(5, PlacementScope.TODAY), (6, PlacementScope.ANY)])
def test_scope_agrees_with_trying_every_placement(host_gb: int, scope: PlacementScope) -> None:
    today = loss_of_first_host(host_gb, (1, 2, 2))
    others = (loss_of_first_host(host_gb, owners) for owners in product((1, 2, 3), repeat=3))
    assert all(other.results[0].survives for other in others) is (scope is PlacementScope.ANY)
    assert today.as_json()["survives_for"] == scope
    assert scope_note(today) in " ".join(format_table(today).split())
    assert escape(scope_note(today)) in format_html(today)


@pytest.mark.parametrize(
    ("first_host", "witness", "failure"),
    [("", 'runs_on = "V1"', "host H1"), ("processor_generation = 2", "", "drain H1")],
)
def test_empty_host_is_harmless_only_today(first_host: str, witness: str, failure: str) -> None:
    today = design([first_host, ""], ['owner = "H2"'], SHARE, witness)
    moved = design([first_host, ""], ['owner = "H1"'], SHARE, witness)
    assert not result_of(moved, failure).survives
    assert assess(today, [case(failure)], with_scope=True).scope is PlacementScope.TODAY


@pytest.mark.parametrize("unsuitable_hosts", [1, 2])
def test_vm_preempts_although_hosts_on_which_it_cannot_start_have_room(unsuitable_hosts: int) -> None:
    """The search of placements assumes this, so the leader must do it."""
    hosts = ["memory_mb = 4096"] * 2 + ['memory_mb = 4096, missing_switches = ["LAN"]'] * unsuitable_hosts
    first = 'owner = "H1", memory_mb = 4096, network = "LAN", priority = "high"'
    second = 'owner = "H2", memory_mb = 4096, priority = "low"'
    lab = design(hosts, [first, second], SHARE)
    (result,) = simulate(lab, [case("host H1")]).results
    assert result.survives
    assert {vm.name: vm.host for vm in result.worst.vms}["V1"] == "H2"
    assert assess(lab, [case("host H1")], with_scope=True).scope is PlacementScope.ANY
