"""Runs a history to its end without the checkers, and finds out what harm a mutant has really done.

The checkers stop a run at the first broken rule, which is often long before a client notices. Here the run goes on.
The harm is found from what only the simulator knows, such as the instance that sent a write, and without the recorder.
"""

from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

from model.cluster.vocabulary import US_PER_S, LunId
from model.history.facts import Fact
from model.scenario.faults import FreezeProcess, HoldPath, KillProcess
from model.scenario.targets import OWNER_OF
from model.storage.disk_format import find_tree
from model.storage.journal import decode, lba_of
from model.storage.layers import LayerTree
from model.values import replace
from node.core.interface.disk_tasks import DiskInstruction, NewLeaves
from runs.verdict.judge import RunVerdict
from sim.checkers.health import HealthChecker
from sim.checkers.lab import CheckedWorld
from sim.checkers.stored_disk import CURRENT, StoredDisk
from sim.explore.shrink import History
from sim.faults.run_seed import FaultPlayer
from sim.faults.schedule import ScheduledAction
from sim.history.comparison import seed_recorder, seed_verdict
from sim.world.interface import InvariantViolation, MediumChange, NodeProcess, VmInstance, Watcher
from sim.world.world import World
from tests.mutants.patching import Mutant, applied

RECOVERY_US: Final = 45 * US_PER_S
OWNER: Final = f"{OWNER_OF}D1"
FOLLOW_UP: Final = (
    ScheduledAction(0, HoldPath(OWNER, delay_s=35)),
    ScheduledAction(6 * US_PER_S, FreezeProcess(OWNER), repair_after_us=35 * US_PER_S),
    ScheduledAction(55 * US_PER_S, KillProcess("san", lose_cache=True), repair_after_us=US_PER_S),
    ScheduledAction(60 * US_PER_S, KillProcess(OWNER)),
)
"""Faults that turn many a broken rule into harm: a write that arrives after a takeover, a power loss and a failover."""

_Writes = dict[bytes, int]
"""The position of each acknowledged payload."""


class HarmWatcher(Watcher):
    """Follows the acknowledged writes and the writers of each disk, by its id."""

    def __init__(self, world: World) -> None:
        self.second_writers: list[str] = []
        self._world = world
        self._acknowledged: dict[int, _Writes] = {}
        self._in_checkpoints: dict[tuple[int, int], _Writes] = {}
        self._restores: set[tuple[int, int]] = set()
        self._started: dict[VmInstance, int] = {}
        self._restored_by: dict[int, int] = {}  # the number of the instance
        self._writers: dict[int, tuple[VmInstance, LayerTree]] = {}

    def vm_started(self, machine: NodeProcess, sim: VmInstance) -> None:
        self._started[sim] = len(self._started)
        if sim.start.restore is not None:
            self._restore(sim, sim.start.restore)

    def disks_instructed(self, machine: NodeProcess, sim: VmInstance, instruction: DiskInstruction) -> None:
        disk = sim.start.disks[0].known.disk
        if isinstance(instruction, NewLeaves) and instruction.restores:
            self._restore(sim, instruction)
        elif isinstance(instruction, NewLeaves):
            self._in_checkpoints.setdefault((disk, instruction.order), dict(self._acknowledged.get(disk, {})))

    def _restore(self, sim: VmInstance, restore: NewLeaves) -> None:
        disk = sim.start.disks[0].known.disk
        if (disk, restore.order) in self._restores:
            return
        self._restores.add((disk, restore.order))
        self._restored_by[disk] = self._started[sim]
        promised = self._in_checkpoints.get((disk, restore.restores), {})
        # The order may fail, and then the disk stays as it is.
        self._acknowledged[disk] = dict(promised.items() & self._acknowledged.get(disk, {}).items())

    def acknowledged(self, sim: VmInstance, sequence: int, payload: bytes) -> None:
        disk = sim.start.disks[0].known.disk
        if self._started[sim] >= self._restored_by.get(disk, 0):
            self._acknowledged.setdefault(disk, {})[payload] = sequence

    def changed(self, change: MediumChange) -> None:
        """Note an instance that writes to a disk after a later instance has done so."""
        sender = change.sender
        if sender is None:
            return
        for disk in sender.start.disks:
            latest, tree = self._writers.get(disk.known.disk, (sender, disk.known))
            if self._started[sender] < self._started[latest] and _touches(change, tree):
                self.second_writers.append(f"node {sender.node} wrote to {sender.group} after node {latest.node}")
        for tree in sender.core.trees:
            latest, _ = self._writers.get(tree.disk, (sender, tree))
            if self._started[sender] >= self._started[latest] and _touches(change, tree):
                self._writers[tree.disk] = (sender, tree)

    def lost_writes(self) -> list[str]:
        """Describe each acknowledged write that is not on the disk of a VM that still exists."""
        world = self._world
        databases = (machine.core.replica.database for machine in world.machines.values() if machine.run_id)
        database = max(databases, key=lambda database: database.layout.version)
        lost = []
        for vm in world.definition.groups:
            writes = self._acknowledged.get(vm.disk.id)
            if not writes:
                continue
            stored = self._payloads(database.virtual.tree(vm.disk))
            missing = [sequence for payload, sequence in writes.items() if stored.get(sequence) != payload]
            lost += [f"record {sequence} of {vm.name}" for sequence in missing]
        return lost

    def _payloads(self, known: LayerTree) -> dict[int, bytes]:
        """Return a journal's payloads by their position, up to its first hole. No VM finds a record after that."""
        tree = find_tree(self._read, known)
        if tree is None:
            return {}
        disk = StoredDisk(tree, self._world.array.media[tree.lun])
        payloads: dict[int, bytes] = {}
        while (record := decode(disk.sector(CURRENT, lba_of(len(payloads) + 1)))) is not None:
            payloads[len(payloads) + 1] = record.payload
        return payloads

    def _read(self, lun: LunId, lba: int, blocks: int) -> bytes:
        return self._world.array.media[lun].read(lba, blocks)


def _touches(change: MediumChange, tree: LayerTree) -> bool:
    return change.lun == tree.lun and any(change.blocks.start in tree.extent(layer) for layer in tree.layers)


class _UncheckedWorld(CheckedWorld):
    def watch(self) -> Watcher:
        super().watch()
        self.harm = HarmWatcher(self)
        return self.harm

    def record(self, fact: Fact) -> None:
        World.record(self, fact)


class _SilentHealthChecker(HealthChecker):
    """Sends the same requests as in a checked run, so that the random delays stay the same."""

    def _compare(self, *arguments: Any) -> None:
        with suppress(InvariantViolation):
            super()._compare(*arguments)


@dataclass(frozen=True, slots=True)
class Harm:
    """What has really happened in a run, and the verdict on its history."""

    lost_writes: list[str]
    second_writers: list[str]
    verdict: RunVerdict


def run_unchecked(history: History, mutant: Mutant | None) -> Harm:
    """Play a history and then FOLLOW_UP, and let the lab recover after each. The run ends early if a core crashes."""
    plan = history.plan
    with applied(mutant):
        world = _UncheckedWorld(plan.definition(), history.seed, append_every_us=int(plan.requests_every_s * US_PER_S))
        recorder = seed_recorder([world], history.seed)
        with suppress(AssertionError, KeyError, RecursionError):
            world.start()
            _SilentHealthChecker(world)
            _play(FaultPlayer(world, history.schedule, recorder), int(plan.minutes * 60 * US_PER_S))
            follow_up = [replace(fault, at_us=world.now + fault.at_us) for fault in FOLLOW_UP]
            _play(FaultPlayer(world, follow_up, recorder), follow_up[-1].at_us + RECOVERY_US // 2)
    # A mutant of the code that reads a journal must not change what is found on the disks.
    return Harm(world.harm.lost_writes(), world.harm.second_writers, seed_verdict(recorder))


def _play(player: FaultPlayer, end_us: int) -> None:
    player.until(end_us)
    player.repair_all()
    player.world.run_for(RECOVERY_US)
