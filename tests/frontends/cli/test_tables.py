"""The layout of `hvc status` and `hvc get journal`."""

from __future__ import annotations

import io

import pytest
from rich.console import Console

from frontends.cli.terminal import tables
from hvcluster.v1 import node_pb2, san_pb2
from model.cluster.definition import initiator_name
from model.cluster.vocabulary import FencingToken, NodeId, ReservationKey
from model.lab import lab_file
from model.lab.template import render
from orchestrator.driver.driver import Address, Addresses, Member
from orchestrator.driver.state import ProcessState, Role
from orchestrator.observe import array_status, json_views
from orchestrator.observe.snapshot import Snapshot

REASON = "no heartbeats from node 1 are reaching node 2; fewest groups (0), lowest id among HyperV-2 and HyperV-3"
LONG = "HYPERV-HOST-001"


def answer(node: int, routes: list[tuple[str, int, bool]], down: tuple[int, ...] = ()) -> node_pb2.StatusReply:
    """Return the status reply of one node in a three-node cluster."""
    rows = [
        node_pb2.NodeRow(id=n, name=f"HyperV-{n}", state="DOWN" if n in down else "UP", dynamic_weight=1)
        for n in (1, 2, 3)
    ]
    group = node_pb2.GroupRow(name="D1", state="ONLINE", owner=2, fencing_token=2, lun=2, reason=REASON)
    return node_pb2.StatusReply(
        node=node,
        leader=2,
        term=3,
        quorum=True,
        service="UP",
        nodes=rows,
        groups=[group],
        routes=[node_pb2.RouteRow(bus=bus, peer=peer, up=up) for bus, peer, up in routes],
        quorum_row=node_pb2.QuorumRow(votes=3, needed=2, mode="NodeAndDiskMajority", witness_lun=1),
    )


def snapshot(*answers: node_pb2.StatusReply, name: str = "HyperV-1") -> Snapshot:
    """Return a snapshot of the template lab."""
    definition = lab_file.parse(render("HVCLUSTER", "x").replace("HyperV-1", name)).definition("c0ffee")
    members = tuple(Member(node.name, Role.NODE, ProcessState.RUNNING, node.id) for node in definition.nodes)
    key = ReservationKey(FencingToken(2), NodeId(2)).encode()
    holder = san_pb2.ScsiRegistration(
        nexus=san_pb2.ScsiNexus(initiator=initiator_name("HyperV-2"), port="A"), key=key, holder=True
    )
    lun = san_pb2.LunRow(lun=2, blocks=131072, type=5, registrations=[holder])
    return Snapshot(definition, members, {NodeId(reply.node): reply for reply in answers}, (lun,))


def test_journal_shows_iscsi_port_as_path_name() -> None:
    """A port that matches no path is printed unchanged."""
    row = san_pb2.SanJournalRow(nexus=san_pb2.ScsiNexus(initiator="x", port="80000000001b,1"), command="WRITE")
    assert " x/A WRITE" in array_status.journal_line(row)
    row.nexus.port = "00023d000001,1"
    assert " x/00023d000001,1 WRITE" in array_status.journal_line(row)


def format_status(lab: Snapshot, width: int, *, guest: bool = False) -> str:
    """Render the status for a terminal of the given width."""
    console = Console(file=io.StringIO(), width=width, highlight=False)
    addresses = Addresses(vms={"D1": Address("127.0.0.1", 32243)})
    console.print(tables.status(lab, addresses, guest=guest))
    file = console.file
    assert isinstance(file, io.StringIO)
    return file.getvalue()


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
    reply = answer(2, ALL)
    reply.nodes[0].state, reply.nodes[0].drain = "PAUSED", drain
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
    reply = answer(2, ALL)
    reply.nodes[0].state, reply.nodes[0].drain = "PAUSED", "FAILED"
    text = format_status(snapshot(reply, name=LONG), 80)
    assert text.split() == format_status(snapshot(reply, name=LONG), 200).split()
    assert text.startswith("HVCLUSTER is degraded: 1 of 3 nodes up, 1 of 1 VMs online\n  ! ")


def test_status_of_a_guest_cluster_counts_roles() -> None:
    text = format_status(snapshot(answer(2, ALL)), 80, guest=True)
    assert "1 of 1 roles online" in text
    assert "VM" not in text


def test_status_lists_only_unhealthy_groups_of_a_large_lab() -> None:
    reply = answer(2, ALL)
    for number in range(2, 31):
        reply.groups.add(name=f"D{number}", state="FAILED" if number == 20 else "ONLINE", owner=2)
    text = format_status(snapshot(reply), 80)
    assert [line.split()[0] for line in text.splitlines() if line.startswith("D")] == ["D20"]
    assert "29 more: hvc get group" in text


@pytest.mark.parametrize(
    ("retry_ms", "expected"),
    [(3_599_001, "next retry in 1 h 0 min."), (359_500, "next retry in 6 min 0 s."), (1, "next retry in 1 s."),
     (0, "will retry when this is resolved."), (None, "no automatic retry.")],
)  # fmt: skip
def test_problem_shows_reason_retry_time_and_remedy(retry_ms: int | None, expected: str) -> None:
    """Group problems come from the leader and resource problems from the owner; other nodes are ignored."""
    leader, owner, other = answer(2, ALL), answer(1, []), answer(3, [])
    for reply in (leader, owner, other):
        reply.groups[0].owner = 1
        reply.groups[0].resources.add(name="Shop web", type="Generic Service", state="FAILED")
    leader.groups[0].problem = "it failed over 2 times within the failover period"
    owner.groups[0].resources[0].problem = "IsAlive failed: exit status 1"
    other.groups[0].problem = other.groups[0].resources[0].problem = "what it believed before"
    if retry_ms is not None:
        leader.groups[0].retry_in_ms = owner.groups[0].resources[0].retry_in_ms = retry_ms
    lab = snapshot(leader, owner, other)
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
