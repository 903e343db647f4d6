"""Operations on a lab as a whole: stop and start the cluster, wait for it, and undo all faults."""

import asyncio
import contextlib
import time
from collections.abc import Sequence
from typing import Annotated, TypeAlias

from model import operations as op
from model.cluster.definition import ClusterDefinition
from model.cluster.settings import CORE_GROUP
from model.cluster.vocabulary import GroupState, NodeState, NodeStatus
from model.errors import Exit, Failure
from model.operations.cluster import require_cluster
from model.scenario.faults import HealLinks
from model.status import health
from model.status.redundancy import offline_note
from model.status.unregistered import registration_note
from orchestrator.driver.driver import Driver, LabMember
from orchestrator.driver.state import ProcessRole, ProcessState
from orchestrator.observe.observer import REQUEST_S, Observer
from orchestrator.observe.obstacles import to_health, to_start
from orchestrator.observe.snapshot import Snapshot, unverified_note
from orchestrator.observe.tables.inventory import witness_name
from orchestrator.operate.done import OperationResult
from orchestrator.operate.faults import commands, injection
from orchestrator.operate.nested.drivers import nested_drivers
from orchestrator.operate.nested.lab_health import find_in_lab, observing_nested, until_lab_healthy
from orchestrator.operate.operations import perform
from orchestrator.operate.vms.guest_power import shut_down_guests

Timeout: TypeAlias = Annotated[float, "Real seconds to wait, regardless of the lab's time scale."]
MAX_TIMEOUT_S = 86_400
WITNESS_RETRY_S = 0.2


async def _nodes(observer: Observer, state: ProcessState) -> list[LabMember]:
    return [
        member
        for member in await observer.driver.members()
        if member.role is ProcessRole.NODE and member.state is state
    ]


async def stop_cluster(observer: Observer) -> OperationResult:
    """Stop the cluster service on every running node. Groups that were online start again with the cluster.

    Raises:
        REFUSED: No node is running.
    """
    running = await _nodes(observer, ProcessState.RUNNING)
    if not running:
        raise Failure(Exit.REFUSED, "no node is running", "start one with `hvc start NODE`")
    require_cluster((await observer.poll()).definition)
    await shut_down_guests(observer)
    await asyncio.gather(*(injection.end_service(observer, process) for process in running))
    return OperationResult(f"stopped {', '.join(process.name for process in running)}")


async def start_cluster(observer: Observer) -> OperationResult:
    """Start every dead node, and wait until the cluster has quorum.

    Raises:
        TIMEOUT: The cluster has no quorum after 60 seconds.
        PORT_BUSY: Another program has taken a node's port.
    """
    for node in await _nodes(observer, ProcessState.DEAD):
        await observer.driver.start(node.name)
    await observer.until(lambda snapshot: snapshot.has_leader, "quorum", REQUEST_S)
    if observer.driver.definition.bare:
        return OperationResult("the hosts are running, but not in a cluster", "create one", "hvc add cluster NAME")
    return OperationResult(f"{observer.driver.definition.name} has quorum")


def _served_by(snapshot: Snapshot, name: str) -> str | None:
    row = snapshot.group(name)
    if row is None or not snapshot.quorum or row.state is not GroupState.ONLINE or row.owner not in snapshot.replies:
        return None
    if name not in snapshot.running(row.owner) or snapshot.why_unserved(name):
        return None
    return snapshot.node_name(row.owner)


def _healthy(snapshot: Snapshot) -> OperationResult:
    bare = "; the hosts are not in a cluster" if snapshot.definition.bare else ""
    notes = unverified_note(snapshot.unverified(), "; ") + registration_note(snapshot.definition, "; ")
    return OperationResult(f"{snapshot.definition.name} is healthy{bare}{notes}{offline_note(snapshot, '; ')}")


def _check(timeout_s: float) -> None:
    if not 0 <= timeout_s <= MAX_TIMEOUT_S:
        raise Failure(Exit.USAGE, f"a timeout of {timeout_s:g} s is out of range", f"use 0 to {MAX_TIMEOUT_S}")


async def wait(
    observer: Observer,
    vms: Annotated[Sequence[str], "The VMs to wait for. If empty, wait for the whole lab."] = (),
    timeout_s: Timeout = 60.0,
) -> OperationResult:
    """Wait until the lab is healthy, or until the given VMs are online and served.

    Raises:
        NOT_FOUND: The lab has no such VM, or was stopped.
        REFUSED: Only an operator can help, for example because a node is paused or a VM was taken offline.
        TIMEOUT: The time is up. The message lists the lab's problems.
        USAGE: `timeout_s` is negative or more than a day.
    """
    return describe_served(await until_served(observer, vms, timeout_s))


ServedGroups: TypeAlias = list[tuple[Snapshot, list[str]]]
"""For each cluster, the snapshot that has ended a wait, and the exact names of the awaited groups."""


async def until_served(observer: Observer, vms: Sequence[str], timeout_s: float) -> ServedGroups:
    """Wait as `wait` does."""
    _check(timeout_s)
    if not vms:
        snapshot = await until_lab_healthy(observer, timeout_s)
        if lasting := snapshot.reported_problems():
            raise Failure(Exit.REFUSED, f"stopped waiting for a healthy lab: {health.summarize(lasting)}")
        return [(snapshot, [])]
    since_s = time.monotonic()
    by_cluster: dict[str, tuple[Driver, list[str]]] = {}
    for vm in vms:
        driver, name = await _find_group(observer, vm, timeout_s, since_s)
        by_cluster.setdefault(driver.definition.id, (driver, []))[1].append(name)
    served = []
    for driver, names in by_cluster.values():
        if driver is observer.driver:
            served.append((await _until_groups_served(observer, names, timeout_s, since_s), names))
        else:
            async with observing_nested(driver) as nested:
                served.append((await _until_groups_served(nested, names, timeout_s, since_s), names))
    return served


async def _find_group(observer: Observer, name: str, timeout_s: float, since_s: float) -> tuple[Driver, str]:
    """Return a group's cluster and exact name. If only a cluster with quorum can tell, wait for that."""
    try:
        return await find_in_lab(observer.driver, "VM", name, _group_names)
    except Failure as error:
        if error.status is not Exit.UNREACHABLE:
            raise
    goal = f"quorum, to look up {name}"
    await observer.until(lambda now: now.is_complete, goal, timeout_s, since_s=since_s)
    if name.lower() not in map(str.lower, _group_names(observer.driver.definition)):
        for driver in nested_drivers(observer.driver):
            async with observing_nested(driver) as nested:
                await nested.until(lambda now: now.is_complete, goal, timeout_s, since_s=since_s)
    return await find_in_lab(observer.driver, "VM", name, _group_names)


def _group_names(cluster: ClusterDefinition) -> list[str]:
    return [group.name for group in cluster.groups]


async def _until_groups_served(observer: Observer, names: list[str], timeout_s: float, since_s: float) -> Snapshot:
    return await observer.until(
        lambda now: all(_served_by(now, name) for name in names),
        f"{', '.join(names)} to be online and served",
        timeout_s,
        clients=True,
        obstacles=to_start(names),
        since_s=since_s,
    )


def describe_served(served: ServedGroups) -> OperationResult:
    """Return the result of `wait` for what `until_served` has returned."""
    lines = []
    unverified = []
    for snapshot, names in served:
        if not names:
            return _healthy(snapshot)
        lines += [f"{name} is online on {_served_by(snapshot, name)}" for name in names]
        unverified += [vm for vm in snapshot.unverified() if vm in names]
    return OperationResult("\n".join(lines) + unverified_note(unverified, "\n"))


async def reset(observer: Observer, timeout_s: Timeout = 60.0) -> OperationResult:
    """Restart processes, heal links, bring back nodes, VMs and the witness, and wait until the lab is healthy.

    VMs stay on their current nodes. Changed settings, such as node weights, are not restored, and a full volume or a
    damaged disk is not repaired. The timeout applies twice: to quorum, and then to health. Guest clusters are reset
    in the same way afterwards.

    Raises:
        TIMEOUT: The lab did not recover. The message lists its problems.
        REFUSED: The cluster refused to bring back a node or a group, or a problem remains that this cannot repair.
        USAGE: `timeout_s` is negative or more than a day.
    """
    _check(timeout_s)
    driver = observer.driver
    for member in await driver.members():
        if member.state is not ProcessState.RUNNING:
            await (driver.thaw if member.state is ProcessState.FROZEN else driver.start)(member.name)
    await commands.inject(HealLinks(), driver)
    await _undo_operations(observer, await observer.until(lambda now: now.has_leader, "quorum", timeout_s))
    since_s = time.monotonic()
    while True:
        snapshot = await observer.until(
            lambda now: _failed_witness(now) is not None or not now.unhealthy(),
            "a healthy lab",
            timeout_s,
            clients=True,
            obstacles=to_health,
            since_s=since_s,
        )
        witness = _failed_witness(snapshot)
        if witness is None:
            for nested in nested_drivers(driver):
                async with Observer(nested) as nested_observer:
                    await reset(nested_observer, timeout_s)
            return _healthy(snapshot)
        if time.monotonic() - since_s >= timeout_s:
            raise Failure(Exit.TIMEOUT, f"timed out waiting for {witness} to come online", "see `hvc log`")
        with contextlib.suppress(Failure):  # its server may still be starting, and the next round checks the result
            await perform(observer, op.Online(witness), wait_s=min(1.0, timeout_s))
        await asyncio.sleep(WITNESS_RETRY_S)


async def _undo_operations(observer: Observer, snapshot: Snapshot) -> None:
    """Undo evictions, quarantines, pauses, holds on disks, offline requests and pauses of VMs."""
    for node in snapshot.nodes:
        if node.outside:
            await perform(observer, op.AddNode(node.name))
        elif node.status is NodeStatus.QUARANTINED:
            await injection.clear_quarantine(observer, node.name)
        elif node.state is not NodeState.UP:  # a node that is still joining may have been paused before it went down
            await perform(observer, op.Resume(node.name))
    for vm in sorted({hold.vm for hold in observer.driver.known_layout.layout.holds}):
        await perform(observer, op.ReleaseDisk(vm))
    for group in snapshot.groups:
        if not group.desired_online or group.paused:
            await perform(observer, op.Online(group.name, "group"), wait_s=0)
    if snapshot.best is not None and not all(resource.wanted for resource in snapshot.best.core.resources):
        with contextlib.suppress(Failure):  # a witness that fails to start is retried like any other
            await perform(observer, op.Online(CORE_GROUP, "group"))


def _failed_witness(snapshot: Snapshot) -> str | None:
    """Return the name of an offline file share or cloud witness, which the cluster retries only every 15 minutes."""
    offline = snapshot.has_leader and snapshot.witness_holder is None
    return witness_name(snapshot) if offline and snapshot.definition.file_witness is not None else None
