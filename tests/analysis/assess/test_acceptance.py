"""A lab file accepts a weakness by any name that a report gives it."""

import pytest

from analysis.assess import acceptance
from analysis.assess.chaos import assessed_design
from analysis.assess.engine import assess
from analysis.assess.html_report import format_html
from analysis.assess.lab_forms import LabForm, other_forms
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
GUESTS = (ROOT / "examples/labs/guest-cluster.toml").read_text()
HEALTHY = StartState((), leader="")


def running_form(lab: Lab, start: StartState = HEALTHY) -> LabForm:
    return LabForm(lab, dict.fromkeys((cluster.name for cluster in lab.nested), HEALTHY) | {lab.name: start})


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
    assert [weakness.name for weakness in assessed_design(running_form(lab, started)).weaknesses] == ["host H1"]
    assert assessed_design(LabForm(lab)).weaknesses == ()


def with_startup_memory(startup_mb: int, *keys: str) -> Lab:
    vm = f'owner = "H1", memory_mb = 1024, startup_memory_mb = {startup_mb}'
    return design(["memory_mb = 8192", "memory_mb = 2048"], [vm], *keys, DISK, "[san]\npaths = 2")


def as_it_runs(described: Lab) -> AssessedDesign:
    running = replace(described, vms=tuple(replace(vm, startup_memory_mb=0) for vm in described.vms), pool=None)
    return assessed_design(running_form(running), described)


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
    found = assessed_design(running_form(OVERCOMMITTED, StartState((Submit(op.Offline("V2", "group")),), leader="")))
    assert found.weaknesses == ()
    assert ("V2" in found.unknown, "host H1" in found.unknown) == (True, True)
    assert "offline, and so only assessed: V2" in found.limits


@pytest.mark.search
def test_guest_cluster_is_assessed_with_the_quorum_that_an_operator_has_set() -> None:
    lab = parse(GUESTS)
    assert assessed_design(LabForm(lab)).unknown == ""
    without_witness = StartState((Submit(op.SetQuorum("none")),), leader="")
    assert "host APP-1" in assessed_design(LabForm(lab, {"APP": without_witness})).unknown


@pytest.mark.search
def test_name_that_the_hosts_also_have_accepts_nothing_in_a_guest_cluster() -> None:
    text = GUESTS.replace("witness.lun = 10", 'witness.lun = 10\nprofile = "ws2008r2"')
    lab = parse(text.replace('name = "APP-2"', 'name = "APP-2"\nweight = 0'))
    lab = replace(lab, accepted_failures=("host APP-1", "host HV-1", "host HV-2", "witness Disk Witness"))
    assert "APP is not known to survive witness Disk Witness in APP" in assessed_design(LabForm(lab)).unknown
    (cluster,) = acceptance.guest_clusters(lab)
    assert '["witness Disk Witness in APP"]' in acceptance.closing_lines(cluster, assess(cluster))[0]

    lab = replace(lab, accepted_failures=(*lab.accepted_failures, "Disk Witness in app"))
    assert list(acceptance.unknown_names(lab)) == []
    assert assessed_design(LabForm(lab)).unknown == ""


@pytest.mark.search
def test_started_guest_role_without_auto_start_is_a_weakness_of_its_node() -> None:
    lab = parse(GUESTS + 'priority = "no-auto-start"')
    started = StartState((Submit(op.Online("Orders", "group")),), leader="")
    assert "APP is not known to survive host APP-1" in assessed_design(LabForm(lab, {"APP": started})).unknown


def test_key_that_a_running_lab_ignores_counts_together_with_the_changes_of_an_operator() -> None:
    def lab(*vms: str) -> Lab:
        return design(["memory_mb = 16384"] * 2, vms, DISK, "[san]\npaths = 2")

    described = lab('owner = "H1", memory_mb = 2048, startup_memory_mb = 8192', 'owner = "H2", memory_mb = 4096')
    for memory_mb, is_weak in ((4096, False), (12288, True)):
        running = lab('owner = "H1", memory_mb = 2048', f'owner = "H2", memory_mb = {memory_mb}')
        found = assessed_design(running_form(running), described)
        assert (found.weaknesses, "host H1" in found.unknown) == ((), is_weak)


def test_host_that_the_file_calls_failed_is_down_in_the_state_of_the_running_lab() -> None:
    running = design(["", ""], ['owner = "H1"'], DISK, "[san]\npaths = 2")
    described = design(["", "failed = true"], ['owner = "H1"'], DISK, "[san]\npaths = 2")
    assert "host H1" in assessed_design(running_form(running, StartState((), leader="H2")), described).unknown


def three_hosts(second_vm: str) -> Lab:
    """Return a lab that survives the loss of H1 only if V2 and V3 share a host."""
    vms = ['owner = "H1", memory_mb = 4096', f"{second_vm}memory_mb = 2048", 'owner = "H3", memory_mb = 2048']
    return design(["memory_mb = 5120"] * 3, vms, DISK, "[san]\npaths = 2")


@pytest.mark.parametrize("in_file", ['owner = "H2", ', 'preferred = ["H2"], ', ""])
def test_vms_that_have_left_their_hosts_do_not_hide_a_weakness(in_file: str) -> None:
    drifted = three_hosts('owner = "H3", ' + in_file * in_file.startswith("preferred"))
    assert assessed_design(running_form(drifted), drifted).unknown == ""
    found = assessed_design(running_form(drifted), three_hosts(in_file))
    assert (found.weaknesses, "host H1" in found.unknown) == ((), True)


def test_guest_roles_that_have_left_their_nodes_do_not_hide_a_weakness() -> None:
    lab = parse(GUESTS)
    (cluster,) = lab.nested
    (role,) = cluster.vms
    moved = replace(role, role=replace(role.role, owner=cluster.nodes[1].id))
    drifted = running_form(replace(lab, nested=(replace(cluster, vms=(moved,)),)))
    (form,) = other_forms(drifted, lab)
    assert form.lab == lab
