"""`/metrics` of a real lab, checked against the names and values of windows_exporter."""

import json
import re
import urllib.request
from http import HTTPStatus
from pathlib import Path
from typing import Final

import pytest
from prometheus_client.parser import text_string_to_metric_families

from frontends.api.live.playback import FactHistory
from frontends.api.metrics.counters import SETTLED_US, FactCounters
from frontends.api.windows.properties import property_values
from model.cluster.definition import ClusterDefinition, NodeDefinition, Role, VirtualDisk
from model.cluster.properties import PROFILES, defaults
from model.cluster.vocabulary import US_PER_S, LunId, NodeId
from model.errors import Exit
from model.history.recorded import CLIENT, RecordedFact
from orchestrator.observe.snapshot import Snapshot
from tests.frontends.console.api_calls import call_api
from tests.frontends.console.conftest import Console, lab_with_console, link_of, start_console, stop_console
from tests.frontends.console.prometheus import until
from tests.support.hvc import Hvc

Series = dict[tuple[str, frozenset[tuple[str, str]]], float]

SOON_S: Final = 60.0
"""The console pauses between snapshots of a busy lab, for four times the duration of one."""

EXPORTED: Final = {
    "cluster": """add_evict_delay admin_access_point auto_assign_node_site auto_balancer_level auto_balancer_mode
        backup_in_progress block_cache_size clus_svc_hang_timeout clus_svc_regroup_opening_timeout
        clus_svc_regroup_pruning_timeout clus_svc_regroup_stage_timeout clus_svc_regroup_tick_in_milliseconds
        cluster_enforced_anti_affinity cluster_functional_level cluster_group_wait_delay cluster_log_level
        cluster_log_size cluster_upgrade_version cross_site_delay cross_site_threshold cross_subnet_delay
        cross_subnet_threshold csv_balancer database_read_write_mode default_network_role drain_on_shutdown
        dynamic_quorum_enabled enable_shared_volumes fix_quorum group_dependency_timeout hang_recovery_action
        ignore_persistent_state_on_startup log_resource_controls lower_quorum_priority_node_id max_number_of_nodes
        minimum_never_preempt_priority minimum_preemptor_priority placement_options prevent_quorum quarantine_duration
        quarantine_threshold quorum_arbitration_time_max quorum_arbitration_time_min quorum_type_value
        request_reply_timeout resiliency_default_period resiliency_level route_history_length same_subnet_delay
        same_subnet_threshold security_level shutdown_timeout_in_minutes witness_database_write_timeout
        witness_dynamic_weight witness_restart_interval""",
    "network": "characteristics flags metric role state",
    "node": """build_number characteristics dynamic_weight flags major_version minor_version needs_prevent_quorum
        node_drain_status node_highest_version node_lowest_version node_weight state status_information""",
    "resource": """characteristics deadlock_timeout embedded_failure_action flags is_alive_poll_interval
        looks_alive_poll_interval monitor_process_id owner_node pending_timeout resource_class restart_action
        restart_delay restart_period restart_threshold retry_period_on_failure state subclass""",
    "resourcegroup": """auto_failback_type characteristics cold_start_setting default_owner failback_window_end
        failback_window_start failover_period failover_threshold flags group_type owner_node priority resiliency_period
        state""",
}
"""The series names of windows_exporter 0.31.8, after `windows_mscluster_<kind>_`."""
LABELS: Final = {"resource": {"type", "owner_group", "name"}}
NEWER: Final = {"cluster_functional_level", "quarantine_threshold", "resiliency_level", "cross_site_delay"}
"""Some of the properties introduced in Windows Server 2016."""


def scrape(address: str) -> Series:
    """Return all series, keyed by name and labels."""
    with urllib.request.urlopen(f"{address}metrics", timeout=20) as response:
        assert response.status == HTTPStatus.OK
        text = response.read().decode()
    return {
        (sample.name, frozenset(sample.labels.items())): sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
    }


def value(series: Series, name: str, /, **labels: str) -> float:
    """Return the value of the only series with this name and at least these labels."""
    (found,) = [
        number for (series_name, has), number in series.items() if series_name == name and labels.items() <= has
    ]
    return found


@pytest.mark.system
def test_names_and_labels_match_windows_exporter(console: Console) -> None:
    console.healthy()
    until(lambda: value(scrape(console.address), "hvcluster_up") == 1, SOON_S, "the first snapshot")
    known = {f"windows_mscluster_{kind}_{name}": kind for kind, names in EXPORTED.items() for name in names.split()}
    exported = {
        (name, frozenset(dict(labels))) for name, labels in scrape(console.address) if name.startswith("windows_")
    }
    assert {name for name, _ in exported} <= known.keys()
    assert len(exported) == len({name for name, _ in exported}), "all series of a name have the same labels"
    for name, labels in exported:
        more = {"node_name"} if name.endswith("_owner_node") else set()
        assert labels == LABELS.get(known[name], {"name"}) | more, name
    assert {known[name] for name, _ in exported} == EXPORTED.keys()


@pytest.mark.system
def test_healthy_lab_reports_windows_state_values(console: Console) -> None:
    """Up is 0 for nodes and 3 for networks; Online is 0 for groups and 2 for resources."""
    console.healthy()
    owner = json.loads(console.hvc("status", "--json").stdout)["groups"][0]["owner"]

    def seen() -> bool:
        return value(scrape(console.address), "windows_mscluster_resourcegroup_owner_node", node_name=owner) == 1

    until(seen, SOON_S, f"D1 on {owner}")
    until(lambda: _healthy(scrape(console.address)), SOON_S, "a healthy lab in the metrics")
    series = scrape(console.address)
    hosted = [number for (name, _), number in series.items() if name == "windows_mscluster_resourcegroup_owner_node"]
    assert sorted(hosted) == [0, 0, 1]
    assert value(series, "windows_mscluster_cluster_same_subnet_delay", name="SHOWN") == 1000
    assert value(series, "windows_mscluster_resource_state", owner_group="Cluster Group") == 2
    assert value(series, "hvcluster_votes") >= value(series, "hvcluster_votes_needed")


def _healthy(series: Series) -> bool:
    good = {"node": 0, "resourcegroup": 0, "resource": 2, "network": 3}
    return all(
        number == good[kind]
        for (name, _), number in series.items()
        for kind in good
        if name == f"windows_mscluster_{kind}_state"
    )


@pytest.mark.system
def test_failover_is_counted_per_phase_and_planned_move_is_not(tmp_path: Path) -> None:
    """The kill goes through the API, so that its exact time is known.

    A console that lags does not probe the VM, so the `client` phase has its own tests, here and in test_monitor.py.
    """
    with lab_with_console(tmp_path) as console:
        until(lambda: value(scrape(console.address), "hvcluster_up") == 1, SOON_S, "the first snapshot")
        assert console.hvc("move", "D1").returncode == Exit.OK
        owner = json.loads(console.hvc("status", "--json", "--wait", "30").stdout)["groups"][0]["owner"]
        assert call_api(console, "kill", {"name": owner})[0] == HTTPStatus.OK
        limit_s = SETTLED_US / US_PER_S + SOON_S
        until(lambda: _phase(scrape(console.address), "start") > 0, limit_s, "the phases of the failover")
        after = scrape(console.address)
    assert value(after, "hvcluster_failovers_total") == 1
    assert [_phase(after, phase) for phase in ("detection", "decision", "reservation", "start")] == [1] * 4


def _phase(series: Series, phase: str) -> float:
    return value(series, "hvcluster_failover_phase_seconds_count", phase=phase)


@pytest.mark.system
def test_console_without_a_lab_reports_up_zero(tmp_path: Path) -> None:
    """This lets Prometheus distinguish a missing lab from a missing console."""
    process = start_console(Hvc(tmp_path))
    try:
        assert scrape(link_of(process).partition("login#")[0]) == {("hvcluster_up", frozenset()): 0.0}
    finally:
        stop_console(process)


def definition(profile: str) -> ClusterDefinition:
    """Return a cluster with two nodes and one VM."""
    nodes = tuple(NodeDefinition(NodeId(number), f"N{number}") for number in (1, 2))
    return ClusterDefinition("C", "id", nodes, (Role("D1", VirtualDisk(LunId(1))),), properties=defaults(profile))


@pytest.mark.parametrize("profile", PROFILES)
def test_each_version_exports_only_its_own_properties(profile: str) -> None:
    exported = property_values(Snapshot(definition(profile), {}))
    assert exported.keys() <= set(EXPORTED["cluster"].split())
    assert (exported.keys() >= NEWER) == (profile >= "ws2016")
    assert exported.keys().isdisjoint(NEWER) == (profile < "ws2016")


def fact(at_ms: int, node: int, kind: str, **about: object) -> RecordedFact:
    text = {name: str(what) for name, what in about.items()}
    return RecordedFact(NodeId(node), at_ms, at_ms * 1000, at_ms * 1000, kind, "", "", about=text)


def test_only_unplanned_owner_changes_count_as_failovers() -> None:
    """First assignments, local restarts, moves and starts after a planned stop do not count."""
    facts = [
        fact(0, 1, "GROUP_ASSIGNED", group="D1", owner=1, fencing_token=1),
        fact(10, 1, "GROUP_ASSIGNED", group="D1", owner=1, fencing_token=2),
        fact(20, 1, "GROUP_MOVING", group="D1", target=2, fencing_token=2),
        fact(30, 1, "GROUP_ASSIGNED", group="D1", owner=2, fencing_token=3),
        fact(40, 1, "GROUP_REPORTED", group="D1", state="OFFLINE", fencing_token=3),
        fact(50, 1, "GROUP_ASSIGNED", group="D1", owner=1, fencing_token=4),
        fact(55, 1, "VM_ONLINE", group="D1", fencing_token=4),
        fact(9060, 2, "NODE_UNREACHABLE", peer=1),
        fact(9065, 2, "NODE_DOWN", peer=1),
        fact(9070, 2, "GROUP_ASSIGNED", group="D1", owner=2, fencing_token=5),
        fact(9095, 2, "DISK_ONLINE", group="D1", fencing_token=5),
        fact(9099, 2, "VM_ONLINE", group="D1", fencing_token=5),
    ]
    counters, fact_log = FactCounters(definition("ws2012r2")), FactHistory(definition("ws2012r2"))
    for single in facts:
        fact_log.extend([single])
        counters.read(fact_log, now_us=0)
    assert counters.failovers == {"D1": 1}
    assert [phase.counts for phase in counters.phases.values()] == [[0] * len(counters.phases["start"].counts)] * 5
    counters.read(fact_log, now_us=60_000_000)
    assert counters.phases["decision"].sum_s == pytest.approx(0.010)
    assert counters.phases["reservation"].buckets()[0] == ("0.01", 0)
    assert counters.phases["reservation"].buckets()[1] == ("0.025", 1)


def test_reply_to_a_client_ends_a_failover_and_gives_its_last_phase() -> None:
    counters = FactCounters(definition("ws2012r2"))
    facts = [
        fact(0, 1, "GROUP_ASSIGNED", group="D1", owner=1, fencing_token=1),
        fact(5, 1, "VM_ONLINE", group="D1", fencing_token=1),
        fact(9060, 2, "NODE_DOWN", peer=1),
        fact(9070, 2, "GROUP_ASSIGNED", group="D1", owner=2, fencing_token=2),
        fact(9100, 2, "VM_ONLINE", group="D1", fencing_token=2),
        fact(9130, 0, CLIENT, group="D1", fencing_token=2),
    ]
    counters.read(FactHistory(definition("ws2012r2"), facts), now_us=0)
    assert counters.phases["client"].sum_s == pytest.approx(0.030)


def test_planned_move_after_a_storage_migration_is_not_a_failover() -> None:
    """The storage migration used fencing token 2."""
    counters = FactCounters(definition("ws2012r2"))
    facts = [
        fact(0, 1, "GROUP_ASSIGNED", group="D1", owner=1, fencing_token=1),
        fact(10, 1, "GROUP_MOVING", group="D1", target=2, fencing_token=1),
        fact(20, 1, "GROUP_ASSIGNED", group="D1", owner=2, fencing_token=3, previous=1),
    ]
    counters.read(FactHistory(definition("ws2012r2"), facts), now_us=0)
    assert counters.failovers["D1"] == 0


def test_failover_during_or_after_an_aborted_move_counts() -> None:
    counters = FactCounters(definition("ws2012r2"))
    facts = [
        fact(0, 1, "GROUP_ASSIGNED", group="D1", owner=1, fencing_token=1),
        fact(10, 1, "GROUP_MOVING", group="D1", target=2, fencing_token=1),
        fact(20, 2, "NODE_DOWN", peer=1),
        fact(30, 2, "GROUP_ASSIGNED", group="D1", owner=2, fencing_token=2),
        fact(40, 2, "GROUP_MOVING", group="D1", target=1, fencing_token=2),
        fact(50, 2, "MIGRATION_ENDED", group="D1", fencing_token=2),
        fact(60, 1, "GROUP_ASSIGNED", group="D1", owner=1, fencing_token=3),
    ]
    counters.read(FactHistory(definition("ws2012r2"), facts), now_us=0)
    assert counters.failovers == {"D1": 2}


def test_new_vm_does_not_inherit_the_counts_of_a_removed_vm_with_its_name() -> None:
    counters = FactCounters(definition("ws2012r2"))
    facts = [
        fact(0, 1, "GROUP_ASSIGNED", group="D1", owner=1, fencing_token=1),
        fact(10, 1, "DISK_LOST", group="D1", fencing_token=1),
        fact(20, 1, "GROUP_ASSIGNED", group="D1", owner=2, fencing_token=2),
        fact(30, 1, "GROUP_REMOVED", group="D1"),
        fact(40, 1, "VM_CREATED", group="D1", owner=1),
        fact(50, 1, "GROUP_ASSIGNED", group="D1", owner=1, fencing_token=4, previous=0),
    ]
    counters.read(FactHistory(definition("ws2012r2"), facts), now_us=0)
    assert (counters.failovers, counters.disk_failures) == ({}, {})


def test_missed_heartbeats_count_for_silent_routes_only() -> None:
    """Each silent route adds SameSubnetThreshold. A refused connection adds nothing."""
    counters = FactCounters(definition("ws2012r2"))
    facts = [
        fact(0, 1, "ROUTE_DOWN", peer=2, route="A"),
        fact(10, 1, "ROUTE_UP", peer=2, route="A"),
        fact(20, 1, "CONNECTION_LOST", peer=2),
        fact(30, 1, "ROUTE_DOWN", peer=2, route="A"),
    ]
    counters.read(FactHistory(definition("ws2012r2"), facts), now_us=0)
    assert counters.missed == {(2, "A"): 10}


@pytest.mark.system
def test_documented_series_match_the_exported_ones(console: Console) -> None:
    """This lab has no shared volume, so the series of volumes are declared but have no samples."""
    until(lambda: value(scrape(console.address), "hvcluster_up") == 1, 60, "the console to find the lab")
    with urllib.request.urlopen(f"{console.address}metrics", timeout=20) as response:
        exported = set(re.findall(r"^# TYPE (hvcluster_\w+)", response.read().decode(), re.MULTILINE))
    rows = (Path(__file__).parents[3] / "docs" / "reference" / "metrics.md").read_text().splitlines()
    named = {name for row in rows if row.startswith("| `hvcluster_") for name in re.findall(r"`(hvcluster_\w+)`", row)}
    assert exported == named
