"""How long the loss of hosts interrupts their VMs, and the VMs on the shared volumes that they coordinate.

A host pauses a volume once it misses the volume's coordinator, and loses the volume when it leaves the membership. The
rules are those of `node/core/owner/volume_state.py`; a test compares these times with the full simulation.
"""

from collections.abc import Collection
from typing import Final

from model.cluster.definition import ClusterDefinition
from model.cluster.properties import resiliency_us
from model.cluster.vocabulary import US_PER_S, NodeId
from model.values import replace
from node.core.database.database import Database, Group
from node.core.owner.volume_state import AGREEMENT_DELAYS

from .leader import Loss
from .membership import Exposure, StageMembership
from .result import Downtime

CONFIRMED_DELAYS: Final = AGREEMENT_DELAYS + 2
"""The heartbeat intervals until a host resumes a volume whose silent coordinator the leader still keeps."""


class HostLossTimes:
    """The times after the loss of one or more `hosts`, which leaves `membership`. `database` is from before the loss.

    The farthest voter may lead, and the last heartbeat is half an interval old on average.
    """

    def __init__(
        self, cluster: ClusterDefinition, database: Database, hosts: Collection[NodeId], membership: StageMembership
    ) -> None:
        self._properties = cluster.properties
        self._timing = timing = cluster.timing()
        self._membership = membership
        self._votes = database.first_configuration()
        self._distances = {host: cluster.distances(host) for host in hosts}
        self._coordinators: dict[int, NodeId] = {volume.lun: volume.coordinator for volume in database.volumes.values()}
        voters = [node.id for node in cluster.nodes if node.weight and node.id in membership.members]
        voters = voters or list(membership.members)  # with Disk Only, a node needs no weight to lead
        self._detection_us = 0
        first_missed_us = 0
        for host in hosts:
            missed_us = [self._missed_us(host, by=voter) for voter in voters]
            self._detection_us = max(self._detection_us, *missed_us)
            first_missed_us = max(first_missed_us, min(missed_us))
        # The voter that first misses the old leader starts to arbitrate for the witness.
        arbitration_left_us = max(0, first_missed_us + membership.arbitration_us - self._detection_us)
        self._decision_us = timing.regroup + timing.delay // 2 + arbitration_left_us

    def _missed_us(self, host: NodeId, *, by: NodeId) -> int:
        return self._timing.detection_at[self._distances[host][by]]

    def loss(self) -> Loss:
        """Return how the leader learns of the loss."""
        return Loss(self._detection_us - self._timing.delay // 2, self._decision_us, self._downtime)

    def paused_luns(self) -> list[int]:
        """Return the LUNs of the volumes that have lost their coordinator."""
        return [lun for lun, coordinator in self._coordinators.items() if coordinator in self._distances]

    def pause_s(self, lun: int, member: NodeId) -> float:
        """Return how long a remaining host pauses one of the `paused_luns`, until that has a new coordinator."""
        coordinator = self._coordinators[lun]
        missed_us = self._missed_us(coordinator, by=member)
        head_start_us = self._detection_us - missed_us
        pause_us = max(0, head_start_us + self._decision_us)
        if head_start_us > 0 and self._is_replaced_early(coordinator, missed_us):
            # A leader in another site misses the coordinator later, and until then confirms it to this host.
            pause_us = min(pause_us, CONFIRMED_DELAYS * self._timing.delay + self._timing.regroup)
        return max(pause_us / US_PER_S, self._membership.volume_pause_s)

    def _is_replaced_early(self, host: NodeId, missed_us: int) -> bool:
        """Return True if a lost host cannot have led, or the voters that miss it by `missed_us` can elect another."""
        if all(voter.node != host for voter in self._votes.voters):
            return True
        early = {member for member in self._membership.members if self._missed_us(host, by=member) <= missed_us}
        return self._votes.is_quorum(lambda voter: voter.node in early, witness=False)

    def _downtime(self, group: Group) -> Downtime | None:
        """Return a group's downtime up to its start, or None if it is that of a VM whose host has died."""
        membership = self._membership
        exposure = Exposure.of(group.definition)
        measured = membership.measured.get((group.owner, exposure))
        if group.owner not in membership.cut_off:
            return measured
        period_s = resiliency_us(self._properties, exposure.resiliency_period_ms) / US_PER_S
        if measured is not None:
            # The VM waits for its volume, but the resiliency period decides for how long.
            isolated_s = min(measured.storage, period_s - measured.resiliency)
            return replace(measured, resiliency=measured.resiliency + isolated_s, storage=measured.storage - isolated_s)
        # Nothing stops before the host has missed the others, so detection is no downtime.
        decision_us = max(self._timing.delay // 2, membership.arbitration_us - self._timing.delay)
        if not exposure.on_volume:  # the VM keeps its own disk until the resiliency period ends
            return Downtime(decision=decision_us / US_PER_S)
        if all(self._coordinators.get(lun) not in membership.cut_off for lun in group.definition.luns):
            decision_us = self._decision_us
        return Downtime(resiliency=period_s, decision=decision_us / US_PER_S)
