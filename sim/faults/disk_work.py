"""Generates the work of two operators on virtual disks, and faults that interrupt it, from their own random stream.

An order takes milliseconds, so independent faults would rarely meet one. These follow the request closely.
"""

import random
from collections.abc import Iterator
from typing import Final

from model import operations as op
from model.cluster.definition import ClusterDefinition
from model.cluster.identity import disk_path, vhd_path
from model.cluster.vocabulary import US_PER_MS, US_PER_S
from model.scenario.actions import Action, Submit
from model.scenario.faults import BreakVm, FreezeProcess, HoldPath, KillProcess, PartitionNodes, StartProcess
from model.scenario.targets import ARRAY, LEADER, OWNER_OF

from .impairments import slow_array
from .layout_changes import DISK_SIZE, NEW_VMS, SPARE_LUNS, Timed

FIRST_US: Final = 13 * US_PER_S
"""By then, the cluster has formed and its VMs run."""
MEAN_GAP_S: Final = 2.5
ORDER_US: Final = 60 * US_PER_MS
"""Most orders end within this time of their request."""
PAUSES_US: Final = (2 * ORDER_US, US_PER_S, US_PER_S, 10 * US_PER_S)
"""The limits for the pause between two steps of one operator."""
INTERRUPTED: Final = (0.04, 0.08, 0.2)
"""Fractions of requests that a fault follows. With many faults, few orders begin that one could interrupt."""
CONTESTED: Final = 0.3
"""Fraction of requests that meet one from the second operator."""
FORCING: Final = 0.4
"""Fraction of histories in which quorum is forced on a node that has missed some of the work."""
FORCING_TWICE: Final = 0.5
"""Fraction of those in which it is then forced on a node that has missed the first time."""
DATA_DISK_MIB: Final = 3
"""Enough for a bitmap of two blocks."""
CHECKPOINTS: Final = ("monday", "tuesday", "friday", "")


class DiskWork:
    """The work of one history, which ends at `end` microseconds. The cluster must have a volume and a VM."""

    def __init__(self, seed: int, cluster: ClusterDefinition, end: int) -> None:
        self._chance = random.Random(f"{seed}/disk work")
        self._cluster = cluster
        self._end = end
        self._nodes = [node.name for node in cluster.nodes]
        self._vms = [group for group in cluster.groups if not group.resources][:3]
        self._size_mib = DATA_DISK_MIB
        self._paths = {vm.name: self._on_a_volume(f"{vm.name}-data.vhdx") for vm in self._vms}
        self._paths[NEW_VMS[0]] = self._on_a_volume("spare.vhdx")
        self._interrupted = self._chance.choice(INTERRUPTED)
        self._checkpoints = self._chance.choice((0.0, 0.3, 0.5, 0.8))  # they prevent detaching and growing

    def _on_a_volume(self, file: str) -> str:
        return f"{disk_path(self._cluster, self._chance.choice(self._cluster.volumes).lun)}\\{file}"

    def actions(self) -> Iterator[Timed]:
        """Yield the requests and the faults."""
        chance = self._chance
        for vm, path in self._paths.items():
            yield FIRST_US // 2, Submit(self._new_disk(path), retry=True), None
            yield FIRST_US - US_PER_S, Submit(_attach(vm, path), retry=True), None
        at = FIRST_US
        moments = []
        while at < self._end:
            moments.append(at)
            vm = chance.choice(self._vms).name
            yield from self._requests(at, vm)
            if chance.random() < CONTESTED:
                yield from self._requests(at + chance.choice((0, chance.randrange(ORDER_US))), vm)
            at += int(chance.expovariate(1 / MEAN_GAP_S) * US_PER_S)
        if moments and chance.random() < FORCING:
            yield from self._forced_quorum(moments)

    def _during(self, at: int) -> int:
        return at + self._chance.randrange(self._chance.choice((ORDER_US // 3, ORDER_US // 2, 2 * ORDER_US)))

    def _requests(self, at: int, vm: str) -> Iterator[Timed]:
        chance = self._chance
        if chance.random() < 0.1:
            operations = self._on_vm(vm)
        elif chance.random() < self._checkpoints:
            operations = self._on_checkpoints(vm)
        else:
            operations = self._on_disks(vm)
        for operation in operations:
            retry = isinstance(operation, op.Online | op.ReleaseDisk) or chance.random() < 0.3
            yield at, Submit(operation, chance.choice(self._nodes), retry=retry), None
            if chance.random() < self._interrupted:
                yield self._during(at), self._interruption(vm), chance.randrange(1, 8 * US_PER_S)
            at += chance.randrange(chance.choice(PAUSES_US))

    def _on_checkpoints(self, vm: str) -> list[op.Operation]:
        chance = self._chance
        name = chance.choice(CHECKPOINTS)
        take = op.TakeCheckpoint(vm, name)
        restore = op.RestoreCheckpoint(vm, name)
        remove = op.RemoveCheckpoint(vm, name, subtree=chance.random() < 0.2)
        choices: tuple[list[op.Operation], ...] = (
            [take],
            [restore],
            [remove],
            [take, remove],
            [take, op.TakeCheckpoint(vm), restore, remove],  # leaves a fork that no checkpoint pins
            [op.RemoveCheckpoint(vm, every=True)],
            [op.RenameCheckpoint(vm, chance.choice(CHECKPOINTS[:-1]))],
        )
        return chance.choices(choices, (6, 4, 4, 4, 3, 2, 1))[0]

    def _on_disks(self, vm: str) -> list[op.Operation]:
        chance = self._chance
        path = self._paths[vm if chance.random() < 0.7 else chance.choice(list(self._paths))]
        file = path.rpartition("\\")[2]
        volume = chance.choice(self._cluster.volumes).name
        target = chance.choice((volume, volume, *map(str, SPARE_LUNS)))
        detach = op.RemoveDevice(vm, f"HardDrive{chance.choice((1, 1, 2))}")
        self._size_mib += 1
        choices: tuple[list[op.Operation], ...] = (
            [op.MoveStorage(vm, volume)],
            [op.MoveVhd(f"{vm}.vhd", target)],
            [op.MoveVhd(file, target), op.MoveVhd(file, path)],
            [op.GrowVhd(file, f"{self._size_mib} MiB")],
            [_attach(vm, path)],
            [detach, op.MoveVhd(file, path), _attach(chance.choice(self._vms).name, path)],
            [detach, op.RemoveVhd(file), self._new_disk(path), _attach(vm, path)],
        )
        return chance.choice(choices)

    def _on_vm(self, vm: str) -> list[op.Operation]:
        first_disk = next(vhd_path(self._cluster, role.disk, vm) for role in self._vms if role.name == vm)
        replacement = op.AddVm(vm, first_disk, f"{DATA_DISK_MIB} MiB")
        successor = op.AddVm(vm, self._chance.choice(self._cluster.volumes).name, DISK_SIZE)
        take = op.TakeCheckpoint(vm)
        while_off = self._chance.choice((self._on_checkpoints(vm), self._on_disks(vm)))[0]
        choices: tuple[list[op.Operation], ...] = (
            [op.PowerVm(vm, "save"), while_off, op.Online(vm)],
            [op.Offline(vm), while_off, op.Online(vm)],
            [op.PowerVm(vm, "pause"), while_off, op.PowerVm(vm, "resume")],
            [op.Move(vm, type="quick")],
            [op.Move(vm, type="live")],
            [op.HoldDisk(vm, "export", "backup"), op.TakeCheckpoint(vm, holder="export"), op.ReleaseDisk(vm)],
            [op.RemoveVm(vm, force=True, keep_disks=True), replacement, _attach(vm, self._paths[vm])],
            [take, op.RemoveVm(vm, force=True), successor, take],
            [op.PowerVm(vm, "turn-off"), op.RemoveVhd(first_disk), self._new_disk(first_disk), op.Online(vm)],
        )
        return self._chance.choices(choices, (4, 2, 1, 3, 3, 2, 1, 1, 1))[0]

    def _new_disk(self, path: str) -> op.Operation:
        return op.AddVhd(path, f"{DATA_DISK_MIB} MiB", dynamic=self._chance.random() < 0.5)

    def _interruption(self, vm: str) -> Action:
        chance = self._chance
        owner = OWNER_OF + vm
        effects = chance.randrange(1, 30)
        return chance.choice(
            (
                KillProcess(owner),
                KillProcess(owner),
                KillProcess(chance.choice((owner, LEADER)), at_effect=effects),
                FreezeProcess(owner),
                HoldPath(owner, direction="out", delay_s=effects, link="A"),
                HoldPath(owner, direction="both", delay_s=15 + effects, link="A"),
                HoldPath(owner, direction="both", delay_s=effects),
                KillProcess(ARRAY, at_effect=effects),
                KillProcess(ARRAY, lose_cache=True),
                slow_array(delay_ms=10 * effects),
                BreakVm(vm),
                Submit(op.CancelMoveStorage(vm)),
            )
        )

    def _forced_quorum(self, moments: list[int]) -> Iterator[Timed]:
        """Kill a node during one order, and force quorum on it during a later one. The others may keep running."""
        chance = self._chance
        node = chance.choice(self._nodes)
        first = chance.randrange(len(moments))
        killed_at = self._during(moments[first])
        forced_at = max(killed_at, self._during(chance.choice(moments[first : first + 15])))
        lasts = chance.randrange(5 * US_PER_S, 40 * US_PER_S)
        yield killed_at, KillProcess(node), None
        if chance.random() < 0.5:
            yield forced_at, PartitionNodes(side=(node,)), lasts
        else:
            for other in self._nodes:
                yield forced_at, KillProcess(other), lasts
        yield forced_at + 1, StartProcess(node, "force-quorum"), None
        others = [other for other in self._nodes if other != node]
        if others and chance.random() < FORCING_TWICE:
            second = chance.choice(others)
            again_at = min(forced_at + lasts - US_PER_S, self._end)  # before the two can meet
            yield again_at, KillProcess(node), chance.randrange(5 * US_PER_S, 20 * US_PER_S)
            yield again_at, KillProcess(second), None
            yield again_at + 1, StartProcess(second, "force-quorum"), None


def _attach(vm: str, path: str) -> op.Operation:
    return op.AddDevice(vm, "HardDrive", {"ControllerType": "SCSI", "Path": path})
