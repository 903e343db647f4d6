"""Designs with a known flaw: the assessment must find it, name its cause, and find nothing in the repaired design."""

from pathlib import Path

import pytest

from analysis.assess.cases import cases_of
from analysis.assess.engine import assess
from analysis.assess.result import PairOrder, Verdict, VmFate
from analysis.assess.simulation import simulate
from analysis.assess.start_state import StartState
from model import operations as op
from model.lab.lab_file import load
from model.scenario.actions import Submit
from model.scenario.faults import KillProcess
from tests.analysis.assess.designs import DISK, SHARE, case, design, reasons, result_of

STATIC = "[properties]\ndynamic_quorum = false\ndynamic_witness = false"
APART = '[[affinity]]\nname = "apart"\nkind = "different-node"\ngroups = ["V1", "V2"]'
TWO_SITES = ['site = "A"', 'site = "A"', 'site = "B"', 'site = "B"']
FOR_TWO = "memory_mb = 2048"


def test_anti_affinity_that_cannot_be_met_leaves_a_vm_down() -> None:
    """With two hosts, a hard rule blocks both the failover and the drain. A soft rule blocks neither."""
    lab = design(["", ""], ["", ""], DISK, APART)
    assert reasons(result_of(lab, "host H1").worst) == {"V1": "rule"}
    drained = result_of(lab, "drain H1").worst
    assert (reasons(drained, VmFate.STRANDED), drained.vms_down, drained.survives) == ({"V1": "rule"}, (), False)
    assert result_of(design(["", ""], ["", ""], DISK, APART + "\nsoft = true"), "host H1").worst.survives


def test_vm_with_one_possible_owner_stays_down() -> None:
    """The other VM of the same host restarts."""
    outcome = result_of(design(["", "", ""], ['possible = ["H1"]', 'owner = "H1"']), "host H1").worst
    assert reasons(outcome) == {"V1": "possible_owners"}
    assert [(vm.name, vm.source, vm.host) for vm in outcome.with_fate(VmFate.RESTARTED)] == [("V2", "H1", "H2")]


@pytest.mark.parametrize("failure", ["host H1", "drain H1"])
def test_full_volume_does_not_improve_the_verdict_for_a_vm_that_no_other_host_can_take(failure: str) -> None:
    lab = design(["", "", ""], ['possible = ["H1"], owner = "H1"', 'owner = "H2", volume = "CSV2"'])
    start = StartState((), "", (Submit(op.FillVolume("CSV1")),))
    assessment = assess(lab, [case(failure)], start=start)
    assert ([vm.name for vm in assessment.already_down], assessment.results[0].verdict) == (["V1"], Verdict.FAILS)


def test_time_to_save_a_preempted_vm_counts_as_waiting() -> None:
    """Saving 2,000 MB takes 20 s. The leader's decision does not."""
    vms = [f'memory_mb = 2000, priority = "{priority}"' for priority in ("high", "low")]
    outcome = result_of(design([FOR_TWO] * 2, vms, SHARE), "host H1").worst
    assert reasons(outcome) == {"V2": "preempted"}
    assert outcome.downtime.waiting == pytest.approx(20, abs=1.5)
    assert outcome.downtime.decision < 10


def test_vm_without_auto_start_is_named_as_not_assessed() -> None:
    """It is off, so no row mentions it, although a failover would not restart it."""
    found = assess(design(["", "", ""], ["", 'priority = "no-auto-start"']), [case("host H2")])
    assert found.results[0].worst.vms == ()
    assert any("No Auto Start: V2." in assumption for assumption in found.assumptions)


def test_single_path_takes_all_vms_down_and_a_second_path_only_stalls_them() -> None:
    """The stall lasts for the SCSI timeout."""
    assert reasons(result_of(design(["", "", ""], [""]), "path A").worst) == {"V1": "storage"}
    outcome = result_of(design(["", "", ""], [""], "[san]\npaths = 2"), "path A").worst
    assert (outcome.survives, [vm.fate for vm in outcome.vms]) == (True, [VmFate.STALLED])
    assert outcome.downtime.storage == pytest.approx(10, abs=0.1)


def test_witness_in_one_site_loses_quorum_with_that_site() -> None:
    """Only the site with the witness is a risk. A witness elsewhere removes it."""
    lab = design(TWO_SITES, ["", ""], SHARE + '\nsite = "A"', profile="ws2022")
    lost = result_of(lab, "site A")
    assert (lost.worst.quorum, lost.depends, reasons(lost.worst)) == (False, False, {"V1": "quorum", "V2": "quorum"})
    assert result_of(lab, "site B").worst.survives
    assert result_of(design(TWO_SITES, ["", ""], SHARE, profile="ws2022"), "site A").worst.survives


def test_array_in_one_site_keeps_quorum_but_no_vm() -> None:
    """If the link fails and the other site wins the witness, it has quorum but no storage."""
    lab = design(TWO_SITES, ["", 'owner = "H3"'], SHARE, '[san]\nsites = ["A"]', profile="ws2022")
    outcome = result_of(lab, "site A").worst
    assert (outcome.quorum, reasons(outcome)) == (True, {"V1": "storage", "V2": "storage"})
    link = result_of(lab, "link A-B")
    assert [(outcome.condition.leader in ("H3", "H4"), outcome.survives) for outcome in link.outcomes] == [
        (True, False),
        (False, True),
    ]
    replicated = design(TWO_SITES, ["", ""], SHARE, '[san]\nsites = ["A", "B"]', profile="ws2022")
    assert result_of(replicated, "site A").worst.survives


def test_high_priority_vm_preempts_a_low_priority_one() -> None:
    """The VM that stays down never ran on the failed host. With equal priorities, the failed host's VM stays down."""
    hosts, big = [FOR_TWO, FOR_TWO], "memory_mb = 2048"
    outcome = result_of(design(hosts, [f'{big}, priority = "high"', 'priority = "low"'], DISK), "host H1").worst
    assert reasons(outcome) == {"V2": "preempted"}
    assert "V1 has a higher priority" in outcome.with_fate(VmFate.DOWN)[0].detail
    assert reasons(result_of(design(hosts, [big, ""], DISK), "host H1").worst) == {"V1": "memory"}


def test_free_memory_that_is_split_between_hosts_is_not_enough() -> None:
    """The two other hosts together have room for the large VM, but neither has alone."""
    outcome = result_of(design([FOR_TWO] * 3, ["memory_mb = 2048", "", ""]), "host H1").worst
    assert reasons(outcome) == {"V1": "memory"}
    assert "H2 has 1024 MB of free memory" in outcome.vms[0].detail


@pytest.mark.simulates(50_000)
def test_static_quorum_does_not_survive_failures_one_after_the_other() -> None:
    """Dynamic quorum survives them, but not the same two failures at once."""
    static, dynamic = design([""] * 4, [""], STATIC), design([""] * 4, [""], DISK)
    assert not result_of(static, "host H1", "host H2", PairOrder.AFTER).worst.quorum
    assert result_of(dynamic, "host H1", "host H2", PairOrder.AFTER).worst.survives
    three = design([""] * 3, [""], DISK)
    assert result_of(three, "host H1", "host H2", PairOrder.AFTER).worst.survives
    assert not result_of(three, "host H1", "host H2").worst.quorum


def test_only_voter_is_a_single_point_of_failure() -> None:
    """Two of three hosts have NodeWeight 0."""
    lab = design(["", "weight = 0", "weight = 0"], [""])
    assert [result_of(lab, f"host H{n}").worst.quorum for n in (1, 2, 3)] == [False, True, True]


@pytest.mark.simulates(90_000)
def test_tie_breaking_vote_makes_the_outcome_depend_unless_it_is_pinned() -> None:
    """Without a witness, either of two sites may hold the majority. A preferred site settles which one does."""
    lab = design(TWO_SITES, [""], profile="ws2022")
    for site, hosts in (("A", ("H1", "H2")), ("B", ("H3", "H4"))):
        result = result_of(lab, f"site {site}")
        found = [(outcome.quorum, outcome.condition.without_vote in hosts) for outcome in result.outcomes]
        assert found == [(False, False), (True, True)]
    pinned = design(TWO_SITES, [""], 'preferred_site = "A"', profile="ws2022")
    assert [outcome.quorum for site in "AB" for outcome in result_of(pinned, f"site {site}").outcomes] == [False, True]


def test_order_of_detection_decides_which_vm_gets_the_last_memory() -> None:
    """Two hosts fail together, and the other site has room for one of their VMs."""
    hosts = [f"{FOR_TWO}, {site}" for site in TWO_SITES[:3]]
    lab = design([*hosts, *['memory_mb = 1, site = "B"'] * 2], ["memory_mb = 2048"] * 2, profile="ws2022")
    (result,) = simulate(lab, [case("site A")]).results
    assert {outcome.vms_down for outcome in result.outcomes} == {("V1",), ("V2",)}


def test_volume_and_vm_network_take_down_only_their_own_vms() -> None:
    """A heartbeat network or the disk witness takes down none."""
    lab = design(["", ""], ['network = "Production"', 'volume = "CSV2"'], DISK)
    names = ("volume CSV2", "network Production", "network Cluster Network A", "witness Disk Witness")
    found = assess(lab, map(case, names))
    assert [reasons(result.worst) for result in found.results] == [{"V2": "storage"}, {"V1": "network"}, {}, {}]


def test_cluster_that_is_overcommitted_at_boot_is_reported_before_any_failure() -> None:
    """A failure's own list leaves out the VM that never ran, and a VM without auto-start is not missed."""
    lab = design(["memory_mb = 1024"] * 2, ["", "", "", 'priority = "no-auto-start"'], DISK)
    found = assess(lab, [case("host H2")])
    assert [(vm.name, vm.reason and vm.reason.name) for vm in found.already_down] == [("V3", "MEMORY")]
    assert found.results[0].worst.vms_down == ("V2",)


def test_host_failure_during_a_drain_leaves_no_host_for_the_vms() -> None:
    """The VM on its way stays on the paused host, which does not start the other one."""
    outcome = result_of(design(["", ""], ["", ""], DISK), "drain H1", "host H2", PairOrder.DURING).worst
    assert (outcome.quorum, reasons(outcome)) == (True, {"V2": "no_host"})
    assert reasons(outcome, VmFate.STRANDED) == {"V1": "no_host"}


def test_only_host_cannot_be_drained() -> None:
    """The VM keeps running, but the drain does not count as survived."""
    outcome = result_of(design([""], [""]), "drain H1").worst
    assert (outcome.survives, reasons(outcome, VmFate.STRANDED)) == (False, {"V1": "no_host"})


def test_role_of_a_guest_cluster_is_assessed_with_its_hosts() -> None:
    """The guest role returns after a host failure, and stays down when the array fails."""
    lab = load(Path(__file__).parents[3] / "examples" / "labs" / "guest-cluster.toml")
    (role,) = (vm.name for vm in lab.nested[0].vms)
    host, array = (result.worst for result in assess(lab, [case("host HV-1"), case("array SAN")]).results)
    assert host.survives
    assert role in [vm.name for vm in host.with_fate(VmFate.RESTARTED)]
    assert role in array.vms_down


@pytest.mark.parametrize("timing", ["lab", "windows"])
def test_downtime_is_split_into_phases_at_windows_timings(timing: str) -> None:
    """Detection takes about ten heartbeats, resiliency 240 s and the boot 30 s, whatever the lab's own speed."""
    lab = design([""] * 3, ["", "boot_delay_ms = 30000"], f'timing = "{timing}"', profile="ws2022")
    downtime = result_of(lab, "host H2").worst.downtime
    assert 9 <= downtime.detection <= 10
    assert (downtime.resiliency, round(downtime.start)) == (240, 30)
    assert downtime.decision + downtime.reservation < 1.1


def test_pairs_leave_out_a_failure_that_the_other_contains() -> None:
    """A site is paired with the hosts of the other site, in three ways, and not with its own."""
    cases = cases_of(design(TWO_SITES, [""], profile="ws2022"), 2)

    def pairs(one: str, other: str) -> list[str]:
        return [str(case) for case in cases if set(map(str, case.parts)) == {one, other}]

    assert pairs("site A", "host H1") == []
    assert pairs("site A", "host H3") == ["host H3 and site A", "host H3, then site A", "site A, then host H3"]
    assert pairs("drain H1", "site B") == ["site B during drain H1"]


@pytest.mark.parametrize(("leader", "other"), [("H1", "H2"), ("H2", "H1")])
def test_start_state_decides_which_of_two_nodes_has_the_vote(leader: str, other: str) -> None:
    """The third node is dead, and only the given condition is tried."""
    start = StartState((), leader, (KillProcess("H3"),), without_vote=other)
    found = simulate(
        design([""] * 3, [""]), [case(f"host {leader}"), case(f"host {other}")], start=start, vary_roles=False
    )
    assert [[outcome.quorum for outcome in result.outcomes] for result in found.results] == [[False], [True]]


def test_vms_of_a_lost_volume_stop_preempting_others_at_the_failover_threshold() -> None:
    """Preempted VMs take the memory back after each failure, so every restart becomes a failover and must count."""
    lost = 'volume = "CSV2", memory_mb = 2048, priority = "high"'
    vms = [lost, lost, *['memory_mb = 2048, priority = "low"'] * 2]
    outcome = result_of(design(["memory_mb = 3072"] * 3, vms, DISK), "volume CSV2").worst
    assert reasons(outcome) == {"V1": "storage", "V2": "storage"}
    assert outcome.settled_s < 3600


@pytest.mark.parametrize("processors", [(8, 8, 4), (8, 4, 8)])
@pytest.mark.parametrize("widths", [(8, 2), (2, 8)])
def test_narrow_vm_can_take_the_only_host_that_is_wide_enough(
    processors: tuple[int, ...], widths: tuple[int, ...]
) -> None:
    hosts = [f"memory_mb = {2048 if at == 0 else 1024}, processors = {count}" for at, count in enumerate(processors)]
    vms = [f'owner = "H1", processors = {count}' for count in widths]
    assert result_of(design(hosts, vms, SHARE), "host H1").verdict is Verdict.DEPENDS
