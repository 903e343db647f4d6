"""Bring a VM's extent on a Cluster Shared Volume online and fence its previous owners.

This is the counterpart of `disk_online` for a LUN that many nodes write to. The steps are: this node registers its key
on the volume (`owner.volumes`), claims the extent for its fencing token, and removes every key that the database did
not list as current at the time of the assignment. READ FULL STATUS verifies the result. After that, the array rejects
writes from previous owners.

The claim is the first block of the extent and names the fencing token that may use the rest. COMPARE AND WRITE ensures
that this token only increases, even with concurrent writers. The claim determines who may start the VM; the
registrations determine whose writes are accepted.

A node with VMs on a volume never re-registers a key that may have been preempted. It changes its key with REGISTER,
naming the old key (a compare-and-swap). It adds a path only if a single READ FULL STATUS shows its key both on that
path and on a path that has been registered continuously. Only a node without VMs on the volume may start over.
"""

import zlib
from collections.abc import Callable, Iterable
from enum import Enum
from typing import Final

from model.cluster.definition import Extent
from model.cluster.force_epochs import epoch_of_fencing_token, first_fencing_token
from model.cluster.vocabulary import (
    BLOCK_BYTES,
    MAX_LUN_BLOCKS,
    NO_NODE,
    TRAILER_BLOCKS,
    LunId,
    NodeId,
    PathName,
    ReservationKey,
)
from model.history.facts import FactKind
from model.storage.catalog import CatalogError
from model.storage.catalog_format import LABEL_LBA, Label
from model.storage.disk_format import Claim
from model.storage.scsi import (
    Capacity,
    CompareAndWrite,
    FullStatus,
    Nexus,
    Read,
    ReadCapacity,
    Result,
    SetCapacity,
    Status,
)
from model.values import Value
from node.core.database.database import Database
from node.core.database.mounts import describe_replaced
from node.core.interface.outbox import Outbox
from node.core.interface.procedure import Paths, Steps, Wait, send_scsi

from .disk_online import IMPORT_FENCED, PAUSE_US, ROUNDS, DiskOutcome
from .reservation import (
    READ_FULL_STATUS,
    KeyState,
    full_status,
    preempt,
    proof,
    read_keys,
    register_on_path,
    reserve,
    unregister,
)


def stake(path: PathName, wanted: ExtentRequest) -> Steps[str | None]:
    """Replace an extent's older claim. Return "ours", "newer", or None if the caller should retry.

    Raises CatalogError if the volume's label is damaged, or is not the one that the database has written.
    """
    lun = wanted.lun
    claim = wanted.claim
    answers = yield from send_scsi(path, lun, Read(LABEL_LBA, 1), Read(wanted.extent.first, 1))
    label_block, claim_block = map(_block_of, answers)
    if label_block is None or claim_block is None:
        return None
    label = Label.decode(label_block)
    if label is None or (label.lab, label.lun) != (wanted.lab, lun):
        raise CatalogError(describe_replaced(lun))
    if label.mount > claim.fencing_token:
        return "newer"
    before = Claim.decode(claim_block)
    if before == claim:
        return "ours"
    if before is not None and before.fencing_token >= claim.fencing_token:
        return "newer"
    (answer,) = yield from send_scsi(path, lun, CompareAndWrite(wanted.extent.first, claim_block, claim.encode()))
    return "ours" if answer.status is Status.GOOD else None


def _block_of(answer: Result) -> bytes | None:
    if answer.status is Status.GOOD and isinstance(answer.payload, bytes) and len(answer.payload) == BLOCK_BYTES:
        return answer.payload
    return None


def _make_room(path: PathName, lun: LunId, extent: Extent) -> Steps[bool]:
    """Grow a LUN until it holds an extent (decision 0035). Return False if the caller should retry."""
    (answer,) = yield from send_scsi(path, lun, ReadCapacity())
    if not isinstance(answer.payload, Capacity):
        return False
    blocks = min(extent.end + TRAILER_BLOCKS, MAX_LUN_BLOCKS)
    if answer.payload.blocks < blocks:
        (answer,) = yield from send_scsi(path, lun, SetCapacity(blocks))
    return answer.status is Status.GOOD


KnownPaths = dict[PathName, tuple[int, ...]]
"""The paths that have been registered continuously, each with the keys that it may currently have."""


class KeyKind(Enum):
    """What a key on a volume means to this node."""

    MINE = "this node's current key"
    MEMBER = "the current key of another member, or of an import that holds a disk"
    LATE = "the old key of a member that is about to change it"
    STALE = "the key of an incarnation that has ended"
    FOREIGN = "a key from outside the cluster"


class Adopted(Enum):
    """The result of registering this node's key on a volume."""

    DONE = "the key is on every path that is up"
    PARTLY = "a path did not respond"
    LOST = "the key was removed while this node has VMs on the volume"


def classify_key(database: Database, me: NodeId, key: int) -> KeyKind:
    """Classify a key. Another node's key counts as current if its admission number is higher than the one we know."""
    parts = ReservationKey.decode(key)
    if parts is None:
        return KeyKind.FOREIGN
    if parts.node == NO_NODE and database.disks.may_be_importing(parts.fencing_token):
        return KeyKind.MEMBER
    member = database.members.get(parts.node)
    if member is None:
        # A host may have been added since this node's last entry, but only in the same force epoch or a later one.
        may_be_new = parts.node not in (NO_NODE, me, *database.hosts.removed)
        is_recent = parts.fencing_token > first_fencing_token(database.epoch)
        return KeyKind.MEMBER if may_be_new and is_recent else KeyKind.STALE
    if parts.node == me:
        return KeyKind.MINE if member.up and parts.fencing_token == member.admission else KeyKind.STALE
    if parts.fencing_token > member.admission:
        return KeyKind.MEMBER
    if not member.up:
        return KeyKind.STALE
    return KeyKind.MEMBER if parts.fencing_token == member.admission else KeyKind.LATE


REFUSED_PAUSE_US: Final = 500_000
"""The pause after the array has refused a volume on every path, as for a masked LUN. The caller retries immediately."""


def adopt(
    known: KnownPaths, paths: Paths, initiator: str, lun: LunId, mine: int, idle: Callable[[], bool]
) -> Steps[tuple[Adopted, tuple[PathName, ...]]]:
    """Register this node's key on every path that is up, updating `known` along the way.

    Return the outcome and the paths that are safe to write to. No path is safe until the volume has a reservation.
    """
    done: list[PathName] = []
    left: set[int] = set()  # our old keys on paths that are down
    up = paths()
    refusals = 0
    for path in sorted(up, key=lambda path: path not in known):
        (reply,) = yield from send_scsi(path, lun, READ_FULL_STATUS)
        rows = _rows(reply.payload if isinstance(reply.payload, FullStatus) else None, initiator)
        if rows is None:
            refusals += reply.status is Status.CHECK_CONDITION
            continue
        if not _is_unbroken(known, rows):
            if not idle():
                return Adopted.LOST, ()
            known.clear()
        if rows.get(path) not in known.get(path, ()):
            known.pop(path, None)
        left = {key for other, key in rows.items() if other not in up and key != mine}
        if (yield from _key_on(path, known, rows, initiator, lun, mine)):
            done.append(path)
    if up and refusals == len(up):
        yield Wait(REFUSED_PAUSE_US)
    if len(done) == len(up):
        for key in sorted(left):  # these paths are unused, and their keys would delay a node that takes over a VM
            yield from preempt(done[0], lun, mine, key)
    if done and not (yield from _held(done, lun, mine)):
        return Adopted.PARTLY, ()
    return (Adopted.DONE if len(done) == len(up) else Adopted.PARTLY), tuple(done)


def _key_on(
    path: PathName, known: KnownPaths, rows: dict[PathName, int], initiator: str, lun: LunId, mine: int
) -> Steps[bool]:
    if path in known:
        if rows[path] == mine:
            known[path] = (mine,)
            return True
        known[path] = (rows[path], mine)  # without a response, the path may have either key; the next read shows which
        answers = yield from register_on_path(path, lun, mine, old=rows[path])
        if answers[0].status is not Status.GOOD:
            return False
        known[path] = (mine,)
        return True
    first = not known
    answers = yield from register_on_path(path, lun, mine)
    if answers[0].status is not Status.GOOD:
        return False
    if not first:
        after = _rows((yield from full_status(path, lun)), initiator)
        if after is None:
            return False
        if after.get(path) != mine or not _is_unbroken(known, after):
            yield from unregister(lambda: (path,), lun, mine)
            return False
    known[path] = (mine,)
    return True


def _held(paths: Iterable[PathName], lun: LunId, mine: int) -> Steps[bool]:
    """Reserve the volume unless it has a holder, and return True if it is reserved. Until then, any host can write."""
    for path in paths:
        status = yield from full_status(path, lun)
        if status is None:
            continue
        if any(row.holder for row in status.registrations) or (yield from reserve(path, lun, mine)) is Status.GOOD:
            return True
    return False


def _rows(status: FullStatus | None, initiator: str) -> dict[PathName, int] | None:
    if status is None:
        return None
    return {row.nexus.port: row.key for row in status.registrations if row.nexus.initiator == initiator}


def _is_unbroken(known: KnownPaths, rows: dict[PathName, int]) -> bool:
    """Return True if one of our registrations had existed continuously when `rows` was read."""
    return any(rows.get(path) in keys for path, keys in known.items())


GRACE_ROUNDS = 40
GRACE_PAUSE_US = 25_000
"""A member that loses a VM has one second to change its key, because preempting it would fence its other VMs too."""

INCARNATION_ENDED = "the incarnation that registered it has ended"
_LATE = "the node no longer owns one of its VMs on the volume, and did not change its key in time"


class VolumeKey(Value):
    """This node's key on a volume, and the paths that are up and registered with it."""

    key: int
    paths: tuple[PathName, ...]


class ExtentRequest(Value):
    """The extent to bring online, and the VM instance that will use it."""

    group: str
    key: ReservationKey
    lun: LunId
    extent: Extent
    claim: Claim
    lab: bytes  # see `Label`
    is_new: bool = False  # the LUN may have to grow for the extent
    is_anchor: bool = True  # the extent is the home of a disk, so it is recorded as online


def bring_extent_online(
    out: Outbox,
    wanted: ExtentRequest,
    initiator: str,
    current_key: Callable[[], VolumeKey | None],
    classify: Callable[[int], KeyKind],
) -> Steps[tuple[DiskOutcome, tuple[PathName, ...]]]:
    """Claim an extent and remove obsolete keys. Return the outcome and, for ONLINE, the verified paths.

    NO_PATH means that this node's key is no longer on the volume. Raises CatalogError, as `stake` does.
    """
    ours = claimed = False
    grace_left = GRACE_ROUNDS
    rounds = ROUNDS
    fewest: int | None = None  # the smallest number of keys left to remove in any round
    while rounds:
        rounds -= 1
        at = current_key()
        if at is None:
            return DiskOutcome.NO_PATH, ()
        path = at.paths[0]
        if not claimed:
            verdict = yield from _claim(path, wanted)
            if verdict == "newer":
                return DiskOutcome.SUPERSEDED, ()
            claimed = verdict == "ours"
        state = (yield from read_keys(_single_path(path), wanted.lun)) if claimed else None
        if state is None:
            yield Wait(PAUSE_US)
            continue
        if _is_forced_out(wanted, state, classify):
            return DiskOutcome.SUPERSEDED, ()
        ours = at.key in state.keys
        if not ours:
            return DiskOutcome.NO_PATH, ()
        kinds = {key: classify(key) for key in sorted(set(state.keys))}
        if KeyKind.FOREIGN in kinds.values():
            return DiskOutcome.FOREIGN, ()
        if KeyKind.LATE in kinds.values() and grace_left:
            grace_left -= 1
            rounds += 1
            yield Wait(GRACE_PAUSE_US)
            continue
        left = len(_to_remove(kinds))
        if fewest is None or left < fewest:
            # a round in which keys were removed, even by other owners, does not count as contention
            rounds, fewest = ROUNDS - 1, left
        if (yield from _clear(out, wanted, path, at.key, state, kinds)):
            status, caveat = yield from proof(path, wanted.lun)
            verified = _verified(status, initiator, current_key(), classify)
            if verified and wanted.is_anchor:
                reason = f"the VM's extent is claimed, and only cluster members are registered on the volume{caveat}"
                fencing_token = wanted.key.fencing_token
                out.fact(FactKind.DISK_ONLINE, reason, group=wanted.group, lun=wanted.lun, fencing_token=fencing_token)
            if verified:
                return DiskOutcome.ONLINE, verified
    return DiskOutcome.CONTENDED, ()


def _claim(path: PathName, wanted: ExtentRequest) -> Steps[str | None]:
    """Make room for an extent and claim it. For the result, see `stake`."""
    if wanted.is_new and not (yield from _make_room(path, wanted.lun, wanted.extent)):
        return None
    return (yield from stake(path, wanted))


def _is_forced_out(wanted: ExtentRequest, state: KeyState, classify: Callable[[int], KeyKind]) -> bool:
    """Return True if a partition that has forced quorum since uses the volume.

    Its key shows that even if it has mounted the volume after the claim read the label.
    """
    ours = epoch_of_fencing_token(wanted.claim.fencing_token)
    keys = (ReservationKey.decode(key) for key in state.keys if classify(key) is KeyKind.MEMBER)
    return any(key is not None and epoch_of_fencing_token(key.fencing_token) > ours for key in keys)


def _to_remove(kinds: dict[int, KeyKind]) -> list[int]:
    return [key for key, kind in kinds.items() if kind in (KeyKind.STALE, KeyKind.LATE)]


def _clear(
    out: Outbox, wanted: ExtentRequest, path: PathName, mine: int, state: KeyState, kinds: dict[int, KeyKind]
) -> Steps[bool]:
    """Preempt all obsolete keys. Preempting the holder transfers its reservation, so the volume always has one."""
    if state.holder is None and (yield from reserve(path, wanted.lun, mine)) is not Status.GOOD:
        return False
    keys = _to_remove(kinds)
    first = zlib.crc32(wanted.group.encode()) % max(
        1, len(keys)
    )  # when many hosts fail, each VM starts with a different key
    for key in keys[first:] + keys[:first]:
        if (yield from preempt(path, wanted.lun, mine, key)) is not Status.GOOD:
            return False
        record_preemption(
            out, wanted.group, wanted.lun, key, _LATE if kinds[key] is KeyKind.LATE else INCARNATION_ENDED
        )
    return True


def record_preemption(out: Outbox, group: str, lun: LunId, key: int, why: str) -> None:
    """Record that a group's owner has removed one of this cluster's keys from the volume."""
    parts = ReservationKey.decode(key)
    assert parts is not None, "foreign keys are never removed"
    reason = f"{out.name(parts.node)} can no longer write with this key: {why}"
    if parts.node == NO_NODE:
        reason = IMPORT_FENCED
    out.fact(
        FactKind.DISK_PREEMPTED, reason, group=group, lun=lun, victim=parts.node, fencing_token=parts.fencing_token
    )


def _single_path(path: PathName) -> Callable[[], tuple[PathName, ...]]:
    return lambda: (path,)


def _verified(
    status: FullStatus | None, initiator: str, at: VolumeKey | None, classify: Callable[[int], KeyKind]
) -> tuple[PathName, ...]:
    """Return the paths that the VM may use: none if the volume has an unexpected registrant or no reservation."""
    if status is None or at is None or not any(row.holder for row in status.registrations):
        return ()
    if any(classify(row.key) not in (KeyKind.MINE, KeyKind.MEMBER) for row in status.registrations):
        return ()
    rows = {row.nexus: row.key for row in status.registrations}
    return tuple(path for path in at.paths if rows.get(Nexus(initiator, path)) == at.key)
