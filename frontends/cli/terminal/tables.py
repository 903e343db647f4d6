"""Lay out a lab snapshot for `hvc status`: the verdict, then problems, quorum, nodes, groups and LUNs.

The layout fits 80 columns. Long lists are shortened to the rows that need attention unless `show_all` is set.
"""

import math
from collections.abc import Callable, Sequence
from typing import Final

from rich.console import Group, RenderableType
from rich.table import Table
from rich.text import Text

from model.cluster.creation import CREATE_REMEDY
from model.cluster.definition import NodeDefinition
from model.cluster.force_epochs import format_term
from model.cluster.vocabulary import BLOCK_BYTES, LunId, ResourceState, ServiceState
from model.formats.wording import describe_size, format_seconds, listed
from model.links.names import separated_guests
from model.status import health, redundancy
from model.status.cluster_view import OnlineProblem
from model.status.unregistered import unregistered_vms
from model.status.view import GroupView, NodeView
from orchestrator.driver.driver import Addresses, describe_address
from orchestrator.observe.documents.disk_tables import disk_job
from orchestrator.observe.documents.json_views import (
    attack_status,
    group_state,
    link_faults,
    lun_for,
    machine,
    node_state,
)
from orchestrator.observe.snapshot import NOT_READY, Snapshot, unverified_note

_COLOURS = {
    "UP": "green", "ONLINE": "green", "DOWN": "red", "FAILED": "red", "OFFLINE": "red", "PENDING": "yellow",
    "JOINING": "yellow", "ISOLATED": "yellow", "PAUSED": "yellow", "running": "green", "frozen": "cyan", "dead": "red",
    "QUARANTINED": "red", "UNMONITORED": "yellow", "UNKNOWN": "yellow", "healthy": "green", "degraded": "yellow",
    "down": "red", "cut off": "red",
}  # fmt: skip


_DRAINS: Final = {
    "IN_PROGRESS": ("draining", "yellow"), "COMPLETED": ("drained", ""), "FAILED": ("drain failed", "red"),
}  # fmt: skip


MAX_ROWS: Final = 8
"""Lists of problems, groups and LUNs that are longer than this are shortened."""


def status(
    snapshot: Snapshot,
    addresses: Addresses,
    *,
    show_all: bool = False,
    is_nested: bool = False,
    qualify: Callable[[str], str] = str,
) -> RenderableType:
    """Return the full status screen. Set `is_nested` for a guest cluster, whose groups are roles rather than VMs.

    `qualify` adds the options that select this lab to the commands in a remedy.
    """
    noun = "roles" if is_nested or any(group.resources for group in snapshot.definition.groups) else "VMs"
    limit = None if show_all else MAX_ROWS
    sections: tuple[Sequence[RenderableType], ...] = (
        [_verdict(snapshot, noun, qualify), *_problems(snapshot, limit, qualify), *_unverified(snapshot)],
        _unregistered(snapshot, limit, qualify),
        _unused_data(snapshot, limit, qualify),
        _attack(snapshot, qualify),
        _link_faults(snapshot, limit, qualify),
        _quorum(snapshot),
        [_hosts(snapshot) if snapshot.definition.bare else _nodes(snapshot, noun)],
        _groups(snapshot, addresses, limit),
        *(_guest_cluster(nested, limit) for nested in snapshot.nested),
        _floating_addresses(addresses.as_published()),
        _warnings(snapshot, limit),
        _luns(snapshot, limit),
        _front_ends(addresses),
    )
    return Group(*[part for section in sections if section for part in (Text(), *section)][1:])


def _verdict(snapshot: Snapshot, noun: str, qualify: Callable[[str], str]) -> Text:
    verdict = snapshot.verdict().value
    text = Text.assemble(f"{snapshot.definition.name} is ", _coloured(verdict), style="bold")
    best = snapshot.best
    if best is not None and snapshot.definition.bare:
        text.append(f": {len(snapshot.replies)} of {len(snapshot.definition.nodes)} hosts up, no cluster", "not bold")
    elif best is not None and snapshot.quorum:
        members = [row for row in best.nodes if not row.outside]
        up = sum(row.active and row.id in snapshot.replies for row in members)
        online = sum(_is_online(snapshot, row) for row in best.groups)
        text.append(f": {up} of {len(members)} nodes up, {online} of {len(best.groups)} {noun} online", "not bold")
    if waiting := snapshot.definition.unregistered_vms:
        text.append(f", {len(waiting)} awaiting registration", "yellow")
    text.append(qualify(redundancy.offline_note(snapshot, "; ")), "yellow")
    return text


def _guest_cluster(nested: Snapshot, limit: int | None) -> list[RenderableType]:
    title = Text.assemble("Guest cluster ", _verdict(nested, "roles", str), style="bold")
    table = _table("Role", "State", "Owner")
    for role in nested.definition.groups[:limit]:
        row = nested.group(role.name)
        if row is None:
            table.add_row(Text(role.name), _coloured("UNKNOWN"), "-")
        else:
            owner = nested.node_name(row.owner) if row.owner else "-"
            state = _coloured(group_state(nested, row))
            if role.name in nested.client_errors:
                state.append(" (not served)", "red")
            table.add_row(Text(role.name), state, owner)
    hidden = len(nested.definition.groups) - table.row_count
    return [title, table, *_more(hidden, "hvc status --all")] if table.row_count else [title]


def _is_online(snapshot: Snapshot, row: GroupView) -> bool:
    return group_state(snapshot, row) == "ONLINE" and not snapshot.why_unserved(row.name)


def _problems(snapshot: Snapshot, limit: int | None, qualify: Callable[[str], str]) -> list[RenderableType]:
    """List the problems, starting with their causes. A failed group is listed once, with its next retry."""
    failures = snapshot.problems()
    failed = {failure.name for failure in failures}
    lines = [
        qualify(problem.text)
        for problem in health.reported_problems(snapshot.lab_state())
        if problem.subject not in failed
    ]
    lines += [_failure(failure, qualify) for failure in failures]
    grid = Table.grid(padding=(0, 1))
    for line in lines[:limit]:
        grid.add_row(Text("  !", "yellow"), Text(line))
    return [grid, *_more(len(lines) - grid.row_count, "hvc status --all")] if lines else []


def _unregistered(snapshot: Snapshot, limit: int | None, qualify: Callable[[str], str]) -> list[RenderableType]:
    vms = unregistered_vms(snapshot.definition)
    lines = [Text(qualify(f"  {vm.name}: `{vm.command}`")) for vm in vms[:limit]]
    title = Text("VMs that are on the storage, but await registration", "yellow")
    return [title, *lines, *_more(len(vms) - len(lines), "hvc status --all")] if vms else []


def _unused_data(snapshot: Snapshot, limit: int | None, qualify: Callable[[str], str]) -> list[RenderableType]:
    lines = [Text(qualify(note), "yellow") for note in snapshot.unused_data[:limit]]
    return [*lines, *_more(len(snapshot.unused_data) - len(lines), "hvc status --all")]


def _attack(snapshot: Snapshot, qualify: Callable[[str], str]) -> list[RenderableType]:
    attack = attack_status(snapshot)
    if attack is None:
        return []
    state = "is attacking this lab" if attack["running"] else "has left these changes; undo them with `hvc heal --all`"
    return [
        Text(f"`{attack['command']}` {qualify(state)}", "yellow"),
        *(Text(f"  {change}") for change in attack["changes"]),
    ]


def _link_faults(snapshot: Snapshot, limit: int | None, qualify: Callable[[str], str]) -> list[RenderableType]:
    rows = []
    for node in snapshot.definition.nodes:
        for fault in link_faults(snapshot, node.id):
            left = "" if fault["remaining_s"] is None else f"; {format_seconds(math.ceil(fault['remaining_s']))} left"
            rows.append((f"  {node.name}", " ".join(fault["links"]), fault["effect"] + left))
    rows += [(f"  {one}", f"guest {other}", "cut") for one, other in separated_guests(snapshot.link_faults)]
    grid = Table.grid(padding=(0, 2))
    for row in rows[:limit]:
        grid.add_row(*map(Text, row))
    title = Text(qualify("Injected link faults (`hvc heal --all` ends them)"), "yellow")
    return [title, grid, *_more(len(rows) - grid.row_count, "hvc status --all")] if rows else []


def _unverified(snapshot: Snapshot) -> list[RenderableType]:
    note = unverified_note(snapshot.unverified(), "  ? ")
    return [Text(note, "yellow")] if note else []


def _failure(problem: OnlineProblem, qualify: Callable[[str], str]) -> str:
    if problem.retry_s is None:
        retry = "no automatic retry"
    else:
        retry = "will retry when this is resolved"
        if problem.retry_s:
            retry = f"next retry in {format_seconds(math.ceil(problem.retry_s))}"
    command = qualify(f"`{problem.remedy}`").strip("`")
    return f"{problem.name}: {qualify(problem.reason)}; {retry}.\nTo retry now: {command}"


def _more(count: int, command: str) -> list[RenderableType]:
    return [Text(f"... and {count} more: {command}", "dim")] if count else []


def _coloured(state: str) -> Text:
    return Text(state, style=_COLOURS.get(state, ""))


def _table(*columns: str) -> Table:
    table = Table(box=None, pad_edge=False, header_style="bold")
    for column in columns:
        table.add_column(column, overflow="fold")
    return table


def _quorum(snapshot: Snapshot) -> list[RenderableType]:
    best = snapshot.best
    if best is None:
        return []
    if snapshot.definition.bare:
        return [Text(f"Cluster  none; {CREATE_REMEDY}")]
    votes = f"{best.needed} of {best.votes} votes needed ({best.mode})"
    lines = [Text(f"Quorum   {votes}") if snapshot.quorum else Text(f"Quorum   LOST: {votes}", "red")]
    if not snapshot.quorum:
        lines.append(Text(f"         The rest is shown as {snapshot.node_name(best.node)} last knew it"))
    if best.witness:
        kind = f"LUN {best.witness_lun}" if best.witness == "disk" else best.witness
        vote = "1 vote" if best.witness_dynamic_weight else "no vote"
        use = "taken offline" if best.witness_is_offline else f"held by {snapshot.witness_holder or 'no node'}"
        lines.append(Text(f"Witness  {kind}, {vote}, {use}"))
    if best.leader:
        lines.append(Text(f"Leader   {snapshot.node_name(best.leader)}, term {format_term(best.term)}"))
    if best.forced:
        lines.append(Text("Quorum is FORCED: votes are ignored until enough nodes have joined", "yellow"))
        if waiting := [node.name for node in best.nodes if node.needs_prevent_quorum]:
            lines.append(Text(f"Start these nodes with --prevent-quorum: {', '.join(waiting)}", "yellow"))
    return [*lines]


def _nodes(snapshot: Snapshot, noun: str) -> Table:
    """Return a table of the nodes, with their Get-ClusterNode state and the state of their cluster service."""
    table = _table("Node", "State", "Vote", "Service", "Routes", "Paths", noun[0].upper() + noun[1:])
    for node in snapshot.definition.nodes:
        row = snapshot.node(node.id)
        reply = snapshot.replies.get(node.id)
        table.add_row(
            node.name,
            _node_state(snapshot, row),
            "-" if row is None else str(row.dynamic_weight),
            _coloured(_service_state(snapshot, node)),
            "-" if reply is None else _up_count([up for _, _, up in snapshot.routes(node.id)]),
            "-" if reply is None else _up_count([path.up for path in reply.paths]),
            "-" if reply is None else str(len(reply.runs)),
        )
    return table


def _service_state(snapshot: Snapshot, node: NodeDefinition) -> str:
    """Return what a node says of its cluster service, or why it says nothing."""
    reply = snapshot.replies.get(node.id)
    if reply is None:
        return "no reply" if node.name in snapshot.silent else snapshot.process_state(node.id)
    if reply.service is ServiceState.JOINING and snapshot.is_cut_off(node.id):
        return "cut off"  # it keeps trying, but no join is under way
    return reply.service.name


def _hosts(snapshot: Snapshot) -> Table:
    """Return a table of bare hosts, which have neither a vote nor a cluster service."""
    table = _table("Host", "State", "Paths", "VMs")
    stopped = snapshot.lab_state().stopped
    for host in snapshot.definition.nodes:
        reply = snapshot.replies.get(host.id)
        if reply is None:
            table.add_row(host.name, _coloured(stopped.get(host.name, "no reply")), "-", "-")
        else:
            paths = _up_count([path.up for path in reply.paths])
            table.add_row(host.name, "bare (not in a cluster)", paths, str(len(reply.runs)))
    return table


def _node_state(snapshot: Snapshot, row: NodeView | None) -> Text:
    """Return a node's state and the status of its drain."""
    if row is not None and row.outside:
        return Text("not in the cluster", style="yellow")
    state = _coloured("?" if row is None else node_state(snapshot, row))
    drain = _DRAINS.get(row.drain.name) if row is not None else None
    return state if drain is None else Text.assemble(state, (f" ({drain[0]})", drain[1]))


def _up_count(states: list[bool]) -> Text:
    return Text(f"{sum(states)}/{len(states)}", style="" if all(states) else "yellow")


def _groups(snapshot: Snapshot, addresses: Addresses, limit: int | None) -> list[RenderableType]:
    """List the groups. If there are more than `limit`, list only those that are not online."""
    groups = list(snapshot.groups)
    rows = groups
    if limit is not None and len(groups) > limit:
        rows = [row for row in groups if not _is_online(snapshot, row)][:limit]
    if not rows:
        return [Text(f"All {len(groups)} groups are online. To list them: hvc get group")] if groups else []
    table = _table("Group", "Owner", "State", "Address")
    addresses = addresses.for_users(snapshot.definition)
    for row in rows:
        notes = {"Paused-Critical": snapshot.is_paused_critical(row), "Paused": row.paused, "Saved": row.saved}
        notes[NOT_READY] = snapshot.readiness(row.name) == NOT_READY
        notes["not served"] = row.name in snapshot.client_errors and not notes[NOT_READY]
        if job := disk_job(snapshot, row):
            notes[job] = True
        note = "".join(f" ({text})" for text, applies in notes.items() if applies)
        table.add_row(
            row.name,
            snapshot.node_name(row.owner),
            Text.assemble(_coloured(group_state(snapshot, row)), (note, "yellow")),
            describe_address(addresses.of(row.name), addresses.ports_of(row.name)) or "-",
        )
    reasons = [Text(f"{row.name}: {row.reason}", "dim") for row in rows if row.reason and limit is None]
    return [table, *reasons, *_more(len(groups) - len(rows), "hvc get group")]


def _floating_addresses(addresses: Addresses) -> list[RenderableType]:
    table = _table("Floating address", "Held by", "Published at")
    for floating, vm in addresses.floating.items():
        holder = Text("no guest", "yellow") if vm is None else Text(vm)
        if vm is not None and floating.address in addresses.unannounced:
            holder = Text(f"{vm}, which never announced it; real clients would not follow", "yellow")
        if rivals := addresses.contested.get(floating.address):
            holder = Text(f"{listed(rivals)} all answer; clients reach {vm}", "red")
        table.add_row(
            Text(f"{floating.name} ({floating.address})"),
            holder,
            describe_address(None, addresses.ports_of(floating.address)) or "-",
        )
    return [table] if addresses.floating else []


def _front_ends(addresses: Addresses) -> list[RenderableType]:
    listed = ", ".join(f"{name} (pid {pid})" for name, pid in addresses.front_ends.items())
    return [Text(f"Also running until `hvc down`: {listed}")] if listed else []


def _warnings(snapshot: Snapshot, limit: int | None) -> list[RenderableType]:
    in_verdict = redundancy.offline_note(snapshot)
    warnings = [text for text in redundancy.warnings(snapshot) if text != in_verdict]
    shown = [Text(f"Warning: {text}", "yellow") for text in warnings[:limit]]
    return [*shown, *_more(len(warnings) - len(shown), "hvc status --all")]


def _volume_note(snapshot: Snapshot, lun: int) -> str:
    """Return a note such as " (offline)" if the LUN is a shared volume in an unusual state, or else ""."""
    volume = None if snapshot.best is None else snapshot.volume_access(snapshot.best.node, lun)
    if volume is None:
        return ""
    if volume.resource is not ResourceState.ONLINE:
        return " (offline)" if volume.resource is ResourceState.OFFLINE else " (failed)"
    return " (redirected access)" if volume.redirected else ""


def _lun_size(snapshot: Snapshot, lun: int, blocks: int) -> str:
    """Describe the size of a LUN, or the space of its volume, which a sparse LUN outgrows (decision 0035)."""
    volume = snapshot.definition.volume_on(LunId(lun))
    if volume is None:
        return describe_size(blocks * BLOCK_BYTES)
    space = snapshot.spaces().get(volume.name)
    if space is None:
        return "-"
    return f"{describe_size(space.size * BLOCK_BYTES)}, {describe_size(space.free * BLOCK_BYTES)} free"


def _luns(snapshot: Snapshot, limit: int | None) -> list[RenderableType]:
    if not snapshot.luns:
        return []
    table = _table("LUN", "Used for", "Size", "Reserved by", "Keys")
    for row in snapshot.luns[:limit]:
        holder = next(
            (
                machine(snapshot, registration.nexus.initiator)
                for registration in row.registrations
                if registration.holder
            ),
            "-",
        )
        use = lun_for(snapshot, row) + _volume_note(snapshot, row.lun)
        if row.lun in snapshot.definition.available_disks:
            use = "Available Storage"
        table.add_row(str(row.lun), use, _lun_size(snapshot, row.lun, row.blocks), holder, str(len(row.registrations)))
    return [table, *_more(len(snapshot.luns) - table.row_count, "hvc get lun")]
