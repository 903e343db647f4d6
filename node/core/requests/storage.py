"""Requests that take, restore and remove checkpoints, and that fill, clean and grow volumes.

The node that receives a request to take or restore a checkpoint first reads the VM's disk, which needs no reservation.
It then sends the result to the leader as a second request. Each request ends in a single command, so a crash at any
step leaves either the whole change or none of it.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial

from model.cluster.definition import GroupDefinition
from model.cluster.vocabulary import BLOCK_BYTES, MAX_LUN_BYTES, GroupState, Instant
from model.formats.counts import count
from model.formats.sizes import describe_size
from model.history.facts import FactKind
from model.storage.checkpoints import MAX_CHECKPOINTS, Checkpoint, DiskHistory
from model.storage.journal import JournalBroken, TailSearch, capacity, genesis, lba_of
from model.storage.location import Forwarding, created_by
from model.storage.scsi import Capacity, Read, ReadCapacity
from model.storage.space import CHECKPOINT_BLOCKS, DISK_FULL, remedy
from model.storage.vhd import is_restored
from node.core.database.database import Database
from node.core.interface.effects import Reply
from node.core.interface.operator_requests import RemoveCheckpoint, RestoreCheckpoint, SetVolume, TakeCheckpoint
from node.core.interface.outbox import Outbox
from node.core.interface.procedure import Paths, Procedures, Steps, send_on_any_path
from node.core.interface.storage_commands import AddCheckpoint, ChangeVolume, DropCheckpoints, RevertDisk

from .decision import Decision, RequestOutcome, failed, refused, succeeded

DiskRequest = TakeCheckpoint | RestoreCheckpoint
_UNREADABLE = RequestOutcome(False, "no-path", "the node cannot read the VM's disk; check the array with `hvc status`")


class DiskReads:
    """Reads a VM's disk for the checkpoint requests that this node receives."""

    def __init__(
        self, database: Callable[[], Database], procedures: Procedures, paths: Paths, to_volumes: Paths, out: Outbox
    ) -> None:
        self._database = database
        self._procedures = procedures
        self._paths = paths
        self._to_volumes = to_volumes
        self._out = out

    def requested(
        self, now: Instant, ticket: int, request: DiskRequest, then: Callable[[Instant, int, DiskRequest], None]
    ) -> None:
        """Read the disk and call `then` with the completed request, or reply with the reason for not doing so."""
        database, name = self._database(), f"checkpoint:{request.group}"
        done = partial(self._done, ticket, then)
        if (refusal := _refuse_unless_vm(database, request.group)) is not None:
            done(now, refusal)
        elif self._procedures.active(name):
            done(now, RequestOutcome(False, "busy", f"another checkpoint operation on {request.group} is in progress"))
        else:
            vm, history = database.groups[request.group].definition, database.storage.of(request.group)
            paths = self._paths if vm.extent is None else self._to_volumes
            if isinstance(request, TakeCheckpoint):
                steps = _find_end(paths, vm, history, database.disks.created(vm.name), request)
                self._procedures.start(now, name, steps, done)
            else:
                self._procedures.start(now, name, _verify(paths, vm, history, request), done)

    def _done(
        self,
        ticket: int,
        then: Callable[[Instant, int, DiskRequest], None],
        now: Instant,
        result: DiskRequest | RequestOutcome,
    ) -> None:
        if isinstance(result, RequestOutcome):
            self._out.add(Reply(ticket, result.ok, result.code, result.text))
        else:
            then(now, ticket, result)


def _read(paths: Paths, vm: GroupDefinition, lba: int, blocks: int) -> Steps[bytes | None]:
    first = 0 if vm.extent is None else vm.extent.disk_first
    (result,) = yield from send_on_any_path(paths, vm.lun, Read(first + lba, blocks))
    data = result.payload
    return data if isinstance(data, bytes) and len(data) == blocks * BLOCK_BYTES else None


def _find_end(
    paths: Paths, vm: GroupDefinition, history: DiskHistory, created: int, request: TakeCheckpoint
) -> Steps[DiskRequest | RequestOutcome]:
    """Find the end of the journal, which may be growing. It includes every write that was acknowledged before."""
    (result,) = yield from send_on_any_path(paths, vm.lun, ReadCapacity())
    if not isinstance(result.payload, Capacity):
        return _UNREADABLE
    blocks = result.payload.blocks if vm.extent is None else vm.extent.disk_blocks
    if vm.extent is not None and vm.extent.end > result.payload.blocks:  # its owner has not grown the LUN yet
        return RequestOutcome(False, "refused", f"{vm.name} has never started from this disk; bring it online first")
    if not capacity(blocks):
        return _UNREADABLE
    search, found = TailSearch(genesis(vm.name), capacity(blocks)), None
    while found is None:
        data = yield from _read(paths, vm, *search.next_read())
        if data is None:
            return _UNREADABLE
        found = search.feed(data)
    footer = yield from _read(paths, vm, blocks - 1, 1)  # read last, to notice a storage migration that ended meanwhile
    if footer is None:
        return _UNREADABLE
    if created_by(footer) != created or Forwarding.decode(footer) is not None:
        return RequestOutcome(False, "refused", f"{vm.name} has not started from this disk; bring it online first")
    if isinstance(found, JournalBroken):
        return failed(f"cannot take a checkpoint of {vm.name}: {found.reason}")
    if not found.tail.sequence:
        return RequestOutcome(False, "refused", f"{vm.name} has never started from this disk; bring it online first")
    if history.revert is not None and history.revert.is_due(found.tail) and not is_restored(footer):
        return RequestOutcome(False, "busy", f"{vm.name} is being restored; try again when it is online")
    return replace(request, records=found.tail.sequence, checksum=found.tail.checksum, seen=history.reverted_at)


def _verify(
    paths: Paths, vm: GroupDefinition, history: DiskHistory, request: RestoreCheckpoint
) -> Steps[DiskRequest | RequestOutcome]:
    """Check that the disk contains the checkpoint. It may not after forced quorum has revived an older database."""
    checkpoint = history.find(request.name)
    if checkpoint is None:
        return _unknown(vm.name, request.name)
    block = yield from _read(paths, vm, lba_of(checkpoint.records), 1)
    if block is None:
        return _UNREADABLE
    if not checkpoint.ends_with(block):
        return failed(f"the disk of {vm.name} no longer contains checkpoint {checkpoint.name!r}; remove the checkpoint")
    return replace(request, name=checkpoint.name, checksum=checkpoint.checksum)


def _refuse_unless_vm(database: Database, name: str) -> RequestOutcome | None:
    group = database.groups.get(name)
    if group is None or group.definition.resources:
        return RequestOutcome(False, "unknown-group", f"there is no VM {name!r}")
    return None


def _unknown(vm: str, name: str) -> RequestOutcome:
    text = f"{vm} has no checkpoint {name!r}" if name else f"{vm} has no checkpoint"
    return RequestOutcome(False, "unknown-checkpoint", f"{text}; see `hvc get checkpoint`")


def decide(database: Database, request: DiskRequest | RemoveCheckpoint | SetVolume, out: Outbox) -> Decision:
    """Decide on a request. `database` must include the commands that are not committed yet."""
    if isinstance(request, SetVolume):
        return _set_volume(database, request)
    if (refusal := _refuse_unless_vm(database, request.group)) is not None:
        return Decision(refusal)
    if isinstance(request, RestoreCheckpoint):
        return _restore(database, request)
    if isinstance(request, RemoveCheckpoint):
        return _remove(database, request)
    decision = _take(database, request)
    if decision.outcome is not None:
        out.fact(FactKind.CHECKPOINT_FAILED, decision.outcome.text, group=request.group)
    return decision


def _take(database: Database, request: TakeCheckpoint) -> Decision:
    vm, history = request.group, database.storage.of(request.group)
    numbered = (f"Checkpoint {number}" for number in range(len(history.checkpoints) + 1, 2 * MAX_CHECKPOINTS + 2))
    name = request.name or next(each for each in numbered if history.find(each) is None)
    if request.records < 1 or request.seen != history.reverted_at:
        return refused("busy", f"{vm} was restored while the checkpoint was being taken; try again")
    if history.find(name) is not None:
        return refused("refused", f"{vm} already has a checkpoint {name!r}; choose another name")
    if len(history.checkpoints) >= MAX_CHECKPOINTS:
        return refused("refused", f"{vm} has the maximum of {MAX_CHECKPOINTS} checkpoints; remove one first")
    volume = database.storage.volume_of(database.groups[vm])
    if volume is not None and (space := database.storage.space(volume)).free <= CHECKPOINT_BLOCKS:
        return refused("no-space", f"{volume} has no room for a checkpoint: {DISK_FULL}; {remedy(volume, space)}")
    new = Checkpoint(name, request.records, request.checksum, request.created_s)

    def watch(database: Database) -> RequestOutcome | None:
        taken = new in database.storage.of(vm).checkpoints
        return succeeded(f"{vm} has checkpoint {name!r} with {count(new.records, 'record')}") if taken else None

    return Decision(None, (AddCheckpoint(vm, new, request.seen),), watch)


def _remove(database: Database, request: RemoveCheckpoint) -> Decision:
    vm, history = request.group, database.storage.of(request.group)
    found = history.find(request.name)
    if found is None:
        return Decision(_unknown(vm, request.name))
    chosen = history.checkpoints if request.every else (found,)
    seen = False

    def watch(database: Database) -> RequestOutcome | None:
        nonlocal seen  # the checkpoints themselves may not be committed yet
        left = [each for each in chosen if each in database.storage.of(vm).checkpoints]
        seen = seen or len(left) == len(chosen)
        names = ", ".join(repr(each.name) for each in chosen)
        return succeeded(f"removed {names} from {vm}") if seen and not left else None

    return Decision(None, (DropCheckpoints(vm, tuple(each.name for each in chosen)),), watch)


def _restore(database: Database, request: RestoreCheckpoint) -> Decision:
    group, history = database.groups[request.group], database.storage.of(request.group)
    vm, checkpoint = group.name, history.find(request.name)
    if checkpoint is None or checkpoint.checksum != request.checksum:
        return Decision(_unknown(vm, request.name))
    newer = history.newer_than(checkpoint)
    if newer and not request.remove_newer:
        names = ", ".join(repr(each.name) for each in newer)
        text = f"restoring {checkpoint.name!r} would remove the newer checkpoints of {vm} ({names})"
        return refused("refused", f"{text}; export those that you need, then remove them or use --remove-newer")

    def watch(database: Database) -> RequestOutcome | None:
        now, order = database.groups.get(vm), database.storage.of(vm).revert
        if now is None:
            return failed(f"{vm} was removed")
        if (
            order is None
            or order.checkpoint != checkpoint
            or not group.fencing_token < order.since <= now.fencing_token
        ):
            return None
        if now.state is GroupState.FAILED:
            return failed(f"{vm} did not start from checkpoint {checkpoint.name!r}: {now.reason}")
        online = now.state is GroupState.ONLINE
        return succeeded(f"{vm} is online again from checkpoint {checkpoint.name!r}") if online else None

    return Decision(None, (RevertDisk(vm, checkpoint, newer),), watch)


def _set_volume(database: Database, request: SetVolume) -> Decision:
    volume = database.volumes.get(request.volume)
    if volume is None:
        return refused("unknown-volume", f"there is no shared volume {request.volume!r}")
    if request.blocks and not volume.blocks <= request.blocks <= MAX_LUN_BYTES // BLOCK_BYTES:
        size = describe_size(volume.blocks * BLOCK_BYTES)
        return refused("refused", f"{volume.name} has {size}; it can only grow, up to {MAX_LUN_BYTES >> 40} TiB")

    def watch(database: Database) -> RequestOutcome | None:
        if volume.name not in database.volumes:
            return failed(f"{volume.name} was removed")
        space = database.storage.space(volume.name)
        done = {None: True, True: space.filler > 0 and space.full, False: not space.filler}[request.filled]
        if not done or space.size < request.blocks:
            return None
        free, size = describe_size(space.free * BLOCK_BYTES), describe_size(space.size * BLOCK_BYTES)
        return succeeded(f"{volume.name} is full" if space.full else f"{volume.name} has {free} of {size} free")

    return Decision(None, (ChangeVolume(volume.name, request.blocks, request.filled),), watch)
