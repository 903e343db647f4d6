"""Draws who owns what: hosts, the VMs on them, the roles of a guest cluster in those, and the LUNs below.

Asks nothing: snapshots of a lab become values, and values become boxes. What no snapshot says is drawn as lost, not
guessed.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from enum import Enum

from rich import box
from rich.console import Group, RenderableType
from rich.panel import Panel
from rich.table import Table
from rich.text import Text

from model.cluster.definition import GroupDefinition, initiator_name
from model.cluster.vocabulary import NodeId
from orchestrator.driver.state import Life
from orchestrator.observe.json_views import lun_use
from orchestrator.observe.snapshot import Snapshot


class Mark(Enum):
    """How something is used: (sign, colour, words)."""

    IN_USE = ("*", "green", "in use")
    STANDS_BY = ("o", "cyan", "stands by")
    LOST = ("x", "red", "lost")

    @property
    def sign(self) -> Text:
        """The sign in its colour."""
        return Text(self.value[0], style=self.value[1])


@dataclass(frozen=True, slots=True)
class Row:
    """Something that runs, or could, on a host. `inside`: in the VM of the row above it."""

    mark: Mark
    name: str
    note: str
    inside: bool = False


@dataclass(frozen=True, slots=True)
class Host:
    """A host and its child partitions."""

    name: str
    state: str
    rows: tuple[Row, ...]


@dataclass(frozen=True, slots=True)
class Disk:
    """A LUN: what is on it, and who has reserved it."""

    lun: int
    use: str
    mark: Mark
    holder: str


@dataclass(frozen=True, slots=True)
class Scene:
    """All that is drawn."""

    hosts: tuple[Host, ...]
    disks: tuple[Disk, ...]


def scene(hosts: Snapshot, guests: Snapshot | None = None) -> Scene:
    """What one look at both levels shows. `guests`: of the guest cluster, if there is one."""
    found = tuple(
        Host(node.name, _state(hosts, node.id), tuple(_rows(hosts, guests, node.id))) for node in hosts.definition.nodes
    )
    return Scene(found, tuple(_disks(hosts, guests)))


def _state(snapshot: Snapshot, node: NodeId) -> str:
    life = next((m.life for m in snapshot.members if m.node == node), Life.DEAD)
    answer, best = snapshot.replies.get(node), snapshot.best
    if life is not Life.RUNNING or answer is None:
        return life.value if life is not Life.RUNNING else "silent"
    leads = best is not None and best.leader == node and best.quorum
    return answer.service.lower() + (", leads" if leads else "")


def _up(snapshot: Snapshot, node: NodeId) -> bool:
    answer = snapshot.replies.get(node)
    return answer is not None and answer.service == "UP"


def _owner(snapshot: Snapshot, group: GroupDefinition) -> tuple[NodeId, str]:
    """Where a group is and how; where nobody answers, it was last where it began and is lost."""
    row = snapshot.group(group.name)
    if row is None or not snapshot.quorum:
        return group.owner or group.possible[0] if group.possible else NodeId(1), "LOST"
    return NodeId(row.owner), row.state


def _rows(hosts: Snapshot, guests: Snapshot | None, node: NodeId) -> Iterator[Row]:
    """The VMs that run on a host, each with what runs in it; then those that could."""
    standing_by = []
    for group in hosts.definition.groups:
        owner, state = _owner(hosts, group)
        if owner == node:
            runs = state == "ONLINE" and _up(hosts, node)
            note = f"VM on LUN {group.lun}" + ("" if state == "ONLINE" else f", {state.lower()}")
            yield Row(Mark.IN_USE if runs else Mark.LOST, group.name, note)
            if guests is not None:
                yield from _roles(guests, group.name, runs)
        elif state != "FAILED" and _up(hosts, node) and (not group.possible or node in group.possible):
            standing_by.append(Row(Mark.STANDS_BY, group.name, "could start here"))
    yield from standing_by


def _roles(guests: Snapshot, vm: str, runs: bool) -> Iterator[Row]:
    """The roles of the guest cluster as the guest node in a VM has them."""
    node = next((node.id for node in guests.definition.nodes if node.name == vm), None)
    if node is None:
        return
    alive = runs and _up(guests, node)
    for role in guests.definition.groups:
        owner, state = _owner(guests, role)
        note = f"role of {guests.definition.name}"
        if owner == node:
            here = alive and state == "ONLINE"
            yield Row(Mark.IN_USE if here else Mark.LOST, role.name, note, inside=True)
        elif alive:
            yield Row(Mark.STANDS_BY, role.name, "could go on here", inside=True)


def _disks(hosts: Snapshot, guests: Snapshot | None) -> Iterator[Disk]:
    levels = [hosts] if guests is None else [hosts, guests]
    nodes = {
        initiator_name(node.name): (node.name, _up(level, node.id))
        for level in levels
        for node in level.definition.nodes
    }
    for row in hosts.luns or ():
        use = next((text for level in levels if (text := _use(level, row.lun))), "free")
        holder = next((r.nexus.initiator for r in row.registrations if r.holder), "")
        name, up = nodes.get(holder, (holder, True))
        mark = Mark.STANDS_BY if not holder else Mark.IN_USE if up else Mark.LOST
        yield Disk(row.lun, use, mark, name)


def _use(snapshot: Snapshot, lun: int) -> str:
    """What a LUN is to one of the clusters; "" for nothing."""
    use = lun_use(snapshot, lun)
    if use == "free":
        return ""
    return f"witness of {snapshot.definition.name}" if use == "witness" else f"disk of {use}"


def draw(shown: Scene) -> RenderableType:
    """Hosts side by side as boxes, the array below them, and what the signs mean."""
    grid = Table.grid(padding=(0, 1))
    grid.add_row(*(_box(host, max(len(each.rows) for each in shown.hosts)) for host in shown.hosts))
    disks = Table.grid(padding=(0, 2))
    for disk in shown.disks:
        held = f"reserved by {disk.holder}" if disk.holder else "not reserved"
        disks.add_row(disk.mark.sign, f"LUN {disk.lun}", disk.use, held)
    array = Panel(disks, title="array", title_align="left", box=box.ASCII, expand=False)
    legend = Text("  ").join(Text.assemble(mark.sign, f" {mark.value[2]}") for mark in Mark)
    return Group(grid, array, legend)


def _box(host: Host, height: int) -> Panel:
    rows = Table.grid(padding=(0, 1))
    for row in host.rows:
        name = Text.assemble("  " if row.inside else "", row.mark.sign, " ", row.name)
        rows.add_row(name, Text(row.note, style="dim"))
    for _ in range(height - len(host.rows)):
        rows.add_row("", "")
    return Panel(rows, title=Text(f"{host.name}: {host.state}"), title_align="left", box=box.ASCII)
