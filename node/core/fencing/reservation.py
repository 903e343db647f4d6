"""The steps that make a LUN belong to one node, as SPC-4 commands: register, look, reserve, preempt, give up.

The callers, such as `disk_online` and `disk_witness`, decide who gets the LUN. UNKNOWN is resolved by
reading again, never by assuming. Every command that registers, or takes a registration back, asks that registrations
persist through a loss of power, for the last such command decides for the whole LUN.
"""

from __future__ import annotations

from model.cluster.vocabulary import LunId, PathName
from model.storage.scsi import (
    APTPL_REFUSED,
    Capabilities,
    Command,
    FullStatus,
    Keys,
    PersistentReserveIn,
    PersistentReserveOut,
    Reservation,
    ReserveIn,
    ReserveOut,
    Status,
    TestUnitReady,
)
from model.values import value
from node.core.interface.procedure import Paths, ScsiResults, Steps, send_on_any_path, send_scsi

LOGICAL_UNIT_NOT_SUPPORTED = (0x25, 0x00)  # SPC-4 annex D
READ_KEYS = PersistentReserveIn(ReserveIn.READ_KEYS)
READ_RESERVATION = PersistentReserveIn(ReserveIn.READ_RESERVATION)
READ_FULL_STATUS = PersistentReserveIn(ReserveIn.READ_FULL_STATUS)
REPORT_CAPABILITIES = PersistentReserveIn(ReserveIn.REPORT_CAPABILITIES)
VOLATILE = "; the array does not keep that through a loss of power: what runs here is turned off then, and starts anew"


@value
class Seen:
    """What the LUN said: the registered keys, and the holder's key or None."""

    keys: tuple[int, ...]
    holder: int | None


def seen(keys: ScsiResults) -> Seen | None:
    """Read the answers to READ KEYS and READ RESERVATION; None unless both were GOOD."""
    first, second = (answer.payload for answer in keys)
    if isinstance(first, Keys) and isinstance(second, Reservation):
        return Seen(first.keys, second.key)
    return None


def look(paths: Paths, lun: LunId) -> Steps[Seen | None]:
    """READ KEYS and READ RESERVATION on whatever path answers."""
    answers = yield from send_on_any_path(paths, lun, READ_KEYS, READ_RESERVATION)
    return seen(answers)


def enrol(path: PathName, lun: LunId, key: int, *more: Command, old: int | None = None) -> Steps[ScsiResults]:
    """Register a key on one path, or with 0 take ours back, and send `more` after it; answered together.

    REGISTER AND IGNORE EXISTING KEY; where `old` is given REGISTER, which is refused unless that is our key there. An
    array that cannot keep registrations through a loss of power gets the same command without that flag.
    """
    answers, _ = yield from _enrol(path, lun, key, more, old)
    return answers


def _enrol(
    path: PathName, lun: LunId, key: int, more: tuple[Command, ...], old: int | None
) -> Steps[tuple[ScsiResults, bool]]:
    """Return the answers, and whether the array refused APTPL."""
    action = ReserveOut.REGISTER_AND_IGNORE_EXISTING_KEY if old is None else ReserveOut.REGISTER
    answers = yield from send_scsi(path, lun, PersistentReserveOut(action, old or 0, key, aptpl=True), *more)
    if answers[0].sense not in APTPL_REFUSED:
        return answers, False
    answers = yield from send_scsi(path, lun, PersistentReserveOut(action, old or 0, key, aptpl=False), *more)
    return answers, True


def register(paths: Paths, lun: LunId, key: int) -> Steps[tuple[tuple[PathName, ...], Seen | None, bool]]:
    """REGISTER AND IGNORE EXISTING KEY on every path.

    Returns the paths it is registered on, what the last one sees, and whether the array refused APTPL.
    """
    done: list[PathName] = []
    last: Seen | None = None
    volatile = False
    for path in paths():
        answers, refused = yield from _enrol(path, lun, key, (READ_KEYS, READ_RESERVATION), None)
        if answers[0].status is Status.GOOD:
            done.append(path)
            last = seen(answers[1:])
            volatile = volatile or refused
    return tuple(done), last, volatile


def is_absent(paths: Paths, lun: LunId) -> Steps[bool]:
    """Whether the array answers that it has no such unit for this node: masked, or deleted."""
    (answer,) = yield from send_on_any_path(paths, lun, TestUnitReady())
    return answer.sense is not None and (answer.sense.asc, answer.sense.ascq) == LOGICAL_UNIT_NOT_SUPPORTED


def reserve(path: PathName, lun: LunId, key: int) -> Steps[Status]:
    """RESERVE type 5."""
    answers = yield from send_scsi(path, lun, PersistentReserveOut(ReserveOut.RESERVE, key=key))
    return answers[0].status


def preempt(path: PathName, lun: LunId, key: int, victim: int) -> Steps[Status]:
    """PREEMPT naming the victim's key: a compare-and-swap, for a key that is gone answers RESERVATION CONFLICT."""
    answers = yield from send_scsi(path, lun, PersistentReserveOut(ReserveOut.PREEMPT, key=key, service_key=victim))
    return answers[0].status


def full_status(path: PathName, lun: LunId) -> Steps[FullStatus | None]:
    """READ FULL STATUS; None unless GOOD."""
    answers = yield from send_scsi(path, lun, READ_FULL_STATUS)
    payload = answers[0].payload
    return payload if isinstance(payload, FullStatus) else None


def proof(path: PathName, lun: LunId) -> Steps[tuple[FullStatus | None, str]]:
    """READ FULL STATUS, None unless GOOD; and what there is to add where a loss of power would end what it shows."""
    status, capabilities = yield from send_scsi(path, lun, READ_FULL_STATUS, REPORT_CAPABILITIES)
    found, able = status.payload, capabilities.payload
    lasts = not isinstance(able, Capabilities) or able.ptpl_active
    return found if isinstance(found, FullStatus) else None, "" if lasts else VOLATILE


def give_up(paths: Paths, lun: LunId, key: int) -> Steps[None]:
    """Hold the LUN under another key from now on, which says that it may be preempted at once.

    A reservation is never released: while nobody holds one, the array accepts writes from anybody, and an older owner
    that was frozen may still have one in hand.
    """
    for path in paths():
        yield from enrol(path, lun, key)


def unregister(paths: Paths, lun: LunId, key: int) -> Steps[None]:
    """Take our registration back on every path, unless it has another key by now.

    Never the holder's: that would release the reservation.
    """
    for path in paths():
        yield from enrol(path, lun, 0, old=key)
