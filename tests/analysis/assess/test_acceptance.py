"""A lab file accepts a weakness by any name that a report gives it."""

from __future__ import annotations

import pytest

from analysis.assess import acceptance
from analysis.assess.chaos import assessed_design
from analysis.assess.engine import assess
from analysis.assess.html_report import format_html
from analysis.assess.real_cluster import with_ignored_keys
from analysis.assess.start_state import StartState
from model import operations as op
from model.lab.lab import Lab
from model.lab.lab_file import parse
from model.scenario.actions import Submit
from model.values import replace
from runs.chaos.design import AssessedDesign
from tests.repo.tree import ROOT

from .designs import DISK, SHARE, design

ONE_PATH = design(["", ""], [""], DISK)


@pytest.mark.parametrize("name", ["path A", "Storage path A", "path:a"])
def test_last_line_lists_an_accepted_weakness(name: str) -> None:
    lab = replace(ONE_PATH, accepted_failures=(name,))
    assert acceptance.closing_lines(lab, assess(lab)) == ["Accepted weaknesses: path A"]
    assert list(acceptance.unknown_names(lab)) == []


def test_unknown_name_accepts_nothing() -> None:
    lab = replace(ONE_PATH, accepted_failures=("path B",))
    assert acceptance.accepted_names(lab, assess(lab)) == []
    (warning,) = acceptance.unknown_names(lab)
    assert "'path A'" in warning


def test_host_of_a_started_vm_without_auto_start_is_a_weakness() -> None:
    lab = design(["", ""], ['owner = "H1", priority = "no-auto-start"', 'owner = "H2"'], DISK, "[san]\npaths = 2")
    started = StartState((Submit(op.Online("V1", "group")),), leader="")
    assert [weakness.name for weakness in assessed_design(lab, started).weaknesses] == ["host H1"]
    assert assessed_design(lab).weaknesses == ()


def with_startup_memory(startup_mb: int, *keys: str) -> Lab:
    vm = f'owner = "H1", memory_mb = 1024, startup_memory_mb = {startup_mb}'
    return design(["memory_mb = 8192", "memory_mb = 2048"], [vm], *keys, DISK, "[san]\npaths = 2")


def as_it_runs(described: Lab) -> AssessedDesign:
    running = replace(described, vms=tuple(replace(vm, startup_memory_mb=0) for vm in described.vms), pool=None)
    return assessed_design(running, described=described)


def test_key_that_a_running_lab_ignores_is_a_note_if_the_file_has_no_weakness() -> None:
    found = as_it_runs(with_startup_memory(2048))
    assert (found.weaknesses, found.unknown) == ((), "")
    assert "`startup_memory`" in found.notes[0]


def test_weakness_that_only_the_file_has_is_unknown_until_it_is_accepted() -> None:
    found = as_it_runs(with_startup_memory(4096))
    assert found.weaknesses == ()
    assert "host H1" in found.unknown
    found = as_it_runs(with_startup_memory(4096, 'accepted_failures = ["host H1"]'))
    assert (found.unknown, [failure.name for failure in found.accepted]) == ("", ["host H1"])


def test_cluster_with_a_pool_has_no_storage_path_to_lose() -> None:
    assert as_it_runs(design(["", ""], ['owner = "H1"'], SHARE, "[pool]\nredundancy = 1")).weaknesses == ()


def test_html_report_lists_the_accepted_weaknesses() -> None:
    assert "Accepted weaknesses: path A" in format_html(assess(ONE_PATH), accepted=["path A"])


OVERCOMMITTED = design(
    ["memory_mb = 3072"] * 2, [f'owner = "H{n}", memory_mb = 2048' for n in (1, 2)], DISK, "[san]\npaths = 2"
)


def test_stopped_vm_does_not_hide_that_the_hosts_lack_memory() -> None:
    found = assessed_design(OVERCOMMITTED, StartState((Submit(op.Offline("V2", "group")),), leader=""))
    assert found.weaknesses == ()
    assert ("V2" in found.unknown, "host H1" in found.unknown) == (True, True)


def test_weakness_of_an_edit_that_was_not_applied_is_unknown() -> None:
    running = replace(OVERCOMMITTED, vms=OVERCOMMITTED.vms[:1])
    assert assessed_design(running).unknown == ""
    assert "host H1" in assessed_design(running, edited=OVERCOMMITTED).unknown


def test_edit_that_withdraws_an_acceptance_is_unknown() -> None:
    running = replace(ONE_PATH, accepted_failures=("path A",))
    assert assessed_design(running, edited=running).unknown == ""
    assert "path A" in assessed_design(running, edited=ONE_PATH).unknown


@pytest.mark.search
def test_guest_cluster_is_assessed_with_the_quorum_that_an_operator_has_set() -> None:
    lab = parse((ROOT / "examples/labs/guest-cluster.toml").read_text())
    assert assessed_design(lab).unknown == ""
    without_witness = StartState((Submit(op.SetQuorum("none")),), leader="")
    assert "host APP-1" in assessed_design(lab, guest_starts={"APP": without_witness}).unknown


def test_guest_cluster_accepts_only_its_own_failures() -> None:
    (cluster,) = parse((ROOT / "examples/labs/guest-cluster.toml").read_text()).nested
    assert acceptance.for_guest_cluster(cluster, ("host HV-1", "Host APP-1")).accepted_failures == ("Host APP-1",)


@pytest.mark.search
def test_guest_cluster_that_needs_its_witness_is_unknown() -> None:
    text = (ROOT / "examples/labs/guest-cluster.toml").read_text()
    text = text.replace("witness.lun = 10", 'witness.lun = 10\nprofile = "ws2008r2"')
    lab = parse(text.replace('name = "APP-2"', 'name = "APP-2"\nweight = 0'))
    found = assessed_design(replace(lab, accepted_failures=("host APP-1", "host HV-1", "host HV-2")))
    assert "APP is not known to survive witness Disk Witness" in found.unknown


def test_key_that_a_running_lab_ignores_counts_together_with_the_changes_of_an_operator() -> None:
    def lab(*vms: str) -> Lab:
        return design(["memory_mb = 16384"] * 2, vms, DISK, "[san]\npaths = 2")

    described = lab('owner = "H1", memory_mb = 2048, startup_memory_mb = 8192', 'owner = "H2", memory_mb = 4096')
    for memory_mb, is_weak in ((4096, False), (12288, True)):
        running = lab('owner = "H1", memory_mb = 2048', f'owner = "H2", memory_mb = {memory_mb}')
        combined = with_ignored_keys(running, described, running.definition(""))
        found = assessed_design(running, StartState((), leader=""), described=combined)
        assert (found.weaknesses, "host H1" in found.unknown) == ((), is_weak)


def test_host_that_the_file_calls_failed_is_down_in_the_state_of_the_running_lab() -> None:
    running = design(["", ""], ['owner = "H1"'], DISK, "[san]\npaths = 2")
    described = design(["", "failed = true"], ['owner = "H1"'], DISK, "[san]\npaths = 2")
    combined = with_ignored_keys(running, described, running.definition(""))
    assert "host H1" in assessed_design(running, StartState((), leader="H2"), described=combined).unknown


def test_vms_that_have_left_their_hosts_do_not_hide_a_weakness() -> None:
    vms = ['owner = "H1", memory_mb = 4096', *['owner = "H3", memory_mb = 2048'] * 2]
    drifted = design(["memory_mb = 5120"] * 3, vms, DISK, "[san]\npaths = 2")
    start = StartState((), leader="")
    assert assessed_design(drifted, start, first_hosts={"V2": "H3"}) == assessed_design(drifted, start)
    found = assessed_design(drifted, start, first_hosts={"V2": "H2"})
    assert (found.weaknesses, "host H1" in found.unknown) == ((), True)
