"""Two clusters on one clock: the guest cluster's nodes run in VMs of the host cluster.

A guest node shares the fate of its VM. Its saves are records on the VM's disk, so fencing the VM also fences the node.
Neither cluster knows about the other.

Each cluster has its own checker. This module checks the only invariant that spans both: a stale node saves nothing
after its VM has booted elsewhere.
"""

from typing import Final

from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import LunId
from model.storage.disk_format import read_sectors
from model.storage.journal import decode, lba_of
from node.core.database.bootstrap import founded
from node.core.interface import effects as ef
from node.core.interface.saved_state import SavedState
from node.core.vm import interface as gio
from sim.world.interface import VmInstance

from .hosts import HostedVm, HostWorld, VmListener
from .nodes import NestedNode, NestedWorld

MARK: Final = b"saved "
"""Prefix of every record that a guest node saves."""


class NestedLab(VmListener):
    """A host cluster and a guest cluster. Each guest node runs in the VM that has the same name as the node."""

    def __init__(self, hosts: ClusterDefinition, nested: ClusterDefinition, seed: int, append_every_us: int) -> None:
        self._names = {node.name for node in nested.nodes}
        assert self._names <= {group.name for group in hosts.groups}, "each guest node needs a VM of the same name"
        self.hosts = HostWorld(hosts, seed, self, append_every_us)
        self.nested = NestedWorld(nested, seed, self.hosts, self.write, append_every_us)
        self.counts = {"stale_nodes": 0, "refused saves": 0, "moved nodes": 0, "saves": 0}
        self._tickets = 0
        self._writing: dict[int, NestedNode] = {}
        self._kept: dict[bytes, tuple[SavedState, ef.Save]] = {}
        """The saved state that each record represents. The state itself is too large to fit in a record."""
        self._unacknowledged: set[bytes] = set()
        """Records that have been written, but whose completion no node has seen."""
        self._booted_at: dict[str, int] = {}
        """The journal sequence number at which each VM last booted or resumed."""

    def start(self) -> None:
        self.hosts.start()
        self.nested.start()

    def run_until(self, when: int) -> None:
        self.nested.run_until(when)

    def problems(self) -> list[str]:
        """Return the liveness problems of both clusters, and any stale nodes that are still running."""
        found = [f"hosts: {problem}" for problem in self.hosts.checker.problems()]
        found += [f"guests: {problem}" for problem in self.nested.checker.problems()]
        found += [f"a stale copy of {stale.name} is still running" for stale in self.nested.stale_nodes if stale.alive]
        return found

    # VmListener hooks

    def has_guest_node(self, group: str) -> bool:
        return group in self._names

    def _node_in(self, sim: HostedVm) -> NestedNode | None:
        """Return the node, possibly a stale one, that runs in this VM instance."""
        self.nested.now = self.hosts.now
        node = self.nested.nodes[sim.group]
        return next((instance for instance in (node, *self.nested.stale_nodes) if instance.vm is sim), None)

    def came_up(self, sim: HostedVm, effect: gio.VmOnline) -> None:
        """Start the node from its saved state if the VM booted, or let it continue if the VM resumed from memory."""
        self.nested.now = self.hosts.now
        node = self.nested.nodes[sim.group]
        self._booted_at[sim.group] = sim.core.sequence
        vm = node.vm
        elsewhere = vm is not None and vm.exists
        if effect.resumed or effect.restored:
            node.resume(sim)
            self.counts["moved nodes"] += 1
            return
        saved = self._on_disk(sim, node)
        if node.alive and elsewhere:
            node = self.nested.take_over(node, saved)
            self.counts["stale_nodes"] += 1
        elif node.alive:
            node.kill()  # the VM booted instead of resuming, so its saved memory is discarded
        node.boot(sim, saved)

    def held(self, sim: HostedVm, why: str) -> None:
        node = self._node_in(sim)
        if node is not None:
            node.hold(why)

    def released(self, sim: HostedVm, why: str) -> None:
        node = self._node_in(sim)
        if node is not None:
            node.release(why)

    def left(self, sim: HostedVm) -> None:
        node = self._node_in(sim)
        if node is not None and node.stale:
            self._end(node)
        elif node is not None:
            node.hold("move")

    def off(self, sim: HostedVm) -> None:
        node = self._node_in(sim)
        if node is not None and node.moving and not node.stale:
            node.vm = None
        elif node is not None:
            self._end(node)

    def _end(self, node: NestedNode) -> None:
        node.kill()
        node.vm = None
        if node in self.nested.stale_nodes:
            self.nested.stale_nodes.remove(node)

    def service_failed(self, sim: HostedVm) -> None:
        node = self._node_in(sim)
        if node is not None:
            node.kill()

    # Guest node saves

    def write(self, node: NestedNode, saved: SavedState, save: ef.Save) -> None:
        """Write a record that represents `saved` to the disk of the node's VM."""
        self._tickets -= 1  # negative, to stay distinct from client tickets
        node.ticket = self._tickets
        if node.vm is None or not node.vm.exists:
            return  # the VM is shutting down
        payload = MARK + b"%d" % -self._tickets
        self._kept[payload] = saved, save
        self._unacknowledged.add(payload)
        self._writing[self._tickets] = node
        node.vm.deliver(gio.Append(self._tickets, payload))

    def written(self, sim: VmInstance, ticket: int, sequence: int) -> bool:
        """Complete a guest node's save, checking that it does not come from a fenced stale node."""
        node = self._writing.pop(ticket, None)
        if node is None:
            return ticket < 0
        self.nested.now = self.hosts.now
        payload = MARK + b"%d" % -ticket
        self.hosts.checker.acknowledged(sim, sequence, payload)
        if node.stale and sequence > self._booted_at[node.name]:
            raise self.nested.violation(
                f"a stale copy of {node.name} saved record {sequence}, "
                f"after its VM had booted elsewhere with record {self._booted_at[node.name]}"
            )
        if node.ticket == ticket:
            self._unacknowledged.discard(payload)
            self.counts["saves"] += 1
            node.saved_now()
        return True

    def refused(self, ticket: int, code: str) -> bool:
        """Kill the node whose save was refused, unless its VM is moving or stopping."""
        node = self._writing.pop(ticket, None)
        if node is None:
            return ticket < 0
        self.nested.now = self.hosts.now
        self.counts["refused saves"] += 1
        if node.ticket == ticket and code not in ("moved", "stopping", "stopped"):
            node.kill()
        return True

    def _read(self, lun: LunId, lba: int, blocks: int) -> bytes:
        return self.hosts.array.media[lun].read(lba, blocks)

    def _on_disk(self, sim: HostedVm, node: NestedNode) -> SavedState:
        """Return the newest saved state on a booting VM's disk, or the initial state if there is none."""
        for sequence in range(sim.core.sequence, 0, -1):
            record = decode(read_sectors(self._read, sim.core.trees[0], lba_of(sequence), 1))
            if record is not None and record.payload.startswith(MARK):
                saved, save = self._kept[record.payload]
                if record.payload in self._unacknowledged:
                    self._unacknowledged.discard(record.payload)
                    before, node.saved = node.saved, saved  # the checker must see the state on disk
                    node.has_saved(save)
                    node.saved = before
                return saved
        return founded(self.nested.initial, node.node, images_written=True)
