"""The headroom is a guarantee: the stated amount can be added to the lab file, and a little more cannot."""

import random
from collections.abc import Sequence
from itertools import combinations, cycle

import pytest

from analysis.assess import headroom
from analysis.assess.engine import assess
from analysis.assess.headroom import STEP_MB, NewVm, headroom_of
from analysis.assess.headroom_text import format_headroom, rows
from model.lab.lab import Lab
from tests.conftest import amount

from .designs import SHARE, case, design


def host(gib: int, keys: str = "") -> str:
    return ", ".join(filter(None, [f"memory_mb = {gib * 1024}, memory_reserve_mb = 1024", keys]))


def vm(gib: int, owner: int, keys: str = "") -> str:
    return ", ".join(filter(None, [f'memory_mb = {gib * 1024}, owner = "H{owner}"', keys]))


def lab_of(hosts: Sequence[str], vms: Sequence[str], added: Sequence[NewVm] = ()) -> Lab:
    volumes = cycle(("CSV1", "CSV2"))
    new = [f'memory_mb = {growth.memory_mb}, owner = "{growth.host}", volume = "{next(volumes)}"' for growth in added]
    return design(hosts, [*vms, *new], SHARE, "[properties]\nauto_balancer_mode = 0", profile="ws2022")


def survives(hosts: Sequence[str], vms: Sequence[str], added: Sequence[NewVm], failed: int) -> bool:
    """Return True if the VMs fit on their hosts, and the assessment says "survives" for all such failures."""
    lab = lab_of(hosts, vms, added)
    if any(sum(vm.role.vm.memory_mb for vm in lab.vms if vm.role.owner == n.id) > n.vm_memory_mb for n in lab.nodes):
        return False
    names = [f"host {node.name}" for node in lab.nodes]
    cases = [case(first, "".join(others)) for first, *others in combinations(names, failed)]
    assessment = assess(lab, cases)
    return not assessment.already_down and all(result.survives for result in assessment.results)


@pytest.mark.search
@pytest.mark.parametrize("seed", range(amount(3, 200)))
def test_stated_amount_can_be_added_and_a_little_more_cannot(seed: int) -> None:
    """More may fit only where the result says that the search was not exhaustive."""
    draw = random.Random(seed)
    count = draw.choice((3, 5))
    hosts = [host(draw.choice((32, 32, 48))) for _ in range(count)]
    keys = ("", "", "", 'priority = "low"', 'priority = "high"', "startup_memory_mb = 8192")
    vms = [vm(draw.choice((2, 4, 4, 7)), 1 + at % count, draw.choice(keys)) for at in range(draw.randint(3, 2 * count))]
    names = [f"H{number}" for number in range(1, count + 1)]
    margins = headroom_of(lab_of(hosts, vms)).margins
    assert margins[0].new_vms
    for margin in margins:
        failed, largest = margin.failed_hosts, margin.largest_vm
        assert survives(hosts, vms, [], failed) == (margin.not_survived is None)
        if margin.not_survived is not None:
            assert (margin.memory_mb, largest) == (0, None)
            continue
        assert margin.new_vms is not None
        assert survives(hosts, vms, margin.new_vms, failed)
        assert largest is None or survives(hosts, vms, [largest], failed)
        for name in names if margin.exhaustive else ():
            assert not survives(hosts, vms, [NewVm(name, (largest.memory_mb if largest else 0) + STEP_MB)], failed)
            assert not survives(hosts, vms, [*margin.new_vms, NewVm(name, 8 * STEP_MB)], failed)


def test_two_hosts_have_room_for_what_one_host_has_left() -> None:
    found = headroom_of(
        lab_of([host(65, "processors = 8"), host(65, "processors = 16")], [vm(4, 1, "processors = 6")] * 2)
    )
    assert rows(found) == [("1 failed host", "56 GiB", "56 GiB on H2", "1.5")]
    assert found.processor_ratio == 0.5
    assert found.margins[0].exhaustive


@pytest.mark.parametrize("mode", [0, 2])
def test_amounts_name_the_load_balancer_only_if_it_is_on(mode: int) -> None:
    lab = design([host(64)] * 2, [vm(4, 1)], SHARE, f"[properties]\nauto_balancer_mode = {mode}", profile="ws2022")
    assert ("auto_balancer_mode" in format_headroom(headroom_of(lab))) == bool(mode)


def test_no_room_is_promised_if_quorum_is_lost() -> None:
    """Memory is ample, but one of three hosts is no majority."""
    found = headroom_of(lab_of([host(256)] * 3, [vm(1, 1)]))
    assert [margin.memory_mb != 0 for margin in found.margins] == [True, False]
    assert "no quorum" in " ".join(format_headroom(found).split())


def test_room_is_unknown_without_memory_sizes_or_a_verdict() -> None:
    unlimited = design(["", ""], [""], SHARE)
    unknown = design([host(64)] * 2, [""], SHARE, '[[unknown]]\ntext = "H2 did not answer."')
    for lab in (unlimited, unknown):
        assert rows(headroom_of(lab)) == [("1 failed host", "unknown", "unknown", "unknown")]


def test_search_that_stops_early_says_so_and_keeps_its_guarantee(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(headroom, "MAX_CHECKS", 1)
    hosts, vms = [host(32)] * 3, [vm(4, 1), vm(7, 2)]
    margin = headroom_of(lab_of(hosts, vms)).margins[0]
    assert margin.new_vms
    assert not margin.exhaustive
    assert survives(hosts, vms, margin.new_vms, 1)
