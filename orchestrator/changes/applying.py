"""Applies an edit of the lab file to a running lab.

Nothing changes until every cluster of the lab has accepted its plan in a rehearsal. The record then notes the touched
keys, so that the next `hvc up` finishes an interrupted edit, even if the file has changed again or back. An edit
is finished only when another plan for it finds nothing to do.
"""

import contextlib
from collections.abc import AsyncIterator
from dataclasses import dataclass
from functools import partial
from typing import Final, Protocol

from model import operations as op
from model.changes import limits
from model.changes.edits import KeyLines
from model.changes.keys import HOSTS
from model.changes.known_disks import declared_disks
from model.changes.limits import RefusedEdit
from model.changes.states import ProcessesRestarting
from model.cluster.definition import initiator_name
from model.cluster.identity import find_vhd
from model.cluster.vocabulary import GroupState, NodeState
from model.errors import Exit, Failure
from model.lab.lab import Lab
from model.status.lun_survey import LunKind
from model.values import replace
from orchestrator.disks import images
from orchestrator.driver.applied import EDIT_REFUSED, AppliedLab, EditedLab, located, refusal
from orchestrator.driver.driver import Driver
from orchestrator.observe.observer import Observer
from orchestrator.observe.obstacles import idle_guest_nodes
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate.done import Progress
from orchestrator.operate.faults import lun_masks
from orchestrator.operate.nested.drivers import nested_drivers
from orchestrator.operate.nested.lab_health import for_guest_cluster
from orchestrator.operate.operations import perform
from orchestrator.operate.storage import luns
from orchestrator.operate.vms.new_real_vm import prepare_machine, require_free_host_name

from . import leader
from .cluster_plan import ClusterPlan, begin, clusters_of, plan_cluster, touched_keys
from .planning import Planning
from .present_disks import DiskChoices, entry_name, require_one_disk
from .steps import CopyImage, EnlargeLun, PresentLuns, ProvideLun, RefusedPlan, RefusedStep, Step

QUIET_S: Final = 30.0
"""How long to wait for starts and moves to end before planning. A VM that never starts may be what the edit repairs."""
EDIT_UNFINISHED: Final = "edit-unfinished"


class LabProcesses(Protocol):
    """The processes of a running lab, and the place of its record."""

    def save(self, applied: AppliedLab) -> None:
        """Store the record."""

    async def configure(self, applied: AppliedLab) -> Driver:
        """Configure the processes as the record says, and start and stop hosts. Return a new driver."""

    async def restart(self, observer: Observer, name: str) -> None:
        """Restart a process so that it reads its configuration."""


@dataclass(frozen=True)
class LabPlan:
    """What an edit will do.

    Attributes:
        applied: The record with which the edit begins.
        restarts: The processes that restart first; see `limits.restarts`.
        notes: What the user should know about the result.
    """

    applied: AppliedLab
    restarts: list[str]
    clusters: list[ClusterPlan]
    notes: list[str]

    def steps(self) -> list[str]:
        """Return the description of each step."""
        texts = [f"restart {name}" for name in self.restarts]
        for plan in self.clusters:
            texts += [_describe(plan.cluster, step) for step in plan.steps]
        return texts


def _describe(cluster: str, step: Step) -> str:
    return step.text if cluster == HOSTS else f"in {cluster}: {step.text}"


def _drivers(driver: Driver) -> dict[str, Driver]:
    return {HOSTS: driver} | {nested.initial_definition.name: nested for nested in nested_drivers(driver)}


async def plan_lab(
    driver: Driver,
    applied: AppliedLab,
    edited: EditedLab,
    choices: DiskChoices,
    timeout_s: float,
    *,
    quiet_s: float = QUIET_S,
) -> LabPlan:
    """Plan an edit, and change nothing. Raises Failure."""
    version = edited.version
    _require_entries(version.lab, choices)
    # A lab without quorum can take the keys that only the processes read.
    clusters = {key[0] for key in touched_keys(applied, edited) if key[1] not in limits.OUTSIDE_CLUSTER}
    clusters.update(applied.unfinished.pending)
    if applied.has_rebuilt_image(version):
        clusters.add(HOSTS)
    plans = []
    refused: list[RefusedEdit] = []
    notes: list[str] = []
    found_labels: list[str] = []
    for name, cluster_driver in _drivers(driver).items():
        if name not in clusters and (refused or not choices.may_concern(name, found_labels)):
            continue
        if name != HOSTS:
            await _require_guest_nodes(driver, cluster_driver, timeout_s)
        try:
            async with Observer(cluster_driver) as observer:
                snapshot = await _until_quiet(observer, timeout_s, quiet_s)
                plans.append(await _plan_cluster(observer, snapshot, name, applied, edited, choices))
        except RefusedPlan as plan:
            refused += [_refused_edit(name, cluster_driver, step) for step in plan.steps]
        else:
            notes += plans[-1].notes
            found_labels += plans[-1].named.values()
    if refused:
        raise refusal(version, refused, has_begun=bool(applied.unfinished.keys))
    for name in choices.erase:
        require_one_disk(name, [plan.named[name] for plan in plans if name in plan.named])
        if all(name not in plan.used_consents for plan in plans):
            notes.append(f"--erase {name} names no disk that is kept or differs from the file, and erases nothing")
    restarts = applied.restarts_for(version.lab, driver.initial_definition)
    return LabPlan(begin(applied, edited, plans, driver.initial_definition), restarts, plans, notes)


def _refused_edit(cluster: str, driver: Driver, step: RefusedStep) -> RefusedEdit:
    text, remedy = str(step), step.error.remedy
    if cluster != HOSTS:
        text, remedy = for_guest_cluster(text, driver), for_guest_cluster(remedy, driver)
    return RefusedEdit((cluster, *step.key), text, remedy)


async def _require_guest_nodes(hosts: Driver, nested: Driver, timeout_s: float) -> None:
    """Raise Failure if a guest cluster cannot be asked until an operator starts one of its VMs."""
    async with Observer(hosts) as observer:
        snapshot = await _until_quiet(observer, timeout_s, quiet_s=0)
    idle = idle_guest_nodes(snapshot, nested.definition)
    if len(idle) == len(nested.definition.nodes):
        text = "\n".join([f"the edit needs the guest cluster {nested.definition.name}, which is off", *idle.values()])
        raise Failure(Exit.REFUSED, text, code=EDIT_REFUSED)


def _require_entries(lab: Lab, choices: DiskChoices) -> None:
    """Raise Failure (USAGE) if `--disk` names an entry that the file lacks."""
    unknown = set(choices.answers)
    for name, cluster in clusters_of(lab).items():
        for vm in cluster.vms:
            unknown -= {entry_name(name, declared.entry).lower() for declared in declared_disks(vm)}
    if unknown:
        remedy = "write VM for a first disk, VM/NAME for a further one, or CLUSTER:ROLE in a guest cluster"
        raise Failure(Exit.USAGE, f"--disk: the lab file has no {min(unknown)}", remedy, code=EDIT_REFUSED)


async def _plan_cluster(
    observer: Observer, snapshot: Snapshot, name: str, applied: AppliedLab, edited: EditedLab, choices: DiskChoices
) -> ClusterPlan:
    async with leader.rehearsal(observer) as rehearsal:
        planning = Planning(rehearsal, luns.sizes(snapshot), partial(luns.survey, observer, snapshot))
        initial = observer.driver.initial_definition
        plan = await plan_cluster(planning, applied, edited, choices, cluster=name, initial=initial)
    lab = clusters_of(edited.version.lab)[name]
    for step in plan.steps:
        try:
            await _check_outside_cluster(observer, snapshot, lab, step)
        except Failure as error:
            raise RefusedPlan([RefusedStep(step.key, step.text, error)]) from None
    await _check_guest_luns(observer, snapshot, lab, applied.version.lab)
    return plan


async def _check_outside_cluster(observer: Observer, snapshot: Snapshot, lab: Lab, step: Step) -> None:
    """Raise Failure if the array or this machine cannot take a step."""
    action = step.action
    if isinstance(action, ProvideLun):
        luns.require_presented(snapshot, action.lun)
    elif isinstance(action, op.AddVm) and action.image:
        vm = next(vm for vm in lab.vms if vm.name == action.name)
        await prepare_machine(observer, vm.name, vm.role.vm.memory_mb)
        await require_free_host_name(observer, vm.name)


async def _check_guest_luns(observer: Observer, snapshot: Snapshot, lab: Lab, earlier: Lab) -> None:
    """Raise RefusedPlan if guests would get a LUN that the hosts have used. The array would refuse to start."""
    for vm, given in lab.guest_luns.items():
        for lun in sorted(given):
            row = snapshot.lun(lun)
            if row is None or not any(initiator_name(node.name) in row.initiators for node in earlier.nodes):
                continue
            if (
                op.uses_lun(snapshot.definition, lun)
                or (await luns.survey(observer, snapshot, lun)).kind is not LunKind.BLANK
            ):
                error = Failure(Exit.REFUSED, "the hosts have used it", "add a [[lun]] for the guests")
                raise RefusedPlan(
                    [RefusedStep(("vm", vm, "iscsi_luns"), f"give LUN {lun} to the guest of {vm}", error)]
                )


def is_quiet(snapshot: Snapshot) -> bool:
    """Return True if every node that responds has joined, and no group or disk is about to start, stop or move."""
    if not snapshot.is_settled or snapshot.luns is None:
        return False
    has_joined = all(
        node.state is not NodeState.DOWN or node.outside or node.id not in snapshot.replies for node in snapshot.nodes
    )
    for group in snapshot.groups:
        waits = group.state is GroupState.OFFLINE and group.desired_online and not group.problem
        stops = group.state is GroupState.ONLINE and not group.desired_online
        if waits or stops or group.disk_job or group.moving_to or group.state is GroupState.PENDING:
            return False
    return has_joined


async def _until_quiet(observer: Observer, timeout_s: float, quiet_s: float = QUIET_S) -> Snapshot:
    """Wait for a leader, and briefly for the lab to come to rest. Raises Failure if there is no leader."""
    await observer.until(lambda now: now.is_settled, "a leader", timeout_s)
    if quiet_s:
        with contextlib.suppress(Failure):
            return await observer.until(is_quiet, "the nodes to join and the VMs to start", quiet_s)
    return await observer.poll_all()


class EditRun:
    """Takes the steps of the plan for an edit."""

    def __init__(
        self, processes: LabProcesses, edited: EditedLab, choices: DiskChoices, progress: Progress, timeout_s: float
    ) -> None:
        self._processes = processes
        self._edited = edited
        self._choices = choices
        self.notes: list[str] = []
        """Those of the plans that were made after the first."""
        self._progress = progress
        self._timeout_s = timeout_s
        self._lines = KeyLines(edited.version)

    async def run(self, plan: LabPlan) -> Driver:
        """Take all steps, and return a driver for the changed lab. Raises Failure; the next run then continues."""
        restarting = ProcessesRestarting(tuple(plan.restarts), then=plan.applied.unfinished)
        self._save(replace(plan.applied, state=restarting) if plan.restarts else plan.applied)
        driver = await self._processes.configure(plan.applied)
        for name in plan.restarts:
            self._progress(f"restart {name}")
            async with Observer(driver) as observer:
                await self._processes.restart(observer, name)
        self._save(plan.applied)
        while not await self._take_steps(driver, plan):
            plan = await plan_lab(driver, self._applied, self._edited, self._choices, self._timeout_s)
            self._save(plan.applied)
            self.notes += plan.notes
        await self._verify(driver)
        finished = self._applied.finished(self._edited.version, driver.initial_definition)
        driver = await self._processes.configure(finished)
        self._processes.save(finished)
        return driver

    async def _verify(self, driver: Driver) -> None:
        """Record the new disks. Raises Failure if a touched key differs from the file, and no note says so."""
        plan = await plan_lab(driver, self._applied, self._edited, DiskChoices(), self._timeout_s, quiet_s=0)
        self._save(plan.applied)
        left = []
        for cluster in plan.clusters:
            for step in cluster.differences:
                place = located(self._edited.version, self._lines, (cluster.cluster, *step.key))
                left.append(f"{place}: {_describe(cluster.cluster, step)}")
        if left:
            text = "\n".join(["all steps were taken, but the lab still differs from its file and needs these:", *left])
            raise Failure(Exit.REFUSED, text, "run `hvc up` again to finish the edit", code=EDIT_UNFINISHED)

    def _save(self, applied: AppliedLab) -> None:
        self._applied = applied
        self._processes.save(applied)

    async def _take_steps(self, driver: Driver, plan: LabPlan) -> bool:
        """Take the steps in order. Return False if the rest must be planned again."""
        drivers = _drivers(driver)
        for cluster in plan.clusters:
            if not cluster.steps:
                continue
            async with Observer(drivers[cluster.cluster]) as observer:
                await _until_quiet(observer, self._timeout_s)  # a restart or the hosts' steps may have upset it
                for step in cluster.steps:
                    self._progress(_describe(cluster.cluster, step))
                    async with self._explaining(cluster.cluster, step):
                        await self._take(observer, step)
                    if step.reveals_disks:
                        return False
        return True

    @contextlib.asynccontextmanager
    async def _explaining(self, cluster: str, step: Step) -> AsyncIterator[None]:
        try:
            yield
        except Failure as error:
            place = located(self._edited.version, self._lines, (cluster, *step.key))
            text = f"{place}: could not {step.text}: {error}\nthe edit is applied only in part"
            raise Failure(error.status, text, "run `hvc up` again to finish it", code=EDIT_UNFINISHED) from None

    async def _take(self, observer: Observer, step: Step) -> None:
        action = step.action
        await _require_no_new_loss(observer, step)
        match action:
            case ProvideLun():
                await luns.ensure(observer, await observer.poll_all(), action.lun, action.blocks)
                await lun_masks.present(observer, action.lun, action.outside_initiators)
            case EnlargeLun():
                await luns.grow(observer, action.lun, action.blocks)
            case PresentLuns():
                await lun_masks.present_all(observer, action.host)
            case CopyImage():
                await self._copy(observer, action)
            case op.Online():
                await _start(observer, action, waits=step.is_restart)
            case op.Operation():
                await perform(observer, action, progress=self._progress)
            case _:
                raise AssertionError(f"a plan has no {action}")

    async def _copy(self, observer: Observer, copy: CopyImage) -> None:
        version = self._edited.version
        vm = next(vm for vm in version.lab.vms if vm.name == copy.vm)
        await images.copy(observer, copy.vm, getattr(vm, copy.key), copy.dvd_path, self._progress)
        if not copy.dvd_path:
            self._save(self._applied.with_copied_image(copy.vm))


async def _require_no_new_loss(observer: Observer, step: Step) -> None:
    """Raise Failure if a step would destroy what another operator has put there since the plan was made."""
    action = step.action
    if not isinstance(action, op.RemoveVhd | op.RemoveVm):
        return
    async with leader.rehearsal(observer) as rehearsal:
        now = await rehearsal.configuration()
    if isinstance(action, op.RemoveVhd):
        user, disk = find_vhd(now.definition, action.path) or (None, None)
        has_changed = bool(step.erases) and disk is not None and (disk.id != step.erases or user is not None)
    else:
        condition = now.conditions.get(action.name)
        has_changed = not action.force and condition is not None and (condition.checkpoints > 0 or condition.is_saved)
    if has_changed:
        raise Failure(Exit.REFUSED, "another operator has just changed it")


async def _start(observer: Observer, operation: op.Online, *, waits: bool) -> None:
    """Start a group. One that fails or finds no node is left to the wait for the lab's health, which explains it."""
    try:
        await perform(observer, operation, wait_s=QUIET_S if waits else 0)
    except Failure:
        row = (await observer.poll()).group(operation.name)
        if row is None or not row.desired_online:
            raise
