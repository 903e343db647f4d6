"""Generates the requests of an operator who adds, removes and moves VMs and disks, from their own random stream."""

import random
from collections.abc import Generator, Iterator, Sequence
from typing import Final, TypeAlias

from model import operations as op
from model.cluster.definition import EXTENT_BLOCKS, VOLUME_BLOCKS, ClusterDefinition
from model.cluster.vocabulary import US_PER_S
from model.scenario.actions import Action, Submit
from model.scenario.faults import BreakVm, FreezeProcess, HoldPath, KillProcess
from model.scenario.targets import ARRAY, LEADER, OWNER_OF
from model.storage.layers import HEADER_BLOCKS

from .impairments import slow_array

NEW_VMS: Final = ("New1", "New2")
SPARE_LUNS: Final = (240, 241)
SPARE_VOLUME: Final = 242
"""There are few names and LUNs, so that they are often reused."""
DISK_SIZE: Final = op.size_of(EXTENT_BLOCKS - HEADER_BLOCKS)
FIRST_US: Final = 8 * US_PER_S
MEAN_GAP_S: Final = 5.0
MIGRATION_US: Final = 35_000
"""Roughly how long a storage migration takes in a healthy cluster."""
SAVING_US: Final = 20 * US_PER_S
"""Enough time for most VMs to go offline."""


Timed: TypeAlias = tuple[int, Action, int | None]
"""A time, a fault or operation, and the delay until its repair or None; in microseconds."""


def layout_changes(seed: int, cluster: ClusterDefinition, moments: Sequence[int], end: int) -> Iterator[Timed]:
    """Yield changes, and faults that interrupt them. `moments` are the times of other faults."""
    chance = random.Random(f"{seed}/layout")
    first = [group for group in cluster.groups if not group.resources][:2]
    vms = [*NEW_VMS, *(vm.name for vm in first)]
    luns = sorted(
        {*SPARE_LUNS, SPARE_VOLUME, *(vm.disk.lun for vm in first), *(volume.lun for volume in cluster.volumes)}
    )
    spare = op.AddVolume(str(SPARE_VOLUME), op.size_of(VOLUME_BLOCKS), "Spare")
    yield FIRST_US - US_PER_S, Submit(spare, retry=True), None
    at = FIRST_US
    while at < end:
        vm, lun, draw = chance.choice(vms), str(chance.choice(luns)), chance.random()
        when = max(FIRST_US, min(chance.choice(moments) + chance.randrange(10 * US_PER_S), end - 1))
        when = when if chance.random() < 0.2 else at
        if draw < 0.55:
            when = yield from _move(chance, vm, lun, when, end)
        elif draw < 0.8:
            vm = chance.choice(NEW_VMS)
            yield when, Submit(op.AddVm(vm, lun, DISK_SIZE)), None
        else:  # replace a VM, perhaps while its host cannot learn of the removal
            if chance.random() < 0.5:
                yield when - 1, FreezeProcess(OWNER_OF + vm), chance.randrange(2, 30) * US_PER_S
            yield when, Submit(op.RemoveVm(vm, force=True)), None
            yield when + MIGRATION_US, Submit(op.AddVm(vm, lun, DISK_SIZE)), None
        if draw < 0.8:
            yield from _interruptions(chance, vm, when, end)
        at += int(chance.expovariate(1 / MEAN_GAP_S) * US_PER_S)


def _move(chance: random.Random, vm: str, lun: str, when: int, end: int) -> Generator[Timed, None, int]:
    """Yield a storage migration, and return its time. The VM may be off, and may start during the migration."""
    if chance.random() < 0.3:
        yield when, Submit(op.Offline(vm)), None
        when = min(when + chance.randrange(SAVING_US), end - 1)
        later = chance.choice((2 * MIGRATION_US, 15 * US_PER_S))
        yield min(when + chance.randrange(later), end - 1), Submit(op.Online(vm)), None
    yield when, Submit(op.MoveStorage(vm, lun)), None
    return when


def _interruptions(chance: random.Random, vm: str, when: int, end: int) -> Iterator[Timed]:
    if chance.random() < 0.5:
        during = min(when + chance.randrange(MIGRATION_US), end - 1)
        yield during, _interruption(chance, vm), chance.randrange(1, 15) * US_PER_S


def _interruption(chance: random.Random, vm: str) -> Action:
    owner = OWNER_OF + vm
    effects = chance.randrange(1, 30)
    return chance.choice(
        (
            KillProcess(owner, at_effect=effects),
            KillProcess(LEADER, at_effect=effects),
            FreezeProcess(owner, at_effect=effects),
            HoldPath(owner, direction="out", delay_s=effects, link="A"),
            KillProcess(ARRAY, at_effect=effects),
            KillProcess(ARRAY, lose_cache=True),
            slow_array(delay_ms=10 * effects),
            Submit(op.CancelMoveStorage(vm)),
            BreakVm(vm),
            Submit(op.Offline(vm)),
            Submit(op.Pause(owner, drain=True)),
        )
    )
