"""The steps around the operations that pause, resume, stop, add and evict nodes, and Clear-ClusterNode."""

import asyncio
import contextlib
import math
import shlex
from collections.abc import Collection
from typing import Annotated, Final

from model import operations as op
from model.cluster.settings import CORE_GROUP
from model.cluster.vocabulary import US_PER_S, GroupState, NodeId, NodeState
from model.errors import Exit, Failure
from model.operations.cluster import require_cluster
from model.status.view import GroupView
from model.values import replace
from orchestrator.driver.driver import Driver, LabMember, StartMode, member
from orchestrator.driver.state import ProcessRole, ProcessState
from orchestrator.observe.observer import REQUEST_S, Observer
from orchestrator.observe.obstacles import to_join
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate import access
from orchestrator.operate.access import AccessChange
from orchestrator.operate.done import Node, OperationResult, continuing
from orchestrator.operate.faults import injection
from orchestrator.operate.requests import OutgoingRequest, send
from orchestrator.operate.steps import Caller, run
from orchestrator.operate.vms.groups import until_core_group_rests

from . import drain_report

HANDOVER_S: Final = 30.0
"""How long an evicted node of a secure lab keeps its access, at most, to hand over its vote and its leadership."""
MIN_CORE_MOVE_S: Final = 3.0
"""How long a drained leader may take to begin the move of Cluster Group, if the detection time is not longer."""


@run.register
async def _pause(operation: op.Pause, caller: Caller) -> OperationResult:
    observer = caller.observer
    node = await member(observer.driver, operation.name, ProcessRole.NODE)
    roles = drain_report.online_roles(await observer.poll(), node.node) if operation.drain else []
    async with drain_report.reporting_progress(caller, node.node, roles):
        request = OutgoingRequest(observer, operation)
        text = await request.within(caller.wait_s, math.inf if operation.drain else REQUEST_S)
    if text is None:
        return continuing(f"{node.name} is paused and draining; keep it running until `hvc status` shows it as drained")
    if not operation.drain:
        return OperationResult(text)
    warnings = drain_report.harm(await observer.poll(), roles)
    view = await until_core_group_rests(caller)
    if view is None:
        return replace(continuing(f"{text}; {CORE_GROUP} is still moving"), warnings=tuple(warnings))
    if view.core.owner == node.node and not await _core_group_leaves(caller, node.node):
        remedy = f"see `hvc why '{CORE_GROUP}'`"
        warnings.append(f"{node.name} keeps {CORE_GROUP}, because no other node took over; {remedy}")
    return OperationResult(text, warnings=tuple(warnings))


async def _core_group_leaves(caller: Caller, drained: NodeId) -> bool:
    """Wait for the move of Cluster Group that a leader proposes only after it has reported the end of its drain."""

    def has_begun(now: Snapshot) -> bool:
        return now.best is not None and (bool(now.best.core.moving_to) or now.best.core.owner != drained)

    # It takes a heartbeat and one commit, but the cluster tolerates a node that stalls for up to the detection time.
    detection_s = caller.observer.driver.definition.timing().detection / US_PER_S
    try:
        await caller.observer.until(has_begun, f"{CORE_GROUP} to move", max(MIN_CORE_MOVE_S, detection_s))
    except Failure as error:
        if error.status is not Exit.TIMEOUT:
            raise
        return False
    view = await until_core_group_rests(caller)
    return view is None or view.core.owner != drained


@run.register
async def _stop(operation: op.Stop | op.Shutdown, caller: Caller) -> OperationResult:
    observer = caller.observer
    node = await member(observer.driver, operation.name, ProcessRole.NODE)
    roles = drain_report.online_roles(await observer.poll(), node.node)
    result = await (injection.stop if isinstance(operation, op.Stop) else injection.shutdown)(observer, operation.name)
    if not roles:
        return result
    after = await drain_report.after_arrivals(observer, roles)
    return replace(result, warnings=tuple(drain_report.harm(after, roles))) if after.quorum else result


@run.register
async def _change_hosts(
    operation: op.SetNode | op.SetFaultDomain | op.AddHost | op.RemoveHost, caller: Caller
) -> OperationResult:
    request = OutgoingRequest(caller.observer, operation)
    text = await request.result()
    await caller.observer.poll()  # the next command may use the cached hosts without a poll, as `hvc kill SITE` does
    return OperationResult(text, notes=request.notes)


async def _failback(
    observer: Observer, node: NodeId, drained: Collection[str], wait_s: float | None
) -> tuple[Snapshot | None, set[str]]:
    """Wait until no group is moving to a resumed node. Raises Failure if the cluster loses quorum.

    `drained` lists the groups that a drain moved off the node. Return the last snapshot, or None after `wait_s`, and
    the groups that have run on the node. One may leave again, as for its volume's site, before the others arrive.
    """
    arrived: set[str] = set()
    loop = asyncio.get_running_loop()
    end = math.inf if wait_s is None else loop.time() + wait_s

    def busy(row: GroupView) -> bool:
        return drain_report.is_changing(row) and (row.name in drained or node in (row.owner, row.moving_to))

    def settled(snapshot: Snapshot) -> bool:
        return snapshot.is_settled and not any(map(busy, snapshot.groups))

    def has_ended(snapshot: Snapshot) -> bool:
        arrived.update(row.name for row in snapshot.groups if row.owner == node and drain_report.is_online(row))
        return settled(snapshot) or loop.time() >= end

    snapshot = await observer.until(has_ended, "the failback", math.inf, needs_quorum=True)
    return snapshot if settled(snapshot) else None, arrived


@run.register
async def _resume(operation: op.Resume, caller: Caller) -> OperationResult:
    observer, failback = caller.observer, operation.failback
    found = await member(observer.driver, operation.name, ProcessRole.NODE)
    rows = (await observer.poll()).groups
    drained = [row.name for row in rows if row.drained_from == found.node and row.desired_online]
    resumed = await send(observer, operation)
    if failback == "none":
        return OperationResult(resumed)
    snapshot, arrived = await _failback(observer, found.node, drained, caller.wait_s)
    if snapshot is None:
        return continuing(f"{resumed}; the failback is not complete yet", "follow it", "hvc status")
    states = {row.name: row for row in map(snapshot.group, drained) if row is not None}
    back = [name for name, row in states.items() if name in arrived and drain_report.is_online(row)]
    # A group that waits, as for its group set, is moved without being started.
    waited = {row.name for row in rows if row.state is GroupState.OFFLINE}
    waiting_here = {row.name for row in states.values() if row.owner == found.node and row.state is GroupState.OFFLINE}
    away = [row for name, row in states.items() if name not in back and name not in waited & waiting_here]
    elsewhere = [row for name, row in states.items() if name not in back or row.owner != found.node]
    parts = [resumed, *([f"failed back: {', '.join(back)}"] if back else [])]
    parts += [f"{row.name} is {row.state.name.lower()} on {snapshot.node_name(row.owner)}" for row in elsewhere]
    owned = (row for row in snapshot.groups if row.owner == found.node and row.clustered)
    if off := [row.name for row in owned if not row.desired_online]:
        parts.append(f"still offline there: {', '.join(off)}")
    if away and failback == "immediate":
        first = shlex.quote(away[0].name)
        repair = f"hvc online {first}" if away[0].owner == found.node else f"hvc move {first} --to {found.name}"
        remedy = f"see `hvc why {first}`; then `{repair}`"
        raise Failure(Exit.FAILED, f"the failback is incomplete: {'; '.join(parts)}", remedy)
    return OperationResult("; ".join(parts))


@run.register
async def _add(operation: op.AddNode, caller: Caller) -> OperationResult:
    observer, driver = caller.observer, caller.observer.driver
    try:
        found = await member(driver, operation.name, ProcessRole.NODE)
    except Failure as error:
        if error.status is not Exit.NOT_FOUND:
            raise
        remedy = f"{error.remedy}; for a new host, add it to the lab file and run `hvc up`"
        raise Failure(Exit.NOT_FOUND, error.text, remedy, code=error.code) from None
    try:
        text = await send(observer, operation)
    except Failure:
        snapshot = await observer.poll()
        if snapshot.quorum and found.node not in snapshot.outside():  # this attempt or an earlier one has succeeded
            await restore_access(driver, found.name)
        raise
    await restore_access(driver, found.name)
    # Without the engine, a container that is still starting looks dead, and cannot be started. It joins when it is up.
    if found.state is ProcessState.DEAD and not found.is_inferred:
        await driver.start(found.name, StartMode.NORMAL)
        text += f"; {found.name} started"
    joined = await _until_joined(observer, found)
    if joined.best is not None and joined.best.forced and found.node not in joined.best.voters:
        return OperationResult(text, warnings=(f"{found.name} has no vote while quorum is forced",))
    return OperationResult(text)


async def _until_joined(observer: Observer, node: LabMember) -> Snapshot:
    """Wait until an added node has joined, and the votes are adjusted. Raises Failure."""
    goal = f"{node.name} to join and get its vote"
    try:
        return await observer.until(
            lambda now: now.has_joined(node.node), goal, REQUEST_S, obstacles=to_join(node.name)
        )
    except Failure as error:
        text = f"{node.name} was added, and joins as soon as it can; {error.text}"
        raise Failure(error.status, text, error.remedy) from None


async def restore_access(driver: Driver, name: str) -> None:
    """Give an evicted node of a secure lab its access back."""
    if access.is_secure(driver) and access.can_change(driver):
        await access.change(driver, AccessChange.RESTORE, name)


async def _revoke_access(observer: Observer, node: LabMember) -> str:
    """Withdraw an evicted node's access once it has left. Return a remark if that must be done elsewhere."""
    if not access.is_secure(observer.driver):
        return ""
    if not access.can_change(observer.driver):
        return f"; it has access until you deploy `hvc security issue --revoke {node.name}`"

    def has_left(now: Snapshot) -> bool:
        return any(row.id == node.node and row.state is NodeState.DOWN and not row.dynamic_weight for row in now.nodes)

    with contextlib.suppress(Failure):  # a node must not keep its access by refusing to leave
        await observer.until(has_left, f"{node.name} to leave", HANDOVER_S)
    await access.change(observer.driver, AccessChange.REVOKE, node.name)
    return ""


@run.register
async def _evict(operation: op.RemoveNode, caller: Caller) -> OperationResult:
    observer = caller.observer
    found = await member(observer.driver, operation.name, ProcessRole.NODE)
    try:
        text = await send(observer, operation)
    except Failure:
        if found.node in (await observer.poll()).outside():  # this attempt or an earlier one has succeeded
            await _revoke_access(observer, found)
        raise
    text += await _revoke_access(observer, found)
    return OperationResult(f"{text}; add it again with `hvc add node {found.name}`")


async def clear(
    observer: Observer,
    name: Node,
    force: Annotated[bool, "Clear the node even if the cluster cannot confirm that it was evicted."] = False,
) -> OperationResult:
    """Erase the cluster configuration of an evicted node, and restart it so that it can be added again.

    Raises:
        NOT_FOUND: The lab has no such node.
        REFUSED: The node is still a member or belongs to a guest cluster, or there is no quorum and `force` is not set.
    """
    driver = observer.driver
    found = await member(driver, name, ProcessRole.NODE)
    if driver.hosts is not None:
        await driver.wipe(found.name)  # always raises, so call it before killing the node
    snapshot = await observer.poll()
    require_cluster(snapshot.definition)
    best = snapshot.best
    has_quorum = best is not None and best.quorum
    if has_quorum and found.node not in snapshot.outside():
        raise Failure(Exit.REFUSED, f"{found.name} is still a member", f"evict it: `hvc remove node {found.name}`")
    if not has_quorum and not force:
        text = f"cannot confirm that {found.name} was evicted: no node has quorum"
        raise Failure(Exit.REFUSED, text, "try again when the cluster has quorum, or use --force")
    if found.state is not ProcessState.DEAD:
        await driver.kill(found.name)
    await driver.wipe(found.name)
    await driver.start(found.name, StartMode.REJOIN_EMPTY)
    return OperationResult(
        f"cleared the cluster configuration of {found.name}; add it again with `hvc add node {found.name}`"
    )
