"""Works out which hosts remain in the cluster after each stage of a case, and whether they have quorum.

Counting votes is enough if the survivors are a majority of all voters, or if one failure splits a healthy cluster
cleanly. Otherwise the answer depends on which votes dynamic quorum has moved. Such a case is simulated in a *skeleton*
of the lab, which has the same hosts and witness, but only a small VM on each host. These simulations are cached, and
labs that differ only in VMs, memory or rules share them.

Example: of five hosts, two fail. The other three are a majority, so votes are counted. If a third fails afterwards, two
hosts keep quorum only if the failed hosts have lost their votes by then, so that stage is simulated.
"""

from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property, lru_cache
from itertools import count, product
from typing import Final, NamedTuple

from model.cluster.definition import Extent, Role, VirtualDisk, VolumeDefinition
from model.cluster.vocabulary import BLOCK_BYTES, FIRST_EXTENT, LunId, NodeId
from model.cluster.votes import Configuration, is_tie
from model.lab.lab import MIN_LUN_BYTES, Lab, LabLun, LabNode, LabVm
from model.links.carried import with_witness_link_only
from model.scenario.actions import Action
from model.values import replace
from node.core.leader.resiliency import ALWAYS

from .cases import Catalogue
from .conditions import FaultStage, make_leader, setups
from .damage import ClusterDamage, NeedsSimulation
from .partitions import Partition, partitions_of
from .result import Condition, Downtime, FailureCase, VmFate
from .start_state import StartState
from .trial import Trial

MAX_CACHED: Final = 4096
_PROBE_BLOCKS: Final = MIN_LUN_BYTES // BLOCK_BYTES


class Exposure(NamedTuple):
    """What decides how long a VM is down when its host is lost."""

    resiliency_period_ms: int | None
    on_volume: bool

    @staticmethod
    def of(vm: Role) -> Exposure:
        """Return the exposure of a VM or role."""
        return Exposure(vm.resiliency_period_ms, any(disk.extent is not None for disk in vm.disks))


@dataclass(frozen=True, slots=True)
class StageMembership:
    """The cluster after one stage of a case.

    Attributes:
        leader: A member that leads, or "" if there is no quorum.
        members: The hosts that still belong to the cluster.
        cut_off: The lost hosts that still run and reach the array.
        arbitration_us: How long a new leader needs to take over the witness.
        measured: The simulated downtime of the VMs of each lost host, up to their start. Empty if votes were counted.
        settled_s: The simulated time until the skeleton had settled.
        volume_pause_s: The simulated time for which the members paused a volume whose coordinator was lost.
    """

    leader: str
    members: frozenset[NodeId] = frozenset()
    cut_off: frozenset[NodeId] = frozenset()
    arbitration_us: int = 0
    measured: Mapping[tuple[NodeId, Exposure], Downtime] = field(default_factory=dict)
    settled_s: float = 0.0
    volume_pause_s: float = 0.0


class Memberships:
    """Answers for the cases of one lab. Raises NeedsSimulation, or NoQuorum if `start` leaves no quorum."""

    def __init__(self, lab: Lab, start: StartState | None, votes: Configuration) -> None:
        self._lab = lab
        self._cluster = lab.definition("")
        self._votes = votes
        self._start = start or StartState((), "")
        damage = ClusterDamage(self._cluster)
        requests = damage.add(self._start.requests)
        faults = damage.add(self._start.faults)
        if damage.splits:
            raise NeedsSimulation
        self._skeleton_start = replace(self._start, requests=requests, faults=faults)
        self.first = self.majority(damage) or self._simulated((), ())[1]
        """The membership before any case."""

    def damage_at_start(self) -> ClusterDamage:
        """Return what is broken before any case."""
        damage = ClusterDamage(self._cluster)
        damage.add((*self._start.requests, *self._start.faults))
        return damage

    def of(
        self, catalogue: Catalogue, case: FailureCase, stages: Sequence[FaultStage]
    ) -> dict[Condition, list[StageMembership]]:
        """Return the membership after each stage, for each condition that may matter."""
        damage = self.damage_at_start()
        majorities: list[StageMembership | None] = []  # None after a stage that leaves no clear majority
        relevant: list[FaultStage] = []  # the stages, reduced to the faults that the skeleton needs
        relevant_so_far: list[list[FaultStage]] = []
        for stage in stages:
            if faults := damage.add(stage.faults):
                relevant.append(FaultStage(faults))
            relevant_so_far.append(list(relevant))
            majorities.append(self.majority(damage))
        if all(majorities):
            condition = Condition(self.first.leader, self._start.without_vote)
            return {condition: [majority for majority in majorities if majority]}

        found = {}
        was_healthy = not self._skeleton_start.faults and not damage.quorum_changed
        if was_healthy and len(relevant) == 1 and (counted := self._counted(damage)):
            for condition, membership in counted.items():
                found[condition] = [majority or membership for majority in majorities]
            return found

        usual, voters = _booted(self._skeleton, self._skeleton_start)
        for setup in ((), *setups(self._cluster, catalogue, case, usual, voters)):
            condition, _ = self._simulated(setup, relevant)
            memberships = []
            for majority, so_far in zip(majorities, relevant_so_far, strict=True):
                memberships.append(majority or self._simulated(setup, so_far)[1])
            found[condition] = memberships
        return found

    def majority(self, damage: ClusterDamage) -> StageMembership | None:
        """Return the membership if the hosts that run are a majority without the witness, whatever came before."""
        alive = {node.id: node for node in self._cluster.nodes if not node.outside and node.name not in damage.killed}
        # Whether or not the witness votes, dynamic quorum never asks for more votes than the first voter set does.
        if damage.splits or damage.quorum_changed or not self._is_quorum(alive, witness=False):
            return None
        return StageMembership(self._leader_among(alive), frozenset(alive))

    def _counted(self, damage: ClusterDamage) -> dict[Condition, StageMembership] | None:
        """Return the memberships after one failure of a healthy cluster, or None if counting is not enough.

        A partition with enough votes wins. If two would have enough with the witness, the leader keeps it for its own.
        """
        cluster = self._cluster
        votes = self._votes
        partitions = partitions_of(damage)
        tie = is_tie(len(votes.voters), dynamic_witness=cluster.properties.dynamic_witness, witness=cluster.has_witness)
        if partitions is None or (tie and not cluster.has_witness and cluster.properties.dynamic_quorum):
            return None
        sides = [partition.hosts for partition in partitions]
        running = frozenset[NodeId]().union(*sides)
        dead = frozenset(voter.node for voter in votes.voters) - running
        winners = [partition for partition in partitions if self._is_quorum(partition.hosts, witness=partition.witness)]
        if len(partitions) == 1 and not dead:
            return None  # only the witness is lost, and its vote may be removed in time
        if len(partitions) > 1 and (0 < cluster.properties.resiliency_level < ALWAYS or (dead and len(winners) > 1)):
            return None

        found = {}
        voters = [cluster.node_name(voter.node) for voter in votes.voters]
        with_storage = frozenset(host for host in running if damage.paths_of(cluster.node_name(host)))
        for side in (*sides, dead):  # the old leader may be on any side, or among the dead
            if leader := self._leader_among(side):
                setup = () if leader == self._start.leader else make_leader(leader, voters)
                found[Condition(leader, setup=setup)] = self._after_arbitration(side, winners, with_storage)
        return found

    def _after_arbitration(
        self, leader_side: frozenset[NodeId], winners: Sequence[Partition], with_storage: frozenset[NodeId]
    ) -> StageMembership:
        """Return the membership if the old leader is one of `leader_side`, and each of `winners` could have quorum."""
        if len(winners) > 1:
            winners = [partition for partition in winners if partition.hosts == leader_side]
        if not winners:
            return StageMembership("")
        members = winners[0].hosts
        arbitration_us = 0
        takes_over_witness = members != leader_side and not self._is_quorum(members, witness=False)
        if takes_over_witness:
            timing = self._cluster.timing()
            arbitration_us = timing.arbitration_delay if self._cluster.witness_lun is None else timing.challenge
        return StageMembership(self._leader_among(members), members, with_storage - members, arbitration_us)

    def _is_quorum(self, hosts: Container[NodeId], *, witness: bool) -> bool:
        return self._votes.is_quorum(lambda voter: voter.node in hosts, witness=witness)

    def _leader_among(self, hosts: Container[NodeId]) -> str:
        """Return the present leader if it is one of `hosts`, or else their first voter, or "" if none has a vote."""
        names = [node.name for node in self._cluster.nodes if node.id in hosts and node.weight]
        return self._start.leader if self._start.leader in names else next(iter(names), "")

    def _simulated(self, setup: tuple[Action, ...], stages: Sequence[FaultStage]) -> tuple[Condition, StageMembership]:
        return _simulate(self._skeleton, self._skeleton_start, setup, tuple(stages))

    @cached_property
    def _skeleton(self) -> Lab:
        return skeleton_of(self._lab)


def skeleton_of(lab: Lab) -> Lab:
    """Return the hosts and the witness of a lab, with one path, no memory limits, and a VM per host and `Exposure`."""
    nodes = tuple(
        LabNode(node.id, node.name, node.weight, node.site, outside=node.outside, subnet=node.subnet)
        for node in lab.nodes
    )
    exposures = sorted({Exposure.of(group) for group in lab.groups}, key=repr)
    free_luns = (LunId(lun) for lun in count() if lun != lab.witness_lun)
    sizes = {lun.id: lun.size_bytes for lun in lab.luns if lun.id == lab.witness_lun}

    volumes: dict[Exposure, VolumeDefinition] = {}
    for exposure in exposures:
        if exposure.on_volume:
            name = f"Volume{len(volumes) + 1}"
            volume = VolumeDefinition(name, next(free_luns), name)
            volumes[exposure] = volume
            sizes[volume.lun] = volume.blocks * BLOCK_BYTES

    vms = []
    members = [node for node in nodes if not node.outside]
    for at, (node, exposure) in enumerate(product(members, exposures)):
        if exposure.on_volume:
            lun = volumes[exposure].lun
            extent = Extent(FIRST_EXTENT + at * _PROBE_BLOCKS, _PROBE_BLOCKS)
        else:
            lun = next(free_luns)
            extent = None
            sizes[lun] = MIN_LUN_BYTES
        period_ms = exposure.resiliency_period_ms
        vms.append(
            LabVm(Role(f"Probe{at}", VirtualDisk(lun, extent=extent), owner=node.id, resiliency_period_ms=period_ms))
        )
    return Lab(
        lab.name,
        nodes,
        tuple(LabLun(lun, size_bytes) for lun, size_bytes in sorted(sizes.items())),
        tuple(vms),
        lab.witness_lun,
        lab.properties,
        preferred_site=lab.preferred_site,
        file_witness=lab.file_witness,
        aptpl=lab.aptpl,
        volumes=tuple(volumes.values()),
        cluster_networks=with_witness_link_only(lab.cluster_networks),
    )


def _prepared(skeleton: Lab, start: StartState, setup: tuple[Action, ...]) -> Trial:
    trial = Trial(skeleton)
    trial.resume(start)
    trial.set_up(setup)
    return trial


@lru_cache(maxsize=MAX_CACHED)
def _booted(skeleton: Lab, start: StartState) -> tuple[Condition, list[str]]:
    """Return the usual condition, and the voters."""
    trial = _prepared(skeleton, start, ())
    return trial.condition(), trial.hosts.voters()


@lru_cache(maxsize=MAX_CACHED)
def _simulate(
    skeleton: Lab, start: StartState, setup: tuple[Action, ...], stages: tuple[FaultStage, ...]
) -> tuple[Condition, StageMembership]:
    """Return the condition that `setup` leads to, and the membership after `stages`."""
    trial = _prepared(skeleton, start, setup)
    condition = replace(trial.condition(), setup=setup)
    outcome = trial.run(stages, condition)
    leader = trial.hosts.leader()
    if leader is None:
        return condition, StageMembership("", settled_s=outcome.settled_s)
    members = frozenset(member.id for member in leader.core.replica.database.members.values() if member.up)
    probes = {vm.name: vm for vm in skeleton.vms}
    measured = {}
    pause_s = 0.0
    hosts_lost = len(members) < sum(not node.outside for node in skeleton.nodes)
    for vm in outcome.vms:
        probe = probes[vm.name]
        assert probe.role.owner is not None
        awaited_coordinator = hosts_lost and vm.fate is VmFate.STALLED and probe.role.disk.extent is not None
        if awaited_coordinator and vm.downtime is not None:
            pause_s = max(pause_s, vm.downtime.total)
        elif probe.role.owner in members and trial.hosts.able():
            raise NeedsSimulation  # the failure also disturbs hosts that stay
        if vm.fate is VmFate.RESTARTED and vm.downtime is not None:
            measured[probe.role.owner, Exposure.of(probe.role)] = replace(vm.downtime, start=0.0)
    cut_off = set()
    for machine in trial.hosts.running():
        reaches_array = any(link.works for link in machine.links.values())
        if reaches_array and machine.node not in members:
            cut_off.add(machine.node)
    return condition, StageMembership(
        leader.name, members, frozenset(cut_off), measured=measured, settled_s=outcome.settled_s, volume_pause_s=pause_s
    )
