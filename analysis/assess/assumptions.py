"""States what an assessment assumes or lacks: for each verdict, and for the whole report.

An assumption of a verdict is one that the user can confirm, by setting a key or `confirmed` in an [[assumption]]. The
assumptions of the report are the limits of the model.
"""

from collections.abc import Collection, Iterable, Iterator
from itertools import chain
from typing import Final

from model.cluster.definition import ClusterDefinition, FileWitnessKind, Role
from model.cluster.hardware import incompatibilities
from model.cluster.identity import server_at
from model.cluster.move_types import SAVED_MB_PER_S, leaving_by
from model.cluster.networks import are_default, order_of
from model.cluster.policy import Priority, RestartAction
from model.cluster.properties import Timing
from model.cluster.vocabulary import US_PER_S, MoveKind
from model.formats.counts import count
from model.formats.wording import describe_size, listed
from model.lab import first_start
from model.lab.lab import Assumption, Lab
from model.values import replace
from node.core.migration.precopy import forecast
from sim.world.migration_stream import BYTES_PER_S

from .real_cluster import failed_parts, isolates_hosts, killed_by, pool_tolerance, witness_hosts
from .result import CaseResult, DownReason, FailureCase, FailureKind, PairOrder, Verdict, VmFate, VmResult
from .settling import horizon_us
from .start_state import StartState

PLACEMENT: Final = "placement"
_WHEREVER_PLACED: Final = (DownReason.STORAGE, DownReason.SPACE, DownReason.NETWORK)
_LONG_PAUSE: Final = "A volume whose coordinator is lost may pause for longer than `pending_timeout_ms` allows."


def qualify(lab: Lab, timing: Timing, result: CaseResult, witness_doubt: str) -> CaseResult:
    """Return the result with the unconfirmed assumptions on which it rests, and with what is missing for a verdict.

    Nothing is missing if the case fails whatever the unknown values are. `witness_doubt` is `why_witness_is_doubtful`.
    """
    topics = {part.kind.value for part in result.case.parts}
    vms = [vm for outcome in result.outcomes if outcome.quorum for vm in outcome.vms]
    if result.worst.quorum and any(vm.fate is not VmFate.STALLED and vm.reason not in _WHEREVER_PLACED for vm in vms):
        topics.add(PLACEMENT)
    assumed = [*_present_state(lab, result), *_unset_keys(lab, result.case, topics), *_unfenced(lab, result.case)]
    assumed += _restart_after_drain(lab, result.case)
    assumed += _slowed_down(lab, timing, result.case, vms)
    assumed += [
        assumption.text for assumption in lab.assumptions if not assumption.confirmed and _affects(assumption, topics)
    ]
    missing = []
    if not any(vm.reason in _WHEREVER_PLACED for vm in vms):
        missing += [unknown.text for unknown in lab.unknowns if _affects(unknown, topics)]
    if result.verdict is not Verdict.FAILS:
        missing += [*_pool_gaps(lab, result.case), *_witness_gaps(lab, result.case), *_other_gaps(lab, result.case)]
        if witness_doubt and _needs_witness(lab, result.case):
            missing.append(witness_doubt)
        if stopped := _stopped_by_volume_timeout(lab, timing, result.case):
            if staying_down := [vm.name for vm in stopped if vm.policy.restart_action is RestartAction.DONT_RESTART]:
                missing.append(f"{_LONG_PAUSE} `restart_action` then keeps {listed(staying_down)} down.")
            else:
                assumed.append(f"{_LONG_PAUSE} Its VMs then restart, which takes longer than is shown.")
    return replace(result, assumptions=(*result.assumptions, *assumed), not_assessed=(*result.not_assessed, *missing))


def with_start_shortage(lab: Lab) -> Lab:
    """Return the lab with one more unknown if its file has a VM that could never have started on its volume."""
    problem = "" if lab.measured_spaces else first_start.shortage(lab)
    if not problem:
        return lab
    return replace(lab, unknowns=(*lab.unknowns, Assumption(f"{problem}; {first_start.REMEDY}.")))


def may_lack_facts(lab: Lab, timing: Timing) -> bool:
    """Return False if `qualify` can find nothing missing for any failure of hosts, apart from a witness in doubt."""
    if _volume_may_time_out(timing, arbitrates=True):
        return True
    return bool(lab.unknowns or lab.pool or lab.witness_server or isolates_hosts(lab, ()))


def unsimulated_keys(lab: Lab, result: CaseResult) -> Iterator[str]:
    """Yield what is missing from a result of the full simulation, whose VMs have one memory size."""
    restarted = {vm.name for vm in result.worst.with_fate(VmFate.RESTARTED)}
    if any(vm.name in restarted and vm.restart_memory_mb > vm.role.vm.memory_mb for vm in lab.vms):
        yield "This case needs the full simulation, which ignores `startup_memory`. Set `memory` to that size instead."


def _affects(assumption: Assumption, topics: Collection[str]) -> bool:
    return not assumption.affects or any(topic in topics for topic in assumption.affects)


def _present_state(lab: Lab, result: CaseResult) -> Iterator[str]:
    """Yield the states in the lab file that may be why a case is not survived, and that may soon change."""
    if result.worst.survives or any(vm.reason in _WHEREVER_PLACED for vm in result.worst.vms):
        return
    if failed := failed_parts(lab):
        yield f"These parts have already failed: {listed([*map(str, failed)])}. After a repair, delete `failed`."
    if paused := [node.name for node in lab.nodes if node.paused]:
        yield f"These hosts are paused, and take no VMs: {listed(paused)}. When they resume, delete `paused`."
    if not result.worst.quorum and not killed_by(lab, result.case.parts).isdisjoint(witness_hosts(lab)):
        yield f"The witness share is on {lab.witness_server}, and fails with its host. See `runs_on` in [witness]."


def _unfenced(lab: Lab, case: FailureCase) -> Iterator[str]:
    """Yield what is assumed of the roles without a disk if a case separates hosts that keep running."""
    names = [role.name for role in lab.roles if not role.has_disk]
    if names and _splits(lab, case):
        yield f"Two copies of {listed(names)} may run until one side has lost quorum. To fence a role, give it a disk."


def _restart_after_drain(lab: Lab, case: FailureCase) -> Iterator[str]:
    """Yield a sentence if the cluster survives the drain of a host only as long as that host keeps its vote."""
    if case.second is not None or case.first.kind is not FailureKind.DRAIN:
        return
    voters = [node.name for node in lab.nodes if node.weight and not (node.outside or node.failed)]
    has_spare_vote = lab.properties.dynamic_quorum or lab.witness_lun is not None or lab.file_witness is not None
    loss = FailureCase(replace(case.first, kind=FailureKind.HOST))
    if voters == [case.first.target] or (not has_spare_vote and _needs_witness(lab, loss)):
        yield "The drained host is not restarted, because the cluster would lose quorum. To allow that, add a vote."


def _slowed_down(lab: Lab, timing: Timing, case: FailureCase, results: Iterable[VmResult]) -> Iterator[str]:
    """Yield what is assumed of the VMs that change memory about as fast as a drain can copy it, or faster."""
    if not any(part.kind is FailureKind.DRAIN for part in case.parts):
        return
    moved = {vm.name for vm in results if vm.fate is VmFate.MIGRATED}
    bytes_per_s = _migration_speed(lab)
    busy = []
    for vm in lab.vms:
        migrates = vm.name in moved and leaving_by(vm.role.policy, lab.properties) is MoveKind.LIVE
        if migrates and forecast(vm.role.vm, bytes_per_s, lab.properties, timing).throttled:
            busy.append(vm.name)
    if busy:
        yield (
            f"A live migration slows {listed(busy)} down until the memory can be copied. Windows Server may instead "
            "pause such a VM for longer, or fail the drain. Check `dirty_mb_per_s` and the network's `speed`."
        )


def _migration_speed(lab: Lab) -> int:
    """Return the bytes per second of the network that live migrations prefer."""
    buses = order_of(lab.cluster_networks).migration
    network = next((network for network in lab.cluster_networks if network.bus in buses[:1]), None)
    if network is None:
        return BYTES_PER_S
    speed = network.adapter.bytes_per_s or BYTES_PER_S
    return min(speed, network.migration_bytes_per_s or speed)


def _unset_keys(lab: Lab, case: FailureCase, topics: Collection[str]) -> Iterator[str]:
    """Yield what is assumed because the lab file omits a key. Setting the key confirms it."""
    if PLACEMENT in topics:
        if reserve_mb := max((node.memory_reserve_mb for node in lab.nodes if node.reserve_assumed), default=0):
            size = describe_size(reserve_mb << 20)
            yield f"A host needs a reserve of only {size} for itself. To confirm, set `memory_reserve` in [cluster]."
        if not all(node.memory_mb for node in lab.nodes):
            yield "A host has room for any number of VMs. To limit them, set `memory` in [[node]]."
    networks = {part.target for part in case.parts if part.kind is FailureKind.NETWORK}
    if networks and are_default(lab.cluster_networks) and networks - {vm.role.vm.network for vm in lab.vms}:
        yield "Two independent networks carry heartbeats. To confirm, list each as a [[cluster_network]]."
    if FailureKind.SITE in topics or FailureKind.LINK in topics:
        if not lab.array_sites and lab.pool is None:
            yield "The storage is reachable from every site that is left. To confirm, set `sites` in [san]."
        if lab.file_witness is not None and not lab.witness_site and not lab.witness_server:
            yield "The witness is outside every site that has hosts. To confirm, set `site` in [witness]."
    if lab.file_witness is FileWitnessKind.FILE_SHARE and _needs_witness(lab, case):
        if not lab.witness_path and not lab.witness_server:
            yield "The witness share is served from outside this cluster. To confirm, set `path` in [witness]."
        if len(witness_hosts(lab)) > 1:
            yield f"{lab.witness_server}, which serves the witness, may be on the host that fails. Set its `owner`."


def _needs_witness(lab: Lab, case: FailureCase) -> bool:
    """Return True if the case leaves no more than half of the voting hosts, or separates them."""
    voters = {node.name for node in lab.nodes if node.weight and not (node.outside or node.failed)}
    return _splits(lab, case) or 2 * len(voters - killed_by(lab, case.parts)) <= len(voters)


def _splits(lab: Lab, case: FailureCase) -> bool:
    return isolates_hosts(lab, case.parts) or any(part.kind is FailureKind.LINK for part in case.parts)


def _volume_may_time_out(timing: Timing, *, arbitrates: bool) -> bool:
    """Return True if VMs may be turned off before their volume has a new coordinator.

    The nearest host pauses the volume first, and the farthest may have to lead. See `host_loss_times`.
    """
    pause_us = timing.detection - timing.shortest_detection + timing.regroup + timing.delay
    if arbitrates:
        pause_us += timing.longest_arbitration + timing.delay
    return pause_us >= timing.pending + timing.storage_resiliency


def _stopped_by_volume_timeout(lab: Lab, timing: Timing, case: FailureCase) -> list[Role]:
    """Return the VMs that the loss of a coordinator may turn off. Any host may run them, or coordinate."""
    if not _volume_may_time_out(timing, arbitrates=True):
        return []
    loses_hosts = _splits(lab, case) or bool(killed_by(lab, case.parts))
    has_witness = lab.witness_lun is not None or lab.file_witness is not None
    if not loses_hosts or not _volume_may_time_out(timing, arbitrates=has_witness and _needs_witness(lab, case)):
        return []
    luns = {volume.lun for volume in lab.volumes}
    return [group for group in lab.groups if not luns.isdisjoint(group.luns)]


def _pool_gaps(lab: Lab, case: FailureCase) -> Iterator[str]:
    if lab.pool is None:
        return
    affected = killed_by(lab, case.parts) | {part.target for part in case.parts if part.kind is FailureKind.DRAIN}
    away = affected | {node.name for node in lab.nodes if node.failed or node.paused}
    if _splits(lab, case):
        yield "Which side keeps the Storage Spaces Direct pool when its hosts cannot reach each other is not modelled."
    elif affected and lab.pool.redundancy is None:
        yield "How many hosts the Storage Spaces Direct pool can lose is unknown. Set `redundancy` in [pool]."
    elif affected and len(away) > pool_tolerance(lab):
        yield (
            f"The Storage Spaces Direct pool can lose {count(pool_tolerance(lab), 'host')}. Whether it stays online "
            "without more depends on where its copies are, and on whether a paused host still serves its drives."
        )


def guest_witness_doubt(path: str, guest_clusters: Iterable[Lab | ClusterDefinition]) -> str:
    """Return a sentence if the `path` of a witness share names a role of a guest cluster, or else ""."""
    roles = list(chain.from_iterable(cluster.groups for cluster in guest_clusters))
    role = server_at(path, roles, nodes=(), buses=())
    if not role:
        return ""
    return f"{role} serves the witness from a guest cluster on these hosts, which is not modelled. Move the share."


def why_witness_is_doubtful(lab: Lab, start: StartState | None, running: Collection[str]) -> str:
    """Return why the real witness may have no vote to give, although the lab's own witness has one, or "".

    `running` has the groups that run before any failure.
    """
    if start is not None and start.witness_doubt:
        return start.witness_doubt
    is_group = any(group.name == lab.witness_server for group in lab.groups)
    if is_group and lab.witness_server not in running:
        return f"{lab.witness_server} serves the witness, but is not running. Start it, or move the share."
    return "" if lab.witness_server else guest_witness_doubt(lab.witness_path, lab.nested)


def _witness_gaps(lab: Lab, case: FailureCase) -> Iterator[str]:
    hosts = witness_hosts(lab)
    if not hosts:
        return
    name, sites = lab.witness_server, {node.site for node in lab.nodes if node.name in hosts}
    if any(part.kind is FailureKind.LINK for part in case.parts):
        if sites != {lab.witness_site}:
            yield f"{name} serves the witness, but may be in another site. Set its `owner`, or `site` in [witness]."
        elif lab.array_sites and lab.witness_site not in lab.array_sites:
            yield f"{name} serves the witness, and loses its disk with the link. That is not modelled."
    if case.second is not None and case.order is not PairOrder.TOGETHER and name not in hosts:
        moved = case.first.target in hosts or not killed_by(lab, [case.first]).isdisjoint(hosts)
        dead = killed_by(lab, [case.first])
        later = replace(lab, nodes=tuple(replace(node, failed=node.failed or node.name in dead) for node in lab.nodes))
        if moved and killed_by(lab, [case.second]) and _needs_witness(later, FailureCase(case.second)):
            yield f"{name} serves the witness, and may have moved to the host that fails second."


def _other_gaps(lab: Lab, case: FailureCase) -> Iterator[str]:
    if isolates_hosts(lab, case.parts) and sum(not (node.outside or node.failed) for node in lab.nodes) > 1:
        yield "Without heartbeats, only one host can stay in the cluster, and it may be any. Add a second network."
    for part in case.parts:
        if part.kind is FailureKind.GROWTH:
            lun = next(volume.lun for volume in lab.volumes if volume.name == part.target)
            if any(lun in vm.unsized_luns for vm in lab.vms):
                yield f"The sizes of some data disks on {part.target} are unknown. Set `size` in each [[vm.disk]]."
        if part.kind is FailureKind.PATH:
            for network in lab.cluster_networks:
                if network.bus in lab.failed_buses and not network.is_in_use:
                    name = network.name
                    yield f"{name} is down, and may carry a storage path. Set its `carries`, or delete the network."


def assumptions_of(lab: Lab) -> tuple[str, ...]:
    """Return the limits of the model that apply to this lab, as sentences."""
    return (*_of_failures(lab), *_of_times(lab), *_of_placement(lab), *_of_hardware(lab))


def _of_failures(lab: Lab) -> Iterator[str]:
    if failed := failed_parts(lab):
        yield f"Every failure comes on top of those that the lab file marks as `failed`: {listed([*map(str, failed)])}."
    if paused := [node.name for node in lab.nodes if node.paused]:
        yield f"A paused host stays paused, and takes no VMs: {listed(paused)}."
    if lab.witness_server:
        yield f"The witness share is on {lab.witness_server}, inside this cluster, so it fails together with its host."
    horizon_minutes = horizon_us(lab.sets) // US_PER_S // 60
    yield (
        "A failure lasts, and no administrator steps in. A VM counts as down if, after any resiliency period, the "
        f"cluster would pause for more than {horizon_minutes} minutes before it tries to start it."
    )
    if manual := [vm.name for vm in lab.vms if vm.role.policy.priority is Priority.NO_AUTO_START]:
        yield (
            f"No failover restarts a VM that is set to No Auto Start: {listed(manual)}. Such a VM is off, uses no "
            "memory and is not assessed, unless it was started in a running lab."
        )
    yield "A storage path or a network fails for all hosts at once."
    staying = [group.name for group in lab.groups if group.policy.restart_action is not RestartAction.RESTART_NOTIFY]
    if staying:
        yield (
            "A host that loses all its storage paths is not assessed. `restart_action` may then keep "
            f"{listed(staying)} down, which `hvc chaos` tries."
        )
    if lab.pool is not None:
        yield "Every host has the same drives in the pool. Drive failures and repairs are not assessed."
    if any(node.site for node in lab.nodes):
        yield "Clients reach every site, so a VM in a site that is cut off counts as up until it pauses or stops."
    if len(lab.array_sites) > 1:
        yield "The copies of the array fail over transparently, and both stay usable if the link between them fails."
        yield "The failure of the array or of a volume affects every copy. The loss of one copy is part of its site."
    if lab.nested:
        yield "Guest nodes can reach each other even if their hosts cannot."
        command = f"hvc assess --lab {lab.name}/{lab.nested[0].name}"
        yield f"A guest node restarts after a failure. For its lasting loss, start the lab and run `{command}`."
    if len(lab.nested) > 1:
        yield f"Only the roles of {lab.nested[0].name} are assessed. The nodes of other guest clusters are plain VMs."


def _of_times(lab: Lab) -> Iterator[str]:
    yield (
        f"Times use the settings of {lab.properties.profile} and of the lab file, without `time_scale`. A VM boots in "
        f"its `boot_delay_ms`, and migrates at {BYTES_PER_S >> 20} MiB/s unless its network has a speed. "
        f"A host starts {count(lab.properties.concurrent_starts, 'VM')} at a time. "
        "The start of applications is not included."
    )
    yield (
        f"A VM is saved at {SAVED_MB_PER_S} MiB/s. A VM that preempts another waits until that VM is saved. See "
        "`offline_action` in [[vm]]."
    )
    if any(group_set.after for group_set in lab.sets):
        yield "A VM that fails over waits for its group sets. Those that keep running are past their startup delay."
    if lab.volumes:
        yield (
            "A VM on a shared volume pauses while its host is isolated, and while the volume waits for a new "
            "coordinator. Both count as downtime. The coordinators are taken to be spread evenly over the hosts."
        )
    if not lab.properties.regroup_delay_ms:
        yield "Windows Server takes about 4 s longer to regroup after a host fails. Set `regroup_delay_ms` to add this."


def _of_placement(lab: Lab) -> Iterator[str]:
    yield "The hosts shown are those that hvcluster would choose. Windows Server may choose others."
    yield (
        "A running VM needs its `memory`, and a VM that restarts at least its `startup_memory`. No VM gives memory "
        "back, NUMA is not modelled, and CPU load prevents no start."
    )
    yield (
        "Only the lab file's settings tie a VM to a host. If a virtual TPM, an assigned device, a local path or a "
        "private switch does, set the VM's `possible` owners."
    )
    if crowded := first_start.crowded_volumes(lab):
        yield (
            f"The memory of the VMs takes no space on {listed(crowded)}. It would not fit, so on Windows Server they "
            "all start only if their AutomaticStopAction is not Save."
        )
    if any(resource.can_collide for role in lab.roles for resource in role.resources):
        yield "A role's program is taken to start on every possible owner, and its port to be free there."
    if any(node.chassis for node in lab.nodes):
        yield "The failure of a chassis is not assessed. To assess it, give each chassis a `rack` of its own."
    if any(node.rack or node.chassis for node in lab.nodes):
        yield "Failover prefers the same chassis, rack and site, in that order. Microsoft documents only sites."
    if lab.rules or lab.properties.cluster_enforced_anti_affinity:
        yield "To satisfy an affinity rule, hvcluster may move running VMs. Windows Server may leave the VM offline."


def _of_hardware(lab: Lab) -> Iterator[str]:
    cluster = lab.definition(lab.name)
    found = {vm.name: text for vm in cluster.groups if (text := next(incompatibilities(cluster, vm), ""))}
    if found:
        yield (
            f"The hosts differ, so {listed([*found])} cannot move to every possible owner. For example, "
            f"{next(iter(found.values()))}. `hvc cluster test` lists every case."
        )
