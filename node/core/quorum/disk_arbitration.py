"""Procedures that acquire, defend, read and write the disk witness.

Ownership is a persistent reservation, with PREEMPT as the compare-and-swap. A challenger registers and waits
2 x DiskArbInterval + 1 s. A live owner defends by removing the challenger's key, and the challenger fails with status
170 (ERROR_BUSY). The owner's lease depends on that wait, so a node also waits if it finds that the array has lost the
reservation. Source: the arbitration model in docs/explanation/divergence.md.

Sources: "DiskArbInterval" in the Failover Cluster API reference, whose "Arbitrate" page says that arbitration takes 7
s; status 170 is from a published cluster log. The formula that gives 7 s, and the order of commands, are our
assumptions.
"""

from collections.abc import Callable

from model.cluster.vocabulary import BLOCK_BYTES, FencingToken, Instant, LunId, PathName, ReservationKey
from model.formats.canonical_json import Malformed
from model.history.facts import FactKind
from model.storage.scsi import Capacity, Read, ReadCapacity, Status, Write
from model.values import Value
from node.core.fencing.reservation import KeyState, preempt, read_keys, register, reserve
from node.core.interface.messages import Entry
from node.core.interface.outbox import Outbox
from node.core.interface.procedure import Paths, Steps, Wait, send_on_any_path, send_scsi
from node.core.interface.saved_state import RaftSnapshot

from .disk_witness_layout import (
    Header,
    decode_record,
    decode_snapshot,
    record_bytes,
)
from .witness import ArbitrationResult

RELEASED = FencingToken(0)  # the fencing token that marks a released witness, which any node may preempt
ROUNDS = 8
IO_BLOCKS = 128  # 64 KiB per command, like a typical disk driver


class Content(Value):
    """The header and log read from a witness. `snapshot` is None if no log was ever written."""

    header: Header
    snapshot: RaftSnapshot | None
    entries: tuple[Entry, ...]
    next_lba: int


def hold(
    out: Outbox, paths: Paths, lun: LunId, key: ReservationKey, challenge_us: int, needed: Callable[[], bool]
) -> Steps[tuple[ArbitrationResult, tuple[PathName, ...]]]:
    """Try to acquire the witness. Return the result and the paths on which `key` is registered.

    An unused witness is reserved immediately. Otherwise the owner is challenged, and preempted only if it does not
    defend within the time that the header states, or else within `challenge_us`. `needed` is checked before each
    takeover; if it returns False, the owner keeps the witness. Only the returned paths can be used for writing.
    """
    mine = key.encode()
    registered: tuple[PathName, ...] = ()
    challenged: int | None = None
    may_reserve = False
    reservation: KeyState | None = None
    registered, reservation, _ = yield from register(paths, lun, mine)
    for _ in range(ROUNDS):
        if not registered:
            return ArbitrationResult.NO_PATH, registered
        if reservation is None:
            reservation = yield from read_keys(lambda: registered, lun)
        if reservation is None:
            return ArbitrationResult.NO_PATH, registered
        if mine not in reservation.keys:
            return ArbitrationResult.NO, registered  # the owner defended by removing our registration
        path = registered[0]
        if reservation.holder == mine:
            yield from _remove_others(path, lun, mine, reservation.keys)
            return ArbitrationResult.YES, registered
        if not needed():
            return ArbitrationResult.NEEDLESS, registered
        if reservation.holder is None and not may_reserve:
            may_reserve = True
            block = yield from _header_block(path, lun)
            if block is None:
                return ArbitrationResult.NO_PATH, registered
            if any(block):  # owners never release the reservation, so the array has lost it
                wait_us = _stated_challenge(block) or challenge_us
                _note_loss(out, wait_us)
                yield Wait(wait_us)
        elif reservation.holder is None:
            yield from reserve(path, lun, mine)
        elif _may_be_taken(reservation.holder, key):
            yield from preempt(path, lun, mine, reservation.holder)
        elif challenged is None:
            challenged = reservation.holder
            block = yield from _header_block(path, lun)  # after we registered, so that a later change removes our key
            if block is None:
                return ArbitrationResult.NO_PATH, registered
            wait_us = _stated_challenge(block) or challenge_us
            _note_challenge(out, challenged, wait_us)
            yield Wait(wait_us)
            if not needed():
                return ArbitrationResult.NEEDLESS, registered
            yield from preempt(path, lun, mine, challenged)  # fails if the owner defended or released the witness
        elif challenged != reservation.holder:
            return ArbitrationResult.NO, registered  # another challenger won and will remove our key
        else:
            yield from preempt(path, lun, mine, challenged)  # the first PREEMPT had no effect; retry
        reservation = None
    return ArbitrationResult.NO, registered


def _may_be_taken(holder: int, key: ReservationKey) -> bool:
    """Return True if no challenge is needed: the owner released the witness, or `holder` is our own old key."""
    parts = ReservationKey.decode(holder)
    return parts is not None and (parts.fencing_token == RELEASED or parts.node == key.node)


def _header_block(path: PathName, lun: LunId) -> Steps[bytes | None]:
    """Return the first block of the witness, or None if it cannot be read."""
    (answer,) = yield from send_scsi(path, lun, Read(0, 1))
    return answer.payload if isinstance(answer.payload, bytes) else None


def _stated_challenge(block: bytes) -> int:
    """Return the challenge time in a header block, or 0 if it has none."""
    header = Header.decode(block)
    return 0 if header is None else header.challenge_us


def _note_loss(out: Outbox, challenge_us: int) -> None:
    reason = "the reservation was cleared, or lost when the array lost power"
    out.fact(
        FactKind.WITNESS_CHALLENGED, f"{reason}; waiting {challenge_us // 1000} ms for the previous owner to notice"
    )


def _note_challenge(out: Outbox, holder: int, challenge_us: int) -> None:
    owner = ReservationKey.decode(holder)
    name = out.name(owner.node) if owner is not None else f"key {holder:016x}"
    reason = f"{name} holds the witness and has {challenge_us // 1000} ms to defend it"
    out.fact(FactKind.WITNESS_CHALLENGED, reason, holder=f"{holder:016x}")


def _remove_others(path: PathName, lun: LunId, mine: int, keys: tuple[int, ...]) -> Steps[None]:
    for other in sorted(set(keys)):
        if other != mine:
            yield from preempt(path, lun, mine, other)


def defend(
    out: Outbox, paths: Paths, registered: Paths, lun: LunId, key: ReservationKey
) -> Steps[tuple[ArbitrationResult, Instant]]:
    """Verify that we still hold the reservation, and preempt every challenger.

    Return the result and the time at which the check started. PREEMPT is sent only on a `registered` path.
    """
    mine = key.encode()
    checked_at = out.now
    reservation = yield from read_keys(paths, lun)
    if reservation is None:
        return ArbitrationResult.NO_PATH, checked_at
    if reservation.holder != mine:
        return ArbitrationResult.NO, checked_at
    others = [other for other in sorted(set(reservation.keys)) if other != mine]
    for other in others:
        path = registered()[0] if registered() else None
        if path is None or (yield from preempt(path, lun, mine, other)) is not Status.GOOD:
            return ArbitrationResult.NO_PATH, checked_at
        challenger = ReservationKey.decode(other)
        name = out.name(challenger.node) if challenger is not None else f"key {other:016x}"
        out.fact(FactKind.WITNESS_DEFENDED, f"{name} had registered as a challenger", challenger=f"{other:016x}")
    return ArbitrationResult.YES, checked_at


def write(paths: Paths, lun: LunId, lba: int, data: bytes) -> Steps[Status]:
    """Write whole blocks through to the medium on one path, and return the status.

    A write that times out is not retried, because it could still arrive after a newer one. The caller must reacquire
    the witness with a new key, which makes the array reject the delayed write.
    """
    step = IO_BLOCKS * BLOCK_BYTES
    up = paths()
    for at in range(0, len(data), step):
        if not up:
            return Status.UNKNOWN
        command = Write(lba + at // BLOCK_BYTES, data[at : at + step], True)
        status = (yield from send_scsi(up[0], lun, command))[0].status
        if status is not Status.GOOD:
            return status
    return Status.GOOD


def read(paths: Paths, lun: LunId) -> Steps[Content | None]:
    """Read the whole witness.

    Return None if the LUN is unreadable, is neither a valid witness nor blank, or is from a newer version.
    """
    answers = yield from send_on_any_path(paths, lun, ReadCapacity(), Read(0, 1))
    capacity, block = answers[0].payload, answers[1].payload
    if not isinstance(capacity, Capacity) or not isinstance(block, bytes):
        return None
    if not any(block):
        return Content(Header.blank(capacity.blocks), None, (), 0)
    header = Header.decode(block)
    if header is None or header.end > capacity.blocks or header.area not in (0, 1):
        return None
    if header.snapshot_bytes == 0:
        return Content(header, None, (), 0)
    if header.log_start > header.end:
        return None
    data = yield from _read_blocks(paths, lun, header.start, header.log_start)
    snapshot = decode_snapshot(header, data) if data is not None else None
    if snapshot is None:
        return None
    try:
        return (yield from _read_log(paths, lun, header, snapshot))
    except Malformed:
        return None


def _read_blocks(paths: Paths, lun: LunId, start: int, end: int) -> Steps[bytes | None]:
    parts: list[bytes] = []
    for lba in range(start, end, IO_BLOCKS):
        payload = (yield from send_on_any_path(paths, lun, Read(lba, min(IO_BLOCKS, end - lba))))[0].payload
        if not isinstance(payload, bytes):
            return None
        parts.append(payload)
    return b"".join(parts)


def _read_log(paths: Paths, lun: LunId, header: Header, snapshot: RaftSnapshot) -> Steps[Content | None]:
    entries: list[Entry] = []
    lba, offset, data = header.log_start, 0, b""
    while True:
        index = snapshot.index + len(entries) + 1
        found = decode_record(header, data, offset, index)
        if found is not None:
            entries.append(found[0])
            offset += found[1]
            continue
        missing = (record_bytes(data, offset) or BLOCK_BYTES) - (len(data) - offset)
        if missing <= 0 or lba >= header.end:
            return Content(header, snapshot, tuple(entries), header.log_start + offset // BLOCK_BYTES)
        end = min(lba + max(IO_BLOCKS, -(-missing // BLOCK_BYTES)), header.end)
        more = yield from _read_blocks(paths, lun, lba, end)
        if more is None:
            return None
        data += more
        lba = end
