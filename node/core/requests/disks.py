"""Requests that add and remove VMs and disks, and that start and cancel storage migrations.

Each request ends in a single command, so a crash at any step leaves either the whole change or none of it. The error
codes are those that Windows Server reports in the same situation.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable
from dataclasses import replace
from typing import Final

from model.cluster.definition import MAX_VMS, OBJECT_NAME, OBJECT_NAME_RULE, GroupDefinition
from model.cluster.vocabulary import BLOCK_BYTES, NO_NODE, GroupState, LunId
from model.formats.sizes import describe_size
from model.storage.journal import size_problem
from model.storage.location import Location, StorageMoveState
from model.storage.space import DISK_FULL, remedy, volume_space
from node.core.database.database import Database, Group
from node.core.interface.disk_commands import (
    AddGroup,
    BeginStorageMove,
    CancelStorageMove,
    DropDisk,
    DropGroup,
    PutDisk,
)
from node.core.interface.disk_requests import (
    AddDisk,
    AddVm,
    CancelMoveStorage,
    LayoutRequest,
    MoveStorage,
    RemoveDisk,
    RemoveGroup,
)
from node.core.membership.node_status import NO_ARRAY
from node.core.placement.placement import Candidates

from .decision import Decision, RequestOutcome, failed, name_of, refuse_unmonitored, refused, state_of, succeeded

MAX_STORAGE_MIGRATIONS: Final = 2
"""The limit per host: the default of MaximumStorageMigrations."""
EXISTS: Final = "the object already exists (5010)"
IN_USE: Final = "the requested resource is in use (170)"
INVALID_STATE: Final = "the group or resource is not in the correct state (5023)"


def decide(database: Database, nodes: Candidates, profile: str, request: LayoutRequest) -> Decision:
    """Decide on a request. `database` and `nodes` must include the commands that are not committed yet."""
    match request:
        case AddVm():
            return _add_vm(database, nodes, request)
        case AddDisk():
            return _add_disk(database, request)
        case RemoveDisk():
            return _remove_disk(database, request.lun)
        case _ if request.group not in database.groups:
            return refused("unknown-group", f"there is no group {request.group!r}")
        case RemoveGroup():
            return _remove_group(database, database.groups[request.group], force=request.force)
        case MoveStorage() if profile == "ws2008r2":
            return refused("refused", "storage migration requires Windows Server 2012 or later")
        case MoveStorage():
            return _move_storage(database, nodes, database.groups[request.group], request)
        case CancelMoveStorage():
            return _cancel(database, nodes, database.groups[request.group])


def describe(database: Database, lun: LunId) -> str:
    """Return the name of the volume on a LUN, or else a name such as "LUN 3"."""
    volume = database.disks.volume_on(lun)
    return f"LUN {lun}" if volume is None else volume.name


def _once(done: Callable[[Database], bool], text: str) -> Callable[[Database], RequestOutcome | None]:
    """Return a watch that succeeds once `done` is true.

    The first call is ignored, because it sees the database without the commands that are not committed yet.
    """
    proposed = False

    def watch(database: Database) -> RequestOutcome | None:
        nonlocal proposed
        outcome, proposed = succeeded(text) if proposed and done(database) else None, True
        return outcome

    return watch


def _refuse_name(database: Database, name: str) -> Decision | None:
    if not OBJECT_NAME.fullmatch(name):
        return refused("refused", f"{name[:80]!r} is not a valid name; use {OBJECT_NAME_RULE}")
    resources = (each.name for group in database.definitions for each in group.resources)
    names = (*database.groups, *database.volumes, *(member.name for member in database.members.values()), *resources)
    taken = next((each for each in names if each.lower() == name.lower()), None)
    return None if taken is None else refused("exists", f"the name {taken} is taken: {EXISTS}; choose another name")


def _place(database: Database, vm: GroupDefinition, lun: LunId, blocks: int) -> Location | Decision:
    """Return the location on `lun` for a disk of `blocks`, or the refusal."""
    if database.disks.unverified:
        other = database.disks.unverified[0]
        text = f"{other} has not been online since quorum was forced, so its disk may be in a place that seems free"
        return refused("refused", f"{text}; run `hvc online {shlex.quote(other)}` once, or remove that VM")
    volume = database.disks.volume_on(lun)
    if volume is None:
        problem = database.disks.lun_problem(lun, shared=False)
        return Location(lun) if problem is None else refused("in-use", f"{problem}; add a disk with `hvc add disk`")
    size = describe_size(blocks * BLOCK_BYTES)
    if size_problem(blocks) is not None:
        return refused("refused", f"a disk cannot have a size of {size}; use 1 MiB to 64 TiB")
    space, extent = database.storage.space(volume.name), database.disks.find_extent(volume, blocks)
    what = f"{volume.name} has no room for the {size} disk of {vm.name}: {DISK_FULL}"
    if extent is None:
        return refused("no-space", f"{what}; its disks may add up to 64 TiB, so choose another volume")
    needed = volume_space(space.free, [(replace(vm, extent=extent), database.storage.of(vm.name))])
    if needed.used > space.free or (needed.used == space.free and (needed.grows or space.grows)):
        return refused("no-space", f"{what}; {remedy(volume.name, space)}")
    return Location(lun, extent)


def _add_vm(database: Database, nodes: Candidates, request: AddVm) -> Decision:
    name = request.name
    if (refusal := _refuse_name(database, name)) is not None:
        return refusal
    if len(database.groups) >= MAX_VMS:
        return refused("refused", f"the cluster has the maximum of {MAX_VMS} VMs and roles; remove one first")
    if request.memory_mb < 1:
        return refused("refused", "a VM needs at least 1 MB of memory")
    owner = request.node or min(nodes.groups, key=lambda node: (nodes.groups[node], node), default=NO_NODE)
    if owner == NO_NODE:
        return refused("no-candidate", "no node can take a new VM; see `hvc status`")
    if owner not in database.members or database.members[owner].outside:
        return refused("unknown-node", f"{name_of(database, owner)} with the id {owner} is in the cluster")
    vm = GroupDefinition(name, request.lun, owner=owner, memory_mb=request.memory_mb, dynamic_disk=request.dynamic_disk)
    location = _place(database, vm, request.lun, request.blocks)
    if isinstance(location, Decision):
        return location
    vm = replace(vm, extent=location.extent, active_mb=min(vm.active_mb, vm.memory_mb))
    text = f"{name} is created, with its disk on {describe(database, vm.lun)}"
    watch = _once(lambda now: name in now.groups and now.groups[name].definition.lun == vm.lun, text)
    return Decision(None, (AddGroup(vm, request.online),), watch)


def _remove_group(database: Database, group: Group, *, force: bool) -> Decision:
    name, created = group.name, database.disks.created(group.name)
    if (group.runs or group.arrives) and not force:
        text = f"{name} is {state_of(group)}: {INVALID_STATE}; take it offline first, or force the removal"
        return refused("refused", text)
    watch = _once(lambda now: name not in now.groups or now.disks.created(name) > created, f"{name} is removed")
    return Decision(None, (DropGroup(name, created),), watch)


def _add_disk(database: Database, request: AddDisk) -> Decision:
    lun, name = request.lun, request.volume
    if name and (refusal := _refuse_name(database, name)) is not None:
        return refusal
    if name and size_problem(request.blocks) is not None:
        size = describe_size(request.blocks * BLOCK_BYTES)
        return refused("refused", f"a volume cannot have a size of {size}; use 1 MiB to 64 TiB")
    if (problem := database.disks.lun_problem(lun, shared=bool(name))) is not None:
        return refused("in-use", f"{problem}; use a new LUN")
    if not name and lun in database.disks.available:
        return refused("exists", f"LUN {lun} is already in Available Storage: {EXISTS}")
    text = f"LUN {lun} is the shared volume {name}" if name else f"LUN {lun} is in Available Storage"
    watch = _once(lambda now: name in now.volumes if name else lun in now.disks.available, text)
    return Decision(None, (PutDisk(lun, name, request.blocks),), watch)


def _remove_disk(database: Database, lun: LunId) -> Decision:
    def known(now: Database) -> bool:
        return lun in now.disks.available or now.disks.volume_on(lun) is not None

    name = describe(database, lun)
    if lun == database.witness_lun:
        return refused("in-use", f"{name} is the disk witness: {IN_USE}; change the witness with `hvc set quorum`")
    if users := database.disks.users(lun):
        text = f"{name} holds the disk of {users[0].name}: {IN_USE}; move its storage or remove it first"
        return refused("in-use", text)
    if not known(database):
        return refused("unknown-disk", f"{name} is not a disk of the cluster; see `hvc get luns`")
    return Decision(None, (DropDisk(lun),), _once(lambda now: not known(now), f"{name} is removed from the cluster"))


def _refuse_move(database: Database, nodes: Candidates, group: Group) -> Decision | None:
    name, moves = group.name, database.disks.moves
    if group.definition.resources:
        return refused("refused", f"{name} is a role; only the disk of a VM can be moved")
    if not group.is_off and (group.state is not GroupState.ONLINE or group.leaves):
        state = "moving or stopping" if group.state is GroupState.ONLINE else state_of(group)
        return refused("refused", f"{name} is {state}: {INVALID_STATE}; its disk can be moved while it runs or is off")
    if database.disks.moving(name) is not None:
        return refused("busy", f"the disk of {name} is already being moved; wait, or cancel that migration")
    online = [database.groups[vm] for vm, move in moves.items() if move.state.active and database.groups[vm].runs]
    if sum(each.owner == group.owner for each in (*online, *database.disks.moving_offline())) >= MAX_STORAGE_MIGRATIONS:
        text = f"{name_of(database, group.owner)} already runs {MAX_STORAGE_MIGRATIONS} storage migrations"
        return refused("busy", f"{text} (MaximumStorageMigrations); try again when one has finished")
    return _refuse_absent_owner(database, nodes, group) or refuse_unmonitored(database, group)


def _refuse_absent_owner(database: Database, nodes: Candidates, group: Group) -> Decision | None:
    owner = database.members[group.owner]
    down = not owner.up or owner.isolated
    if not group.is_off or not (down or nodes.unavailable.get(owner.id) == NO_ARRAY):
        return None
    problem, fix = ("is down", "start that node") if down else (NO_ARRAY, "restore a path")
    text = f"the owner of {group.name}, {owner.name}, {problem}"
    return refused("refused", f"{text}; {fix}, or run `hvc move {shlex.quote(group.name)}`")


def _move_storage(database: Database, nodes: Candidates, group: Group, request: MoveStorage) -> Decision:
    vm, before = group.definition, database.disks.last_token(group.name)
    if (refusal := _refuse_move(database, nodes, group)) is not None:
        return refusal
    if request.lun == vm.lun:
        return refused("refused", f"the disk of {vm.name} is already on {describe(database, vm.lun)}")
    target = _place(database, vm, request.lun, request.blocks if vm.extent is None else vm.extent.disk_blocks)
    if isinstance(target, Decision):
        return target
    text = f"the disk of {vm.name} is moving to {describe(database, target.lun)}"
    watch = _once(lambda now: now.disks.last_token(vm.name) > before, text)
    return Decision(None, (BeginStorageMove(vm.name, group.fencing_token, target),), watch)


def _cancel(database: Database, nodes: Candidates, group: Group) -> Decision:
    name, move = group.name, database.disks.moving(group.name)
    if move is None:
        return refused("refused", f"the disk of {name} is not being moved")
    if not group.runs and not group.is_off:
        return refused("refused", f"the storage migration of {name} was interrupted; it ends when {name} next starts")
    if (refusal := _refuse_absent_owner(database, nodes, group)) is not None:
        return refusal

    def watch(database: Database) -> RequestOutcome | None:
        now = database.disks.moves.get(name)
        if name not in database.groups:
            return failed(f"{name} was removed")
        if now is None or now.token < move.token or (now.token == move.token and now.state.active):
            return None
        where = describe(database, database.groups[name].definition.lun)
        if now.state is StorageMoveState.COMPLETED:
            return failed(f"it was too late to cancel: the disk of {name} has moved to {where}")
        return succeeded(f"the storage migration is cancelled; the disk of {name} stays on {where}")

    return Decision(None, (CancelStorageMove(name, move.token),), watch)
