"""Checks that VMs are paused exactly while their volume is full, and that the cluster learns how their disks grow."""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from model.cluster.definition import VirtualDisk
from model.cluster.vocabulary import US_PER_S
from model.storage.layers import LayerTree
from model.storage.orders import FoundDisk
from model.storage.space import CLUSTER_BLOCKS
from node.core.owner.groups import Phase

from .volume_access import luns_of

if TYPE_CHECKING:
    from sim.world.machine import Machine
    from sim.world.vm import SimulatedVm

    from .lab import CheckedWorld

SLACK_BLOCKS: Final = 2 * CLUSTER_BLOCKS
"""A count is rounded to clusters, and may include the bitmap."""


class SpaceChecker:
    """Compares each running VM with its own node's database once a second."""

    def __init__(self, lab: CheckedWorld) -> None:
        self._world = lab
        self._sizes: dict[tuple[LayerTree, int], int] = {}
        self._while_full: dict[
            SimulatedVm, tuple[int, set[int]]
        ] = {}  # the database version, and the lengths seen at it
        if lab.definition.volumes:
            lab.after(US_PER_S, self._poll)

    def _running(self) -> Iterator[tuple[Machine, SimulatedVm]]:
        for machine in self._world.machines.values():
            if not machine.alive or machine.frozen:
                continue
            for name, vm in machine.vms.items():
                run = machine.core.groups.runs.get(name)
                if run is not None and run.boots and run.phase is Phase.RUNNING:
                    yield machine, vm

    def _poll(self) -> None:
        self._world.after(US_PER_S, self._poll)
        running = list(self._running())
        short = {machine: machine.core.replica.database.storage.short_of_space() for machine in dict(running)}
        before = self._while_full
        self._while_full = {}
        for machine, vm in running:
            database = machine.core.replica.database
            full = {lun: volume for lun, (volume, space) in short[machine].items() if space.full}
            certain, possible = luns_of(vm, database)
            if possible.isdisjoint(full):
                is_paused = vm.group in database.groups and database.groups[vm.group].power.paused
                is_paused |= machine.core.groups.runs[vm.group].awaits_volume  # see `VolumeAccessChecker`
                if vm.core.suspended and not vm.injected.hangs and not is_paused:
                    raise self._world.violation(f"{vm.group} is still paused although its volume has free space")
            if certain.isdisjoint(full):
                continue
            version, lengths = before.get(vm, (-1, set()))
            lengths = (lengths if version == database.version else set()) | {vm.progress}
            self._while_full[vm] = database.version, lengths
            if len(lengths) > 2:  # one write may have been outstanding
                volume = full[min(certain & full.keys())]
                raise self._world.violation(f"{vm.group} keeps writing although {volume} is full")

    def problems(self) -> list[str]:
        """Return the layers whose size on the LUN the database has not recorded.

        A guest keeps writing, so each layer is compared with its size when this was first asked.
        """
        found = []
        for machine, vm in self._running():
            database = machine.core.replica.database
            if not machine.core.replica.member or vm.group not in database.groups:
                continue
            for disk in database.groups[vm.group].definition.disks:
                report = database.virtual.found(disk)
                if report is not None and (disk.dynamic or len(report.tree.layers) > 1):
                    found += [f"on a disk of {vm.group}, {error}" for error in self._miscounted(disk, report)]
        return found

    def _miscounted(self, disk: VirtualDisk, report: FoundDisk) -> Iterator[str]:
        tree = report.tree
        medium = self._world.array.media[tree.lun]
        for layer, counted in zip(tree.layers, report.used, strict=True):
            used = len(medium.used(range(layer.data, tree.footer(layer))))
            earlier = self._sizes.setdefault((tree, layer.first), used)
            if (disk.dynamic or not layer.is_base) and not earlier - SLACK_BLOCKS <= counted <= used + SLACK_BLOCKS:
                yield f"the database counts {counted} blocks in a layer that has {used}"
