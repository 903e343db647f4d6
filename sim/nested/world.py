"""Two clusters on one clock: the nodes of the guest cluster run in VMs of the host cluster.

What becomes of a VM becomes of the guest node in it. What a guest node saves is a record on its VM's disk, so that
whatever fences the VM fences the node. Neither cluster's core knows of the other.

Each cluster has a judge of its own. Judged here is what lies between them: no old life of a node saves anything once
its VM has booted elsewhere.
"""

from __future__ import annotations

from typing import Final

from model.cluster.definition import ClusterDefinition, GroupDefinition
from model.cluster.vocabulary import BLOCK_BYTES
from model.storage.journal import JOURNAL_LBA, decode
from node.core.database.bootstrap import founded
from node.core.guest import interface as gio
from node.core.interface import effects as ef
from node.core.interface.saved_state import SavedState

from .guest_nodes import GuestNode, GuestWorld
from .hosts import HostedVm, HostWorld, VmListener

MARK: Final = b"saved "
"""The beginning of every record that a guest node saves."""


class NestedLab(VmListener):
    """A host cluster, and a guest cluster in those of its VMs that have the names of its nodes."""

    def __init__(self, hosts: ClusterDefinition, guests: ClusterDefinition, seed: int, append_every_us: int) -> None:
        self._names = {node.name for node in guests.nodes}
        self._disks = {group.name: group for group in hosts.groups if group.name in self._names}
        assert len(self._disks) == len(self._names), "each guest node lives in a VM of its name"
        self.hosts = HostWorld(hosts, seed, self, append_every_us)
        self.guests = GuestWorld(guests, seed, self.hosts, self.write, append_every_us)
        self.counts = {"stale_nodes": 0, "refused saves": 0, "moved nodes": 0, "saves": 0}
        self._tickets = 0
        self._writing: dict[int, GuestNode] = {}
        self._kept: dict[bytes, tuple[SavedState, ef.Save]] = {}
        """The saved state that each record stands for: there is no room for it in the record itself."""
        self._unheard: set[bytes] = set()
        """Records of which no node has heard that they are on its disk."""
        self._booted_at: dict[str, int] = {}
        """The record with which the newest life of each VM began."""

    def start(self) -> None:
        """Switch everything on."""
        self.hosts.start()
        self.guests.start()

    def run_until(self, when: int) -> None:
        """Let time pass."""
        self.guests.run_until(when)

    def problems(self) -> list[str]:
        """Why not all is well: at either level, or because an old life goes on."""
        found = [f"hosts: {problem}" for problem in self.hosts.judge.problems()]
        found += [f"guests: {problem}" for problem in self.guests.judge.problems()]
        found += [f"the old life of {stale.name} goes on" for stale in self.guests.stale_nodes if stale.alive]
        return found

    # what becomes of the VMs

    def lives_in(self, group: str) -> bool:
        """Whether a guest node runs in this VM."""
        return group in self._names

    def _living_in(self, sim: HostedVm) -> GuestNode | None:
        """The node that runs in this very VM; it may be a stale node."""
        self.guests.now = self.hosts.now
        node = self.guests.nodes[sim.group]
        return next((each for each in (node, *self.guests.stale_nodes) if each.body is sim), None)

    def came_up(self, sim: HostedVm, effect: gio.Online) -> None:
        """The VM has booted: its node starts from the disk. Or it goes on from its memory, and its node with it."""
        self.guests.now = self.hosts.now
        node = self.guests.nodes[sim.group]
        self._booted_at[sim.group] = sim.guest.sequence
        body = node.body
        elsewhere = body is not None and body.lives
        if effect.resumed or effect.restored:
            node.resume(sim)
            self.counts["moved nodes"] += 1
            return
        saved = self._on_disk(sim, node)
        if node.alive and elsewhere:
            node = self.guests.take_over(node, saved)
            self.counts["stale_nodes"] += 1
        elif node.alive:
            node.kill()  # its memory was kept, and is of no use any more
        node.boot(sim, saved)

    def held(self, sim: HostedVm, why: str) -> None:
        """A VM stands still."""
        node = self._living_in(sim)
        if node is not None:
            node.hold(why)

    def released(self, sim: HostedVm, why: str) -> None:
        """A VM goes on where it was."""
        node = self._living_in(sim)
        if node is not None:
            node.release(why)

    def left(self, sim: HostedVm) -> None:
        """A VM is off here, and its memory is kept."""
        node = self._living_in(sim)
        if node is not None and node.stale:
            self._end(node)
        elif node is not None:
            node.hold("move")

    def off(self, sim: HostedVm) -> None:
        """A VM is off."""
        node = self._living_in(sim)
        if node is not None and node.moving and not node.stale:
            node.body = None
        elif node is not None:
            self._end(node)

    def _end(self, node: GuestNode) -> None:
        node.kill()
        node.body = None
        if node in self.guests.stale_nodes:
            self.guests.stale_nodes.remove(node)

    def service_failed(self, sim: HostedVm) -> None:
        """The cluster service in a VM has crashed."""
        node = self._living_in(sim)
        if node is not None:
            node.kill()

    # what guest nodes save

    def write(self, node: GuestNode, saved: SavedState, save: ef.Save) -> None:
        """Write a record that stands for a saved state to the disk of a node's VM."""
        self._tickets -= 1  # clients count upwards
        node.ticket = self._tickets
        if node.body is None or not node.body.lives:
            return  # its VM is just ending
        payload = MARK + b"%d" % -self._tickets
        self._kept[payload] = saved, save
        self._unheard.add(payload)
        self._writing[self._tickets] = node
        node.body.deliver(gio.Append(self._tickets, payload))

    def written(self, ticket: int, sequence: int) -> bool:
        """A record is on the disk of a VM; whether it was a guest node's."""
        node = self._writing.pop(ticket, None)
        if node is None:
            return ticket < 0
        self.guests.now = self.hosts.now
        payload = MARK + b"%d" % -ticket
        self.hosts.judge.acknowledged(node.name, sequence, payload)
        if node.stale and sequence > self._booted_at[node.name]:
            raise self.guests.broken(
                f"the old life of {node.name} saved record {sequence}, "
                f"after its VM had booted elsewhere with record {self._booted_at[node.name]}"
            )
        if node.ticket == ticket:
            self._unheard.discard(payload)
            self.counts["saves"] += 1
            node.saved_now()
        return True

    def refused(self, ticket: int, code: str) -> bool:
        """A record will not be written. Where its VM goes on elsewhere it is written there; else the node is over."""
        node = self._writing.pop(ticket, None)
        if node is None:
            return ticket < 0
        self.guests.now = self.hosts.now
        self.counts["refused saves"] += 1
        if node.ticket == ticket and code not in ("moved", "stopping", "stopped"):
            node.kill()
        return True

    def _on_disk(self, sim: HostedVm, node: GuestNode) -> SavedState:
        """The newest saved state on the disk of a VM that has just booted; the first one where there is none."""
        group = self._disks[sim.group]
        medium = self.hosts.array.media[group.lun]
        for sequence in range(sim.guest.sequence, 0, -1):
            at = _place(group, sequence) * BLOCK_BYTES
            record = decode(medium[at : at + BLOCK_BYTES])
            if record is not None and record.payload.startswith(MARK):
                saved, save = self._kept[record.payload]
                if record.payload in self._unheard:
                    self._unheard.discard(record.payload)
                    before, node.saved = node.saved, saved  # judged as it is on the disk
                    node.has_saved(save)
                    node.saved = before
                return saved
        return founded(self.guests.definition, node.node)


def _place(group: GroupDefinition, sequence: int) -> int:
    """The block of a record on the LUN of its VM."""
    first = group.extent.disk_first if group.extent is not None else 0
    return first + JOURNAL_LBA + sequence - 1
