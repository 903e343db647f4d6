"""Records one simulated cluster: its condition, its facts, its array's journal and what its disks hold."""

from contextlib import suppress

from model.cluster.definition import VirtualDisk
from model.cluster.vocabulary import MAX_LUNS, US_PER_S, LunId
from model.history.facts import FactKind
from model.history.invariants import TAKES, WRITES, ArrayLayout, ExecutedCommand, array_layout
from model.history.recorded import as_recorded
from model.status.health import LabState
from model.storage.layers import LayerTree
from model.storage.scsi import Status
from model.values import replace
from node.core.interface.disk_tasks import NewLeaves
from runs.clock import Clock
from runs.recording.array import RecordedArray
from runs.recording.cluster import RecordedCluster
from runs.recording.groups import FollowedGroup
from runs.recording.journals import stored_value
from runs.verdict import records as rec
from runs.verdict.history import RunHistory
from san.core.interface import JournalEntry
from sim.checkers.lab import CheckedWorld
from sim.checkers.lab_state import lab_state
from sim.world.interface import ClientListener, NodeProcess, VmInstance, WorldListener

from .clients import RecordedClients
from .journals import JournalDamaged, StoredJournal


class RecordedWorld(RecordedCluster, WorldListener):
    """Follows one cluster. `state` is that of the latest poll."""

    clients: RecordedClients

    def __init__(
        self, number: int, world: CheckedWorld, clients: RecordedClients, history: RunHistory, clock: Clock
    ) -> None:
        super().__init__(number, clients, history, clock)
        self.world = world
        self.state: LabState = lab_state(world, {})
        self._polled: object = None
        self._recorded_facts = 0
        self._commands: list[ExecutedCommand] = []
        self._rejected = 0
        self._restores: set[tuple[str, int]] = set()
        self._facts_before_removal: dict[str, int] = {}  # by client
        self.layout = self._with_own_luns(array_layout(world.definition))
        world.listener = self

    def start_clients(self) -> None:
        """Follow the clients from now on. In a lab that is still starting, each group gets time for its first start."""
        self.world.clients.listener = self.clients
        self.state = lab_state(self.world, {})
        self.clients.start_new(self.state.cluster, is_first=self.state.cluster.quorum)

    def stop_clients(self) -> None:
        """Stop the clients. The world may run on, but the history has ended."""
        self.clients.stop()
        self.world.clients.listener = ClientListener()

    # The condition

    def poll(self, hosts_allowed_s: float) -> None:
        """Record what has changed. A guest cluster may also have to wait `hosts_allowed_s`."""
        signs = self._signs_of_change()
        if signs == self._polled:
            return
        self._polled = signs
        self.state = lab_state(self.world, {})
        self.clients.start_new(self.state.cluster, is_first=False)
        self._record_condition(self.state, self.world.link_table.rules, lambda _: hosts_allowed_s)

    def _signs_of_change(self) -> object:
        """Return a value that changes with the cluster's condition. Asking every node for its view costs far more."""
        world = self.world
        nodes = [
            (machine.run_id, machine.frozen, machine.run_id and machine.core.replica.applied)
            for machine in world.machines.values()
        ]
        # No fact says when a host that is shutting down begins to save its VMs.
        leaving = [machine.run_id and machine.core.leaving.alone for machine in world.machines.values()]
        services = (world.array.alive, tuple(world.network.buses.values()), len(world.share.dead))
        return len(world.facts), len(self.clients.groups), nodes, leaving, services, world.link_table.rules

    def layout_changed(self) -> None:
        """Read the disk of a removed VM back, before its owner erases it."""
        for group in self.clients.follow_layout():
            self.read_back(group)
        self.layout = self._with_own_luns(array_layout(self.world.definition))

    def _with_own_luns(self, layout: ArrayLayout) -> ArrayLayout:
        return ArrayLayout(
            {self._lun(lun): name for lun, name in layout.group_luns.items()},
            {self._lun(lun): name for lun, name in layout.volumes.items()},
            tuple(replace(extent, lun=self._lun(extent.lun)) for extent in layout.extents),
            vm_luns=tuple(map(self._lun, layout.vm_luns)),
        )

    def _lun(self, lun: LunId) -> LunId:
        """Return a LUN's number in the history, which has one array. A simulated guest cluster has its own."""
        return LunId(lun + self.number * MAX_LUNS)

    # Facts and the array's journal

    def journal(self, entry: JournalEntry) -> None:
        if entry.status is Status.GOOD and entry.command in (*WRITES, *TAKES):
            self._commands.append(
                ExecutedCommand(self._lun(entry.lun), entry.command, entry.nexus.initiator, entry.key, entry.lba)
            )
        elif entry.status is Status.RESERVATION_CONFLICT and entry.command in WRITES:
            self._rejected += 1

    def catch_up(self, array: RecordedArray) -> None:
        """Record the new facts and commands."""
        world = self.world
        for fact in world.facts[self._recorded_facts :]:
            self._recorded_facts += 1
            recorded = as_recorded(fact, self._recorded_facts, fact.at)
            node = world.machines[fact.node].name
            self._history.add(rec.FactLogged(self.number, node, recorded, at_s=fact.at / US_PER_S))
        if self._commands or self._rejected:
            array.add(self._commands, self._rejected)
        self._commands = []
        self._rejected = 0

    # Disks

    def restoring(self, machine: NodeProcess, vm: VmInstance, restore: NewLeaves) -> None:
        """Record the writes that a restore gives up. The previous instance is fenced, and no later one has run."""
        group = self.clients.named(vm.group)
        if group is None or (group.client, restore.order) in self._restores:
            return
        self._restores.add((group.client, restore.order))
        checkpoint = machine.core.replica.database.virtual.checkpoints(vm.group).common_ancestor(restore.restores)
        kept = 0
        if checkpoint:
            with suppress(JournalDamaged):  # the read-back reports that
                kept = StoredJournal(self.world.array, vm.start.disks[0].known, checkpoint).length()
        self._history.add(rec.WritesDiscarded(group.client, kept, at_s=self._clock.now_s()))

    def read_back(self, group: FollowedGroup) -> None:
        """Record the journal on the disk of a VM whose client writes."""
        if group.kind is not rec.ClientKind.WRITER:
            return
        now_s = self._clock.now_s()
        ended = rec.ReadBackEnded(group.client, at_s=now_s)
        values = []
        try:
            for record in StoredJournal(self.world.array, self._known_tree(group.role.disk)).records():
                written = self.clients.values.get(record.payload, "")
                values.append(stored_value(record, written))
        except JournalDamaged as error:
            ended = rec.ReadBackEnded(group.client, str(error), damaged=True, at_s=now_s)
        if not values and self._was_removed_since_read(group):
            return
        self._history.add(rec.ReadBackBegan(group.client, at_s=now_s))
        self._history.add(rec.ValuesRead(group.client, tuple(values), at_s=now_s))
        self._history.add(ended)

    def read_back_before_removal(self, group: FollowedGroup) -> None:
        """Read a disk now, because a partition with forced quorum may erase it before the newest database says so."""
        self.read_back(group)
        if not self._was_removed_since_read(group):  # a repeated request must not hide the first one's success
            self._facts_before_removal[group.client] = len(self.world.facts)

    def _was_removed_since_read(self, group: FollowedGroup) -> bool:
        """Return True if a node has removed the VM since its removal was requested."""
        facts = self.world.facts
        later = facts[self._facts_before_removal.get(group.client, len(facts)) :]
        return any(fact.kind is FactKind.GROUP_REMOVED and fact.get("group") == group.role.name for fact in later)

    def _known_tree(self, disk: VirtualDisk) -> LayerTree:
        """Return where the newest database has a disk."""
        databases = (machine.core.replica.database for machine in self.world.machines.values() if machine.run_id)
        return max(databases, key=lambda database: database.layout.version).virtual.tree(disk)
