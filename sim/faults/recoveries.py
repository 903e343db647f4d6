"""Generates recoveries from the LUNs alone, from their own random stream.

Either every host is wiped and a new cluster takes the LUNs, or a volume leaves the cluster with its files and returns.
"""

import random
from collections.abc import Iterator, Sequence
from typing import Final

from model import operations as op
from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import US_PER_S
from model.scenario.actions import Action, Submit
from model.scenario.faults import KillProcess, StartProcess, WipeNode
from model.scenario.targets import ALL_NODES

from .disk_work import FIRST_US, ORDER_US
from .layout_changes import SPARE_LUNS, Timed

WIPING: Final = 0.2
"""Fraction of histories in which every host is wiped."""
REMOVING: Final = 0.25
"""Fraction of histories in which an operator tries to remove a volume."""
CRASHING: Final = 0.4
"""Fraction of the steps of a recovery during which a node crashes."""
MAX_EFFECT: Final = 400
"""A founder reads every LUN number before it saves anything."""
ROUNDS_S: Final = (0, 10, 30)
"""When the operator adds the LUNs and registers the VMs. Other faults may defeat the first rounds."""


def loss_of_all_hosts(cluster: ClusterDefinition) -> list[Action]:
    """Return the faults that leave every host running with an empty store."""
    return [KillProcess(ALL_NODES), *(WipeNode(node.name) for node in cluster.nodes), StartProcess(ALL_NODES)]


class Recoveries:
    """The recoveries of one history. The cluster must have a volume."""

    def __init__(self, seed: int, cluster: ClusterDefinition) -> None:
        self._chance = random.Random(f"{seed}/recoveries")
        self._cluster = cluster
        self._nodes = [node.name for node in cluster.nodes]
        self._vms = [group.name for group in cluster.groups if not group.resources]

    def actions(self, moments: Sequence[int], end: int) -> Iterator[Timed]:
        """Yield the faults and requests. A recovery begins just after one of `moments`, and well before `end`."""
        chance = self._chance
        early = [at for at in moments if FIRST_US <= at < end * 2 // 3] or [FIRST_US]
        if chance.random() < WIPING:
            yield from self._new_cluster(chance.choice(early) + chance.randrange(ORDER_US))
        if chance.random() < REMOVING:
            yield from self._remove_volume(chance.choice(early))

    def _request(self, at: int, operation: op.Operation) -> Timed:
        return at, Submit(operation, self._chance.choice(self._nodes), retry=True), None

    def _crash(self, at: int) -> Iterator[Timed]:
        chance = self._chance
        if chance.random() < CRASHING:
            node = chance.choice((self._nodes[0], chance.choice(self._nodes)))
            yield at, KillProcess(node, at_effect=chance.randrange(1, MAX_EFFECT)), 6 * US_PER_S

    def _new_cluster(self, at: int) -> Iterator[Timed]:
        chance = self._chance
        for fault in loss_of_all_hosts(self._cluster):
            yield at, fault, None
        yield from self._crash(at)
        for name in ("Again", "Rival"):
            creation = op.NewCluster(name, no_storage=chance.random() < 0.3)
            yield self._request(at + 1 + chance.randrange(2 * US_PER_S), creation)
        own_luns = [disk.lun for _, disk in self._cluster.virtual_disks() if disk.extent is None]
        additions: list[op.Operation] = [op.AddDisk(str(lun)) for lun in (*own_luns, *SPARE_LUNS)]
        additions += [op.AddVolume(str(volume.lun), name=volume.name) for volume in self._cluster.volumes]
        chance.shuffle(additions)
        yield from self._add(at + 10 * US_PER_S, [op.NewCluster("Late"), *additions])

    def _remove_volume(self, at: int) -> Iterator[Timed]:
        chance = self._chance
        volume = chance.choice(self._cluster.volumes)
        for vm in self._vms:  # a VM with a disk elsewhere would keep the volume in the cluster
            yield self._request(at, op.PowerVm(vm, chance.choice(("turn-off", "save"))))
            yield self._request(at + US_PER_S, op.MoveStorage(vm, volume.name))
        removal = chance.choice((op.RemoveVolume(volume.name), op.RemoveDisk(str(volume.lun))))
        yield self._request(at + US_PER_S + 3 * ORDER_US, removal)
        yield self._request(at + 4 * US_PER_S, removal)
        back_at = at + 4 * US_PER_S + chance.randrange(chance.choice((ORDER_US, 5 * US_PER_S)))
        yield from self._add(back_at, [op.AddVolume(str(volume.lun), name=volume.name)])

    def _add(self, first_at: int, additions: Sequence[op.Operation]) -> Iterator[Timed]:
        chance = self._chance
        yield from self._crash(first_at)
        for round_s in ROUNDS_S:
            at = first_at + round_s * US_PER_S
            for addition in additions:
                yield self._request(at, addition)
                at += chance.randrange(chance.choice((ORDER_US, US_PER_S)))
            for vm in self._vms:
                yield self._request(at + US_PER_S, op.RegisterVm(vm, trust=True))
                yield self._request(at + 2 * US_PER_S, op.Online(vm))
