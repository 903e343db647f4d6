"""Lays out a snapshot of a lab as tables, for people.

Layout only. What is shown comes from the snapshot (`orchestrator.observe.snapshot`), in the words that the product's
own tools print.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from rich.console import Group, RenderableType
from rich.table import Table
from rich.text import Text

from model.cluster.force_epochs import format_term
from orchestrator.driver.driver import Addresses
from orchestrator.driver.state import Life, Role
from orchestrator.lab.lab import format_size
from orchestrator.observe.json_views import (
    group_state,
    is_shared,
    lun_for,
    machine,
    node_state,
    resource_state,
    witness_holder,
)
from orchestrator.observe.snapshot import OnlineProblem, Snapshot, key_text, port_text

if TYPE_CHECKING:
    from hvcluster.v1 import node_pb2


_COLOURS = {
    "UP": "green", "ONLINE": "green", "DOWN": "red", "FAILED": "red", "OFFLINE": "red", "PENDING": "yellow",
    "JOINING": "yellow", "ISOLATED": "yellow", "PAUSED": "yellow", "running": "green", "frozen": "cyan", "dead": "red",
    "QUARANTINED": "red", "UNMONITORED": "yellow", "UNKNOWN": "yellow",
}  # fmt: skip

_DRAINS: Final = {
    "IN_PROGRESS": ("draining", "yellow"), "COMPLETED": ("drained", ""), "FAILED": ("drain failed", "red"),
}  # fmt: skip

WIDE: Final = 110
"""Columns of a terminal from which on the reason of a group fits beside it; with fewer it goes under the table."""


def status(snapshot: Snapshot, addresses: Addresses, width: int) -> RenderableType:
    """All tables of one snapshot, for a terminal of `width` columns."""
    parts: list[RenderableType] = [_head(snapshot), nodes(snapshot), *groups(snapshot, addresses, width >= WIDE)]
    parts += [luns(snapshot), _processes(snapshot)]
    missing = snapshot.unhealthy()
    if missing:
        parts.append(Text(f"Not healthy: {'; '.join(missing)}", style="yellow"))
    parts += [_problem(each) for each in snapshot.problems()]
    return Group(*parts)


def _problem(problem: OnlineProblem) -> Text:
    """What is wrong now, when it is tried again, and the command that does not wait."""
    retry = "it is not tried again by itself"
    if problem.retry_s is not None:
        retry = (
            f"tried again in {duration(problem.retry_s)}" if problem.retry_s else "tried again as soon as that changes"
        )
    text = Text.assemble((f"{problem.name}: ", "yellow"), f"{problem.reason}; {retry}. To try now: ")
    return text.append(problem.remedy, "bold")


def duration(seconds: float) -> str:
    """A time to wait, in the two units that matter: `59 min 12 s`."""
    whole = math.ceil(seconds)
    if whole >= 3600:
        return f"{whole // 3600} h {whole % 3600 // 60} min"
    return f"{whole // 60} min {whole % 60} s" if whole >= 60 else f"{whole} s"


def _word(text: str) -> Text:
    return Text(text, style=_COLOURS.get(text, ""))


def _table(title: str, *columns: str) -> Table:
    table = Table(title=title, title_justify="left", title_style="bold", box=None, pad_edge=False, header_style="dim")
    for column in columns:
        table.add_column(column, overflow="fold")
    return table


def _head(snapshot: Snapshot) -> RenderableType:
    best = snapshot.best
    if best is None:
        return Text(f"Cluster {snapshot.definition.name}: no node answers", style="red")
    row = best.quorum_row
    held = "held" if snapshot.quorum else "LOST"
    text = Text(f"Cluster {snapshot.definition.name}  ", style="bold")
    text.append(
        f"quorum {held}: {row.needed} of {row.votes} votes needed, {row.mode}", "" if snapshot.quorum else "red"
    )
    if row.witness_lun >= 0:
        holder = witness_holder(snapshot) or "nobody"
        text.append(f", witness LUN {row.witness_lun} (vote {row.witness_dynamic_weight}, held by {holder})", style="")
    elif row.witness:
        holder = witness_holder(snapshot) or "nobody"
        text.append(f", {row.witness} witness (vote {row.witness_dynamic_weight}, held by {holder})", style="")
    text.append(f", leader {snapshot.node_name(best.leader)} in term {format_term(best.term)}", style="")
    if row.forced:
        text.append("\nQuorum is FORCED: votes are ignored until enough nodes have joined", style="yellow")
        waiting = [node.name for node in best.nodes if node.needs_prevent_quorum]
        if waiting:
            text.append(f"; start the others with --prevent-quorum: {', '.join(waiting)}", style="yellow")
    return text


def nodes(snapshot: Snapshot) -> Table:
    """Nodes, as Get-ClusterNode and a look at each node's own service show them."""
    table = _table("Nodes", "Name", "ID", "State", "Vote", "Service", "Heartbeat routes", "Array paths", "VMs")
    best = snapshot.best
    rows = {row.id: row for row in best.nodes} if best is not None else {}
    for node in snapshot.definition.nodes:
        row = rows.get(node.id)
        answer = snapshot.replies.get(node.id)
        life = next((m.life for m in snapshot.members if m.node == node.id), Life.DEAD)
        service = answer.service if answer is not None else ("no answer" if life is Life.RUNNING else life.value)
        table.add_row(
            node.name,
            str(node.id),
            _node_state(snapshot, row),
            "-" if row is None else str(row.dynamic_weight),
            _word(service),
            "-" if answer is None else _ups([up for _, _, up in snapshot.routes(node.id)]),
            "-" if answer is None else _ups([path.up for path in answer.paths]),
            "-" if answer is None else str(len(answer.vms)),
        )
    return table


def _node_state(snapshot: Snapshot, row: node_pb2.NodeRow | None) -> Text:
    """How a node is, and how far its drain is."""
    if row is not None and row.outside:
        return Text("not in the cluster", style="yellow")
    state = _word("?" if row is None else node_state(snapshot, row))
    drain = _DRAINS.get(row.drain) if row is not None else None
    return state if drain is None else Text.assemble(state, (f" ({drain[0]})", drain[1]))


def _ups(ups: list[bool]) -> Text:
    return Text(f"{sum(ups)} of {len(ups)} up", style="" if all(ups) else "yellow")


def groups(snapshot: Snapshot, addresses: Addresses, wide: bool) -> list[RenderableType]:
    """Groups with their resources, and why each is where it is: as the last column, or in lines of its own."""
    columns = ("Name", "OwnerNode", "State", "Generation", "Disk", "VM", "Clients connect to")
    table = _table("Groups", *columns, *(("Why",) if wide else ()))
    reasons = Text()
    best = snapshot.best
    for row in best.groups if best is not None else ():
        states = {resource.type: resource_state(snapshot, row, resource) for resource in row.resources}
        table.add_row(
            row.name,
            snapshot.node_name(row.owner),
            _word(group_state(snapshot, row)),
            str(row.generation),
            f"LUN {row.lun} {states.get('Physical Disk', 'shared' if states else '').lower()}",
            states.get("Virtual Machine", _how_many(row)).lower(),
            addresses.of(row.name) or "-",
            *((row.reason,) if wide else ()),
        )
        if row.reason and not wide:
            reasons.append("\n" if reasons else "").append(f"{row.name}: ", "dim").append(row.reason)
    return [table, reasons] if reasons else [table]


def _how_many(row: node_pb2.GroupRow) -> str:
    """Of a role: how many of its resources are online."""
    online = sum(1 for resource in row.resources if resource.state == "ONLINE")
    return f"{online} of {len(row.resources)} resources" if row.resources else ""


def luns(snapshot: Snapshot) -> RenderableType:
    """LUNs, who is registered and who holds the reservation."""
    table = _table("LUNs", "LUN", "For", "Size", "Reserved by", "Type", "Keys")
    if snapshot.luns is None:
        return Text("LUNs: the array does not answer", style="red")
    for row in snapshot.luns:
        holder = next((r for r in row.registrations if r.holder), None)
        shared = is_shared(snapshot, row.lun)
        keys = [
            f"{machine(snapshot, r.nexus.initiator)}/{port_text(r.nexus)} {key_text(r.key, shared)}"
            for r in row.registrations
        ]
        table.add_row(
            str(row.lun),
            lun_for(snapshot, row),
            format_size(row.blocks * 512),
            "-" if holder is None else machine(snapshot, holder.nexus.initiator),
            f"{row.type} Write Exclusive, Registrants Only" if row.type == 5 else str(row.type or "-"),
            "\n".join(keys) or "-",
        )
    return table


def _processes(snapshot: Snapshot) -> RenderableType:
    others = [m for m in snapshot.members if m.role is not Role.NODE]
    text = Text("Processes  ", style="bold")
    for member in others:
        text.append(f"{member.name} ", style="")
        text.append(f"{member.life.value}  ", style=_COLOURS.get(member.life.value, ""))
    return text
