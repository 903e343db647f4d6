"""The steps around the operations that move groups, take them offline and bring them online."""

import shlex

from model import operations as op
from model.cluster.core_groups import PENDING_STATES, WITNESS
from model.cluster.definition import ClusterDefinition
from model.cluster.settings import AVAILABLE_STORAGE, CORE_GROUP
from model.cluster.vocabulary import GroupState
from model.errors import Exit, Failure
from model.history.brief import with_node_names
from model.reply_codes import ReplyNote
from model.status.view import GroupView, View
from model.values import replace
from orchestrator.driver.driver import Driver
from orchestrator.observe.observer import REQUEST_S, Observer
from orchestrator.observe.snapshot import Snapshot
from orchestrator.observe.tables.inventory import core_groups, core_owner
from orchestrator.operate.done import OperationResult, continuing
from orchestrator.operate.following import follow, send_and_follow
from orchestrator.operate.requests import OutgoingRequest, send
from orchestrator.operate.steps import Caller, run


def group_name(driver: Driver, name: str) -> str:
    """Return the name of the group that matches `name`, ignoring case. Raises Failure as `KnownLayout.find` does."""
    return driver.known_layout.find("VM", name, (group.name for group in driver.definition.groups))


@run.register
async def _move(operation: op.Move, caller: Caller) -> OperationResult:
    observer = caller.observer
    if _names_core_group(observer.driver.definition, operation.vm, CORE_GROUP):
        return await _move_core_group(operation, caller)
    text = await send_and_follow(operation, operation.vm, caller)
    if text is not None:
        warnings = await _volume_warnings(observer, operation.vm)
        return OperationResult(with_node_names(text, observer.driver.definition), warnings=warnings)
    snapshot = await observer.poll()
    name = group_name(observer.driver, operation.vm)
    row = snapshot.group(name)
    where = "" if row is None else f" to {snapshot.node_name(row.moving_to or row.owner)}"
    return continuing(f"{name} is moving{where}; see `hvc get group {shlex.quote(name)}`")


async def _volume_warnings(observer: Observer, name: str) -> tuple[str, ...]:
    """Return a warning for each volume that keeps a VM from serving clients, although its role has come online."""
    cluster = observer.driver.definition
    luns = next((group.luns for group in cluster.groups if group.name.lower() == name.lower()), ())
    if not any(volume.lun in luns for volume in cluster.volumes):
        return ()
    snapshot = await observer.poll()
    row = snapshot.group(group_name(observer.driver, name))
    return () if row is None else blocked_volumes(snapshot, row)


def blocked_volumes(snapshot: Snapshot, row: GroupView) -> tuple[str, ...]:
    """Return a warning for each volume of an online group that is full, or stalled on another node."""
    if snapshot.best is None or row.state is not GroupState.ONLINE:
        return ()
    warnings = []
    for volume in snapshot.best.volumes:
        is_blocked = volume.space.full or (volume.stalled and volume.coordinator != row.owner)
        if volume.lun in row.luns and is_blocked:
            problem = "full" if volume.space.full else "stalled on its coordinator"
            warnings.append(f"{row.name} cannot serve clients, because {volume.name} is {problem}; see `hvc status`")
    return tuple(warnings)


def _names_core_group(definition: ClusterDefinition, name: str, core_group: str) -> bool:
    """Return True if `name` means a core group. One of the lab's own groups may have that name instead."""
    return name.lower() == core_group.lower() and all(group.name.lower() != name.lower() for group in definition.groups)


@run.register
async def _set_online(operation: op.Online | op.Offline, caller: Caller) -> OperationResult:
    observer = caller.observer
    online = isinstance(operation, op.Online)
    if _names_core_group(observer.driver.definition, operation.name, AVAILABLE_STORAGE):
        # Its state follows from the paths of its owner, which the database does not have.
        storage = next(row for row in core_groups(await observer.poll()) if row["name"] == AVAILABLE_STORAGE)
        if storage["state"] == ("ONLINE" if online else "OFFLINE"):
            state = "online" if online else "offline"
            return OperationResult(f"{AVAILABLE_STORAGE} is {state} already", notes=(ReplyNote.UNCHANGED,))
    request = OutgoingRequest(observer, operation)
    text = await follow(request, operation.name, caller)
    if text is None:
        return continuing(f"{operation.name} is being {'brought online' if online else 'taken offline'}")
    result = OperationResult(text, notes=request.notes)
    return await _start_result(observer, operation.name, result) if online else result


async def _start_result(observer: Observer, name: str, result: OperationResult) -> OperationResult:
    """Return the result of a start. Warn about a blocked volume, or if an unchanged group is not served."""
    groups = {group.name.lower(): group.name for group in observer.driver.definition.groups}
    group = groups.get(name.lower())
    if group is None:
        return result
    if ReplyNote.UNCHANGED not in result.notes:
        return replace(result, warnings=await _volume_warnings(observer, group))
    reason = (await observer.snapshot()).why_unserved(group)
    if not reason:
        return result
    return replace(result, warnings=(f"{group} does not serve clients: {reason}; see `hvc why {shlex.quote(group)}`",))


async def until_core_group_rests(caller: Caller) -> View | None:
    """Wait until Cluster Group has no move left, and return the leader's view, or None after the caller's wait.

    The leader that begins the move cannot report its end. Raises Failure if the cluster loses quorum.
    """

    def rests(now: Snapshot) -> bool:
        best = now.best
        if best is None or not now.has_leader or best.core.moving_to or best.core.owner != best.leader:
            return False
        return not best.witness or best.core.resource(WITNESS).state not in PENDING_STATES

    timeout_s = REQUEST_S if caller.wait_s is None else caller.wait_s
    try:
        return (await caller.observer.until(rests, f"{CORE_GROUP} to move", timeout_s, needs_quorum=True)).best
    except Failure as error:
        if caller.wait_s is None or error.status is not Exit.TIMEOUT:
            raise
        return None


async def _move_core_group(operation: op.Move, caller: Caller) -> OperationResult:
    before = core_owner(await caller.observer.poll())
    text = await send(caller.observer, operation)
    view = await until_core_group_rests(caller)
    if view is None:
        return continuing(f"{text}; see `hvc get group --core`")
    owner = caller.observer.driver.definition.node_name(view.core.owner)
    is_target = operation.to is None or operation.to.lower() in (owner.lower(), str(view.core.owner))
    if owner == before or not is_target:
        raise Failure(
            Exit.REFUSED, f"{CORE_GROUP} is on {owner}: {view.core.reason}", "see `hvc status`", code="failed"
        )
    return OperationResult(f"{CORE_GROUP} is on {owner}, which is now the leader")


@run.register
async def _power(operation: op.PowerVm, caller: Caller) -> OperationResult:
    """Perform a power action. The database does not show when the owner has paused or resumed the VM, so ask it."""
    observer = caller.observer
    request = OutgoingRequest(observer, operation)
    text = await follow(request, operation.vm, caller)
    if text is None:
        return continuing(f"{operation.vm} is changing its state; see `hvc get vm -o wide`")

    def owner_has_acted(now: Snapshot) -> bool:
        group = now.group(group_name(observer.driver, operation.vm))
        if not now.is_settled:
            return False
        if group is None:
            return True
        on_owner = now.run(group)
        return on_owner is None or on_owner.suspended is group.paused

    if operation.action in ("pause", "resume", "start"):
        await observer.until(owner_has_acted, f"the owner of {operation.vm} to {operation.action} it", REQUEST_S)
    result = OperationResult(text, notes=request.notes)
    if operation.action in ("resume", "start"):
        return await _start_result(observer, operation.vm, result)
    return result
