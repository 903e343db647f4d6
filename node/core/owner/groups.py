"""Start and stop groups until this node runs exactly what the committed database assigns to it.
Each instance of a group is a `Run`. Only an assignment in the database starts an instance, and no two instances share a
fencing token. Placement and all other decisions about other nodes are made in the `leader` package.
"""

from collections.abc import Callable
from functools import partial

from model.cluster.definition import NodeDefinition
from model.cluster.hardware import start_problem
from model.cluster.move_types import saving_us
from model.cluster.properties import supports_vm_monitoring
from model.cluster.vocabulary import (
    GUEST_SHUTDOWN,
    NO_NODE,
    SAVED,
    US_PER_MS,
    FencingToken,
    Instant,
    LunId,
    OfflineAction,
    PathName,
)
from model.history.fact_codes import FactCode
from model.history.facts import START_FAILURE_FACTS, FactKind
from model.storage.damage import Damage, describe_damage
from model.storage.volume_resource import describe_down
from node.core.database.context import NodeContext
from node.core.database.database import Group
from node.core.database.records import MISSING_DEVICE, NO_VOLUME
from node.core.fencing.disk_online import DiskOutcome, check_reservation, describe_outcome
from node.core.fencing.reservation import KeyState, is_absent
from node.core.interface.events import VmChecked, VmDamaged, VmDisksChanged, VmStarted
from node.core.interface.messages import GroupReport
from node.core.interface.procedure import Paths, Procedures
from node.core.membership.interfaces import Interfaces
from node.core.migration.offline import POWER_OFF, Ending, ending_of
from node.core.migration.source import Migrations
from node.core.migration.target import Incoming

from .catalog_keeper import CatalogKeeper
from .disk_orders import DiskOrders
from .disk_plans import plan_start
from .group_run import LunAccess, Phase, Run, checking, expected_start_us
from .run_fencing import PlaceToFence, RunFencing
from .run_paths import RunPaths
from .space import follow_free_space
from .volume_state import MountState, VolumeMount
from .volume_users import follow_mount, record_critical
from .volumes import Volumes
from .workloads import Workloads

__all__ = ["ALIVE_TIMER", "RETRY_TIMER", "Groups", "Phase", "Run"]

ALIVE_TIMER = "alive"
RETRY_TIMER = "disk-retry"


class Groups:
    """The group instances on this node, and their reports that the database does not reflect yet."""

    def __init__(
        self,
        context: NodeContext,
        *,
        initiator: str,
        procedures: Procedures,
        paths: Paths,
        migrations: Migrations,
        incoming: Incoming,
        volumes: Volumes,
        catalogs: CatalogKeeper,
        interfaces: Interfaces,
        is_current: Callable[[Instant], bool],
        host: Callable[[], NodeDefinition],
    ) -> None:
        self._me = context.me
        self._host = host
        self._incarnation = context.incarnation
        self._database = context.database
        self._procedures = procedures
        self._paths = paths
        self._timing = context.timing
        self._settings = context.settings
        self._time_scale = context.timing.scale
        self._watches = supports_vm_monitoring(context.settings.now.profile)
        self._out = context.out
        self._migrations = migrations
        self._incoming = incoming
        self.work = Workloads(
            context.timing,
            context.out,
            started=self.role_started,
            stopped=self.vm_stopped,
            changed=self.role_changed,
            address_problem=interfaces.address_problem,
        )
        self._volumes = volumes
        self._catalogs = catalogs
        self._is_current = is_current
        self.runs = volumes.runs
        self._run_paths = RunPaths(
            self.runs, procedures=procedures, paths=paths, volumes=volumes, work=self.work, refused=self._check_disk
        )
        self.reports: dict[str, GroupReport] = {}
        self.fresh = migrations.fresh
        """The reports that have not been sent yet, including those of migrations."""
        self._fencing = RunFencing(
            context,
            initiator=initiator,
            procedures=procedures,
            paths=paths,
            volumes=volumes,
            catalogs=catalogs,
            is_current=is_current,
        )
        self.disk_orders = DiskOrders(
            context,
            procedures=procedures,
            fencing=self._fencing,
            run_paths=self._run_paths,
            volumes=volumes,
            send=self.fresh.append,
            is_migrating=migrations.is_leaving,
        )
        self.needs_reconcile = False
        """Set when a group instance ends, because the database may require a new one to replace it."""
        self.isolated = False
        """Set while existing group instances continue without quorum. No new instance starts during that time."""
        self._awaits_catalog = False
        self._ran: dict[str, FencingToken] = {}

    # Changes in the database

    def reconcile(self, now: Instant) -> None:
        """Stop the groups that are no longer assigned to this node, and start the newly assigned ones."""
        self.needs_reconcile = False
        database = self._database()
        member = database.is_member(self._me, self._incarnation)
        for run in tuple(self.runs.values()):
            group = database.disk_user(run.group)
            ours = member and group is not None and group.owner == self._me and group.fencing_token == run.fencing_token
            if group is None or not ours:
                self._supersede(now, run, group)
            elif not run.boots:
                if run.phase is not Phase.STOPPING and database.virtual.open_order(run.group) is None:
                    self._stop(now, run, POWER_OFF, reason="the work on the disks has ended")
            elif group.definition.resources and not group.leaves:
                run.assigned = group  # a role that still waits for its disk starts with the latest resources
                self.work.follow(now, group)
            elif group.migrates:
                self.work.set_paused(run, group.power.paused)
                if run.phase is Phase.RUNNING and database.virtual.open_order(run.group) is None:
                    self._migrations.leave(now, group)
            elif not group.leaves:
                self._migrations.stay(run.group)
                self.work.set_paused(run, group.power.paused)
            elif not run.planned:
                self._take_offline(now, run, group.cause if group.desired else "the group was set offline")
            elif group.power.stop is OfflineAction.TURN_OFF and not run.turned_off:
                run.turned_off = True
                self.work.stop(now, run, POWER_OFF, "an operator turned the VM off")
        self._incoming.discard_stale()
        follow_free_space(database, self.runs.values(), self._out)
        self._volumes.reconcile(now)
        self.follow_volumes(now)
        self.disk_orders.reconcile(now)
        self._catalogs.reconcile(now)
        if self._awaits_catalog:
            self._awaits_catalog = False
            self.retry(now)
        mine = database.pending_on(self._me)
        if member and mine:
            for group in sorted(mine, key=lambda g: -g.definition.policy.priority):
                if group.name not in self.runs:
                    self._consider(now, group)
        for group in database.virtual.offline_instances() if member else ():
            if group.owner == self._me and group.name not in self.runs:
                self._consider(now, group)
        for name, report in tuple(self.reports.items()):
            group = database.groups.get(name)
            known = group is not None and group.state.name == report.outcome and group.revision >= report.revision
            if known or group is None or group.fencing_token != report.fencing_token:
                del self.reports[name]

    def follow_volumes(self, now: Instant) -> None:
        """Update the state of each shared volume on this node, and let its VMs react."""
        if not self._database().volumes:
            return
        changed = self._volumes.advance(now, isolated=self.isolated)
        for run in tuple(self.runs.values()):
            if not run.has_resources and (run.phase is not Phase.RUNNING or self._is_held(run)):
                self._follow_volume(now, run)
        if changed or self._volumes.any_redirected():
            self._run_paths.offer(now)
        if changed:
            self.disk_orders.reconcile(now)
            self.retry(now)

    def _is_held(self, run: Run) -> bool:
        return run.awaits_volume or any(self._volumes.mount(lun).holds_io for lun in run.volume_luns)

    def _follow_volume(self, now: Instant, run: Run) -> None:
        """Let a VM react to the least accessible of its volumes."""
        name = f"LUN {run.lun}"  # the disk may have just moved off a volume that was holding the VM
        worst = VolumeMount(MountState.ACTIVE)
        for volume in filter(None, map(self._database().disks.volume_on, run.volume_luns)):
            if volume.is_down and run.phase in (Phase.WAITING, Phase.ARBITRATING):
                self._fail(now, run, NO_VOLUME, describe_down(volume.name, volume.state))
                return
            mount = self._volumes.mount(volume.lun)
            if worst.state is MountState.ACTIVE or mount.state is MountState.INIT:
                name = volume.name
                worst = mount
        follow_mount(now, run, name, worst, self._timing.storage_resiliency, self._out)

    def _consider(self, now: Instant, group: Group) -> None:
        if self._ran.get(group.name, 0) >= group.fencing_token:
            return
        self._ran[group.name] = group.fencing_token
        if group.runs and group.leaves:
            self._report(group.name, group.fencing_token, "OFFLINE", "", "the group had not started on its owner yet")
            return
        if group.runs and (problem := start_problem(group.definition, self._host())):
            for kind in START_FAILURE_FACTS:
                self._out.fact(kind, problem, group=group.name, fencing_token=group.fencing_token)
            self._report(group.name, group.fencing_token, "FAILED", MISSING_DEVICE, problem)
            return
        delay = int(group.definition.vm.boot_delay_ms * self._time_scale * US_PER_MS)
        run = Run(group, delay, is_stand_in=group.name not in self._database().groups)
        run.restore_us = saving_us(group.definition, self._time_scale)
        run.start_us = expected_start_us(group.definition, self._time_scale)
        memory = self._incoming.take(group)
        if memory is not None:
            run.image, run.source = memory
        self.runs[group.name] = run
        self._begin(now, run)

    def _begin(self, now: Instant, run: Run) -> None:
        busy = sum(1 for other in self.runs.values() if other.phase in (Phase.ARBITRATING, Phase.BOOTING))
        if self._database().disk_user(run.group) is None:  # `reconcile` is about to end the instance
            return
        has_slot = busy < self._settings.now.concurrent_starts
        places = plan_start(self._database().virtual, run) if has_slot else []
        if not has_slot or self.isolated or not self._may_start(now, run, places):
            run.since = None  # PendingTimeout does not run while waiting
            self._out.timer(RETRY_TIMER, now + self._timing.delay)
            return
        if not places:
            self._start_workload(now, run)
            return
        run.since = now if run.since is None else run.since
        if not self._fencing.volumes_ready(places):
            self._volumes.reconcile(now)
            self._out.timer(RETRY_TIMER, now + self._timing.delay)
            return
        if not self._is_listed(now, run, places):
            return
        run.phase = Phase.ARBITRATING
        run.luns.clear()
        reason = f"the group is assigned to {self._out.name(self._me)} with fencing token {run.fencing_token}"
        self._record(run, FactKind.DISK_ARBITRATING, reason, run.lun)
        self._fencing.start(now, run, places, partial(self._disks_fenced, run), recorded=not run.is_stand_in)

    def _may_start(self, now: Instant, run: Run, places: list[PlaceToFence]) -> bool:
        """Return True if an instance can fence its places or, if it has none, if its assignment is recent.

        No reservation would tell a role without a disk that it has a newer owner, as after a freeze of this node. So
        the node must have every entry that was committed up to one detection time ago.
        """
        if not places:
            is_latest = self._database().groups[run.group].fencing_token == run.fencing_token  # `reconcile` may be due
            return is_latest and self._is_current(Instant(now - self._timing.detection))
        return self._fencing.has_paths(places) and self._fencing.are_vacated(run, places)

    def _is_listed(self, now: Instant, run: Run, places: list[PlaceToFence]) -> bool:
        """Return True if the volumes' catalogs have an instance's places. Otherwise it waits for them, or fails."""
        catalogs = self._database().catalogs
        luns = {place.location.lun for place in places}
        if problem := next(filter(None, map(catalogs.problem, sorted(luns))), ""):
            self._fail(now, run, NO_VOLUME, problem)
            return False
        if any(state.shared and state.lun in luns for state in catalogs.lagging(run.group)):
            self._awaits_catalog = True
            return False
        return True

    def _record(self, run: Run, kind: FactKind, reason: str, lun: LunId) -> None:
        if not run.is_stand_in:
            self._out.fact(kind, reason, group=run.group, lun=lun, fencing_token=run.fencing_token)

    def retry(self, now: Instant) -> None:
        """Try to start the waiting groups, highest priority first."""
        self._volumes.reconcile(now)
        waiting = [run for run in self.runs.values() if run.phase is Phase.WAITING]
        for run in sorted(waiting, key=lambda run: -run.priority):
            if self.runs.get(run.group) is run and run.phase is Phase.WAITING:  # a failure retries the others
                self._begin(now, run)

    def path_up(self, now: Instant, path: PathName, login: int) -> None:
        """Handle a login on a path. A VM uses the path once its key has been verified there."""
        self._run_paths.logged_in(path, login)
        self.retry(now)
        self._run_paths.offer(now)

    def path_down(self, path: PathName) -> None:
        """Handle the loss of a path. The path must be verified again after its next login."""
        self._run_paths.down(path)
        self._catalogs.path_down(self._out.now)

    def volumes_changed(self, now: Instant) -> None:
        """Offer newly registered volume paths to running VMs, and retry the waiting groups."""
        self.follow_volumes(now)
        self._run_paths.offer(now)
        self._catalogs.reconcile(now)
        self.retry(now)

    def _disks_fenced(self, run: Run, now: Instant, outcome: DiskOutcome, lun: LunId) -> None:
        match outcome:
            case DiskOutcome.ONLINE if self.isolated:  # the group may have been reassigned in the meantime
                run.phase = Phase.WAITING
                self._out.timer(RETRY_TIMER, now + self._timing.delay)
            case DiskOutcome.ONLINE:
                self._start_workload(now, run)
            case DiskOutcome.NO_PATH:
                run.phase = Phase.WAITING
                if run.luns[lun].shared:
                    self._volumes.invalidate(lun)
                self._out.timer(RETRY_TIMER, now + self._timing.delay)
            case DiskOutcome.SUPERSEDED:
                self._record(run, FactKind.DISK_SUPERSEDED, outcome.value, lun)
                self._fail(now, run, "superseded", outcome.value)
            case DiskOutcome.MISSING:
                self._record(run, FactKind.DISK_MISSING, outcome.value, lun)
                self._fail(now, run, "disk", outcome.value)
            case DiskOutcome.FOREIGN | DiskOutcome.UNKNOWN_CONTENTS | DiskOutcome.CONTENDED:
                reason = run.catalog_problem or describe_outcome(outcome, run.group, lun)
                self._record(run, FactKind.RESOURCE_FAILED, reason, lun)
                self._fail(now, run, "reservation", reason)

    def _start_workload(self, now: Instant, run: Run) -> None:
        run.phase = Phase.BOOTING if run.boots else Phase.DISKS_ONLY
        run.since = now
        self.work.start(now, run, self._run_paths.take_verified(run))
        self._run_paths.join(now, run)
        if not run.boots:
            self.retry(now)

    # Events from VMs and roles

    def vm_started(self, now: Instant, event: VmStarted) -> None:
        """Report a group as online once its VM is serving."""
        name, fencing_token = event.group, event.fencing_token
        run = self.runs.get(name)
        if run is None or run.fencing_token != fencing_token or run.phase is not Phase.BOOTING:
            return
        run.phase = Phase.RUNNING
        run.progress = None
        self.work.serves(run, resumed=event.resumed, restored=event.restored)
        follow_free_space(self._database(), (run,), self._out)
        if not run.has_resources:
            self._follow_volume(now, run)
        self.work.set_paused(run, name in self._database().groups and self._database().groups[name].power.paused)
        self.disk_orders.reconcile(now)
        if run.source != NO_NODE:
            self._incoming.serves(run.source, name, fencing_token, event.address)
        self._out.timer(ALIVE_TIMER, now + self._timing.looks_alive)
        serves = "all resources have finished changing state" if run.has_resources else "the VM is running"
        self._report(name, fencing_token, "ONLINE", "", serves)
        self.retry(now)

    def role_started(self, now: Instant, name: str, fencing_token: FencingToken) -> None:
        """Report a role as online once its resources have settled."""
        self.vm_started(now, VmStarted(name, fencing_token))

    def role_changed(self, name: str, fencing_token: FencingToken) -> None:
        """Report a change in the state of a role's resources."""
        online = self.work.role_status(name, fencing_token)[1]
        self._report(name, fencing_token, "ONLINE" if online else "PENDING", "", "")

    def vm_stopped(self, now: Instant, name: str, fencing_token: FencingToken, cause: str, reason: str) -> None:
        """End a group instance whose VM or resources have stopped, and report the result."""
        self._volumes.stopped(name, fencing_token)
        run = self.runs.get(name)
        if run is None or (run.boots and not run.has_resources):
            group = self._database().groups.get(name)
            code = FactCode.REASSIGNED if group is not None and group.fencing_token > fencing_token else FactCode.NONE
            if code is FactCode.NONE and run is not None and run.stops_with_host:
                code = FactCode.HOST_SHUTDOWN
            self._out.fact(FactKind.VM_STOPPED, reason, group=name, fencing_token=fencing_token, cause=cause, code=code)
        if run is None or run.fencing_token != fencing_token:
            return
        self._migrations.gone(name)
        self.disk_orders.instance_ended(now, run, cause, reason)
        if not run.boots or run.report.stopped:  # once the leader knows where a disk has moved, it starts the VM again
            self._remove(run)
        elif run.planned:
            self._released(run, SAVED if cause == SAVED else "")
        elif cause == GUEST_SHUTDOWN and run.phase is Phase.RUNNING:
            self._released(run, cause, reason)
        elif run.phase is Phase.STOPPING:
            del self.runs[name]
            self.needs_reconcile = True
        else:
            if cause == "fenced":
                lost = "a write failed with RESERVATION CONFLICT: another node or an outside host holds the disk"
                self._out.fact(FactKind.DISK_LOST, lost, group=name, lun=run.lun, fencing_token=fencing_token)
            if cause != "resource":  # a resource's failure is recorded where it failed
                code = FactCode.FENCED if cause == "fenced" else FactCode.NONE
                self._out.fact(FactKind.RESOURCE_FAILED, reason, group=name, fencing_token=fencing_token, code=code)
            self._fail(now, run, run.cause(cause), reason)
        self.retry(now)  # another instance may be waiting for its disks

    def disks_changed(self, now: Instant, event: VmDisksChanged) -> None:
        """Handle news about a VM's disks, which may now be on other volumes."""
        run = self.runs.get(event.group)
        if run is None or run.fencing_token != event.fencing_token:
            return
        before = run.disk_luns
        self.disk_orders.handle_news(run, event.news)
        self._catalogs.reconcile(now)
        self.disk_orders.reconcile(now)
        if run.disk_luns != before:
            self.needs_reconcile = True

    def vm_paused(self, name: str, fencing_token: FencingToken, reason: str | None) -> None:
        """Record that a VM is Paused-Critical, or has resumed if `reason` is None. Its resource stays Online."""
        run = self.runs.get(name)
        if run is not None and run.fencing_token == fencing_token:
            was_critical = run.lacks_disk
            run.paused = bool(reason)
            record_critical(run, reason or "the disk is responding again", self._out, was_critical=was_critical)

    def vm_damaged(self, _: Instant, event: VmDamaged) -> None:
        """Record permanent damage inside a VM. The cluster takes no action on it."""
        run = self.runs.get(event.group)
        if run is not None and run.fencing_token == event.fencing_token:
            run.disk_full = bool(event.damage & Damage.DISK_FULL)
            if not event.damage:  # a full disk has grown
                return
            reason = describe_damage(event.damage)
            self._out.fact(FactKind.VM_HARMED, reason, group=event.group, fencing_token=event.fencing_token)

    # Ending a group instance

    def _supersede(self, now: Instant, run: Run, group: Group | None) -> None:
        """Power off a group that is no longer assigned to this node. The new owner will preempt the reservation."""
        run.planned = False
        reason = "the group no longer exists"
        if group is not None:
            reason = (
                f"the group is now assigned to {self._out.name(group.owner)} with fencing token {group.fencing_token}"
            )
        move = self._migrations.gone(run.group)
        moved = move is not None and group is not None and group.resumes == move.move
        if move is not None and moved and run.phase is Phase.RUNNING:
            self._migrations.handed_over(now, move)
        self._stop(now, run, POWER_OFF, reason=reason, moved=moved)

    def _take_offline(self, now: Instant, run: Run, reason: str, *, moves: bool = True) -> None:
        run.planned = True
        move = self._migrations.gone(run.group)
        ending = ending_of(self._database().groups.get(run.group), self._time_scale, moves=moves)
        if move is not None and not moves and move.handed():
            ending = POWER_OFF  # another node may already own the VM, so it must not write again
        self._stop(now, run, ending, reason=reason)

    def _stop(self, now: Instant, run: Run, how: Ending, *, reason: str, moved: bool = False) -> None:
        if not run.planned:
            self._run_paths.leave(run)
        if not run.boots:
            how = POWER_OFF
        match run.phase:
            case Phase.BOOTING | Phase.RUNNING | Phase.DISKS_ONLY:
                run.phase = Phase.STOPPING
                run.since = now
                run.saving_us = how.saving_us
                self.work.stop(now, run, how, reason, moved)
            case Phase.STOPPING:
                if not how.graceful:
                    self.work.stop(now, run, POWER_OFF, reason)
            case Phase.WAITING | Phase.ARBITRATING:
                self._fencing.cancel(run)
                if run.planned and run.boots:
                    self._released(run)
                else:
                    del self.runs[run.group]
                    self.needs_reconcile = True

    def _remove(self, run: Run) -> None:
        """End an instance that did not boot its VM."""
        self._run_paths.leave(run)
        self.runs.pop(run.group, None)
        self.needs_reconcile = True

    def _released(self, run: Run, cause: str = "", why: str = "taken offline as planned") -> None:
        self._run_paths.leave(run)
        del self.runs[run.group]
        off = "the role is offline" if run.has_resources else "the VM is off"
        reason = f"{off}; the reservation remains until the next owner preempts it"
        if run.disk_luns:
            self._out.fact(FactKind.DISK_OFFLINE, reason, group=run.group, lun=run.lun, fencing_token=run.fencing_token)
        self._report(run.group, run.fencing_token, "OFFLINE", cause, why)
        self.needs_reconcile = True

    def _fail(self, now: Instant, run: Run, cause: str, reason: str) -> None:
        self._fencing.cancel(run)
        del self.runs[run.group]
        if run.boots:
            self._report(run.group, run.fencing_token, "FAILED", cause, reason)
        else:
            self.disk_orders.instance_ended(now, run, cause, reason)
        self.retry(now)

    def _report(self, name: str, fencing_token: FencingToken, outcome: str, cause: str, reason: str) -> None:
        revision, _, states = self.work.role_status(name, fencing_token)
        report = self.reports[name] = GroupReport(name, fencing_token, outcome, cause, reason, revision, states)
        self.fresh.append(report)

    def stop_all(self, now: Instant, reason: str, *, with_host: bool) -> None:
        """Apply each group's OfflineAction, because this node is stopping and no other node has taken the group."""
        for run in tuple(self.runs.values()):
            if not run.planned:
                run.stops_with_host = with_host
                self._take_offline(now, run, reason, moves=False)

    # PendingTimeout and health checks

    def check_pending(self, now: Instant) -> None:
        """Stop the groups that have been starting or stopping for longer than PendingTimeout."""
        for run in tuple(self.runs.values()):
            waited = 0 if run.since is None else now - run.since
            if run.phase in (Phase.RUNNING, Phase.DISKS_ONLY) or waited < self._timing.pending + run.expected_us:
                continue
            run.since = now
            if run.phase is Phase.STOPPING:
                self.work.stop(now, run, POWER_OFF, "the VM did not shut down within PendingTimeout")
                continue
            reason = f"the group did not come online within {self._timing.pending // 1000} ms (PendingTimeout)"
            if run.boots:
                self._out.fact(FactKind.RESOURCE_FAILED, reason, group=run.group, fencing_token=run.fencing_token)
            if run.phase is Phase.BOOTING:
                self._volumes.stops(run)
                self.work.stop(now, run, POWER_OFF, reason)
            else:
                self._fail(now, run, "pending", reason)

    def follow_timing(self, now: Instant) -> None:
        """Check the running groups now, so that the next check comes after the new interval."""
        if self.runs:
            self._out.timer(ALIVE_TIMER, now)

    def check_alive(self, now: Instant) -> None:
        """Check the reservation and the VM's health for each running group."""
        running = [run for run in self.runs.values() if run.phase is Phase.RUNNING]
        for run in running:
            self._check_disk(now, run)
            self.work.check(run)
            self.disk_orders.measure(run)
        if running:
            self._out.timer(ALIVE_TIMER, now + self._timing.looks_alive)

    def _check_disk(self, now: Instant, run: Run) -> None:
        """Start checking that this node still holds a group's disks."""
        for lun in run.disk_luns:
            name = checking(run, lun)
            access = run.luns[lun]
            if self._procedures.active(name):
                continue
            if access.shared:
                self._procedures.start(now, name, self._volumes.keep(run, lun), partial(self._volumes.alive, run, lun))
            else:
                steps = check_reservation(self._out, self._paths, access.usable, run.group, lun, access.key)
                self._procedures.start(now, name, steps, partial(self._alive, run, access))

    def vm_checked(self, event: VmChecked) -> None:
        """Handle a VM's health check. An unhealthy VM is powered off and then reported as failed."""
        run, group = self.runs.get(event.group), self._database().groups.get(event.group)
        if (
            run is not None
            and group is not None
            and run.fencing_token == event.fencing_token
            and run.phase is Phase.RUNNING
        ):
            self.work.checked(run, group, event, watches=self._watches)

    def _alive(self, run: Run, access: LunAccess, now: Instant, what: KeyState | None) -> None:
        if not self._is_active(run):
            return
        if what is None and run.has_resources:  # a VM finds out by its own I/O, but a role's disk may be idle
            steps = is_absent(self._paths, access.lun)
            self._procedures.start(now, checking(run, access.lun), steps, partial(self._absent, run, access.lun))
        elif what is not None and what.holder != access.key.encode() and access.lun in run.disk_luns:
            self._record(run, FactKind.DISK_LOST, run.lost_to(access.lun, what.holder), access.lun)
            self.work.stop(now, run, POWER_OFF, "the disk's reservation was lost")

    def _absent(self, run: Run, lun: LunId, now: Instant, is_missing: bool) -> None:
        if is_missing and self._is_active(run):
            run.unreserved = True
            self._record(run, FactKind.DISK_MISSING, DiskOutcome.MISSING.value, lun)
            self.work.stop(now, run, POWER_OFF, f"the array no longer presents LUN {lun} to this node")

    def _is_active(self, run: Run) -> bool:
        return run.phase in (Phase.BOOTING, Phase.RUNNING) and self.runs.get(run.group) is run
