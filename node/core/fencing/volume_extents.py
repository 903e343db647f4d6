"""Brings a VM's extent on a Cluster Shared Volume online: claims it, and removes whoever may still write as its older
owner.

The counterpart of `disk_online` for a LUN to which many nodes write. In this order: this node's key is on the volume
(`volumes`), the extent is claimed for the generation, and then every key is removed that the database, as of the
assignment, does not know as current. READ FULL STATUS proves it. After that no write of an older generation is
accepted.

The claim is the first block of a VM's extent, and says which generation may use the others. It only ever rises; COMPARE
AND WRITE makes it so, whoever else tries at the same time. The claim decides who may start; the registrations on the
volume decide whose writes are accepted.

A node that has VMs on a volume never registers there again under a key that may have been preempted. It changes its key
by REGISTER naming the old one, a compare-and-swap. It adds a path only where one and the same READ FULL STATUS shows
its key on that path and on one that has had it without a break. Only a node without VMs on the volume begins anew.
"""

from __future__ import annotations

import hashlib
import struct
from collections.abc import Callable, Iterable
from enum import Enum
from typing import Final

from model.cluster.definition import Extent
from model.cluster.vocabulary import BLOCK_BYTES, Generation, LunId, NodeId, PathName, ReservationKey
from model.history.facts import FactKind
from model.storage.journal import digest, is_blank
from model.storage.scsi import CompareAndWrite, FullStatus, Nexus, Read, Status
from model.values import value
from node.core.database.database import Database
from node.core.interface.outbox import Outbox
from node.core.interface.procedure import Paths, Steps, Wait, send_scsi

from .disk_online import PAUSE_US, ROUNDS, DiskOutcome
from .reservation import Seen, enrol, full_status, look, preempt, proof, reserve, unregister

MAGIC: Final = b"HVCCLAIM"
_BODY: Final = struct.Struct(">8s8sIH482s")  # magic, vm, generation, node, zeros
_MARK_BYTES: Final = BLOCK_BYTES - _BODY.size

assert _MARK_BYTES == 8


@value
class Claim:
    """Whose an extent is. `vm` is digest(name)."""

    vm: bytes
    generation: Generation
    node: NodeId

    def encode(self) -> bytes:
        """The block."""
        body = _BODY.pack(MAGIC, self.vm, self.generation, self.node, b"")
        return body + hashlib.blake2b(body, digest_size=_MARK_BYTES).digest()

    @staticmethod
    def decode(block: bytes) -> Claim | None:
        """The claim in a block, or None for anything that `encode` does not write."""
        if len(block) != BLOCK_BYTES or not block.startswith(MAGIC):
            return None
        if hashlib.blake2b(block[: _BODY.size], digest_size=_MARK_BYTES).digest() != block[_BODY.size :]:
            return None
        _, vm, generation, node, _ = _BODY.unpack_from(block)
        return Claim(vm, Generation(generation), NodeId(node))


def claim_for(vm: str, generation: Generation, node: NodeId) -> Claim:
    """The claim of one generation of a VM."""
    return Claim(digest(vm), generation, node)


def stake(path: PathName, lun: LunId, lba: int, claim: Claim) -> Steps[str | None]:
    """Write a claim over an older one. None when it could not be settled now; else "ours", "newer" or "foreign"."""
    (answer,) = yield from send_scsi(path, lun, Read(lba, 1))
    if answer.status is not Status.GOOD or not isinstance(answer.payload, bytes) or len(answer.payload) != BLOCK_BYTES:
        return None
    before = Claim.decode(answer.payload)
    if before == claim:
        return "ours"
    if before is None and not is_blank(answer.payload):
        return "foreign"
    if before is not None and before.vm != claim.vm:
        return "foreign"
    if before is not None and before.generation >= claim.generation:
        return "newer"
    (answer,) = yield from send_scsi(path, lun, CompareAndWrite(lba, answer.payload, claim.encode()))
    return "ours" if answer.status is Status.GOOD else None


Known = dict[PathName, tuple[int, ...]]
"""Paths whose registration has stood without a break since it was made, and the keys that it may have."""


class Whose(Enum):
    """What a key on a volume is to the node that looks."""

    MINE = "of this node, and current"
    MEMBER = "of another member"
    LATE = "of another member, which is about to take a newer one"
    STALE = "of a life that is over"
    FOREIGN = "of software that is not this cluster"


class Adopted(Enum):
    """How bringing a node's key to a volume ended."""

    DONE = "its key is on every path that answers"
    PARTLY = "a path did not answer"
    LOST = "its key was removed while it has VMs there"


def whose(database: Database, me: NodeId, key: int) -> Whose:
    """Judge one key by the database. A number above the one known here is that of a member of a newer database."""
    parts = ReservationKey.decode(key)
    if parts is None:
        return Whose.FOREIGN
    member = database.members.get(parts.node)
    if member is None:
        return Whose.STALE
    if parts.node == me:
        return Whose.MINE if member.up and parts.generation == member.admission else Whose.STALE
    if parts.generation > member.admission:
        return Whose.MEMBER
    if not member.up:
        return Whose.STALE
    return Whose.MEMBER if parts.generation == member.admission else Whose.LATE


def adopt(
    known: Known, paths: Paths, initiator: str, lun: LunId, mine: int, idle: Callable[[], bool]
) -> Steps[tuple[Adopted, tuple[PathName, ...]]]:
    """Bring the node's key to every path that is up. Changes `known` as it goes.

    Returns the paths that have it and may be written to; none until the volume is held.
    """
    done: list[PathName] = []
    left: set[int] = set()  # keys of ours on paths that are not up
    up = paths()
    for path in sorted(up, key=lambda path: path not in known):
        rows = _rows((yield from full_status(path, lun)), initiator)
        if rows is None:
            continue
        if not _stands(known, rows):
            if not idle():
                return Adopted.LOST, ()
            known.clear()
        if rows.get(path) not in known.get(path, ()):
            known.pop(path, None)
        left = {key for other, key in rows.items() if other not in up and key != mine}
        if (yield from _key_on(path, known, rows, initiator, lun, mine)):
            done.append(path)
    if len(done) == len(up):
        for key in sorted(left):  # nothing is sent there any more, and a node that takes over a VM would wait for them
            yield from preempt(done[0], lun, mine, key)
    if done and not (yield from _held(done, lun, mine)):
        return Adopted.PARTLY, ()
    return (Adopted.DONE if len(done) == len(up) else Adopted.PARTLY), tuple(done)


def _key_on(
    path: PathName, known: Known, rows: dict[PathName, int], initiator: str, lun: LunId, mine: int
) -> Steps[bool]:
    if path in known:
        if rows[path] == mine:
            known[path] = (mine,)
            return True
        known[path] = (rows[path], mine)  # if no answer comes, reading tells which of them it is
        answers = yield from enrol(path, lun, mine, old=rows[path])
        if answers[0].status is not Status.GOOD:
            return False
        known[path] = (mine,)
        return True
    first = not known
    answers = yield from enrol(path, lun, mine)
    if answers[0].status is not Status.GOOD:
        return False
    if not first:
        after = _rows((yield from full_status(path, lun)), initiator)
        if after is None:
            return False
        if after.get(path) != mine or not _stands(known, after):
            yield from unregister(lambda: (path,), lun, mine)
            return False
    known[path] = (mine,)
    return True


def _held(paths: Iterable[PathName], lun: LunId, mine: int) -> Steps[bool]:
    """Whether the volume is held, by us if by nobody else. Until it is, the array takes a write from anybody."""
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


def _stands(known: Known, rows: dict[PathName, int]) -> bool:
    """Whether a registration of ours has stood without a break up to the moment the rows were read."""
    return any(rows.get(path) in keys for path, keys in known.items())


GRACE_ROUNDS = 40
GRACE_PAUSE_US = 25_000
"""How long a member that has lost a VM may take to change its key: a second. Its other VMs would be fenced with it."""

OVER = "that life of it is over"
_LATE = "it has lost a VM on the volume, and did not take its new key in time"


@value
class VolumeKey:
    """This node's key on a volume, and the paths that are up and have it."""

    key: int
    paths: tuple[PathName, ...]


@value
class Wanted:
    """What is to be brought online: one generation of a group in its extent."""

    group: str
    key: ReservationKey
    lun: LunId
    extent: Extent
    claim: Claim


def bring_extent_online(
    out: Outbox,
    wanted: Wanted,
    initiator: str,
    standing: Callable[[], VolumeKey | None],
    judge: Callable[[int], Whose],
) -> Steps[tuple[DiskOutcome, tuple[PathName, ...]]]:
    """ONLINE only if the array said so, with the paths on which that was verified. NO_PATH: this node's key is gone."""
    ours = claimed = False
    patience = GRACE_ROUNDS
    rounds = ROUNDS
    fewest: int | None = None  # keys that were to be removed, in any round so far
    while rounds:
        rounds -= 1
        at = standing()
        if at is None:
            return DiskOutcome.NO_PATH, ()
        path = at.paths[0]
        if not claimed:
            verdict = yield from stake(path, wanted.lun, wanted.extent.first, wanted.claim)
            if verdict == "newer":
                return DiskOutcome.SUPERSEDED, ()
            if verdict == "foreign":
                return DiskOutcome.FOREIGN, ()
            claimed = verdict == "ours"
        what = (yield from look(_alone(path), wanted.lun)) if claimed else None
        if what is None:
            yield Wait(PAUSE_US)
            continue
        ours = at.key in what.keys
        if not ours:
            return DiskOutcome.NO_PATH, ()
        kinds = {key: judge(key) for key in sorted(set(what.keys))}
        if Whose.FOREIGN in kinds.values():
            return DiskOutcome.FOREIGN, ()
        if Whose.LATE in kinds.values() and patience:
            patience -= 1
            rounds += 1
            yield Wait(GRACE_PAUSE_US)
            continue
        left = len(_to_remove(kinds))
        if fewest is None or left < fewest:
            rounds, fewest = ROUNDS - 1, left  # other owners remove the same keys: that is help, and no contention
        if (yield from _clear(out, wanted, path, at.key, what, kinds)):
            status, but = yield from proof(path, wanted.lun)
            verified = _verified(status, initiator, standing(), judge)
            if verified:
                reason = f"its extent is claimed, and only members are registered on the volume{but}"
                generation = wanted.key.generation
                out.fact(FactKind.DISK_ONLINE, reason, group=wanted.group, lun=wanted.lun, generation=generation)
                return DiskOutcome.ONLINE, verified
    return DiskOutcome.CONTENDED, ()


def _to_remove(kinds: dict[int, Whose]) -> list[int]:
    return [key for key, kind in kinds.items() if kind in (Whose.STALE, Whose.LATE)]


def _clear(out: Outbox, wanted: Wanted, path: PathName, mine: int, what: Seen, kinds: dict[int, Whose]) -> Steps[bool]:
    """Remove every key that is nobody's any more. The holder's reservation passes to us with its key, so the volume is
    never without one.
    """
    if what.holder is None and (yield from reserve(path, wanted.lun, mine)) is not Status.GOOD:
        return False
    keys = _to_remove(kinds)
    first = wanted.claim.vm[0] % max(1, len(keys))  # when many hosts die, each VM begins with another one's key
    for key in keys[first:] + keys[:first]:
        if (yield from preempt(path, wanted.lun, mine, key)) is not Status.GOOD:
            return False
        removed(out, wanted.group, wanted.lun, key, _LATE if kinds[key] is Whose.LATE else OVER)
    return True


def removed(out: Outbox, group: str, lun: LunId, key: int, why: str) -> None:
    """Record that the owner of a group has removed a key of this cluster from its volume."""
    parts = ReservationKey.decode(key)
    assert parts is not None, "foreign keys are left alone"
    reason = f"node {parts.node} may no longer write under this key: {why}"
    out.fact(FactKind.DISK_PREEMPTED, reason, group=group, lun=lun, victim=parts.node, generation=parts.generation)


def _alone(path: PathName) -> Callable[[], tuple[PathName, ...]]:
    """This path, whatever others there are."""
    return lambda: (path,)


def _verified(
    status: FullStatus | None, initiator: str, at: VolumeKey | None, judge: Callable[[int], Whose]
) -> tuple[PathName, ...]:
    """The paths that the VM may use; none while anybody is registered who should not be, or nobody holds the volume."""
    if status is None or at is None or not any(row.holder for row in status.registrations):
        return ()
    if any(judge(row.key) not in (Whose.MINE, Whose.MEMBER) for row in status.registrations):
        return ()
    rows = {row.nexus: row.key for row in status.registrations}
    return tuple(path for path in at.paths if rows.get(Nexus(initiator, path)) == at.key)
