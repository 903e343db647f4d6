"""The steps around the operations that create and destroy the cluster (decision 0066)."""

import contextlib

from model import operations as op
from model.cluster.core_groups import PENDING_STATES, WITNESS
from model.errors import Failure, not_emulated
from model.status import health
from model.status.lun_survey import LunKind
from model.values import replace
from orchestrator.observe.observer import REQUEST_S, Observer
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate.done import OperationResult
from orchestrator.operate.nested.drivers import nested_drivers
from orchestrator.operate.requests import START_S, send
from orchestrator.operate.steps import Caller, run
from orchestrator.operate.storage import local_luns, luns
from orchestrator.operate.storage.preparation import LabPreparation

from .nodes import restore_access


@run.register
async def _new_cluster(operation: op.NewCluster, caller: Caller) -> OperationResult:
    observer = caller.observer
    snapshot = await observer.poll_all()
    if snapshot.definition.bare and not snapshot.is_wiped:
        with contextlib.suppress(Failure):  # the refusal of the hosts says more than a timeout
            snapshot = await observer.until(_knows_hosts, "the hosts to find each other", START_S)
    prepared = await LabPreparation(observer, snapshot).run(operation)
    text = await send(observer, prepared.operation)
    result = await _settled(observer, text, f"{operation.name} to form")
    return replace(result, warnings=(*result.warnings, *await _find_local_disks(caller)))


async def _find_local_disks(caller: Caller) -> list[str]:
    """Mount the local LUNs whose disks wiped hosts have forgotten. Return a warning for each that fails."""
    snapshot = await caller.observer.poll_all()
    warnings = []
    for lun in local_luns.unused(snapshot):
        try:
            if (await luns.survey(caller.observer, snapshot, lun)).kind is LunKind.DISK:
                await run(op.AddDisk(f"LUN {lun}"), caller)
        except Failure as error:
            warnings.append(f"a disk of a host's drive was not found: {error.text}; run `hvc add disk {lun}`")
    return warnings


@run.register
async def _remove_cluster(operation: op.RemoveCluster, caller: Caller) -> OperationResult:
    observer = caller.observer
    driver = observer.driver
    if driver.hosts is not None or nested_drivers(driver):
        raise not_emulated("removing a cluster in a lab with guest clusters", "remove the lab with `hvc down --purge`")
    evicted = [node.name for node in (await observer.poll_all()).nodes if node.outside]
    try:
        text = await send(observer, operation)
    finally:
        if (await observer.poll_all()).definition.bare:  # also if the reply was lost
            for name in evicted:
                await restore_access(driver, name)
    return await _settled(observer, text, "the nodes to leave the cluster")


async def _settled(observer: Observer, text: str, goal: str) -> OperationResult:
    """Wait until the hosts have followed a committed change. Return its result, with a warning for each problem."""
    try:
        snapshot = await observer.until(_has_settled, goal, REQUEST_S, needs_quorum=True)
    except Failure as error:
        raise Failure(error.status, f"{text}; but then: {error.text}", "see `hvc status`") from None
    stopped = snapshot.lab_state().stopped
    nodes = (node.name for node in snapshot.nodes if not node.outside)
    return OperationResult(text, warnings=tuple(f"{name} is {stopped[name]}" for name in nodes if name in stopped))


def _knows_hosts(snapshot: Snapshot) -> bool:
    """Return True if the leader has noticed every host that has started, stopped or left the cluster."""
    members = snapshot.replies.keys() - snapshot.outside()
    return snapshot.is_settled and members == {node.id for node in snapshot.nodes if node.active}


def _has_settled(snapshot: Snapshot) -> bool:
    """Return True if the membership, the witness, the votes and the VMs are as the database wants them."""
    best = snapshot.best
    if best is None or not _knows_hosts(snapshot):
        return False
    if any(not group.desired_online and snapshot.runs_of(group.name) for group in snapshot.groups):
        return False
    if snapshot.definition.has_witness != (snapshot.witness_holder is not None):
        return False
    is_witness_pending = bool(best.witness) and best.core.resource(WITNESS).state in PENDING_STATES
    if not snapshot.definition.bare and (best.core.owner != best.leader or is_witness_pending):
        return False
    is_complete = all(node.active or node.outside for node in best.nodes)
    return not (is_complete and any(health.vote_problems(best)))
