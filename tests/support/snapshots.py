"""Builds snapshots of a lab without running one."""

import io
from typing import Any

from rich.console import Console

from frontends.cli.terminal import tables
from hvcluster.v1 import san_pb2
from model.cluster.core_groups import CoreGroups
from model.cluster.definition import initiator_name
from model.cluster.vocabulary import (
    FencingToken,
    GroupState,
    LunId,
    NodeId,
    NodeState,
    ReservationKey,
    ResourceState,
)
from model.lab import lab_file
from model.lab.template import render
from model.status.view import GroupView, NodeView, RouteView, RunView, View
from model.values import replace
from orchestrator.driver.driver import Address, Addresses, LabMember
from orchestrator.driver.state import ProcessRole, ProcessState
from orchestrator.observe.documents.columns import Row, by_heading
from orchestrator.observe.snapshot import Snapshot
from orchestrator.observe.tables.inventory import NOUNS

REASON = "no heartbeats from node 1 are reaching node 2; fewest groups (0), lowest id among HyperV-2 and HyperV-3"
ONLINE = tuple(replace(resource, state=ResourceState.ONLINE) for resource in CoreGroups().resources)
CORE = CoreGroups(NodeId(2), resources=ONLINE, storage_owner=NodeId(2))


def answer(node: int, routes: list[tuple[str, int, bool]], down: tuple[int, ...] = ()) -> View:
    """Return the status reply of one node in a three-node cluster."""
    nodes = (NodeView(NodeId(n), f"HyperV-{n}", NodeState.DOWN if n in down else NodeState.UP) for n in (1, 2, 3))
    return View(
        NodeId(node),
        leader=NodeId(2),
        term=3,
        nodes=tuple(nodes),
        groups=(
            GroupView(
                "D1", GroupState.ONLINE, NodeId(2), FencingToken(2), LunId(2), desired_online=False, reason=REASON
            ),
        ),
        routes=tuple(RouteView(bus, NodeId(peer), up) for bus, peer, up in routes),
        runs=(RunView("D1", FencingToken(2)),) if node == 2 else (),
        votes=3,
        needed=2,
        witness_lun=LunId(1),
        core=CORE,
    )


def with_node(view: View, node: int, **changes: Any) -> View:
    """Return a view in which one node has other values."""
    return replace(view, nodes=tuple(replace(row, **changes) if row.id == node else row for row in view.nodes))


def with_group(view: View, **changes: Any) -> View:
    """Return a view in which the only group has other values."""
    return replace(view, groups=(replace(view.groups[0], **changes),))


def snapshot(*answers: View, name: str = "HyperV-1") -> Snapshot:
    """Return a snapshot of the template lab."""
    definition = lab_file.parse(render("HVCLUSTER", "x").replace("HyperV-1", name)).definition("c0ffee")
    members = tuple(LabMember(node.name, ProcessRole.NODE, ProcessState.RUNNING, node.id) for node in definition.nodes)
    key = ReservationKey(FencingToken(2), NodeId(2)).encode()
    holder = san_pb2.ScsiRegistration(
        nexus=san_pb2.ScsiNexus(initiator=initiator_name("HyperV-2"), port="A"), key=key, holder=True
    )
    lun = san_pb2.LunRow(lun=2, blocks=131072, type=5, registrations=[holder])
    return Snapshot(definition, {reply.node: reply for reply in answers}, members, (lun,))


def format_status(lab: Snapshot, width: int, *, guest: bool = False) -> str:
    """Render the status for a terminal of the given width."""
    console = Console(file=io.StringIO(), width=width, highlight=False)
    addresses = Addresses(vms={"D1": Address("127.0.0.1", 32243)})
    console.print(tables.status(lab, addresses, is_nested=guest))
    file = console.file
    assert isinstance(file, io.StringIO)
    return file.getvalue()


def table_rows(noun: str, seen: Snapshot) -> list[Row]:
    """Return the rows of `hvc get NOUN -o wide`, by heading."""
    table = NOUNS[noun]
    return [by_heading(row, table.columns + table.wide) for row in table.rows(seen, Addresses())]
