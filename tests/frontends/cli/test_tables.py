"""The layout of `hvc status` and `hvc get journal`."""

import pytest

from hvcluster.v1 import san_pb2
from model.cluster.definition import initiator_name, make_volumes
from model.cluster.vocabulary import (
    DrainStatus,
    FencingToken,
    GroupState,
    LunId,
    NodeId,
    NodeState,
    ResourceState,
    VolumeState,
)
from model.status.view import (
    GroupView,
    ProblemView,
    ResourceView,
    RunView,
    View,
    VolumeView,
)
from model.storage.space import Space
from model.values import replace
from orchestrator.driver.driver import Addresses
from orchestrator.observe.documents import json_views
from orchestrator.observe.tables import array_status
from tests.support.snapshots import answer, format_status, snapshot, with_group, with_node

LONG = "HYPERV-HOST-001"


def test_journal_shows_iscsi_port_as_path_name() -> None:
    """A port that matches no path is printed unchanged."""
    row = san_pb2.SanJournalRow(nexus=san_pb2.ScsiNexus(initiator="x", port="80000000001b,1"), command="WRITE")
    assert " x/A WRITE" in array_status.journal_line(row)
    row.nexus.port = "00023d000001,1"
    assert " x/00023d000001,1 WRITE" in array_status.journal_line(row)


ALL = [(bus, peer, True) for bus in ("A", "B") for peer in (1, 3)]


def test_routes_are_counted_against_the_expected_routes() -> None:
    """A silent route has no row, and the direct fallback does not count as a route."""
    half = [("B", 1, True), ("B", 3, True), ("direct", 1, True), ("direct", 3, True)]
    assert " 2/4 " in format_status(snapshot(answer(2, half)), 80)
    assert " 4/4 " in format_status(snapshot(answer(2, ALL)), 80)
    assert " 0/4 " in format_status(snapshot(answer(2, [])), 80)
    node = snapshot(answer(2, half)).routes(NodeId(2))
    assert [route for route in node if not route[2]] == [("A", 1, False), ("A", 3, False)]


@pytest.mark.parametrize(
    ("drain", "expected"),
    [("NOT_INITIATED", "PAUSED  "), ("IN_PROGRESS", "PAUSED (draining)"), ("COMPLETED", "PAUSED (drained)"),
     ("FAILED", "PAUSED (drain failed)")],
)  # fmt: skip
def test_paused_node_shows_drain_status(drain: str, expected: str) -> None:
    reply = with_node(answer(2, ALL), 1, state=NodeState.PAUSED, drain=DrainStatus[drain])
    assert expected in format_status(snapshot(reply), 110)


def test_lun_of_another_cluster_is_not_shown_as_free() -> None:
    """An array may also serve other clusters, such as a guest cluster."""
    seen = snapshot(answer(2, ALL))
    everyone = [initiator_name(node.name) for node in seen.definition.nodes]
    uses = {1: everyone, 2: everyone, 7: everyone, 8: [initiator_name("D1"), "iqn.2026-01.example:x"], 9: []}
    rows = [san_pb2.LunRow(lun=lun, initiators=initiators) for lun, initiators in uses.items()]
    assert [json_views.lun_for(seen, row) for row in rows] == [
        "witness",
        "D1",
        "free",
        "foreign hosts: D1, iqn.2026-01.example:x",
        "free",
    ]


def test_unused_lun_with_data_is_not_shown_as_free() -> None:
    seen = snapshot(answer(2, ALL))
    everyone = [initiator_name(node.name) for node in seen.definition.nodes]
    rows = tuple(san_pb2.LunRow(lun=lun, initiators=everyone, has_data=lun != 8) for lun in (2, 7, 8))
    assert [json_views.lun_for(seen, row) for row in rows] == ["D1", "unused, holds data", "free"]
    assert replace(seen, luns=rows).unread_luns() == [7]


def test_no_route_is_expected_to_a_down_node() -> None:
    assert " 2/2 " in format_status(snapshot(answer(2, [("A", 3, True), ("B", 3, True)], down=(1,))), 80)


def test_json_lists_missing_routes() -> None:
    document = json_views.as_json(snapshot(answer(2, [("B", 1, True), ("B", 3, True)])), Addresses())
    nodes = document["nodes"]
    assert isinstance(nodes, list)
    row = nodes[1]
    assert isinstance(row, dict)
    assert row["routes_down"] == ["A:HyperV-1", "A:HyperV-3"]


def test_status_fits_80_columns_without_splitting_values() -> None:
    reply = with_node(answer(2, ALL), 1, state=NodeState.PAUSED, drain=DrainStatus.FAILED)
    text = format_status(snapshot(reply, name=LONG), 80)
    assert text.split() == format_status(snapshot(reply, name=LONG), 200).split()
    assert text.startswith("HVCLUSTER is degraded: 1 of 3 nodes up, 1 of 1 VMs online\n  ! ")


def test_status_of_a_guest_cluster_counts_roles() -> None:
    text = format_status(snapshot(answer(2, ALL)), 80, guest=True)
    assert "1 of 1 roles online" in text
    assert "VM" not in text


def test_status_does_not_count_a_vm_that_fails_the_client_check() -> None:
    text = format_status(replace(snapshot(answer(2, ALL)), client_errors={"D1": "no reply"}), 80)
    assert "0 of 1 VMs online" in text
    assert "ONLINE (not served)" in text


def test_status_names_a_disconnected_adapter_as_the_cause_of_a_failed_check() -> None:
    seen = snapshot(answer(2, ALL))
    (role,) = seen.definition.groups
    role = replace(role, vm=replace(role.vm, adapter_connected=False))
    seen = replace(seen, definition=replace(seen.definition, groups=(role,)), client_errors={"D1": "no reply"})
    assert "not connected to a virtual switch" in seen.why_unserved("D1")


def test_status_lists_only_unhealthy_groups_of_a_large_lab() -> None:
    groups = (GroupView(f"D{n}", GroupState.FAILED if n == 20 else GroupState.ONLINE, NodeId(2)) for n in range(1, 31))
    runs = (RunView(f"D{n}", FencingToken(2)) for n in range(1, 31) if n != 20)
    reply = replace(answer(2, ALL), groups=tuple(groups), runs=tuple(runs))
    text = format_status(snapshot(reply), 80)
    assert [line.split()[0] for line in text.splitlines() if line.startswith("D")] == ["D20"]
    assert "29 more: hvc get group" in text


@pytest.mark.parametrize(
    ("retry_ms", "expected"),
    [(3_599_001, "next retry in 1 h."), (359_500, "next retry in 6 min."), (1, "next retry in 1 s."),
     (0, "will retry when this is resolved."), (None, "no automatic retry.")],
)  # fmt: skip
def test_problem_shows_reason_retry_time_and_remedy(retry_ms: int | None, expected: str) -> None:
    """Group problems come from the leader and resource problems from the owner; other nodes are ignored."""

    def view(node: int, of_group: str, of_resource: str) -> View:
        retry_us = None if retry_ms is None else retry_ms * 1000
        group, resource = (ProblemView(text, retry_us) if text else None for text in (of_group, of_resource))
        web = ResourceView("Shop web", "Generic Service", ResourceState.FAILED, problem=resource)
        return with_group(answer(node, []), owner=1, problem=group, resources=(web,))

    lab = snapshot(
        view(2, "it failed over 2 times within the failover period", ""),
        view(1, "", "IsAlive failed: exit status 1"),
        view(3, "what it believed before", "what it believed before"),
    )
    text = " ".join(format_status(lab, 80).split())
    assert f"D1: it failed over 2 times within the failover period; {expected} To retry now: hvc online D1" in text
    assert f"Shop web: IsAlive failed: exit status 1; {expected} To retry now: hvc online 'Shop web'" in text
    assert "believed" not in text
    problems = json_views.as_json(lab, Addresses())["waiting"]
    assert isinstance(problems, list)
    assert problems[0] == {
        "name": "D1",
        "reason": "it failed over 2 times within the failover period",
        "retry_in_s": None if retry_ms is None else retry_ms / 1000,
        "remedy": "hvc online D1",
    }
    assert "To retry now" not in format_status(snapshot(answer(2, ALL)), 200)


def test_conflicts_are_a_subset_of_refused_commands() -> None:
    rows = [san_pb2.SanJournalRow(sequence=status, status=status) for status in (1, 2, 3, 4)]  # type: ignore[arg-type]
    assert [row.status for row in array_status.refused(rows)] == [2, 3, 4]
    assert [row.status for row in array_status.conflicts(rows)] == [san_pb2.SCSI_STATUS_RESERVATION_CONFLICT]


def test_volume_shows_its_own_space_instead_of_the_size_of_its_lun() -> None:
    """The LUN has grown to 64 MiB for the addresses of checkpoints."""
    space = Space(size=8192, disks=2048)
    volume = VolumeView("Volume1", LunId(2), VolumeState.DIRECT, FencingToken(1), NodeId(2), space)
    lab = snapshot(replace(answer(2, ALL), volumes=(volume,)))
    definition = replace(lab.definition, volumes=make_volumes(1, LunId(2)))
    status = format_status(replace(lab, definition=definition), 80)
    assert "4 MiB, 3 MiB free" in status
    assert "64 MiB" not in status
